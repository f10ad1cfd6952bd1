//! What a collector on a disk keeps through a reboot.

use super::*;

const NEVER: Duration = Duration::MAX;
const FILE: &str = "tripod-metrics.series";

fn durable(directory: &Path, boot: Boot, interval: Duration) -> (MetricsCollector, Resumed) {
    let builder = MetricsCollector::builder().constant_label("zone", "a");
    let open = |constant: &str| directory::open(directory, boot, constant, Survival::Reboot);
    let (metrics, resumed) = builder.build_with(open).unwrap();
    metrics.start_flushing(resumed.generation, interval).unwrap();
    (metrics, resumed)
}

/// What another boot would find if the power failed now: how it starts, and the count of `a`.
fn after_power_failure(directory: &Path) -> (Start, u64) {
    let copy = tempfile::tempdir().unwrap();
    fs::copy(directory.join(FILE), copy.path().join(FILE)).unwrap();
    let (metrics, resumed) = durable(copy.path(), Boot([9; 16]), NEVER);
    (resumed.start, count(&metrics, "a"))
}

#[test]
fn every_kind_goes_on_after_a_reboot() {
    let place = tempfile::tempdir().unwrap();
    let directory = place.path().join("not/yet/there");
    let expected = MetricsCollector::builder().constant_label("zone", "a").build().unwrap();
    let rounds: [&[f64]; 4] = [&[0.5, -3.0, 0.0, 7.25], &[], &[2e9, -1e9, 0.125], &[]];
    for (boot, round) in (1..).zip(rounds) {
        let (metrics, resumed) = durable(&directory, Boot([boot; 16]), NEVER);
        assert_eq!(resumed.start, if boot == 1 { Start::First } else { Start::Continued });
        assert_eq!(resumed.generation, u64::from(boot));
        // The second process registers nothing.
        if boot != 2 {
            std::thread::scope(|scope| drop(scope.spawn(|| record(&metrics, round))));
            record(&expected, round);
            let mut found = values(&metrics);
            found.retain(|(name, _)| !name.starts_with("tripod_metrics_resume"));
            assert_eq!(found, values(&expected));
        }
    }
}

#[test]
fn values_reach_the_disk_at_the_interval() {
    let place = tempfile::tempdir().unwrap();
    let (metrics, _) = durable(place.path(), BOOT, Duration::from_millis(10));
    for total in 1..=2 {
        counters(&metrics).inc(&["a"]).unwrap();
        wait_until(|| after_power_failure(place.path()) == (Start::LastFlush, total));
    }
}

#[test]
fn no_counter_continues_below_an_exported_value() {
    let place = tempfile::tempdir().unwrap();
    let (metrics, _) = durable(place.path(), BOOT, NEVER);
    let ways: [fn(&MetricsCollector); 5] = [
        |metrics| drop(metrics.encode_text()),
        |metrics| drop(metrics.encode_openmetrics()),
        |metrics| metrics.write_text(&mut String::new()).unwrap(),
        |metrics| drop(metrics.snapshot()),
        |metrics| metrics.flush().unwrap(),
    ];
    for (before, export) in (0..).zip(ways) {
        counters(&metrics).inc(&["a"]).unwrap();
        assert_eq!(after_power_failure(place.path()), (Start::LastFlush, before));
        export(&metrics);
        assert_eq!(after_power_failure(place.path()), (Start::LastFlush, before + 1));
    }
}

#[test]
fn the_last_handle_flushes_what_was_counted_after_the_collector_was_dropped() {
    let place = tempfile::tempdir().unwrap();
    let jobs = counters(&durable(place.path(), BOOT, NEVER).0).with(&["a"]).unwrap();
    jobs.add(3);
    drop(jobs);
    assert_eq!(after_power_failure(place.path()), (Start::Continued, 3));
}

#[test]
fn updates_and_new_series_go_on_while_the_disk_stalls() {
    let place = tempfile::tempdir().unwrap();
    let (metrics, _) = durable(place.path(), BOOT, Duration::ZERO);
    let files = || {
        let paths = fs::read_dir(place.path()).unwrap().map(|entry| entry.unwrap().path());
        paths.map(|path| (fs::read(&path).ok(), path)).collect::<Vec<_>>()
    };
    let stalled = metrics.shared().flusher.get().unwrap().stall();
    let before = files();
    std::thread::scope(|scope| drop(scope.spawn(|| record(&metrics, &[1.0, -2.0, 0.0]))));
    assert!(files() == before, "an update has written to a file");
    drop(stalled);
    wait_until(|| after_power_failure(place.path()).1 == 3);
}

#[test]
fn a_failed_flush_is_reported_and_made_up_for() {
    let place = tempfile::tempdir().unwrap();
    let (metrics, _) = durable(place.path(), BOOT, NEVER);
    counters(&metrics).inc(&["a"]).unwrap();
    metrics.flush().unwrap();
    let obstacle = place.path().join("tripod-metrics.series.new");
    fs::create_dir(&obstacle).unwrap();
    metrics.flush().expect("nothing has changed, so nothing is written");
    counters(&metrics).inc(&["a"]).unwrap();
    assert!(metrics.flush().unwrap_err().to_string().starts_with("cannot write "));
    assert_eq!(shown(&metrics, "tripod_metrics_resume_failures_total"), [" 1"]);
    assert_eq!(after_power_failure(place.path()).1, 1);
    fs::remove_dir(&obstacle).unwrap();
    metrics.flush().unwrap();
    assert_eq!(after_power_failure(place.path()).1, 2);
}

#[test]
fn a_damaged_file_is_put_aside() {
    let place = tempfile::tempdir().unwrap();
    counters(&durable(place.path(), BOOT, NEVER).0).add(&["a"], 5).unwrap();
    let mut bytes = fs::read(place.path().join(FILE)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(place.path().join(FILE), bytes).unwrap();
    assert_matches!(after_power_failure(place.path()), (Start::Damaged { .. }, 0));
}

#[test]
#[cfg_attr(target_endian = "big", ignore = "the stored cells are little-endian")]
fn files_stored_in_version_1_become_durable_and_mapped_again() {
    let place = tempfile::tempdir().unwrap();
    install_version_1(place.path());
    assert_has_all_of_version_1(durable(place.path(), BOOT, NEVER));
    assert_has_all_of_version_1(durable(place.path(), Boot([2; 16]), NEVER));
    assert_has_all_of_version_1(open_as(place.path(), Boot([3; 16]), "a"));
}
