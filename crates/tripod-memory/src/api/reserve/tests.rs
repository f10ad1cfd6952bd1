//! Reservations that outlive their manager; Miri checks that the engine still exists.

use crate::api::manager::MemoryManager;

fn manager() -> MemoryManager {
    let builder = MemoryManager::builder().budget_bytes(1000).background_collection(false);
    builder.size_classes([64]).build().unwrap()
}

#[test]
fn a_reservation_outlives_its_manager() {
    let memory = manager();
    let held = memory.try_reserve(600).unwrap();
    drop(memory);
    assert_eq!(held.shrink(100), 100);
    assert!(held.try_grow(501).is_err());
    assert_eq!(format!("{held:?}"), r#"Reservation { bytes: 500, budget: "root" }"#);
}

#[test]
fn a_reservation_of_no_bytes_outlives_its_manager() {
    let memory = manager();
    let granted = memory.try_reserve(0).unwrap();
    let shrunk = memory.try_reserve(600).unwrap();
    drop(memory);
    assert_eq!(shrunk.shrink(700), 600);
    for held in [granted, shrunk] {
        assert_eq!(format!("{held:?}"), r#"Reservation { bytes: 0, budget: "root" }"#);
        assert!(held.try_grow(1001).is_err());
        held.try_grow(10).unwrap();
        assert_eq!(held.shrink(10), 10);
    }
}
