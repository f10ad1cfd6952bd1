//! Random graphs of tasks go through edits, failures and kills. After that, a run must leave the
//! same files as `--force` does in a fresh copy, and the next one must skip all that it can.
//!
//! Each task writes a checksum of all that it may read: its sources, its variable, and the results
//! of all tasks before it, whether these declare them or not. It reads the result of a service only
//! if it names the service in `after`. Any other service may be starting for another task just
//! then.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Output;

use fastrand::Rng;

use super::{read, seeds, start, write};
use crate::harness::{PipeReader, TestDir, send, stderr, stdout, wait};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    WithOutputs,
    OnlyInputs,
    /// Its sources are in the directory of its outputs.
    BesideSources,
    /// It declares none of its files.
    Undeclared,
    Service,
}

#[derive(Debug)]
struct Task {
    kind: Kind,
    after: BTreeSet<usize>,
    /// All tasks before it.
    ancestors: BTreeSet<usize>,
    /// The ancestors whose results it reads.
    reads: Vec<usize>,
    may_fail: bool,
    /// Parts of its command and of its environment.
    word: u64,
    variable: u64,
}

/// The sources of a task. There are few states, so that edits often return to an earlier one.
#[derive(Debug, Default, Clone, Copy)]
struct Sources {
    contents: u64,
    has_second_file: bool,
    /// Which directory a link leads to, and what is in there.
    link: u64,
    linked_contents: u64,
}

struct Project {
    dice: Rng,
    dir: TestDir,
    tasks: Vec<Task>,
    sources: Vec<Sources>,
    /// What has happened, for the message of a failure.
    story: String,
}

impl Task {
    fn random(dice: &mut Rng, before: &[Self]) -> Self {
        use Kind::*;
        let kinds = [WithOutputs, WithOutputs, OnlyInputs, OnlyInputs, BesideSources, Service];
        let kind = if dice.u64(..12) == 0 { Undeclared } else { kinds[dice.usize(..6)] };
        let after: BTreeSet<_> = (0..before.len()).filter(|_| dice.u64(..5) < 2).collect();
        let ancestors = after.iter().flat_map(|need| &before[*need].ancestors).chain(&after);
        let ancestors: BTreeSet<_> = ancestors.copied().collect();
        let may_read = |task: &usize| before[*task].kind != Service || after.contains(task);
        let reads = ancestors.iter().copied().filter(may_read).collect();
        let may_fail = dice.u64(..5) == 0;
        Self { kind, after, ancestors, reads, may_fail, word: 0, variable: 0 }
    }

    /// The files `before` and `after` in `traps` let a test interfere with its work.
    fn text(&self, number: usize) -> String {
        let Self { kind, word, variable, may_fail, .. } = self;
        let results: String = self.reads.iter().map(|task| format!(" t{task}/result")).collect();
        let trap = |name| format!("[ ! -e traps/{number}{name} ] || . traps/{number}{name}");
        let before = trap("before");
        let after = trap("after");
        let end = if *kind == Kind::Service { "echo ready; exec sleep 1000" } else { "" };
        let files = match kind {
            Kind::WithOutputs => format!("inputs = 't{number}/src'\noutputs = 't{number}/result'"),
            Kind::OnlyInputs => format!("inputs = 't{number}/src/**/*.in'"),
            Kind::BesideSources => format!("inputs = 't{number}/src'\noutputs = 't{number}'"),
            Kind::Undeclared => String::new(),
            Kind::Service => {
                format!("inputs = 't{number}/src'\nservice = true\nready.output = 'ready'")
            }
        };
        let needs: Vec<_> = self.after.iter().map(|task| format!("t{task}")).collect();
        format!(
            "[task.t{number}]\nafter = {needs:?}\nmay_fail = {may_fail}\nenv.V = {variable}\n{files}
            command = '''echo t{number} >&2; echo half > t{number}/result; {before}
                s=t{number}/src; {{ echo {word} $V
                cat $s/*.in $s/link/*.in{results} || true; }} | cksum > t{number}/result
                {after}; {end}'''\n"
        )
    }
}

impl Sources {
    fn edit(&mut self, dice: &mut Rng) {
        match dice.u64(..5) {
            0 | 1 => self.contents ^= 1,
            2 => self.has_second_file ^= true,
            3 => self.link ^= 1,
            _ => self.linked_contents ^= 1,
        }
    }

    fn write(self, dir: &TestDir, number: usize) {
        let at = |name: &str| dir.path().join(format!("t{number}/src/{name}"));
        let shared = format!("shared/{number}-{}", self.link);
        write(dir, &format!("{shared}/c.in"), format!("{shared} {}", self.linked_contents));
        write(dir, &format!("t{number}/src/a.in"), self.contents.to_string());
        ["b.in", "link"].iter().for_each(|name| drop(fs::remove_file(at(name))));
        symlink(format!("../../{shared}"), at("link")).unwrap();
        if self.has_second_file {
            fs::write(at("b.in"), "b").unwrap();
        }
    }
}

impl Project {
    fn random(seed: u64) -> Self {
        let mut dice = Rng::with_seed(seed);
        let mut tasks = Vec::new();
        for _ in 0..3 + dice.u64(..5) {
            let task = Task::random(&mut dice, &tasks);
            tasks.push(task);
        }
        let sources = vec![Sources::default(); tasks.len()];
        let project =
            Self { dice, dir: TestDir::new(), tasks, sources, story: format!("seed {seed}") };
        project.write_sources();
        project.dir.fifo();
        project
    }

    /// The same tasks and sources in a new directory.
    fn fresh_copy(self) -> Self {
        drop(self.dir);
        let copy = Self { dir: TestDir::new(), ..self };
        copy.write_sources();
        copy
    }

    fn write_sources(&self) {
        self.sources.iter().enumerate().for_each(|(task, it)| it.write(&self.dir, task));
    }

    fn text(&self) -> String {
        self.tasks.iter().enumerate().map(|(number, task)| task.text(number)).collect()
    }

    fn run(&self, options: &[&str]) -> Output {
        let output = wait(start(&self.dir, &self.text(), &[&["--no-learn"], options].concat()));
        assert_ne!(output.status.code(), Some(2), "{}", stderr(&output));
        output
    }

    /// Does one random thing to one task.
    fn step(&mut self) {
        let number = self.dice.usize(..self.tasks.len());
        let name = format!("t{number}");
        let task = &mut self.tasks[number];
        // A service that is named would run until it is interrupted.
        let is_service = task.kind == Kind::Service;
        let choice = self.dice.u64(..13);
        let source = format!("t{number}/src/a.in");
        self.story += &format!(", step {choice} for {name}");
        match choice {
            0..=2 => self.sources[number].edit(&mut self.dice),
            3 => task.word ^= 1,
            4 => task.variable ^= 1,
            5 if matches!(task.kind, Kind::WithOutputs | Kind::BesideSources) => {
                write(&self.dir, &format!("{name}/result"), "garbled");
            }
            6 if !is_service => drop(self.run(&["--only", &name])),
            7 => self.run_with(number, "exit 1", ""),
            8 => self.run_with(number, &format!("echo edit > {source}"), ""),
            9 if matches!(task.kind, Kind::WithOutputs | Kind::OnlyInputs) => {
                let edit = format!("mv {source} kept; echo edit > {source}");
                self.run_with(
                    number,
                    &edit,
                    &format!("cat kept > {source}; chmod --reference kept {source}"),
                );
            }
            10 if !is_service => self.kill_in(number),
            11 => drop(self.run(&["--resume-failed"])),
            _ => drop(self.run(&[])),
        }
        drop(fs::remove_dir_all(self.dir.path().join("traps")));
        self.write_sources();
    }

    /// Runs all tasks; one of them runs further commands `before` and `after` its work.
    fn run_with(&mut self, number: usize, before: &str, after: &str) {
        write(&self.dir, &format!("traps/{number}before"), before);
        write(&self.dir, &format!("traps/{number}after"), after);
        let is_forced = self.dice.u64(..2) == 0;
        self.run(if is_forced { &["--force"] } else { &[] });
    }

    /// Kills a run while a task has written half of its result.
    fn kill_in(&self, number: usize) {
        write(&self.dir, &format!("traps/{number}before"), "exec sleep 1000 > fifo");
        let child = start(&self.dir, &self.text(), &["--force", "--no-learn"]);
        let pipe_reader = PipeReader::open(&self.dir.path().join("fifo"));
        send("-KILL", child.id());
        wait(child);
        pipe_reader.until_all_are_gone();
    }

    /// Those of services are left out: they start only for other tasks.
    fn results(&self) -> BTreeMap<usize, String> {
        let numbers = (0..self.tasks.len()).filter(|it| self.tasks[*it].kind != Kind::Service);
        numbers.map(|number| (number, read(&self.dir, &format!("t{number}/result")))).collect()
    }

    /// The tasks that have run, though they and all before them declare their files.
    fn needless(&self, output: &Output) -> Vec<usize> {
        let is_declared = |number: &usize| self.tasks[*number].kind != Kind::Undeclared;
        let said = stderr(output);
        let has_run = |number: &usize| said.lines().any(|line| line == format!("t{number}"));
        let numbers = self.results().into_keys().filter(has_run).filter(is_declared);
        numbers.filter(|number| self.tasks[*number].ancestors.iter().all(is_declared)).collect()
    }
}

fn check(seed: u64) {
    let mut project = Project::random(seed);
    project.run(&[]);
    for _ in 0..2 + project.dice.u64(..6) {
        project.step();
    }
    let last = project.run(&[]);
    let story = format!("{}\n{}{}{}", project.story, project.text(), stdout(&last), stderr(&last));
    assert!(last.status.success(), "{story}");
    let results = project.results();
    assert_eq!(project.needless(&project.run(&[])), [0; 0], "ran without a change: {story}");
    let project = project.fresh_copy();
    project.run(&["--force"]);
    assert_eq!(results, project.results(), "differs from a fresh copy: {story}");
}

#[test]
fn after_any_history_a_run_leaves_what_a_fresh_one_does() {
    seeds().for_each(check);
}
