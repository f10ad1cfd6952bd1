//! The user's arguments for `srun`. They come from `--engine-arg`, and from the variables that
//! `sbatch` or `srun` would follow.

use std::ffi::OsString;
use std::time::Duration;

use crate::engine::arguments::ArgumentEngine;
use crate::engine::{EngineOptions, PlanError};

/// Options of `srun`, each with the name of its environment variable without the prefix `SBATCH_`
/// or `SLURM_`.
const VARIABLES: [(&str, &str); 11] = [
    ("--account", "ACCOUNT"),
    ("--clusters", "CLUSTERS"),
    ("--constraint", "CONSTRAINT"),
    ("--gpus", "GPUS"),
    ("--gpus-per-node", "GPUS_PER_NODE"),
    ("--gres", "GRES"),
    ("--partition", "PARTITION"),
    ("--qos", "QOS"),
    ("--reservation", "RESERVATION"),
    ("--time", "TIMELIMIT"),
    ("--wckey", "WCKEY"),
];
/// The memory options, of which only one can be given, with their variables. Slurm sets the
/// `SLURM_` forms in every job, so only the `SBATCH_` forms show a wish of the user.
const MEMORY_VARIABLES: [(&str, &str); 3] = [
    ("--mem", "SBATCH_MEM_PER_NODE"),
    ("--mem-per-cpu", "SBATCH_MEM_PER_CPU"),
    ("--mem-per-gpu", "SBATCH_MEM_PER_GPU"),
];

/// The options that would take the standard streams from a worker, or start it several times. Each
/// has its short form, and the only value that does no harm.
const FIXED: [(&str, Option<&str>, &str); 5] = [
    ("--output", Some("-o"), "all"),
    ("--input", Some("-i"), "all"),
    ("--nodes", Some("-N"), "1"),
    ("--ntasks", Some("-n"), "1"),
    ("--ntasks-per-node", None, "1"),
];
/// The options without a value that would change the bytes on those streams.
const FORBIDDEN: [&str; 3] = ["--label", "-l", "--pty"];

/// The arguments for `srun`, in order of rising precedence: `srun` uses the last value of an option
/// that is given twice.
#[derive(Debug)]
pub(super) struct Arguments(Vec<OsString>);

impl Arguments {
    /// Collects the arguments. `--engine-arg` overrides `--worker-time` and `--worker-mem`, and
    /// these two options override the variables.
    pub(super) fn new(options: &EngineOptions, variable: impl Fn(&str) -> Option<String>) -> Self {
        let given = Self::given(options);
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        // Within a job, a variable such as `SLURM_GPUS` describes that job.
        let is_in_job = variable("SLURM_JOB_ID").is_some();
        let mut words = Vec::new();
        for (option, name) in VARIABLES {
            let describes_job = is_in_job && (name.starts_with("GPUS") || name == "GRES");
            let of_srun = variable(&format!("SLURM_{name}")).filter(|_| !describes_job);
            let value = of_srun.or_else(|| variable(&format!("SBATCH_{name}")));
            let is_overridden = option == "--time" && options.time.is_some();
            words.extend(value.filter(|_| !is_overridden).map(|value| format!("{option}={value}")));
        }
        if options.memory_bytes.is_none() && !given.has_memory() {
            let word = |(option, name)| Some(format!("{option}={}", variable(name)?));
            words.extend(MEMORY_VARIABLES.into_iter().find_map(word));
        }
        Self(words.into_iter().map(OsString::from).chain(given.0).collect())
    }

    /// Only the words of `--engine-arg`.
    pub(super) fn given(options: &EngineOptions) -> Self {
        Self(options.arguments_for(ArgumentEngine::Slurm))
    }

    /// # Errors
    /// If an option would keep the worker from answering, as `--output` from a batch script does.
    pub(super) fn check(&self) -> Result<(), PlanError> {
        let is_changed = |(long, short, harmless): &(&str, _, &str)| {
            // `srun` also accepts the beginning of a long option, such as `--out`.
            let mut names = (5..=long.len()).rev().map(|len| &long[..len]);
            let value = names.find_map(|name| self.value(name, *short));
            value.is_some_and(|value| value != *harmless && !["0", "1-1"].contains(&value))
        };
        let changed = FIXED.into_iter().find(is_changed).map(|(long, ..)| long);
        let forbidden =
            FORBIDDEN.into_iter().find(|option| self.0.iter().any(|word| word == option));
        changed.or(forbidden).map_or(Ok(()), |option| Err(PlanError::BreaksWorker(option)))
    }

    pub(super) fn has_gpus(&self) -> bool {
        let options = ["--gpus-per-node", "--gpus-per-socket", "--gpus-per-task"];
        self.value("--gres", None).is_some_and(|resources| resources.contains("gpu"))
            || self.value("--gpus", Some("-G")).is_some()
            || options.iter().any(|option| self.value(option, None).is_some())
    }

    /// Asks for GPUs, besides any other generic resources.
    pub(super) fn add_gpus(&mut self, count: u8) {
        let others = self.value("--gres", None).map(|it| format!("{it},")).unwrap_or_default();
        self.0.push(format!("--gres={others}gpu:{count}").into());
    }

    pub(super) fn words(&self) -> &[OsString] {
        &self.0
    }

    /// The `options`, with the sizes that these arguments ask for.
    pub(super) fn applied_to(&self, options: &EngineOptions) -> EngineOptions {
        let processors =
            self.value("--cpus-per-task", Some("-c")).and_then(|text| text.parse().ok());
        let time = self.value("--time", Some("-t")).and_then(parse_time).flatten();
        EngineOptions {
            processors: processors.or(options.processors),
            memory_bytes: self.value("--mem", None).and_then(parse_memory).or(options.memory_bytes),
            time: time.or(options.time),
            ..options.clone()
        }
    }

    pub(super) fn has_processors(&self) -> bool {
        self.value("--cpus-per-task", Some("-c")).or(self.value("--cpus-per-gpu", None)).is_some()
    }

    pub(super) fn has_memory(&self) -> bool {
        MEMORY_VARIABLES.iter().any(|(option, _)| self.value(option, None).is_some())
    }

    pub(super) fn partitions(&self) -> Option<&str> {
        self.value("--partition", Some("-p"))
    }

    /// The option that makes other programs of Slurm ask the same cluster.
    pub(super) fn clusters(&self) -> Option<String> {
        self.value("--clusters", Some("-M")).map(|names| format!("--clusters={names}"))
    }

    fn value(&self, long: &str, short: Option<&str>) -> Option<&str> {
        self.0.iter().enumerate().rev().find_map(|(at, word)| match word.to_str()? {
            word if word == long || Some(word) == short => self.0.get(at + 1)?.to_str(),
            word => {
                let of_long = word.strip_prefix(long).and_then(|rest| rest.strip_prefix('='));
                of_long.or_else(|| word.strip_prefix(short?))
            }
        })
    }
}

/// Parses a time as Slurm reads and prints it. `Some(None)` means that there is no limit.
pub(super) fn parse_time(text: &str) -> Option<Option<Duration>> {
    if ["unlimited", "infinite"].iter().any(|word| text.eq_ignore_ascii_case(word)) || text == "0" {
        return Some(None);
    }
    let (days, clock) =
        text.split_once('-').map_or((None, text), |(days, clock)| (Some(days), clock));
    let numbers: Vec<u32> = days
        .into_iter()
        .chain(clock.split(':'))
        .map(|it| it.parse().ok())
        .collect::<Option<_>>()?;
    let units: &[u64] = match (days, numbers.len()) {
        (Some(_), 2..=4) => &[86_400, 3600, 60, 1],
        (None, 3) => &[3600, 60, 1],
        (None, 1 | 2) => &[60, 1],
        _ => return None,
    };
    let seconds = numbers.iter().zip(units).map(|(number, unit)| u64::from(*number) * unit).sum();
    Some(Some(Duration::from_secs(seconds)))
}

/// Parses a size as Slurm does: a number without a unit is in mebibytes. `None` also for 0, which
/// means all memory of the node.
fn parse_memory(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(char::is_alphabetic);
    let unit = text[digits.len()..].chars().next().unwrap_or('M');
    let shift = 10 * ("KMGT".find(unit.to_ascii_uppercase())? + 1);
    digits.parse::<u64>().ok()?.checked_mul(1 << shift).filter(|bytes| *bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_time_is_read() {
        let seconds = |text| parse_time(text).map(|limit| limit.map(|time| time.as_secs()));
        for (text, expected) in [
            ("5", 300),
            ("5:07", 307),
            ("1:00:07", 3607),
            ("1-2", 93_600),
            ("1-0:01", 86_460),
            ("2-00:00:01", 172_801),
        ] {
            assert_eq!(seconds(text), Some(Some(expected)), "{text}");
        }
        assert_eq!(["UNLIMITED", "infinite", "0"].map(seconds), [Some(None); 3]);
        assert_eq!(["", "INVALID", "n/a", "1:2:3:4"].map(seconds), [None; 4]);
    }

    #[test]
    fn options_that_would_cut_off_the_worker_are_refused() {
        let check = |words: &str| Arguments(words.split(' ').map(OsString::from).collect()).check();
        for words in
            ["--output=log.%j", "-o log", "--out log", "-ifile", "-N2", "--ntasks=4", "-l", "--pty"]
        {
            assert!(check(words).is_err(), "{words}");
        }
        check("--error=log -N 1 --ntasks=1 --nodelist=a --ntasks-per-core=2 --output all").unwrap();
    }

    #[test]
    fn an_argument_overrides_an_option_of_tripod_and_that_overrides_a_variable() {
        let variables = [
            ("SBATCH_PARTITION", "long"),
            ("SBATCH_TIMELIMIT", "10"),
            ("SBATCH_MEM_PER_NODE", "3G"),
        ];
        let variable =
            |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        let sizes = |words: &str, time| {
            let engine_args = words.split_whitespace().map(OsString::from).collect();
            let targets = vec![crate::engine::Target::Slurm];
            let options = EngineOptions { targets, engine_args, time, ..EngineOptions::default() };
            let arguments = Arguments::new(&options, variable);
            let EngineOptions { processors, memory_bytes, time, .. } =
                arguments.applied_to(&options);
            let mebibytes = memory_bytes.map(|bytes| bytes >> 20);
            format!("{:?} {processors:?} {mebibytes:?} {time:?}", arguments.partitions())
        };
        let minute = Some(Duration::from_secs(60));
        assert_eq!(sizes("", None), r#"Some("long") None Some(3072) Some(600s)"#);
        assert_eq!(sizes("-c1 --mem-per-cpu=5", minute), r#"Some("long") Some(1) None Some(60s)"#);
        assert_eq!(
            sizes("-p a -t2 --mem 500 --cpus-per-task=3", minute),
            r#"Some("a") Some(3) Some(500) Some(120s)"#
        );
    }
}
