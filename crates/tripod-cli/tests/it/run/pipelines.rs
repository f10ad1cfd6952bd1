//! Random pipelines of samples and lanes go through edits, failures, signals and resumes. Each run
//! that succeeds must leave the outputs of a run in a fresh directory, and start no task in vain.
//!
//! Every task adds to its outputs instead of replacing them, and writes them in two halves.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::Output;

use fastrand::Rng;

use super::{read, seeds, start, write};
use crate::harness::{PipeReader, TestDir, send, stderr, wait};

const STEPS: [&str; 4] = ["split", "align", "merge", "total"];
/// Reads a column that no command names.
const SCRIPT: &str = "sed \"s/^/$tag VERSION /\" \"$1\"";

#[derive(Debug, Clone)]
struct Row {
    sample: char,
    lane: u8,
    tag: u8,
    /// The length of its input; `None` if that is missing.
    lines: Option<u8>,
}

/// All that a fresh directory has.
#[derive(Debug, Clone)]
struct Sources {
    rows: Vec<Row>,
    /// A part of each step's command, and of the script.
    words: [u8; 5],
    is_temporary: [bool; 2],
    /// Whether `merge` and `total` find their files by a wildcard instead of `"$@"`.
    has_wildcard: [bool; 2],
    /// Whether `align` follows `split` only through its `inputs`.
    is_implied: bool,
}

struct Task {
    step: usize,
    output: String,
    /// All that its result depends on.
    identity: String,
    needs: Vec<String>,
}

struct History {
    dice: Rng,
    dir: TestDir,
    sources: Sources,
    /// The identity of each task when it last succeeded, unless it has been disturbed since.
    done: BTreeMap<String, String>,
    story: String,
}

impl Sources {
    fn random(dice: &mut Rng) -> Self {
        let mut flags = || [dice.bool(), dice.bool()];
        let (is_temporary, has_wildcard, [is_implied, _]) = (flags(), flags(), flags());
        let mut sources =
            Self { rows: Vec::new(), words: [0; 5], is_temporary, has_wildcard, is_implied };
        (0..3).for_each(|_| sources.add_row(dice));
        sources
    }

    fn add_row(&mut self, dice: &mut Rng) {
        let (sample, lane) = (dice.char('a'..='c'), dice.u8(1..=2));
        self.rows.retain(|row| (row.sample, row.lane) != (sample, lane));
        self.rows.push(Row { sample, lane, tag: 0, lines: Some(5) });
    }

    fn edit(&mut self, dice: &mut Rng) {
        let row = dice.usize(..self.rows.len());
        match dice.u8(..8) {
            0 => self.add_row(dice),
            1 | 2 if self.rows.len() > 1 => drop(self.rows.remove(row)),
            3 => self.rows.swap(0, row),
            4 => self.rows[row].tag ^= 1,
            5 => self.words[dice.usize(..5)] ^= 1,
            _ => self.rows[row].lines = Some(dice.u8(1..=5)),
        }
    }

    fn text(&self) -> String {
        let lanes = "matrix = { sample.sheet = 's.csv', lane.sheet = 's.csv' }";
        let link = if self.is_implied {
            "inputs = 'split/${sample}${lane}'"
        } else {
            "after = 'split:${lane}:${sample}'"
        };
        let [merged, total] = [("align/$sample?", 0), ("merge/*", 1)]
            .map(|(wildcard, at)| if self.has_wildcard[at] { wildcard } else { "\"$@\"" });
        let [first, second] = self.is_temporary;
        let steps = [
            (
                ":$lane:$sample",
                "split/$sample$lane/end",
                "mkdir split/$sample$lane; sh step.sh \"$data\" | split -l 2 - split/$sample$lane/; echo".to_owned(),
                format!("{lanes}\ninputs = ['${{data}}', 'step.sh']\noutputs = 'split/${{sample}}${{lane}}'\ntemporary = {first}"),
            ),
            (
                ":$lane:$sample",
                "align/$sample$lane",
                "cat split/$sample$lane/*".to_owned(),
                format!("{lanes}\n{link}\noutputs = 'align/${{sample}}${{lane}}'\ntemporary = {second}"),
            ),
            (
                ":$sample",
                "merge/$sample",
                format!("cat {merged}"),
                "matrix.sample.sheet = 's.csv'\nafter = 'align:${sample}'\noutputs = 'merge/${sample}'".to_owned(),
            ),
            ("", "total", format!("cat {total}"), "after = 'merge'\noutputs = 'total'".to_owned()),
        ];
        let text = |((name, word), (values, output, work, fields))| {
            format!(
                "[task.{name}]\n{fields}\ncommand = '''\nme={name}{values}; echo $me >> started\n\
                 {work} >> {output}\n[ ! -e trap.$me ] || . ./trap.$me | cat\necho {word} >> {output}'''\n"
            )
        };
        STEPS.into_iter().zip(self.words).zip(steps).map(text).collect()
    }

    fn write(&self, dir: &TestDir) {
        let mut sheet = "sample,lane,data,tag\n".to_owned();
        for Row { sample, lane, tag, lines } in &self.rows {
            let data = format!("raw/{sample}{lane}");
            sheet += &format!("{sample},{lane},{data},{tag}\n");
            match lines {
                Some(count) => write(
                    dir,
                    &data,
                    String::from_iter((0..*count).map(|it| format!("{data} {it}\n"))),
                ),
                None => drop(fs::remove_file(dir.path().join(data))),
            }
        }
        write(dir, "s.csv", sheet);
        write(dir, "step.sh", SCRIPT.replace("VERSION", &self.words[4].to_string()));
    }

    fn tasks(&self) -> BTreeMap<String, Task> {
        let mut tasks = BTreeMap::<String, Task>::new();
        let mut add = |name: &str, step: usize, output: String, own: String, needs: Vec<String>| {
            let before = Vec::from_iter(needs.iter().map(|need| &tasks[need].identity));
            let identity = format!("{name} {own} {} {before:?}", self.words[step]);
            tasks.insert(name.to_owned(), Task { step, output, identity, needs });
        };
        let mut merges = Vec::<(String, char, Vec<String>)>::new();
        for row @ Row { sample, lane, .. } in &self.rows {
            let [split, align] = ["split", "align"].map(|step| format!("{step}:{lane}:{sample}"));
            add(
                &split,
                0,
                format!("split/{sample}{lane}/end"),
                format!("{row:?} {}", self.words[4]),
                Vec::new(),
            );
            add(&align, 1, format!("align/{sample}{lane}"), String::new(), vec![split]);
            match merges.iter_mut().find(|(_, own, _)| own == sample) {
                Some((.., lanes)) => lanes.push(align),
                None => merges.push((format!("merge:{sample}"), *sample, vec![align])),
            }
        }
        let names = merges.iter().map(|(name, ..)| name.clone()).collect();
        for (name, sample, lanes) in merges {
            add(&name, 2, format!("merge/{sample}"), String::new(), lanes);
        }
        add("total", 3, "total".to_owned(), String::new(), names);
        tasks
    }

    fn is_temporary(&self, task: &Task) -> bool {
        self.is_temporary.get(task.step) == Some(&true)
    }

    /// The outputs that stay. That of `align` has all of `split`.
    fn results(&self, dir: &TestDir) -> BTreeMap<String, String> {
        let lasting = self.tasks().into_values().filter(|task| !self.is_temporary(task));
        lasting.map(|task| (task.output.clone(), read(dir, &task.output))).collect()
    }
}

impl History {
    /// Runs the pipeline, and returns the tasks that have started.
    fn run(&mut self, options: &[&str], signal: Option<&str>) -> (Output, BTreeSet<String>) {
        self.sources.write(&self.dir);
        write(&self.dir, "started", "");
        let child = start(&self.dir, &self.sources.text(), &[&["--no-learn"], options].concat());
        let output = match signal {
            None => wait(child),
            Some(signal) => {
                let pipe_reader = PipeReader::open(&self.dir.path().join("fifo"));
                send(signal, child.id());
                let output = wait(child);
                pipe_reader.until_all_are_gone();
                output
            }
        };
        let started = BTreeSet::from_iter(read(&self.dir, "started").lines().map(String::from));
        self.story += &format!("\n{options:?} {signal:?} started {started:?}\n{}", stderr(&output));
        assert_ne!(output.status.code(), Some(2), "{}", self.story);
        (output, started)
    }

    /// A run that need not succeed.
    fn run_partly(&mut self, options: &[&str], signal: Option<&str>) {
        let (_, started) = self.run(options, signal);
        self.done.retain(|name, _| !started.contains(name));
    }

    /// A run in which the task `name` runs a `trap` after half of its work.
    fn disturb(&mut self, name: &str, output: &str, trap: &str, signal: Option<&str>) {
        self.damage(name, output, None);
        write(&self.dir, &format!("trap.{name}"), trap);
        // Without leftovers, the task is sure to start.
        let options: &[&str] = if signal.is_some() { &["--prune", "--only", name] } else { &[] };
        if signal.is_some() {
            self.forget_pruned();
        }
        self.run_partly(options, signal);
        fs::remove_file(self.dir.path().join(format!("trap.{name}"))).unwrap();
    }

    /// Removes or garbles an output.
    fn damage(&mut self, name: &str, output: &str, contents: Option<&str>) {
        self.story += &format!("\n{output} becomes {contents:?}");
        self.done.remove(name);
        match contents {
            Some(contents) => write(&self.dir, output, contents),
            None => drop(fs::remove_file(self.dir.path().join(output))),
        }
    }

    fn forget_pruned(&mut self) {
        let tasks = self.sources.tasks();
        self.done.retain(|name, _| tasks.contains_key(name));
    }

    fn step(&mut self) {
        let tasks = self.sources.tasks();
        let (name, Task { output, .. }) = self.dice.choice(&tasks).unwrap();
        match self.dice.u8(..15) {
            0..=4 => self.sources.edit(&mut self.dice),
            5 => self.damage(name, output, None),
            6 if self.dir.path().join(output).exists() => {
                self.damage(name, output, Some("garbled"))
            }
            7 => self.disturb(name, output, "false", None),
            8 => {
                let signal = self.dice.choice(["-KILL", "-TERM", "-HUP"]);
                self.disturb(name, output, "exec sleep 1000 > fifo", signal);
            }
            9 => {
                let lines = self.sources.rows[0].lines.take();
                let (output, started) = self.run(&[], None);
                assert!(!output.status.success(), "succeeds without an input: {}", self.story);
                self.done.retain(|name, _| !started.contains(name));
                self.sources.rows[0].lines = lines;
            }
            10 => self.run_partly(&["--only", name], None),
            11 => drop(fs::set_permissions(
                self.dir.path().join(output),
                Permissions::from_mode(0o700),
            )),
            12 => self.disturb(name, output, "kill -9 $PPID; sleep 1000", None),
            _ => self.run_to_the_end(),
        }
    }

    fn run_to_the_end(&mut self) {
        let options: &[&str] = if self.dice.bool() { &["--resume-failed"] } else { &[] };
        let (mut output, mut started) = self.run(options, None);
        if stderr(&output).contains("move the leftovers away") {
            assert!(self.sources.has_wildcard.contains(&true), "{}", self.story);
            self.forget_pruned();
            let (again, more) = self.run(&["--prune"], None);
            started.extend(more);
            output = again;
        }
        assert!(output.status.success(), "{}", self.story);
        let tasks = self.sources.tasks();
        let is_needed = |name: &&String| {
            let is_used = || started.iter().any(|user| tasks[user].needs.contains(name));
            self.done.get(*name) != Some(&tasks[*name].identity)
                || (self.sources.is_temporary(&tasks[*name]) && is_used())
        };
        let needless = Vec::from_iter(started.iter().filter(|name| !is_needed(name)));
        assert!(needless.is_empty(), "{needless:?} ran without a change: {}", self.story);
        self.done.extend(tasks.into_iter().map(|(name, task)| (name, task.identity)));
        let results = self.sources.results(&self.dir);
        let fresh = self.dir.beside();
        self.sources.write(&fresh);
        assert!(wait(start(&fresh, &self.sources.text(), &["--no-learn"])).status.success());
        assert_eq!(
            results,
            self.sources.results(&fresh),
            "differs from a fresh copy: {}",
            self.story
        );
    }
}

#[test]
fn after_any_history_a_pipeline_has_the_outputs_of_a_fresh_run() {
    for seed in seeds() {
        let mut dice = Rng::with_seed(seed);
        let sources = Sources::random(&mut dice);
        let story = format!("seed {seed}\n{}", sources.text());
        let mut history =
            History { dice, dir: TestDir::new(), sources, done: BTreeMap::new(), story };
        history.dir.fifo();
        history.run_to_the_end();
        (0..history.dice.u8(3..12)).for_each(|_| history.step());
        history.run_to_the_end();
    }
}
