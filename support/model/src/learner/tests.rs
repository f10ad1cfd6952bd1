use std::assert_matches;
use std::fs;

use proptest::prelude::*;

use super::*;

fn xz(mib: u64) -> TaskProfile {
    TaskProfile::new("xz").size_bytes(mib << 20)
}

#[test]
fn a_task_is_compared_with_the_finest_set_that_is_known() {
    let learner = Learner::new();
    let encode = |tenant| TaskProfile::new("encode").tenant(tenant);
    learner.note_duration(&encode("a"), Duration::from_secs(10));
    learner.note_duration(&TaskProfile::new("other"), Duration::from_secs(40));
    let seconds = |profile| learner.forecast(&profile).map(|forecast| forecast.duration.as_secs());
    assert_eq!(seconds(encode("a")), Some(10));
    assert_eq!(seconds(encode("b")), Some(10), "the same kind");
    assert_eq!(seconds(TaskProfile::new("new")), Some(25), "all tasks");
}

#[test]
fn what_grows_with_the_input_is_forecast_for_inputs_never_seen() {
    let learner = Learner::new();
    for round in 0..6 {
        for mib in 1..=8 {
            learner.note_duration(&xz(mib), Duration::from_millis(80 + 1310 * mib + round));
            learner.note_memory(&xz(mib), (48 + 11 * mib) << 20);
        }
    }
    let forecast = learner.forecast(&xz(7)).unwrap();
    assert!((9.0..9.5).contains(&forecast.duration.as_secs_f64()), "{forecast:?}");
    let memory_mib = learner.forecast(&xz(50)).unwrap().memory_bytes.unwrap() >> 20;
    assert!((598..700).contains(&memory_mib), "{memory_mib} MiB for a larger input than ever");
}

#[test]
fn small_inputs_say_little_of_inputs_that_are_hundreds_of_times_larger() {
    let learner = Learner::new();
    let grep = |kib: u64| TaskProfile::new("grep").size_bytes(kib << 10);
    for kib in (100..=2000).step_by(100) {
        learner.note_memory(&grep(kib), (3 << 20) + (kib << 10));
    }
    learner.note_duration(&grep(100), Duration::from_secs(1));
    let memory_mib = |kib| learner.forecast(&grep(kib)).unwrap().memory_bytes.unwrap() >> 20;
    assert!(memory_mib(400 << 10) < 100, "{} MiB", memory_mib(400 << 10));
    // A few that contradict the trend end it.
    (0..3).for_each(|_| learner.note_memory(&grep(400 << 10), 5 << 20));
    assert!(memory_mib(400 << 10) < 70, "{} MiB", memory_mib(400 << 10));
}

#[test]
fn memory_that_does_not_follow_the_input_is_the_highest_and_some_more() {
    let learner = Learner::new();
    let task = TaskProfile::new("link");
    for peak_mib in [100, 300, 200] {
        learner.note_memory(&task, peak_mib << 20);
    }
    learner.note_duration(&task, Duration::from_secs(1));
    assert_eq!(learner.forecast(&task).unwrap().memory_bytes, Some(380 << 20));
}

#[test]
fn a_tenfold_change_is_followed_within_some_tasks() {
    let learner = Learner::new();
    let task = TaskProfile::new("query");
    (0..500).for_each(|_| learner.note_duration(&task, Duration::from_secs(1)));
    (0..50).for_each(|_| learner.note_duration(&task, Duration::from_secs(10)));
    let forecast = learner.forecast(&task).unwrap().duration;
    assert!(forecast > Duration::from_secs(8), "{forecast:?}");
}

#[test]
fn a_damaged_file_is_set_aside_and_an_absent_one_is_new() {
    let folder = std::env::temp_dir().join(format!("tripod-learner-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let path = folder.join("learned");
    let (learner, opened) = Learner::open(&path).unwrap();
    assert_matches!(opened, Opened::New);
    learner.note_duration(&xz(3), Duration::from_secs(4));
    learner.save(&path).unwrap();
    let (again, opened) = Learner::open(&path).unwrap();
    assert_matches!(opened, Opened::Read);
    assert_eq!(again.forecast(&xz(3)), learner.forecast(&xz(3)));
    let mut bytes = fs::read(&path).unwrap();
    bytes[100] ^= 1;
    fs::write(&path, &bytes).unwrap();
    let (anew, opened) = Learner::open(&path).unwrap();
    let Opened::SetAside(aside, damage) = opened else { panic!("{opened:?}") };
    assert_eq!((fs::read(aside).unwrap(), damage), (bytes, "its checksum is wrong"));
    assert_eq!((anew.forecast(&xz(3)), path.exists()), (None, false));
    fs::remove_dir_all(folder).unwrap();
}

proptest! {
    #[test]
    fn all_that_is_known_survives_a_file(
        tasks in prop::collection::vec((0_u8..9, prop::option::of(0_u64..(1 << 40)), 0_u64..(1 << 50)), 0..60),
    ) {
        let learner = Learner::new();
        for (kind, size_bytes, amount) in tasks {
            let mut profile = TaskProfile::new(kind.to_string());
            if let Some(size_bytes) = size_bytes {
                profile = profile.size_bytes(size_bytes).estimate(Duration::from_nanos(size_bytes));
            }
            learner.note_duration(&profile, Duration::from_nanos(amount));
            learner.note_memory(&profile, amount);
        }
        let table = learner.table();
        let bytes = file::encode(&table);
        let again = file::decode(&bytes, KEYS_MAX).unwrap();
        prop_assert!(table.iter().eq(again.iter()));
        prop_assert_eq!(bytes.len(), 8 + 8 + table.len() * 448 + 4);
    }

    #[test]
    fn no_bytes_are_too_odd_to_read(mut bytes in prop::collection::vec(any::<u8>(), 0..2000), is_sealed: bool) {
        if is_sealed {
            bytes.splice(0..0, *b"TRIPODK1");
            let mut sum = crc32c::crc32c(&bytes);
            codec::Codec::u32(&mut bytes, &mut sum);
        }
        if let Ok(table) = file::decode(&bytes, KEYS_MAX) {
            let learner = Learner(Arc::new(Mutex::new(table)));
            let _ = learner.forecast(&xz(3));
            learner.note_duration(&xz(3), Duration::from_secs(1));
        }
    }
}

#[test]
fn memory_of_other_kinds_says_nothing() {
    let learner = Learner::new();
    learner.note_memory(&TaskProfile::new("link"), 20 << 30);
    learner.note_duration(&TaskProfile::new("echo"), Duration::from_millis(1));
    assert_eq!(learner.forecast(&TaskProfile::new("echo")).unwrap().memory_bytes, None);
}
