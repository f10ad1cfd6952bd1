// Decodes the data of the run, which `page.rs` has written.

const data = JSON.parse(document.getElementById('data').textContent);

/** Decodes a `Deltas` column: each number is the difference from the previous one. */
function numbers(differences) {
  let value = 0;
  return Float64Array.from(differences, (difference) => value += difference);
}

/** The attempts, ordered by start time, their pauses, and the queue and memory over time; each as columns. */
const [attempts, pauses, queue, memory] = [data.attempts, data.pauses, data.queue, data.memory].map((table) =>
  Object.fromEntries(Object.entries(table).map(([name, values]) =>
    [name, ['reasons', 'pause_reasons', 'workers'].includes(name) ? values : numbers(values)])));
const attemptsCount = attempts.number.length;

/** The outcomes of an attempt, in the order of `AttemptEnd` in the Rust code. */
const ENDS = [
  { name: 'succeeded', label: 'succeeded' },
  { name: 'failed', label: 'failed' },
  { name: 'retried', label: 'failed, retried' },
  { name: 'stopped', label: 'killed for memory, rerun' },
  { name: 'unfinished', label: 'did not finish' },
];
const endOf = (attempt) => ENDS[attempts.end[attempt]];
const reasonOf = (attempt) => attempts.reasons[attempts.reason[attempt]];
const workerOf = (attempt) => attempts.workers[attempts.worker[attempt]];

/** A part of an attempt that is drawn differently, whatever its end. */
const PAUSED = { name: 'paused', label: 'paused for memory' };
const hasPauses = pauses.attempt.length > 0;

/** The commands by number, each with its last attempt and the number of attempts. */
const commands = new Map();
numbers(data.commands.number).forEach((number, index) =>
  commands.set(number, { number, text: data.commands.text[index], attempts: 0, last: 0 }));
attempts.number.forEach((number, attempt) => {
  const command = commands.get(number);
  command.attempts += 1;
  command.last = attempt;
});

