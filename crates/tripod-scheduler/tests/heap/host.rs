//! The measures that affect the whole process: each has a switch and a line in the log.

use futures_util::{StreamExt, stream};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};
use tripod_scheduler::BatchExt;

use super::*;

/// Collects the events of the level INFO.
struct Notes(support::Warnings);

impl Subscriber for Notes {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == Level::INFO
    }

    fn event(&self, event: &Event<'_>) {
        self.0.event(event);
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.0.new_span(span)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[tokio::test(start_paused = true)]
async fn a_measure_is_taken_and_logged_once_unless_it_is_switched_off() {
    for switches @ [avoids_huge_pages, has_brake] in [[true, false], [false, true]] {
        let (_container, builder) = Container::of(320, 256);
        let builder = builder.avoid_huge_pages(avoids_huge_pages).allocator_brake(has_brake);
        let (scheduler, (note, notes)) = (builder.build().unwrap(), std::sync::mpsc::channel());
        let _logging = tracing::subscriber::set_default(Notes(support::Warnings(note)));
        let items = stream::iter(0..3).map(|_| Task::new(async {}));
        assert_eq!(items.buffer_within(&scheduler).count().await, 3);
        let log = String::from_iter(notes.try_iter());
        let lines = ["huge pages are now off", "will wait in the allocator"];
        assert_eq!(lines.map(|line| log.matches(line).count()), switches.map(usize::from), "{log}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_roomy_container_keeps_huge_pages_until_the_process_fills_half_of_it() {
    for (resident_mib, lines) in [(1000, 0), (1100, 1)] {
        let (container, builder) = Container::of(2048, 1600);
        container.set_resident_mib(resident_mib);
        let (scheduler, (note, notes)) = (builder.build().unwrap(), std::sync::mpsc::channel());
        let _logging = tracing::subscriber::set_default(Notes(support::Warnings(note)));
        scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
        let log = String::from_iter(notes.try_iter());
        assert_eq!(log.matches("huge pages are now off").count(), lines, "{log}");
    }
}
