//! While memory is plentiful, commands are seldom measured. A jump after such a calm must still be
//! seen in time.
//!
//! Other tests would keep the machine's memory moving, so these tests hold the machine alone.

use serde_json::Value;

use super::MIB;
use crate::harness::{TestDir, hog, quiet_machine, records};

/// Runs `script` under `budget` for each of `calms`. The script gets `hog` and a number of seconds
/// as its arguments.
fn run(budget: &str, script: &str, calms: &[&str]) -> Vec<Value> {
    let machine = quiet_machine();
    let hog = hog().display().to_string();
    let words = ["--json", "-j", "1", "--mem", budget, "sh", "-c", script, &hog, ":::"];
    records(&TestDir::on_quiet_machine(&machine).run(&[&words, calms].concat(), b""))
}

#[test]
fn a_short_peak_of_two_processes_is_learned() {
    // The kernel's own figure for a peak is that of one process. The calms end at different points
    // between two of the measurements that come with time alone.
    let script = r#"sleep $1; "$0" 100 0.3 & "$0" 100 0.3; wait"#;
    for command in &run("2G", script, &["2.6", "3.0", "3.3"])[..3] {
        assert!(command["memory_peak_bytes"].as_u64().unwrap() >= 190 * MIB, "{command}");
    }
}

#[test]
fn a_jump_is_stopped_near_the_budget() {
    let records = run("300M", r#"sleep $1; "$0" 2000 60"#, &["2.6", "3.0"]);
    for command in &records[..2] {
        assert_eq!(command["outcome"], "out_of_memory");
        assert!(command["memory_peak_bytes"].as_u64().unwrap() < 400 * MIB, "{command}");
    }
}
