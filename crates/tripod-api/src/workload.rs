//! The live state of the commands of a server or of a run.

use serde::{Deserialize, Serialize};

/// The commands that run now, and when all will be done: `GET /v1/commands`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Workload {
    /// The first 100 running commands, the oldest first.
    pub running: Vec<RunningCommand>,
    /// How many of the running commands are paused for memory.
    #[serde(default)]
    pub paused: u64,
    /// Why the next command does not start, as a phrase; omitted if none waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// The time until all commands that are due have ended; omitted if too little is known of one,
    /// or one is paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left: Option<Estimate>,
}

/// A command that runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct RunningCommand {
    /// The ID of its task, or its number in a run.
    pub number: u64,
    /// The kind of its task, or its argument in a run.
    pub label: String,
    /// How long it has run.
    pub elapsed_ms: u64,
    /// The memory of all its processes.
    pub used_bytes: u64,
    /// Its share of the budget.
    pub reserved_bytes: u64,
    /// How long similar commands took; omitted if none is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_ms: Option<u64>,
    /// Why it is paused, as a phrase; omitted if it is not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused_because: Option<String>,
}

/// A range of time from now, which holds in nine of ten cases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Estimate {
    /// Its beginning.
    pub earliest_ms: u64,
    /// Its end.
    pub latest_ms: u64,
}

/// A run of `tripod map` or `tripod run`: `GET /v1/run` at its `--metrics-addr`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Run {
    /// The number of commands so far.
    pub total: u64,
    /// Whether all arguments were read.
    pub is_total_final: bool,
    /// The number of commands that have ended, including failed ones.
    pub done: u64,
    /// The number of commands that have failed.
    pub failed: u64,
    /// The number of commands that the end of the run has stopped. They are neither done nor
    /// failed.
    #[serde(default)]
    pub unfinished: u64,
    /// The time since the start.
    pub elapsed_ms: u64,
    /// What runs now.
    pub workload: Workload,
    /// The first 100 workers of a run with `--on`; omitted for other runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<Machine>,
    /// The last 20 failed commands, the latest first.
    pub failures: Vec<FailedCommand>,
    /// Whether the request had the token of the run. Without it, labels and failures are empty.
    pub has_texts: bool,
    /// The exit code of `tripod`; omitted until the run has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<u8>,
    /// The summary that the run has printed; omitted until it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<String>,
    /// Whether the run writes a log, which `tripod report` and `tripod why` read.
    #[serde(default)]
    pub has_log: bool,
}

/// A worker of a run on other machines.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Machine {
    /// Its name; empty without the token of the run.
    pub name: String,
    /// `starting`, `working`, `avoided`, `lost` or `unavailable`.
    pub state: String,
    /// Why it does not work; empty if it does, and without the token.
    pub reason: String,
    /// How many commands it runs.
    pub running: u64,
    /// How many it may run at once.
    pub jobs: u64,
    /// How many attempts it has ended.
    pub done: u64,
    /// The memory of its commands.
    pub used_bytes: u64,
    /// Its budget.
    pub budget_bytes: u64,
}

/// A command of a run that has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct FailedCommand {
    /// The command and the reason, in one line.
    pub summary: String,
    /// The last 2 KiB of its standard error, or of its standard output if that is all it wrote.
    pub output: String,
}
