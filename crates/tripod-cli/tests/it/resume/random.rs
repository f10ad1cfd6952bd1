//! Runs are interrupted, changed, damaged and resumed at random. The result is that of a fresh run,
//! or a refusal.

use std::fs;
use std::process::Output;

use fastrand::Rng;
use tripod_testing::is_installed;

use crate::harness::{TestDir, stderr, stdout, within_deadline};

/// A command kills its run if `TRIPOD_TEST_KILL` names its argument and a signal.
const PRELUDE: &str = "echo >>../ran; case $TRIPOD_TEST_KILL in {}:*) kill -${TRIPOD_TEST_KILL#*:} $(ps -o ppid= -p $PPID); exec sleep 1000; esac";
const BODIES: [&str; 3] =
    ["echo {} $V; cat place", "echo {#} {}; sh ../show.sh", "[ {} != 3 ] && echo {} ${BASH##*/}"];
/// A call has one of each.
const OPTIONS: [&[&str]; 6] = [
    &["--wd=1", "--wd=2", "--wd={#}"],
    &["", "--results=out1", "--results=out2"],
    &["", "--shell=bash"],
    &["", "--tag"],
    &["-j1", "-j3"],
    &["", "--log=log"],
];

#[derive(Debug, Default)]
struct Call {
    options: [usize; OPTIONS.len()],
    body: usize,
    variable: u8,
    arguments: Vec<u8>,
}

impl Call {
    fn change(&mut self, random: &mut Rng) {
        match random.usize(..OPTIONS.len() + 5).checked_sub(OPTIONS.len()) {
            None => {
                let option = random.usize(..OPTIONS.len());
                self.options[option] = random.usize(..OPTIONS[option].len());
            }
            Some(0) => self.body = random.usize(..BODIES.len()),
            Some(1 | 2) => self.variable ^= 1,
            Some(_) => self.arguments = (0..random.u8(1..=5)).map(|_| random.u8(1..=5)).collect(),
        }
    }

    fn run(&self, dir: &TestDir, option: &str, kill: &str) -> Output {
        let options = OPTIONS.iter().zip(self.options).map(|(all, chosen)| all[chosen]);
        let mut command = dir.map(&["-kq", option]);
        command.args(options.filter(|option| !option.is_empty()));
        command.args([&format!("{PRELUDE}; {}", BODIES[self.body]), ":::"]);
        command.args(self.arguments.iter().map(u8::to_string));
        command.env("V", self.variable.to_string()).env("TRIPOD_TEST_KILL", kill);
        within_deadline(move || command.output().unwrap())
    }

    /// The exit code, the output, and the files of `--results`.
    fn result(&self, dir: &TestDir, output: &Output) -> (Option<i32>, String, Vec<Option<String>>) {
        let files = self.arguments.iter().map(|argument| {
            let path = format!("out{}/1/{argument}/stdout", self.options[1]);
            fs::read_to_string(dir.path().join(path)).ok()
        });
        (output.status.code(), stdout(output), files.collect())
    }
}

fn project() -> TestDir {
    let dir = TestDir::new();
    fs::write(dir.path().join("show.sh"), "echo $V").unwrap();
    for place in ["1", "2", "3", "4", "5"] {
        fs::create_dir(dir.path().join(place)).unwrap();
        fs::write(dir.path().join(place).join("place"), format!("in {place}\n")).unwrap();
    }
    dir
}

/// Zeroes or cuts a file of a log, as a power failure does.
fn damage(dir: &TestDir, random: &mut Rng) {
    let pattern = |files| format!("{}/**/{files}", dir.path().display());
    let found = ["events.jsonl", "output/*"].map(|files| glob::glob(&pattern(files)).unwrap());
    let Some(path) = random.choice(Vec::from_iter(found.into_iter().flatten().flatten())) else {
        return;
    };
    let mut bytes = fs::read(&path).unwrap();
    let start = random.usize(..=bytes.len());
    if random.bool() {
        bytes.truncate(start);
    }
    bytes.iter_mut().skip(start).take(random.usize(1..400)).for_each(|byte| *byte = 0);
    fs::write(path, bytes).unwrap();
}

/// Returns how many results were reused.
fn check(seed: u64) -> usize {
    let random = &mut Rng::with_seed(seed);
    let dir = project();
    let mut call = Call { arguments: vec![1, 2, 3, 4], ..Call::default() };
    let mut reused = 0;
    for step in 0..12 {
        call.change(random);
        if random.bool() {
            let kill = format!("{}:{}", random.u8(1..=5), random.choice(["KILL", "TERM"]).unwrap());
            call.run(&dir, random.choice(["--resume", "--no-learn"]).unwrap(), &kill);
            call.change(random);
        }
        if random.u8(..3) == 0 {
            damage(&dir, random);
        }
        fs::write(dir.path().join("ran"), "").unwrap();
        let resumed = call.run(&dir, random.choice(["--resume", "--resume-failed"]).unwrap(), "");
        let ran = fs::read(dir.path().join("ran")).unwrap().len();
        let story = format!("seed {seed}, step {step}, {call:?}: {}", stderr(&resumed));
        if resumed.status.code() == Some(2) {
            let is_due = [" log", "two commands"].iter().any(|it| stderr(&resumed).contains(it));
            assert!(ran == 0 && is_due, "a wrong refusal: {story}");
            continue;
        }
        if stderr(&resumed).contains(" is missing: ") {
            assert!(!resumed.status.success(), "a success without output: {story}");
            continue;
        }
        let other = project();
        let fresh = call.result(&other, &call.run(&other, "--no-learn", ""));
        assert_eq!(call.result(&dir, &resumed), fresh, "other work: {story}");
        reused += call.arguments.len() - ran;
    }
    reused
}

#[test]
#[ignore = "slow"]
fn a_resumed_run_has_the_result_of_a_fresh_one() {
    if !is_installed("ps") {
        return;
    }
    assert!((0..4).map(check).sum::<usize>() > 10, "hardly anything is resumed");
}

#[test]
#[ignore = "takes minutes; `cargo xtask verify claims` runs it"]
fn a_resumed_run_has_the_result_of_a_fresh_one_for_many_seeds() {
    assert!((4..100).map(check).sum::<usize>() > 250, "hardly anything is resumed");
}
