// Plots the predicted against the actual durations of commands.

const predicted = Array.from(attempts.predicted_ms.keys())
  .filter((attempt) => attempts.predicted_ms[attempt] > 0 && attempts.end[attempt] === 0);
const expectedMs = (attempt) => attempts.predicted_ms[attempt];
const actualMs = (attempt) => Math.max(attempts.wall_ms[attempt], 1);
const factor = (attempt) => actualMs(attempt) / expectedMs(attempt);
const LOG_STEPS_MS = [1, 10, 100, 1000, 10000, 60000, 600000, 3600000, 36000000];

/** Two logarithmic axes with the same range, which contains all durations. */
function logScales(frame) {
  const logs = predicted.flatMap((attempt) => [actualMs(attempt), expectedMs(attempt)]).map(Math.log10);
  const [low, high] = [Math.min, Math.max].map((end) => logs.reduce((a, b) => end(a, b)));
  // Cover at least a factor of ten, so that there is a label.
  const margin = Math.max(0.15, (1 - (high - low)) / 2);
  const [from, to] = [low - margin, high + margin];
  const onLog = (scale) => (ms) => scale(Math.log10(ms));
  return {
    x: onLog(scale(from, to, frame.left, frame.right)),
    y: onLog(scale(from, to, frame.bottom, frame.top)),
    from: 10 ** from,
    to: 10 ** to,
  };
}

/** Draws the band of commands that took between half and twice as long as predicted. */
function drawBand(pen, { x, y, from, to }) {
  pen.fillStyle = colour('soft');
  pen.globalAlpha = 0.5;
  pen.beginPath();
  for (const [expected, actual] of [[from, from * 2], [to, to * 2], [to, to / 2], [from, from / 2]]) {
    pen.lineTo(x(expected), y(actual));
  }
  pen.fill();
  pen.globalAlpha = 1;
}

function drawPrediction(pen, frame) {
  const scales = logScales(frame);
  const steps = LOG_STEPS_MS.filter((ms) => ms >= scales.from && ms <= scales.to);
  levels(pen, frame, scales.y, steps, duration);
  columns(pen, frame, scales.x, steps, duration);
  pen.textAlign = 'left';
  pen.fillText('actual', frame.left + 6, frame.top + 4);
  pen.textAlign = 'right';
  pen.fillText('predicted', frame.right - 4, frame.bottom - 16);
  pen.rect(frame.left, frame.top, frame.right - frame.left, frame.bottom - frame.top);
  pen.clip();
  drawBand(pen, scales);
  pen.fillStyle = colour('mark');
  // Make the dots transparent, so that dense areas are visible.
  pen.globalAlpha = Math.max(0.08, Math.min(0.8, 300 / predicted.length));
  for (const attempt of predicted) {
    pen.beginPath();
    pen.arc(scales.x(expectedMs(attempt)), scales.y(actualMs(attempt)), 3.5, 0, 7);
    pen.fill();
  }
}

/** Shows the details of an attempt next to its dot. */
function showDetails(canvas, attempt) {
  const { x, y } = logScales(frameOf(canvas));
  showTip(canvas, x(expectedMs(attempt)), y(actualMs(attempt)), aboutAttempt(attempt));
}

function nearestDot(canvas, event) {
  const { x, y } = logScales(frameOf(canvas));
  const away = (attempt) =>
    Math.hypot(x(expectedMs(attempt)) - event.offsetX, y(actualMs(attempt)) - event.offsetY);
  const nearest = predicted.reduce((a, b) => away(b) < away(a) ? b : a);
  return away(nearest) < 20 ? nearest : -1;
}

function showPrediction() {
  const canvas = byId('scatter');
  const near = predicted.filter((attempt) => factor(attempt) >= 0.5 && factor(attempt) <= 2).length;
  const percent = Math.round(near / predicted.length * 100);
  const verdict = `${percent}% of ${plural(predicted.length, 'command')}` +
    ' took between half and twice as long as predicted (the band).';
  byId('prediction').hidden = false;
  byId('prediction-verdict').textContent = verdict;
  canvas.ariaLabel = verdict;
  plot(canvas, drawPrediction);
  for (const type of ['pointermove', 'pointerdown']) {
    canvas.addEventListener(type, (event) => {
      const nearest = nearestDot(canvas, event);
      if (nearest < 0) hideTip();
      else showDetails(canvas, nearest);
    });
  }
  canvas.addEventListener('pointerleave', ({ pointerType }) => pointerType === 'touch' || hideTip());
  // The arrow keys begin with the worst prediction.
  const worst = predicted.toSorted((a, b) =>
    Math.abs(Math.log(factor(b))) - Math.abs(Math.log(factor(a))));
  let place = -1;
  canvas.addEventListener('keydown', (event) => {
    const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!direction) return;
    event.preventDefault();
    place = Math.min(Math.max(place + direction, 0), worst.length - 1);
    showDetails(canvas, worst[place]);
  });
  canvas.addEventListener('blur', hideTip);
}

if (predicted.length) showPrediction();

