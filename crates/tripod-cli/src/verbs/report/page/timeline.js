// The timeline of all attempts. Below it, each kind of unsuccessful attempt has a row of marks, so
// that failures are visible at any zoom, even without colours.

const ROW_HEIGHT = 13;
const badEnds = ENDS.slice(1).filter((end) => attempts.end.includes(ENDS.indexOf(end)));
const laneHeight = Math.min(Math.max(420 / data.lanes, 1), 24);
const timeline = byId('timeline');
timeline.style.height =
  `${EDGE.top + EDGE.bottom + data.lanes * laneHeight + badEnds.length * ROW_HEIGHT}px`;
timeline.ariaLabel =
  `Timeline of ${plural(attemptsCount, 'attempt')} on ${plural(data.lanes, 'lane')}`;

const endMs = (attempt) => attempts.start_ms[attempt] + attempts.wall_ms[attempt];

/** The visible part of the run, and the attempt that was selected with the keyboard. */
const whole = { from: 0, to: Math.max(data.end_ms, 1) };
const view = { ...whole };
let selected = -1;

const TIME_STEPS = [
  1, 2, 5, 10, 20, 50, 100, 200, 500, 1000, 2000, 5000, 10000, 15000, 30000,
  ...[1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720, 1440, 2880, 7200, 14400].map((m) => m * 60000),
];

const timeScale = (frame) => scale(view.from, view.to, frame.left, frame.right);

/** Draws the time axis, with a dashed line where the run was resumed. */
function timeAxis(pen, frame) {
  const x = timeScale(frame);
  const { step, values } = ticks(view.from, view.to, TIME_STEPS, (frame.right - frame.left) / 70);
  columns(pen, frame, x, values, (ms) => elapsed(ms, step));
  pen.strokeStyle = colour('ink');
  pen.setLineDash([5, 4]);
  for (const [startMs] of data.periods.slice(1)) {
    if (startMs < view.from || startMs > view.to) continue;
    pen.strokeRect(x(startMs), frame.top, 0, frame.bottom - frame.top);
  }
  pen.setLineDash([]);
  return x;
}

/** The colour and pattern for an end of attempts, or for pauses; the pattern helps people who cannot tell the colours apart. */
function fillOf(pen, { name }) {
  const [rising, falling, upright, level] = [[0, 8, 8, 0], [0, 0, 8, 8], [4, 0, 4, 8], [0, 4, 8, 4]];
  const lines = { failed: [rising, falling], retried: [rising], stopped: [upright], paused: [level] };
  const tile = new OffscreenCanvas(8, 8);
  const brush = tile.getContext('2d');
  brush.fillStyle = colour(name === 'unfinished' ? 'rule' : name);
  brush.fillRect(0, 0, 8, 8);
  brush.strokeStyle = colour('paper');
  brush.lineWidth = 1.5;
  for (const [fromX, fromY, toX, toY] of lines[name] ?? []) {
    brush.moveTo(fromX, fromY);
    brush.lineTo(toX, toY);
  }
  brush.stroke();
  return pen.createPattern(tile, 'repeat');
}

/** The space between two bars. */
const gap = laneHeight > 4 ? 1 : 0;

function drawBars(pen, frame, x) {
  const fills = ENDS.map((end) => fillOf(pen, end));
  // The end of the last bar in each lane. Of several bars within one pixel, only one is drawn.
  const drawnTo = new Float64Array(data.lanes);
  for (let attempt = 0; attempt < attemptsCount; attempt += 1) {
    const left = Math.max(x(attempts.start_ms[attempt]), frame.left);
    const right = Math.min(x(endMs(attempt)), frame.right);
    const [lane, end] = [attempts.lane[attempt], attempts.end[attempt]];
    if (right < frame.left || left > frame.right || (end === 0 && right < drawnTo[lane])) continue;
    const width = Math.max(right - left - gap, 1);
    drawnTo[lane] = left + width;
    pen.fillStyle = fills[end];
    pen.fillRect(left, frame.top + lane * laneHeight, width, laneHeight - gap);
  }
}

/** Draws over the parts of the bars in which their commands were paused. */
function drawPauses(pen, frame, x) {
  pen.fillStyle = fillOf(pen, PAUSED);
  pauses.attempt.forEach((attempt, pause) => {
    const left = Math.max(x(pauses.start_ms[pause]), frame.left);
    const right = Math.min(x(pauses.end_ms[pause]), x(endMs(attempt)) - gap, frame.right);
    const top = frame.top + attempts.lane[attempt] * laneHeight;
    if (left < right) pen.fillRect(left, top, right - left, laneHeight - gap);
  });
}

/** Marks where attempts were unsuccessful; the colour is stronger where there are more. */
function drawBadEnds(pen, frame, x, top) {
  const width = 3;
  badEnds.forEach((end, row) => {
    const counts = new Float64Array(Math.ceil((frame.right - frame.left) / width) + 1);
    attempts.end.forEach((index, attempt) => {
      if (ENDS[index] === end) counts[Math.floor((x(endMs(attempt)) - frame.left) / width)] += 1;
    });
    const most = Math.max(...counts);
    pen.fillStyle = colour(end.name);
    counts.forEach((count, place) => {
      if (!count) return;
      pen.globalAlpha = 0.4 + 0.6 * count / most;
      pen.fillRect(frame.left + place * width, top + row * ROW_HEIGHT + 3, width, ROW_HEIGHT - 4);
    });
  });
  pen.globalAlpha = 1;
}

function drawSelected(pen, frame, x) {
  if (selected < 0) return;
  const left = Math.max(x(attempts.start_ms[selected]), frame.left);
  const right = Math.min(x(endMs(selected)), frame.right);
  pen.strokeStyle = colour('ink');
  pen.lineWidth = 2;
  const top = frame.top + attempts.lane[selected] * laneHeight;
  pen.strokeRect(left - 1, top - 1, Math.max(right - left, 1) + 1, laneHeight + 1);
}

/** Functions that redraw the plots with the time axis. */
const overTime = [];

overTime.push(plot(timeline, (pen, frame) => {
  const x = timeAxis(pen, frame);
  drawBars(pen, frame, x);
  drawPauses(pen, frame, x);
  const top = frame.top + data.lanes * laneHeight;
  drawBadEnds(pen, frame, x, top);
  drawSelected(pen, frame, x);
  pen.fillStyle = colour('quiet');
  pen.textAlign = 'right';
  pen.textBaseline = 'middle';
  const labels = { failed: 'failed', retried: 'retried', stopped: 'memory', unfinished: 'cut off' };
  badEnds.forEach((end, row) =>
    pen.fillText(labels[end.name], frame.left - 8, top + (row + 0.5) * ROW_HEIGHT + 1));
  const lanes = ticks(1, data.lanes, COUNT_STEPS, data.lanes * laneHeight / 18);
  for (const lane of lanes.values) {
    pen.fillText(lane, frame.left - 8, frame.top + (lane - 0.5) * laneHeight);
  }
}));

/** Draws the legend, with only the patterns that occur. */
function drawLegend() {
  const kinds = [...ENDS.filter((_, index) => attempts.end.includes(index)), ...hasPauses ? [PAUSED] : []];
  byId('timeline-legend').replaceChildren(element('b', {}, 'Commands'), ...kinds.map((kind) => {
    const swatch = element('canvas', { width: 22, height: 11 });
    const pen = swatch.getContext('2d');
    pen.fillStyle = fillOf(pen, kind);
    pen.fillRect(0, 0, 22, 11);
    return element('span', {}, swatch, kind.label);
  }), data.periods.length > 1 ? '┆ resumed' : '');
}
redraws.push(drawLegend);
drawLegend();

/** Shows a part of the run in all plots with the time axis. */
function show(from, to) {
  const length = Math.min(Math.max(to - from, 5), whole.to);
  view.from = Math.min(Math.max(from, 0), whole.to - length);
  view.to = view.from + length;
  byId('whole').hidden = length === whole.to;
  overTime.forEach((redraw) => redraw());
}

/** Zooms by a factor, centred on the selected attempt or the middle. */
function zoom(factor) {
  const length = (view.to - view.from) * factor;
  const middle = selected < 0 ? (view.from + view.to) / 2 : attempts.start_ms[selected];
  show(middle - length / 2, middle + length / 2);
}

/** Selects an attempt, scrolls to it and shows its details. */
function select(attempt) {
  selected = attempt;
  const [start, length] = [attempts.start_ms[attempt], view.to - view.from];
  const isInView = start >= view.from && start <= view.to;
  if (isInView) overTime[0]();
  else show(start - length / 2, start + length / 2);
  const x = scale(view.from, view.to, EDGE.left, timeline.clientWidth - EDGE.right)(start);
  showTip(timeline, x, EDGE.top + (attempts.lane[attempt] + 1) * laneHeight, aboutAttempt(attempt));
}

/** Selects the next attempt in a direction for which `isWanted` returns true. */
function step(direction, isWanted) {
  let next = selected < 0 && direction < 0 ? attemptsCount : selected;
  do next += direction; while (next >= 0 && next < attemptsCount && !isWanted(next));
  if (next >= 0 && next < attemptsCount) select(next);
}

const isBad = (attempt) => attempts.end[attempt] > 0;
const keys = {
  ArrowLeft: () => step(-1, () => true),
  ArrowRight: () => step(1, () => true),
  ArrowUp: () => step(-1, isBad),
  ArrowDown: () => step(1, isBad),
  '+': () => zoom(0.5),
  '-': () => zoom(2),
  Escape: () => { selected = -1; hideTip(); show(whole.from, whole.to); },
};
timeline.addEventListener('keydown', (event) => {
  if (!keys[event.key] || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  keys[event.key]();
});
timeline.addEventListener('blur', hideTip);
byId('whole').addEventListener('click', keys.Escape);

/** The attempt on a lane at a time, or a short one within the tolerance. */
function attemptAt(lane, ms, toleranceMs) {
  let found = -1;
  let distance = toleranceMs;
  for (let attempt = 0; attempt < attemptsCount; attempt += 1) {
    if (attempts.lane[attempt] !== lane) continue;
    const away = Math.max(attempts.start_ms[attempt] - ms, ms - endMs(attempt), 0);
    if (away < distance) [found, distance] = [attempt, away];
  }
  return found;
}

