// Formats numbers, and creates elements. Text is never parsed as HTML.

/** Creates an element with properties and children; strings become text. */
function element(tag, properties = {}, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children);
  return made;
}

const byId = (id) => document.getElementById(id);

const count = (value) => value.toLocaleString('en');
const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`;

/** `4.2 s`, `3m 05s` or `2h 10m`. */
function duration(ms) {
  const seconds = Math.floor(ms / 1000);
  const pad = (value) => String(value).padStart(2, '0');
  if (ms < 100) return `${Math.round(ms)} ms`;
  if (seconds < 60) return `${(ms / 1000).toFixed(1)} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)}m ${pad(seconds % 60)}s`;
  return `${Math.floor(seconds / 3600)}h ${pad(Math.floor(seconds % 3600 / 60))}m`;
}

/** `512 MiB`, `1.5 GiB` or `17 B`. */
function size(bytes) {
  const power = bytes < 1 ? 0 : Math.min(Math.floor(Math.log2(bytes) / 10), 5);
  const value = bytes / 1024 ** power;
  const digits = value >= 100 || Number.isInteger(Math.round(value * 10) / 10) ? 0 : 1;
  return `${value.toFixed(digits)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'][power]}`;
}

/** Time since the start of the run: `1:05`, `2:10:00`, or `0:01.250` for steps below 1 s. */
function elapsed(ms, stepMs = 1000) {
  const [hours, minutes] = [Math.floor(ms / 3600000), Math.floor(ms / 60000) % 60];
  const decimals = stepMs >= 1000 ? 0 : Math.ceil(-Math.log10(stepMs / 1000));
  const seconds = (Math.floor(ms) % 60000 / 1000).toFixed(decimals);
  const padded = seconds.padStart(decimals ? decimals + 3 : 2, '0');
  return hours ? `${hours}:${String(minutes).padStart(2, '0')}:${padded}` : `${minutes}:${padded}`;
}

/** The time of day; pauses between a run and its resumption are not part of `ms`. */
function timeOfDay(ms, options = { timeStyle: 'long' }) {
  const [startMs, startUnixMs] = data.periods.findLast(([startMs]) => startMs <= ms);
  return new Date(startUnixMs + ms - startMs).toLocaleString('en-GB', options);
}

/** The text of a command; the parts that all commands share are less prominent. */
function commandText(number) {
  const { prefix, suffix } = data.commands;
  const shared = (text) => element('span', { className: 'shared' }, text);
  return [shared(prefix), commands.get(number).text, shared(suffix)];
}

