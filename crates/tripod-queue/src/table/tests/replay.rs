//! The same log produces the same table and the same responses in every process. Two processes have
//! different hash seeds and addresses, so any dependence on these is detected.

use std::hash::{BuildHasher, DefaultHasher, Hasher, RandomState};
use std::path::Path;
use std::process::Command as Process;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::random::{History, steps};
use super::*;
use crate::codec::{Decode, Encode};

/// The environment variable with the path of the log to replay.
const LOG: &str = "TRIPOD_QUEUE_REPLAY";

/// A long random log.
fn write_log(seed: u64) -> Vec<u8> {
    let bytes = [seed.to_le_bytes(); 4].concat();
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    let mut runner = TestRunner::new_with_rng(Config::default(), rng);
    let mut table = Table::default();
    let mut history = History::default();
    let mut log = Vec::new();
    for _ in 0..20 {
        let steps = steps(200).new_tree(&mut runner).expect("steps can be made").current();
        for step in &steps {
            let (index, command) = history.next(step);
            log.push(command.clone());
            history.record_declaration(&table.apply(index, command));
        }
    }
    let mut out = Vec::new();
    log.encode(&mut out);
    out
}

/// A hash of all responses and the final table.
fn replay(log: &Path) -> u64 {
    let log = std::fs::read(log).expect("the log is there");
    let log: Vec<Command> = Vec::decode_all(&log).expect("the log is ours");
    let mut table = Table::default();
    let mut hasher = DefaultHasher::new();
    for (index, command) in (1..).zip(log) {
        hasher.write(format!("{:?}", table.apply(index, command)).as_bytes());
    }
    hasher.write(&image(&mut table).concat());
    hasher.finish()
}

#[test]
fn the_same_log_makes_the_same_table_in_every_process() {
    if let Some(log) = std::env::var_os(LOG) {
        eprintln!("<{:016x}>", replay(log.as_ref()));
        return;
    }
    let seed = RandomState::new().hash_one(());
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log");
    std::fs::write(&path, write_log(seed)).unwrap();
    let (_, module) = module_path!().split_once("::").unwrap();
    let test = format!("{module}::the_same_log_makes_the_same_table_in_every_process");
    let prints = [(); 3].map(|()| {
        let mut process = Process::new(std::env::current_exe().unwrap());
        process.args(["--exact", &test, "--nocapture"]).env(LOG, &path);
        let output = String::from_utf8(process.output().unwrap().stderr).unwrap();
        let print = output.split(['<', '>']).nth(1).map(str::to_owned);
        print.unwrap_or_else(|| panic!("seed {seed}: no answer but {output}"))
    });
    assert!(prints.iter().all(|print| *print == prints[0]), "seed {seed}: {prints:?}");
}
