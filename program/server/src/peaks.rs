//! The metric of the memory that tasks have needed, by kind. It covers only the peaks that were
//! reported to this server.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;
use tripod::MetricsCollector;
use tripod::metrics::{Family, Gauge};

/// The maximum number of kinds with a series of their own. Users choose the kinds, so further kinds
/// share one series, as in the metrics of the queue.
const KINDS_MAX: usize = 100;
const OTHERS: &str = "(others)";

/// The number of minutes for which a peak is reported: its own minute and the next five. The
/// history keeps only one old value per five minutes, and must not miss the peak.
const MINUTES: u64 = 6;

#[derive(Debug)]
pub(crate) struct Peaks {
    gauge: Family<Gauge>,
    since: Instant,
    recent: Arc<Mutex<Recent>>,
}

#[derive(Debug, Default)]
struct Recent {
    kinds: BTreeMap<String, Window>,
    swept_minute: u64,
}

/// A ring of minutes, each with its highest peak in bytes.
#[derive(Debug, Default)]
struct Window([Option<(u64, u64)>; MINUTES as usize]);

impl Peaks {
    pub(crate) fn register(metrics: &MetricsCollector) -> Self {
        let help = "The most memory that a task has reported in the last five to six minutes.";
        let gauge = metrics.gauge("tripod_serve_kind_memory_peak_bytes", help).labels(["kind"]);
        let gauge = gauge.register().expect("no other metric of the server has this name");
        Self { gauge, since: Instant::now(), recent: Arc::default() }
    }

    pub(crate) fn note(&self, kind: &str, peak_bytes: u64) {
        let mut recent = lock(&self.recent);
        let minute = minutes_since(self.since);
        if std::mem::replace(&mut recent.swept_minute, minute) < minute {
            for (idle, _) in recent.kinds.extract_if(.., |_, own| own.highest(minute).is_none()) {
                self.gauge.remove_observed(&[&idle]);
            }
        }
        let has_room = recent.kinds.len() < KINDS_MAX || recent.kinds.contains_key(kind);
        let kind = if has_room { kind } else { OTHERS };
        if let Some(window) = recent.kinds.get_mut(kind) {
            return window.note(minute, peak_bytes);
        }
        recent.kinds.entry(kind.to_owned()).or_default().note(minute, peak_bytes);
        self.export(kind);
    }

    fn export(&self, kind: &str) {
        let recent = Arc::clone(&self.recent);
        let since = self.since;
        let name = kind.to_owned();
        let read =
            move || Some(lock(&recent).kinds.get(&name)?.highest(minutes_since(since))? as f64);
        self.gauge
            .set_observer(&[kind], read)
            .expect("the gauge has one label, and is never set by hand");
    }
}

impl Window {
    fn note(&mut self, minute: u64, bytes: u64) {
        let slot = &mut self.0[(minute % MINUTES) as usize];
        *slot = Some((minute, bytes)).max(*slot);
    }

    fn highest(&self, minute: u64) -> Option<u64> {
        let recent = self.0.iter().flatten().filter(|(own, _)| minute < own + MINUTES);
        recent.map(|(_, bytes)| *bytes).max()
    }
}

fn minutes_since(start: Instant) -> u64 {
    start.elapsed().as_secs() / 60
}

fn lock(recent: &Mutex<Recent>) -> MutexGuard<'_, Recent> {
    recent.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_highest_peak_stays_for_five_minutes_and_then_makes_room() {
        let metrics = MetricsCollector::new();
        let peaks = Peaks::register(&metrics);
        let check = |series: usize, expected: [(&str, u64); 2]| {
            let text = metrics.encode_text();
            assert_eq!(text.matches("peak_bytes{").count(), series);
            for (kind, bytes) in expected {
                assert!(text.contains(&format!("{{kind=\"{kind}\"}} {bytes}\n")), "{text}");
            }
        };
        (0..150).for_each(|kind| peaks.note(&kind.to_string(), 1_000 - kind));
        tokio::time::advance(Duration::from_secs(359)).await;
        peaks.note("0", 5);
        check(KINDS_MAX + 1, [("0", 1_000), (OTHERS, 900)]);
        tokio::time::advance(Duration::from_secs(1)).await;
        peaks.note("new", 7);
        check(2, [("0", 5), ("new", 7)]);
    }
}
