use tripod_memory::MemoryManager;

#[test]
fn at_most_a_fifth_of_any_pooled_length_is_unused() {
    let memory = MemoryManager::builder().build().unwrap();
    // Within a class the shortest length wastes the most, so only the length just above each class
    // matters.
    let mut len = 64;
    let mut classes = 0;
    loop {
        let capacity = memory.acquire(len).unwrap().capacity();
        memory.trim();
        assert!(capacity >= len);
        assert!((capacity - len) * 5 <= capacity, "{len} bytes in {capacity}");
        classes += 1;
        if capacity == 64 << 20 {
            break;
        }
        assert_eq!(memory.acquire(capacity).unwrap().capacity(), capacity, "a class holds itself");
        len = capacity + 1;
    }
    assert_eq!(classes, 20 * 4 + 1);
}

#[test]
fn lengths_below_the_smallest_class_share_it() {
    let memory = MemoryManager::builder().build().unwrap();
    assert_eq!(memory.acquire(1).unwrap().capacity(), 64);
    assert_eq!(memory.acquire(64).unwrap().capacity(), 64);
    assert_eq!(memory.acquire(65).unwrap().capacity(), 80);
}

#[test]
fn lengths_above_the_largest_class_are_whole_pages_and_not_kept() {
    let memory = MemoryManager::builder().size_classes([100]).budget_bytes(10_000).build().unwrap();
    let buffer = memory.acquire(5000).unwrap();
    assert_eq!((buffer.len(), buffer.capacity()), (5000, 8192));
    assert_eq!(memory.stats().used_bytes, 8192);
    drop(buffer);
    assert_eq!((memory.stats().used_bytes, memory.stats().idle_bytes), (0, 0));
}

#[test]
fn custom_classes_are_validated() {
    let refused = |sizes: &[usize]| {
        let builder = MemoryManager::builder().size_classes(sizes.iter().copied());
        builder.build().unwrap_err().to_string()
    };
    assert_eq!(refused(&[]), "the list of size classes is empty");
    assert_eq!(refused(&[0, 8]), "size class 0 has 0 bytes");
    assert_eq!(
        refused(&[8, 16, 16]),
        "size class 2 has 16 bytes, not more than the previous one with 16"
    );
    assert!(refused(&[8, usize::MAX]).contains("above the maximum"));
}
