// The table of all commands, which can be searched and sorted.

const ROWS_STEP = 50;
const last = (column) => (command) => attempts[column][command.last];

/** A column with a value of the last attempt. */
const figure = (name, column, format, className) =>
  ({ name, className, value: last(column), cell: (command) => [format(last(column)(command))] });

/** The columns: the name, the value to sort by, and the content of a cell. */
const TABLE = [
  { name: 'Number', className: 'number', value: ({ number }) => number, cell: showButton },
  {
    name: 'Command',
    className: 'command',
    value: ({ text }) => text,
    cell: ({ number }) => commandText(number),
  },
  figure('Duration', 'wall_ms', duration, 'bar'),
  {
    name: 'Result',
    className: '',
    value: last('end'),
    cell: ({ last }) => [reasonOf(last) || endOf(last).label],
  },
  ...totals.memory_pauses ? [figure('Paused', 'paused_ms', duration, '')] : [],
  figure('Memory', 'memory_peak_bytes', size, ''),
  figure('Processors', 'processor_ms', duration, 'extra'),
  figure('Started', 'start_ms', (ms) => elapsed(ms), 'extra'),
  {
    name: 'Attempts',
    className: 'extra',
    value: ({ attempts }) => attempts,
    cell: ({ attempts }) => [attempts],
  },
  ...data.machines.length
    ? [{ name: 'Machine', className: '', value: ({ last }) => workerOf(last), cell: ({ last }) => [workerOf(last)] }]
    : [],
];

const longestMs = attempts.wall_ms.reduce((a, b) => Math.max(a, b), 1);
const order = { column: TABLE[2], direction: -1 };
let rowsMax = ROWS_STEP;

/** The number of a command, as a button that shows it in the timeline. */
function showButton({ number, last }) {
  const button = element('button', { type: 'button', title: 'Show it in the timeline' }, count(number));
  button.addEventListener('click', () => {
    timeline.focus();
    select(last);
  });
  return [button];
}

function row(command) {
  const cells = TABLE.map((column) =>
    element('td', { className: column.className }, ...column.cell(command)));
  cells[2].style.setProperty('--share', `${last('wall_ms')(command) / longestMs * 100}%`);
  if (endOf(command.last).name === 'failed') cells[3].classList.add('failed');
  return element('tr', {}, ...cells);
}

function heading(column) {
  const isOrder = order.column === column;
  const arrow = isOrder ? (order.direction < 0 ? ' ↓' : ' ↑') : '';
  const button = element('button', { type: 'button' }, column.name + arrow);
  button.addEventListener('click', () => {
    order.direction = isOrder ? -order.direction : -1;
    order.column = column;
    showTable();
    byId('commands').querySelectorAll('th button')[TABLE.indexOf(column)].focus();
  });
  const className = column.className === 'extra' ? 'extra' : '';
  const cell = element('th', { scope: 'col', className }, button);
  if (isOrder) cell.ariaSort = order.direction < 0 ? 'descending' : 'ascending';
  return cell;
}

/** The commands that contain every word of the search, sorted. */
function matches() {
  const { prefix, suffix } = data.commands;
  const words = byId('search').value.toLowerCase().split(/\s+/);
  const { column: { value }, direction } = order;
  const isMatch = ({ number, text, last }) => {
    const result = `${endOf(last).label} ${reasonOf(last)} ${workerOf(last)}`;
    const content = `#${number} ${prefix}${text}${suffix} ${result}`.toLowerCase();
    return words.every((word) => content.includes(word));
  };
  const compare = (a, b) => a < b ? -1 : a > b ? 1 : 0;
  return [...commands.values()].filter(isMatch)
    .sort((a, b) => direction * compare(value(a), value(b)) || a.number - b.number);
}

function showTable() {
  const found = matches();
  const rows = found.slice(0, rowsMax);
  const table = byId('commands');
  table.tHead.replaceChildren(element('tr', {}, ...TABLE.map(heading)));
  table.tBodies[0].replaceChildren(...rows.map(row));
  const left = totals.attempts - attemptsCount;
  const leftOut = `. The totals count ${count(left)} more attempts, which were the shortest.`;
  byId('matches').textContent = `${count(rows.length)} of ${plural(found.length, 'command')}, ` +
    `by ${order.column.name.toLowerCase()}, the ${order.direction < 0 ? 'highest' : 'lowest'} first` +
    (left ? leftOut : '');
  byId('more').hidden = rows.length === found.length;
}

byId('search').addEventListener('input', () => {
  rowsMax = ROWS_STEP;
  showTable();
});
byId('more').addEventListener('click', () => {
  rowsMax += ROWS_STEP;
  showTable();
});
showTable();
