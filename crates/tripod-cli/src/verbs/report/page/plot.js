// Functions for all plots: a canvas that adapts to its size and colours, axes, and the tooltip.

/** The margins of a plot, which contain the labels of the axes. */
const EDGE = { left: 58, right: 10, top: 6, bottom: 20 };

/** The drawing area of a plot, without the margins. */
const frameOf = ({ clientWidth, clientHeight }) => ({
  left: EDGE.left,
  right: clientWidth - EDGE.right,
  top: EDGE.top,
  bottom: clientHeight - EDGE.bottom,
});

const redraws = [];

/** Calls `draw(pen, frame)`, and again when the size or the colours of the canvas change. */
function plot(canvas, draw) {
  const redraw = () => {
    const [width, height, ratio] = [canvas.clientWidth, canvas.clientHeight, devicePixelRatio];
    Object.assign(canvas, { width: width * ratio, height: height * ratio });
    const pen = canvas.getContext('2d');
    pen.scale(ratio, ratio);
    pen.font = '12px system-ui, sans-serif';
    draw(pen, frameOf(canvas));
  };
  redraws.push(redraw);
  new ResizeObserver(redraw).observe(canvas);
  return redraw;
}

/** The current value of a colour in the style sheet. */
function colour(name) {
  const probe = byId('cursor');
  probe.style.color = `var(--${name})`;
  return getComputedStyle(probe).color;
}

const redrawAll = () => redraws.forEach((redraw) => redraw());
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', redrawAll);
// Print with light colours; a canvas must be redrawn for that.
for (const [event, scheme] of [['beforeprint', 'light'], ['afterprint', '']]) {
  addEventListener(event, () => {
    document.documentElement.style.colorScheme = scheme;
    redrawAll();
  });
}

/** A linear function from `from..to` to `start..end`, with its inverse as `back`. */
function scale(from, to, start, end) {
  const slope = (end - start) / (to - from || 1);
  const forth = (value) => start + (value - from) * slope;
  forth.back = (place) => from + (place - start) / slope;
  return forth;
}

/** The multiples of the smallest step that needs at most `countMax` ticks for `from..to`. */
function ticks(from, to, steps, countMax) {
  const step = steps.find((step) => (to - from) / step <= countMax) ?? steps.at(-1);
  const first = Math.ceil(from / step);
  const length = Math.floor(to / step) - first + 1;
  return { step, values: Array.from({ length }, (_, index) => (first + index) * step) };
}

const powers = (base, length) => Array.from({ length }, (_, power) => base ** power);
const COUNT_STEPS = powers(10, 12).flatMap((power) => [power, 2 * power, 5 * power]);
const BYTE_STEPS = powers(2, 60);

/** Draws horizontal grid lines with labels on the left. */
function levels(pen, frame, y, values, format) {
  pen.textAlign = 'right';
  pen.textBaseline = 'middle';
  for (const value of values) {
    pen.fillStyle = colour('rule');
    pen.fillRect(frame.left, Math.round(y(value)), frame.right - frame.left, 1);
    pen.fillStyle = colour('quiet');
    pen.fillText(format(value), frame.left - 8, y(value));
  }
}

/** Draws vertical grid lines with labels below. */
function columns(pen, frame, x, values, format) {
  pen.textAlign = 'center';
  pen.textBaseline = 'top';
  for (const value of values) {
    pen.fillStyle = colour('rule');
    pen.fillRect(Math.round(x(value)), frame.top, 1, frame.bottom - frame.top);
    pen.fillStyle = colour('quiet');
    pen.fillText(format(value), x(value), frame.bottom + 6);
  }
}

/** Shows `content` in the tooltip, next to a point of a canvas. */
function showTip(canvas, x, y, content) {
  const tip = byId('tip');
  tip.replaceChildren(...content);
  tip.hidden = false;
  const box = canvas.getBoundingClientRect();
  const isRight = x > box.width / 2;
  const left = box.left + x + (isRight ? -14 - tip.offsetWidth : 14);
  tip.style.left = `${Math.max(8, left) + scrollX}px`;
  tip.style.top = `${box.top + y + 14 + scrollY}px`;
}

const hideTip = () => byId('tip').hidden = true;

/** The details of an attempt, for the tooltip. */
function aboutAttempt(attempt) {
  const value = (name) => attempts[name][attempt];
  const predicted = value('predicted_ms') ? `, predicted ${duration(value('predicted_ms'))}` : '';
  const used = value('memory_peak_bytes') ? size(value('memory_peak_bytes')) : 'too small to measure';
  const reason = reasonOf(attempt);
  const lines = [
    `${endOf(attempt).label}${reason && `: ${reason}`}`,
    `${duration(value('wall_ms'))}${predicted}, processors ${duration(value('processor_ms'))}`,
    `memory ${used}, reserved ${size(value('memory_reserved_bytes'))}`,
    `started ${elapsed(value('start_ms'))} into the run, ${timeOfDay(value('start_ms'))}`,
  ];
  const pause = attempts.pause_reasons[value('pause_reason')];
  if (pause) lines.splice(3, 0, `paused for ${duration(value('paused_ms'))}: ${pause}`);
  const number = value('number');
  return [
    element('code', {}, `#${number} `, ...commandText(number)),
    ...lines.map((line) => element('div', {}, line)),
  ];
}

