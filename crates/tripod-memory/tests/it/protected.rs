//! Protected pools without damage, and the reports of damage.

mod campaign;
mod fault;
#[cfg(not(miri))]
mod poison;

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tripod_memory::MemoryManager;
use tripod_memory::protected::{
    Event, ProtectedBlock, ProtectedPool, ProtectedPoolBuilder, ProtectedPoolError, Protection,
    ReadError, WriteError,
};
use tripod_testing::{skip, wait_until};

use crate::manager;
use fault::Memory;

/// Builds a pool without background scrubbing.
fn pool(
    blocks: usize,
    set_up: impl FnOnce(ProtectedPoolBuilder) -> ProtectedPoolBuilder,
) -> ProtectedPool {
    let memory = MemoryManager::builder().build().unwrap();
    let builder = ProtectedPool::builder("test", memory.root()).blocks(blocks);
    set_up(builder.background_scrubbing(false)).build().unwrap()
}

fn write(block: &mut ProtectedBlock, byte: u8) {
    let mut window = block.replace().unwrap();
    window.fill(byte);
    window.commit();
}

fn holds(block: &ProtectedBlock, byte: u8) -> bool {
    block.read_verified().unwrap().iter().all(|&found| found == byte)
}

/// A stripe of 16 blocks; each is filled with its number.
fn stripe(pool: &ProtectedPool) -> Vec<ProtectedBlock> {
    let mut blocks: Vec<_> = (0..16).map(|_| pool.acquire().unwrap()).collect();
    for (number, block) in blocks.iter_mut().enumerate() {
        write(block, number as u8);
    }
    blocks
}

#[test]
fn a_pool_and_its_blocks_are_printed_in_one_line() {
    let pool = pool(16, |builder| builder);
    for shown in [format!("{pool:?}"), format!("{:?}", pool.acquire().unwrap())] {
        assert!(shown.len() < 300 && shown.contains("blocks: 16"), "{shown:.1000}");
    }
}

#[test]
fn neither_a_block_nor_a_window_shows_the_bytes_of_an_earlier_owner() {
    let pool = pool(16, |builder| builder);
    drop(stripe(&pool));
    for mut block in Vec::from_iter((0..16).map(|_| pool.acquire().unwrap())) {
        assert!(holds(&block, 0));
        assert!(block.replace().unwrap().iter().all(|&byte| byte == 0));
    }
}

#[test]
fn a_window_that_is_dropped_changes_nothing() {
    let pool = pool(16, |builder| builder);
    let mut block = pool.acquire().unwrap();
    write(&mut block, 1);
    let mut window = block.write().unwrap();
    assert!(window.iter().all(|&byte| byte == 1));
    window.fill(2);
    assert_eq!(pool.stats().open_windows, 1);
    drop(window);
    assert_eq!(pool.stats().open_windows, 0);
    assert!(holds(&block, 1));
}

#[test]
fn memory_is_charged_until_the_last_handle_is_dropped() {
    let memory = manager(1 << 20);
    let build = || ProtectedPool::builder("test", memory.root()).blocks(128).build();
    let pool = build().unwrap();
    let reserved = memory.stats().reserved_bytes;
    assert!((128 + 16) * 4096 < reserved && reserved < 150 * 4096 + (128 << 8), "{reserved}");
    assert_matches!(build(), Err(ProtectedPoolError::Budget(_)));
    let block = pool.acquire().unwrap();
    drop(pool);
    assert_eq!(memory.stats().reserved_bytes, reserved, "the block needs the pool");
    drop(block);
    // The scrubber may keep the pool alive while checking it.
    wait_until(|| memory.stats().reserved_bytes == 0);
}

#[test]
fn unsupported_stripes_are_refused() {
    let memory = manager(1 << 20);
    for (data, parity) in [(1, 1), (33, 2), (16, 0), (16, 3)] {
        let protection = Protection::Parity { data, parity };
        let refused = ProtectedPool::builder("test", memory.root()).protection(protection).build();
        assert_matches!(refused, Err(ProtectedPoolError::Protection { .. }), "{protection:?}");
    }
    let refused = ProtectedPool::builder("test", memory.root()).blocks(0).build();
    assert_matches!(refused, Err(ProtectedPoolError::Blocks { blocks: 0 }));
    assert_eq!(memory.stats().reserved_bytes, 0);
}

#[test]
fn a_leaked_read_blocks_no_commit_and_no_repair() {
    let pool = pool(16, |builder| builder);
    let mut blocks = stripe(&pool);
    let memory = Memory::of(&pool);
    let leak = |block: &ProtectedBlock| std::mem::forget(block.read_verified().unwrap());
    leak(&blocks[3]);
    write(&mut blocks[3], 33);
    assert!(holds(&blocks[3], 33), "the commit was dropped");

    leak(&blocks[15]);
    blocks.pop();
    (3..16).step_by(12).for_each(|member| memory.fill(0, member, 0xee));
    pool.scrub(Instant::now() + Duration::from_secs(30));
    assert_eq!((memory.read(0, 3), memory.read(0, 15)), ([33; 4096], [15; 4096]));

    blocks.push(pool.acquire().unwrap());
    blocks.iter().for_each(leak);
    blocks.iter_mut().for_each(|block| write(block, 9));
    assert!(blocks.iter().all(|block| holds(block, 9)));
}

#[test]
fn a_pool_hands_out_each_block_once() {
    let pool = pool(16, |builder| builder);
    let blocks = stripe(&pool);
    assert_eq!(pool.acquire().unwrap_err().to_string(), "all 16 blocks of pool `test` are in use");
    drop(blocks);
    assert_eq!(stripe(&pool).len(), 16);
}

#[test]
fn the_scrubber_repairs_blocks_that_are_not_read() {
    let pool = pool(16, |builder| builder);
    let blocks = stripe(&pool);
    let memory = Memory::of(&pool);
    memory.fill(0, 3, 0xee);
    memory.fill(0, 17, 0xee);
    pool.scrub(Instant::now() + Duration::from_secs(30));
    assert_eq!(memory.read(0, 3), [3; 4096]);
    let stats = pool.stats();
    assert_eq!((stats.detected, stats.repaired, stats.uncorrectable), (2, 2, 0));
    assert_eq!(stats.scrubbed_bytes, 18 * 4096);
    assert!(holds(&blocks[3], 3));
}

#[test]
fn a_lost_block_is_an_error_that_names_it_until_it_is_replaced() {
    let pool = pool(16, |builder| builder);
    let mut blocks = stripe(&pool);
    let memory = Memory::of(&pool);
    (3..6).for_each(|member| memory.fill(0, member, 0xee));
    let lost = blocks[4].read_verified().unwrap_err();
    assert_eq!(lost, ReadError::Uncorrectable { block: blocks[4].id() });
    let text = "block 4 of stripe 0 in pool `test` is corrupted and cannot be repaired";
    assert_eq!(lost.to_string(), text);
    assert_matches!(blocks[4].write(), Err(WriteError::Read(_)));
    assert!(holds(&blocks[7], 7), "its neighbours are none the worse");

    write(&mut blocks[4], 44);
    assert!(holds(&blocks[4], 44));
    assert!(blocks[3].read_verified().is_err(), "nobody makes up its bytes");

    // The others are still protected by two parity blocks.
    memory.fill(0, 4, 0xee);
    memory.fill(0, 15, 0xee);
    assert!(holds(&blocks[4], 44) && holds(&blocks[15], 15));
    write(&mut blocks[7], 77);
    memory.fill(0, 7, 0xee);
    memory.fill(0, 16, 0xee);
    assert!(holds(&blocks[7], 77));
}

#[test]
fn a_listener_learns_of_repairs_and_losses() {
    let events = Arc::new(Mutex::new(Vec::new()));
    let heard = events.clone();
    let pool = pool(16, |builder| builder.on_event(move |event| heard.lock().unwrap().push(event)));
    let blocks = stripe(&pool);
    let memory = Memory::of(&pool);
    memory.fill(0, 3, 0xee);
    assert!(holds(&blocks[3], 3));
    (3..6).for_each(|member| memory.fill(0, member, 0xee));
    assert!(blocks[3].read_verified().is_err());
    let events = events.lock().unwrap();
    assert_matches!(&events[..], [Event::Repaired { .. }, Event::Uncorrectable { .. }, _, _]);
}

#[test]
fn a_page_that_is_repaired_three_times_gets_other_memory() {
    let manager = manager(1 << 20);
    let builder = ProtectedPool::builder("test", manager.root()).blocks(16);
    let pool = builder.background_scrubbing(false).build().unwrap();
    let blocks = stripe(&pool);
    let memory = Memory::of(&pool);
    let frame = memory.frame(0, 3);
    for repairs in 1..=3 {
        assert_eq!(pool.stats().retired_pages, 0);
        memory.fill(0, 3, 0xee);
        assert!(holds(&blocks[3], 3));
        assert_eq!(pool.stats().repaired, repairs);
    }
    assert_eq!(pool.stats().retired_pages, 1);
    assert_eq!(memory.read(0, 3), [3; 4096]);
    match (frame, memory.frame(0, 3)) {
        (Some(before), Some(after)) => assert_ne!(before, after),
        _ => skip("kernel support for page frame numbers"),
    }
    drop((pool, blocks));
    assert_eq!(manager.stats().reserved_bytes, 4096, "nobody else gets the old page");
}

#[test]
fn a_block_counts_as_repaired_once_its_own_memory_is() {
    let pool = pool(16, |builder| builder);
    let blocks = stripe(&pool);
    let memory = Memory::of(&pool);
    let before = blocks[3].read_verified().unwrap();
    memory.flip(0, 3, 0);
    for found in 1..=4 {
        assert!(holds(&blocks[3], 3), "others get a copy that is repaired");
        let stats = pool.stats();
        assert_eq!((stats.detected, stats.repaired, stats.retired_pages), (found, 0, 0));
    }
    drop(before);
    assert!(holds(&blocks[3], 3));
    assert_eq!((pool.stats().repaired, memory.read(0, 3)), (1, [3; 4096]));
}

#[test]
fn statistics_and_metrics_agree() {
    let metrics = tripod_metrics::MetricsCollector::new();
    let pool = pool(16, |builder| builder.metrics(&metrics));
    let blocks = stripe(&pool);
    Memory::of(&pool).fill(0, 3, 0xee);
    assert!(holds(&blocks[3], 3));
    let page = metrics.encode_text();
    for line in [
        "tripod_memory_protected_blocks_total{pool=\"test\",result=\"repaired\"} 1\n",
        "tripod_memory_protected_open_windows{pool=\"test\"} 0\n",
    ] {
        assert!(page.contains(line), "{line} is not in\n{page}");
    }
}
