// The plots of the queue and the memory, and the pointer in all plots with the time axis.

/** Draws a step line: each value applies until the next one. */
function trace(pen, x, y, { at_ms: atMs }, values) {
  atMs.forEach((ms, index) => {
    pen.lineTo(x(ms), y(values[index]));
    pen.lineTo(x(atMs[index + 1] ?? data.end_ms), y(values[index]));
  });
}

function drawArea(pen, x, y, table, values) {
  pen.beginPath();
  pen.moveTo(x(table.at_ms[0]), y(0));
  trace(pen, x, y, table, values);
  pen.lineTo(x(data.end_ms), y(0));
  pen.fillStyle = colour('soft');
  pen.fill();
}

function drawLine(pen, x, y, table, { values, ink, dash = [] }) {
  pen.beginPath();
  trace(pen, x, y, table, values);
  pen.strokeStyle = colour(ink);
  pen.lineWidth = 1.5;
  pen.setLineDash(dash);
  pen.stroke();
  pen.setLineDash([]);
}

/** Plots the columns of a table over time; the area below the first is filled. */
function series(id, table, lines, steps, format) {
  const highest = lines.reduce((highest, { values }) =>
    values.reduce((a, b) => Math.max(a, b), highest), 1);
  byId(id).ariaLabel = `${id} over time, at most ${format(highest)}`;
  overTime.push(plot(byId(id), (pen, frame) => {
    const y = scale(0, highest * 1.05, frame.bottom, frame.top);
    levels(pen, frame, y, ticks(0, highest, steps, (frame.bottom - frame.top) / 25).values, format);
    const x = timeAxis(pen, frame);
    pen.rect(frame.left, 0, frame.right - frame.left, frame.bottom + 1);
    pen.clip();
    drawArea(pen, x, y, table, lines[0].values);
    for (const line of lines) drawLine(pen, x, y, table, line);
  }));
}

series('running', queue, [{ values: queue.running, ink: 'mark' }], COUNT_STEPS, count);
if (hasPauses) series('paused', queue, [{ values: queue.paused, ink: 'mark' }], COUNT_STEPS, count);
else byId('paused').parentElement.hidden = true;
series('waiting', queue, [{ values: queue.waiting, ink: 'mark' }], COUNT_STEPS, count);
if (memory.at_ms.length) {
  series('memory', memory, [
    { values: memory.used_bytes, ink: 'mark' },
    { values: memory.reserved_bytes, ink: 'quiet' },
    { values: memory.budget_bytes, ink: 'ink', dash: [5, 4] },
  ], BYTE_STEPS, size);
} else {
  byId('memory').parentElement.hidden = true;
}

/** The state of the run at a time, for the tooltip. */
function aboutMoment(ms) {
  const at = (table) => table.at_ms.findLastIndex((atMs) => atMs <= ms);
  const [inQueue, inMemory] = [at(queue), at(memory)];
  const paused = hasPauses ? `${count(queue.paused[inQueue])} paused, ` : '';
  const lines = [
    `${elapsed(ms)} into the run, ${timeOfDay(ms)}`,
    `${count(queue.running[inQueue])} running, ${paused}${count(queue.waiting[inQueue])} waiting`,
  ];
  if (inMemory >= 0) {
    const [used, reserved, budget] = [memory.used_bytes, memory.reserved_bytes, memory.budget_bytes]
      .map((values) => size(values[inMemory]));
    lines.push(`memory ${used}, reserved ${reserved} of ${budget}`);
  }
  return lines.map((line) => element('div', {}, line));
}

const stack = byId('stack');
const cursor = byId('cursor');
const brush = byId('brush');
let brushStart = null;

/** The position of the pointer in the canvas, and the time there. */
function pointed(event) {
  const box = timeline.getBoundingClientRect();
  const x = Math.min(Math.max(event.clientX - box.left, EDGE.left), box.width - EDGE.right);
  return { x, ms: scale(view.from, view.to, EDGE.left, box.width - EDGE.right).back(x) };
}

stack.addEventListener('pointerdown', (event) => {
  if (event.button !== 0 || !event.target.id) return;
  brushStart = pointed(event);
  follow(event);
  stack.setPointerCapture(event.pointerId);
});
stack.addEventListener('pointermove', follow);

/** Moves the cursor to the pointer, extends the selection, and shows details. */
function follow(event) {
  const { x, ms } = pointed(event);
  cursor.hidden = false;
  cursor.style.left = `${x}px`;
  if (brushStart) {
    brush.hidden = false;
    brush.style.left = `${Math.min(x, brushStart.x)}px`;
    brush.style.width = `${Math.abs(x - brushStart.x)}px`;
  }
  const box = event.target.getBoundingClientRect();
  const lane = Math.floor((event.clientY - box.top - EDGE.top) / laneHeight);
  const tolerance = (view.to - view.from) / timeline.clientWidth * 4;
  const attempt = event.target === timeline ? attemptAt(lane, ms, tolerance) : -1;
  const content = attempt < 0 ? aboutMoment(ms) : aboutAttempt(attempt);
  showTip(event.target, x, event.clientY - box.top, content);
}

stack.addEventListener('pointerup', (event) => {
  const { x, ms } = pointed(event);
  // A shorter distance is a click or a tap.
  if (brushStart && Math.abs(x - brushStart.x) > 5) {
    show(Math.min(ms, brushStart.ms), Math.max(ms, brushStart.ms));
  }
  endBrush();
});

function endBrush() {
  brushStart = null;
  brush.hidden = true;
}
stack.addEventListener('pointercancel', endBrush);
stack.addEventListener('pointerleave', ({ pointerType }) => {
  // After a tap, the tooltip stays, because the finger has covered it.
  if (pointerType === 'touch') return;
  cursor.hidden = true;
  hideTip();
});
addEventListener('pointerdown', hideTip, { capture: true });

