// The totals of the run, and the failures.

// A summary has the commands that the run has stopped among the failed ones.
const stopped = data.totals.state === 'ended' ? data.totals.unfinished : 0;
const totals = { ...data.totals, commands: data.totals.commands - stopped, failed: data.totals.failed - stopped };

function verdict() {
  const { commands: ended, failed, unfinished, not_run: notRun, skipped } = totals;
  const parts = [];
  if (failed) {
    const text = `${plural(failed, 'command')} failed`;
    const link = data.failures.length ? element('a', { href: '#failures' }, text) : text;
    parts.push('✕ ', link, ` of ${count(ended)} that ended.`);
  } else if (ended) {
    parts.push(unfinished || notRun ? '' : '✓ ',
      ended === 1 ? 'The command succeeded.' : `All ${count(ended)} commands that ended succeeded.`);
  }
  const rest = [[unfinished, 'did not finish'], [notRun, 'not run'], [skipped, 'skipped']]
    .filter(([value]) => value);
  if (rest.length) parts.push(` ${rest.map(([value, what]) => `${count(value)} ${what}`).join(', ')}.`);
  if (totals.state === 'killed') parts.push(' The run was killed.');
  if (totals.state === 'running') parts.push(' The run is still active.');
  return parts;
}

/** The totals, each with a name, a value and a comparison. */
function figures() {
  const atOnce = totals.processor_ms / Math.max(totals.wall_ms, 1);
  const aSecond = totals.commands / Math.max(totals.wall_ms, 1) * 1000;
  const again = totals.retries + totals.memory_stops;
  return [
    ['Duration', duration(totals.wall_ms), data.periods.length > 1
      ? `resumed ${plural(data.periods.length - 1, 'time')}` : `from ${timeOfDay(0)}`],
    ['Commands ended', count(totals.commands),
      `${aSecond < 10 ? aSecond.toFixed(1) : count(Math.round(aSecond))} per second`],
    ['Processor time', duration(totals.processor_ms), `${atOnce.toFixed(1)} processors on average`],
    // Small commands can end before anybody has looked at them.
    totals.memory_peak_bytes
      ? ['Peak memory', size(totals.memory_peak_bytes), `of ${size(totals.memory_budget_bytes)}`]
      : ['Memory budget', size(totals.memory_budget_bytes), 'the commands were too short to measure'],
    ['Reruns', count(again),
      `${count(totals.retries)} failed, ${count(totals.memory_stops)} for memory`],
    ...totals.memory_pauses ? [['Paused', count(totals.memory_pauses),
      `for ${duration(totals.paused_ms)} in all: ${attempts.pause_reasons.filter(Boolean).join('; ')}`]] : [],
  ];
}

function showSummary() {
  const name = data.directory.split('/').at(-1);
  const started = timeOfDay(0, { dateStyle: 'long', timeStyle: 'long' });
  const template = data.template.join(' ');
  document.title = `${template} – run ${name}`;
  byId('run').textContent =
    `Run ${name}, ${started}, at most ${plural(totals.jobs, 'command')} at once`;
  byId('limit').textContent = `The run took ${duration(data.end_ms)}. ${data.limit}`;
  byId('template').textContent = template;
  byId('verdict').append(...verdict());
  byId('totals').append(...figures().map(([what, figure, against]) => element('div', {},
    element('dt', {}, what), element('dd', {}, figure, element('small', {}, against)))));
}

/** The reasons of failures, the most frequent first. */
function reasonsCount() {
  const counts = new Map();
  for (const { last } of commands.values()) {
    if (endOf(last).name !== 'failed') continue;
    counts.set(reasonOf(last), (counts.get(reasonOf(last)) ?? 0) + 1);
  }
  return [...counts].sort(([, a], [, b]) => b - a);
}

function outputBlock({ name, text, cut_bytes: cutBytes, path, start }) {
  const place = start ? `${path}, from byte ${start + 1}` : path;
  const cut = cutBytes ? ` (only the end; ${size(cutBytes)} more in ${place})` : '';
  return [element('p', { className: 'quiet' }, name + cut), element('pre', { tabIndex: 0 }, text)];
}

function failureBlock({ number, outputs }, index) {
  const { last, attempts } = commands.get(number);
  const title = element('summary', {},
    element('b', {}, `✕ ${reasonOf(last)}`), attempts > 1 ? `, ${attempts} attempts: ` : ': ',
    element('code', {}, `#${number} `, ...commandText(number)));
  const content = outputs.length
    ? outputs.flatMap(outputBlock) : [element('p', { className: 'quiet' }, 'It had no output.')];
  return element('details', { open: index < 3 }, title, ...content);
}

function showFailures() {
  const reasons = reasonsCount().slice(0, 8).map(([reason, times]) => `${count(times)} × ${reason}`);
  const section = byId('failures');
  section.hidden = false;
  section.append(element('p', {}, reasons.join('; ')), ...data.failures.map(failureBlock));
  if (totals.failed > data.failures.length) {
    section.append(element('p', { className: 'quiet' },
      `The first ${data.failures.length} of ${count(totals.failed)}; the others are in the table below.`));
  }
}

showSummary();
if (data.failures.length) showFailures();

