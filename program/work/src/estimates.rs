//! Estimates how much memory a task adds to its process, from the task's hints, or else from the
//! earlier [peaks](Peaks) of its kind.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use tripod_api::hints;
use tripod_api::work::Lease;
use tripod_machine::estimates::{
    CommandKind, Estimate, Features, Learning, Measurement, Peak, Peaks, Prior, hash,
};
use tripod_machine::tuning::with_margin;
use tripod_text::units::parse_size;

use crate::rules::TaskNeed;

/// How many tasks that were killed for memory are remembered. At the limit, the task with the
/// lowest ID is forgotten. A limit is needed because other workers may finish such tasks, and their
/// entries would then stay.
const KILLED_MAX: usize = 10_000;
/// A payload above this size counts as the input itself. A shorter payload is searched for the
/// names of input files.
const SHORT_PAYLOAD_BYTES: usize = 4 << 10;
const NAMED_FILES_MAX: usize = 8;

/// The facts about a task that are known before it runs.
#[derive(Debug, Clone)]
pub(crate) struct TaskFacts {
    pub(crate) kind: String,
    /// The key for the memory that the task leaves loaded in its process: the model that the task
    /// names, or else its kind.
    pub(crate) load: String,
    pub(crate) names_model: bool,
    /// The memory that the task's hint asks for.
    pub(crate) given_bytes: Option<u64>,
    /// The task's ID; `None` if these facts stand for any task of the kind.
    task: Option<u64>,
    features: Features,
    /// Whether the task has a timeout, so that it cannot be paused, or a single attempt, so that it
    /// must not be killed.
    is_fragile: bool,
}

#[derive(Debug)]
pub(crate) struct Estimates {
    program: Arc<str>,
    budget_bytes: u64,
    /// The learned peaks. They are in a `RefCell` because a query fits their regression lines
    /// lazily.
    peaks: RefCell<Peaks>,
    kinds: HashMap<String, KindOfTasks>,
    /// For each task ID, how often the task was killed for memory, and how much memory it had the
    /// last time.
    killed: BTreeMap<u64, (u32, u64)>,
}

#[derive(Debug)]
struct KindOfTasks {
    /// The facts about the last task of this kind that has ended. The next task is assumed to be
    /// similar.
    usual: TaskFacts,
    /// The record peak of this kind, which is raised only when a task exceeds it by a margin. It
    /// serves as the estimate if no other peaks are known, since earlier releases stored only this
    /// figure.
    record_bytes: Option<u64>,
}

impl Estimates {
    pub(crate) fn new(words: &[OsString], budget_bytes: u64, learning: &Learning) -> Self {
        Self {
            program: CommandKind::of(words).text,
            budget_bytes,
            peaks: learning.stored_peaks().into(),
            kinds: HashMap::new(),
            killed: BTreeMap::new(),
        }
    }

    /// Loads the estimates that earlier workers have stored for `kind`.
    pub(crate) fn recall(&mut self, kind: &str, learning: &Learning) {
        let record_bytes =
            learning.forecast(&self.name(kind), None).and_then(|it| it.memory_peak_bytes);
        let usual = self.plain_facts(kind);
        self.kinds.entry(kind.to_owned()).or_insert(KindOfTasks { usual, record_bytes });
    }

    fn name(&self, kind: &str) -> Arc<str> {
        format!("work\0{}\0{kind}", self.program).into()
    }

    fn plain_facts(&self, kind: &str) -> TaskFacts {
        TaskFacts {
            kind: kind.to_owned(),
            load: kind.to_owned(),
            names_model: false,
            given_bytes: None,
            task: None,
            features: Features { kind: hash(self.name(kind).as_bytes()), ..Features::default() },
            is_fragile: false,
        }
    }

    pub(crate) fn facts_of(&self, lease: &Lease) -> TaskFacts {
        let mut facts = self.plain_facts(&lease.kind);
        if let Some(model) = hints::model(&lease.labels, &lease.kind) {
            facts.load = format!("model\0{model}");
            facts.names_model = true;
            facts.features.kind = hash(self.name(&format!("{}\0{model}", lease.kind)).as_bytes());
        }
        facts.given_bytes =
            hints::memory(&lease.labels, &lease.kind).and_then(|it| parse_size(it).ok());
        facts.task = Some(lease.task);
        facts.features.arguments = hash(lease.payload.get().as_bytes());
        facts.features.input_bytes = input_bytes(lease.payload.get());
        facts.is_fragile = lease.timeout_ms.is_some() || lease.attempts_max == 1;
        facts
    }

    /// The expected facts about the next task of `kind`; `None` unless the kind was
    /// [recalled](Self::recall).
    pub(crate) fn usual(&self, kind: &str) -> Option<&TaskFacts> {
        Some(&self.kinds.get(kind)?.usual)
    }

    pub(crate) fn need<'a>(&self, facts: &'a TaskFacts) -> TaskNeed<'a> {
        let killed = facts.task.and_then(|task| self.killed.get(&task));
        let (kills, had_bytes) = killed.copied().unwrap_or_default();
        let prior = self.prior(facts).after_kills(kills, had_bytes);
        let estimate = prior.known().map(|known| match prior {
            // Such a task has the margin in its own reservation.
            Prior::Similar(_) | Prior::Repeated(_) if facts.is_fragile && kills == 0 => {
                Estimate::exactly(with_margin(known.claim_bytes, true))
            }
            _ => known,
        });
        let bounded = |bytes: u64| bytes.min(self.budget_bytes);
        TaskNeed {
            kind: &facts.kind,
            load: &facts.load,
            bytes: estimate.map(|it| bounded(it.expected_bytes)),
            spread_bytes: estimate
                .map_or(0, |it| bounded(it.claim_bytes) - bounded(it.expected_bytes)),
            is_rerun: kills > 0,
        }
    }

    fn prior(&self, facts: &TaskFacts) -> Prior {
        if let Some(bytes) = facts.given_bytes {
            return Prior::Given(bytes);
        }
        let mut peaks = self.peaks.borrow_mut();
        let kind = self.kinds.get(&facts.kind);
        // A model that has never been loaded is assumed to need as much as the last task of the
        // kind.
        let learned = peaks.prior(facts.features).or_else(|| peaks.prior(kind?.usual.features));
        let record = kind.and_then(|kind| kind.record_bytes).map(Estimate::exactly);
        learned.or(record.map(Prior::Similar)).unwrap_or_default()
    }

    /// Learns from a task that has ended by itself. Returns its measurement if that is the first
    /// for its kind, or exceeds the kind's record by a margin.
    pub(crate) fn learn(
        &mut self,
        facts: &TaskFacts,
        bytes: u64,
        ran: Duration,
    ) -> Option<Measurement> {
        self.killed.remove(&facts.task?);
        self.peaks.get_mut().add(Peak { features: facts.features, bytes });
        let kind = self.kinds.get_mut(&facts.kind)?;
        kind.usual = TaskFacts { task: None, ..facts.clone() };
        kind.usual.features.arguments = 0;
        if kind.record_bytes.is_some_and(|record_bytes| bytes <= with_margin(record_bytes, false)) {
            return None;
        }
        kind.record_bytes = Some(bytes);
        Some(Measurement {
            kind: self.name(&facts.kind),
            size_bytes: None,
            ran,
            peak_bytes: Some(bytes),
        })
    }

    /// Takes the peaks that have not been saved for later workers yet.
    pub(crate) fn take_unsaved(&mut self) -> Vec<Peak> {
        self.peaks.get_mut().take_unsaved()
    }

    /// Notes that a task was killed when it had added `bytes`, or had that much reserved.
    pub(crate) fn outgrew(&mut self, task: u64, bytes: u64) {
        if self.killed.len() >= KILLED_MAX {
            self.killed.pop_first();
        }
        let (kills, had_bytes) = self.killed.entry(task).or_default();
        *kills += 1;
        *had_bytes = bytes;
    }
}

/// The size of the files that the arguments name, or of a long payload itself.
fn input_bytes(payload: &str) -> u64 {
    if payload.len() > SHORT_PAYLOAD_BYTES {
        return payload.len() as u64;
    }
    let arguments = match serde_json::from_str(payload).unwrap_or_default() {
        Value::Object(by_name) => by_name.into_iter().map(|(_, value)| value).collect(),
        Value::Array(values) => values,
        value => vec![value],
    };
    let paths = arguments.iter().filter_map(Value::as_str).filter(|text| text.contains(['.', '/']));
    let files = paths.take(NAMED_FILES_MAX).filter_map(|path| std::fs::metadata(path).ok());
    files.filter(std::fs::Metadata::is_file).map(|file| file.len()).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn estimates() -> Estimates {
        let learning = Learning::of_file(None, drop);
        let mut estimates = Estimates::new(&[], 1000 * MIB, &learning);
        estimates.recall("ocr", &learning);
        estimates
    }

    fn lease(task: u64, payload: Value, labels: Value) -> Lease {
        let lease = json!({
            "task": task, "token": 1, "until": "2026-01-01T00:00:00Z", "queue": "default", "kind": "ocr", "payload": payload,
            "priority": "normal", "attempt": 1, "attempts_max": 2, "labels": labels, "idempotency_key": "1"
        });
        serde_json::from_str(&lease.to_string()).unwrap()
    }

    /// The expected size and the claim.
    fn mib(estimates: &Estimates, lease: &Lease) -> Option<(u64, u64)> {
        let facts = estimates.facts_of(lease);
        let need = estimates.need(&facts);
        need.bytes.map(|bytes| (bytes / MIB, (bytes + need.spread_bytes) / MIB))
    }

    fn learn(estimates: &mut Estimates, lease: &Lease, mib: u64) {
        estimates.learn(&estimates.facts_of(lease), mib * MIB, Duration::ZERO);
    }

    #[test]
    fn an_outlier_raises_the_claim_of_its_kind_and_a_kill_only_the_need_of_its_task() {
        let mut estimates = estimates();
        let task = |number| lease(number, json!(number), json!({}));
        assert_eq!(mib(&estimates, &task(1)), None);
        (1..8).for_each(|number| learn(&mut estimates, &task(number), 1));
        learn(&mut estimates, &task(8), 145);
        assert_eq!(mib(&estimates, &task(9)), Some((19, 145)));
        assert_eq!(mib(&estimates, &task(8)), Some((145, 152)), "the same arguments again");
        for expected_mib in [400, 1000] {
            estimates.outgrew(9, 200 * MIB);
            assert_eq!(mib(&estimates, &task(9)), Some((expected_mib, expected_mib)));
        }
        assert_eq!(mib(&estimates, &task(10)), Some((19, 145)));
    }

    #[test]
    fn hints_count_for_their_own_kind_and_each_model_has_its_own_peaks() {
        let mut estimates = estimates();
        let with = |labels| lease(1, json!(null), labels);
        assert_eq!(
            mib(&estimates, &with(json!({ "tripod.memory.ocr": "300M" }))),
            Some((300, 300))
        );
        assert_eq!(mib(&estimates, &with(json!({ "tripod.memory.parent": "300M" }))), None);
        let model = |name| with(json!({ "tripod.model.ocr": name }));
        learn(&mut estimates, &model("large"), 500);
        learn(&mut estimates, &model("small"), 100);
        let expected =
            ["large", "small", "new"].map(|name| mib(&estimates, &model(name)).unwrap().0);
        assert_eq!(expected, [500, 100, 100]);
    }

    #[test]
    fn the_input_is_the_named_file_or_a_long_payload() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        let payload = json!({ "path": file, "folder": ".", "url": "https://example.org/a.png" });
        assert_eq!(input_bytes(&payload.to_string()), std::fs::metadata(file).unwrap().len());
        assert_eq!(input_bytes(&json!("x".repeat(9_998)).to_string()), 10_000);
    }
}
