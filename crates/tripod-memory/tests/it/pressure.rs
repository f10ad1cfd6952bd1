//! The memory pressure of a manager, from its budget and from the files of an imitated machine.

use std::fs;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tripod_memory::{MemoryManager, PressureLevel, SystemMemory};

use crate::{Wakes, collected_by_hand, in_line};

const STEP: Duration = Duration::from_secs(10);

/// A directory that stands for `/`.
struct Tree(TempDir);

impl Tree {
    fn new(files: &[(&str, &str)]) -> Self {
        let tree = Self(TempDir::new().unwrap());
        tree.write("/proc/self/mountinfo", "");
        files.iter().for_each(|(path, text)| tree.write(path, text));
        tree
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join(path.trim_start_matches('/'));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn system(&self) -> SystemMemory {
        SystemMemory::at(self.0.path())
    }
}

#[test]
fn the_manager_classifies_its_budget_and_notifies_subscribers() {
    let memory = collected_by_hand(1000);
    let mut followed = memory.subscribe();
    let (wakes, waker) = Wakes::new();
    let mut context = Context::from_waker(&waker);
    let mut changed = Box::pin(followed.changed());
    assert!(Pin::new(&mut changed).poll(&mut context).is_pending());
    let held = memory.try_reserve(960).unwrap();
    assert_eq!(wakes.count(), 0, "nobody has looked");
    let start = Instant::now();
    memory.collect(start, STEP);
    assert_eq!(wakes.count(), 1);
    let Poll::Ready(Some(pressure)) = Pin::new(&mut changed).poll(&mut context) else {
        panic!("the level has changed")
    };
    assert_eq!((pressure.level, pressure.used_bytes), (PressureLevel::Critical, 960));
    drop(changed);
    assert_eq!(memory.pressure(), pressure);

    drop(held);
    for second in 1..4 {
        memory.collect(start + Duration::from_secs(second), STEP);
    }
    assert_eq!(memory.pressure().level, PressureLevel::None);
}

#[test]
fn a_panicking_waker_does_not_prevent_other_notifications() {
    struct Explosive;
    impl Wake for Explosive {
        fn wake(self: Arc<Self>) {
            panic!("it explodes");
        }
    }
    let memory = collected_by_hand(1000);
    let (wakes, waker) = Wakes::new();
    let mut first = memory.subscribe();
    let mut second = memory.subscribe();
    let mut waits = [&mut first, &mut second].map(|followed| Box::pin(followed.changed()));
    for (changed, waker) in waits.iter_mut().zip([Waker::from(Arc::new(Explosive)), waker]) {
        assert!(Pin::new(changed).poll(&mut Context::from_waker(&waker)).is_pending());
    }
    let _held = memory.try_reserve(960).unwrap();
    memory.collect(Instant::now(), STEP);
    assert_eq!((wakes.count(), memory.stats().panics), (1, 1));
}

#[test]
fn idle_memory_does_not_count_as_pressure() {
    let memory = collected_by_hand(1 << 20);
    drop(memory.acquire(1 << 20).unwrap());
    assert_eq!(memory.pressure().level, PressureLevel::None);
}

#[test]
fn the_system_is_read_once_a_second_and_only_on_demand() {
    let tree = Tree::new(&[("/proc/pressure/memory", "some avg10=10.00\n")]);
    let builder = MemoryManager::builder().system_memory(tree.system());
    let memory = builder.background_collection(false).build().unwrap();
    let start = Instant::now();
    let level_after = |millis| {
        memory.collect(start + Duration::from_millis(millis), STEP);
        memory.pressure().level
    };
    assert_eq!(level_after(0), PressureLevel::None, "nobody had asked");
    assert_eq!(level_after(1), PressureLevel::Moderate);
    // A query keeps sampling active for a minute.
    memory.collect(start + Duration::from_secs(2), STEP);
    tree.write("/proc/pressure/memory", "some avg10=50.00\n");
    assert_eq!(level_after(70_000), PressureLevel::Moderate, "nobody has asked for long");
    tree.write("/proc/pressure/memory", "some avg10=10.00\n");
    assert_eq!(level_after(70_001), PressureLevel::Moderate);
    tree.write("/proc/pressure/memory", "some avg10=50.00\n");
    assert_eq!(level_after(70_900), PressureLevel::Moderate, "that is less than a second later");
    assert_eq!(level_after(71_001), PressureLevel::Critical);
}

#[tokio::test]
async fn the_background_tells_of_a_request_that_waits_though_no_memory_is_pooled() {
    let builder = MemoryManager::builder().budget_bytes(1000);
    let memory = builder.system_memory(Tree::new(&[]).system()).build().unwrap();
    let held = memory.try_reserve(500).unwrap();
    let mut followed = memory.subscribe();
    let waits = in_line(memory.reserve(600));
    let pressure = followed.changed().await.unwrap();
    assert_eq!((pressure.level, pressure.waiting), (PressureLevel::Moderate, 1));
    drop((held, waits));
}

#[tokio::test]
async fn who_follows_is_told_of_the_end_even_while_a_buffer_is_out() {
    let memory = MemoryManager::builder().build().unwrap();
    let buffer = memory.acquire(64).unwrap();
    let mut followed = memory.subscribe();
    drop(memory);
    assert_eq!(followed.changed().await, None);
    drop(buffer);
}

#[test]
fn the_stalls_of_the_machine_are_no_pressure_while_there_is_memory_to_spare() {
    let levels = [700, 100].map(|available_kib| {
        let tree = Tree::new(&[
            ("/proc/pressure/memory", "some avg10=50.00\nfull avg10=30.00\n"),
            ("/proc/meminfo", &format!("MemTotal: 1000 kB\nMemAvailable: {available_kib} kB\n")),
        ]);
        let builder = MemoryManager::builder().system_memory(tree.system());
        let memory = builder.background_collection(false).build().unwrap();
        assert_eq!(memory.pressure().level, PressureLevel::None, "nobody had asked");
        memory.collect(Instant::now(), STEP);
        memory.pressure().level
    });
    assert_eq!(levels, [PressureLevel::None, PressureLevel::Critical]);
}
