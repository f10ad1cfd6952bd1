//! Files as buffers.

#![expect(unsafe_code, reason = "to map a file is")]
#![cfg(not(miri))]

use std::assert_matches;

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};

use bytes::Bytes;
use tempfile::NamedTempFile;
use tripod_memory::{AcquireError, Budget, Buffer, MapError, MemoryManager, Sharing};

use crate::manager;

/// A file of `len` bytes, each with the number of its page.
fn paged_file(len: usize) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("there is room for temporary files");
    let bytes: Vec<u8> = (0..len).map(|index| (index / 4096) as u8).collect();
    file.write_all(&bytes).expect("there is room for temporary files");
    file
}

fn map(
    budget: &Budget,
    file: &File,
    offset: u64,
    len: usize,
    sharing: Sharing,
) -> Result<Buffer, MapError> {
    // SAFETY: each test has its own files, and maps none twice for writing.
    unsafe { budget.map_file(file, offset, len, sharing) }
}

fn byte_at(file: &File, offset: u64) -> u8 {
    let mut byte = [0];
    tripod_os::disk::read_exact_at(file, &mut byte, offset).expect("the byte is within the file");
    byte[0]
}

/// Linux lists the mappings of a file, and Windows refuses to shorten it while it has any.
#[track_caller]
fn assert_mapped(file: &NamedTempFile, is_mapped: bool) {
    if cfg!(target_os = "linux") {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
        let path = file.path().to_str().unwrap();
        assert_eq!(
            maps.lines().filter(|line| line.ends_with(path)).count(),
            usize::from(is_mapped)
        );
    } else if cfg!(windows) {
        let len = file.as_file().metadata().unwrap().len();
        assert_eq!(file.as_file().set_len(len - 1).is_err(), is_mapped);
    }
}

#[test]
fn threads_map_at_any_page() {
    let memory = manager(64 << 20);
    let file = paged_file(40 * 4096 - 1);
    let read = || {
        for page in 0..40 {
            let len = (40 - page) * 4096 - 1;
            let mut buffer =
                map(memory.root(), file.as_file(), page as u64 * 4096, len, Sharing::Private)
                    .unwrap();
            buffer.resize(len + 1).unwrap();
            assert_eq!([buffer[0], buffer[len - 1], buffer[len]], [page as u8, 39, 0]);
        }
    };
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(read))));
    assert_mapped(&file, false);
}

#[test]
fn a_file_is_a_buffer_charged_by_pages_until_it_is_dropped() {
    let memory = manager(1 << 20);
    let budget = memory.budget("files").limit_bytes(16 << 10).create().unwrap();
    let file = paged_file(20_000);
    let mut buffer = map(&budget, file.as_file(), 4096, 5000, Sharing::Private).unwrap();
    assert_eq!((buffer.len(), buffer.capacity()), (5000, 8192));
    assert_mapped(&file, true);
    assert_eq!((buffer[0], buffer[4095], buffer[4096], buffer[4999]), (1, 1, 2, 2));
    assert_eq!((budget.used_bytes(), memory.stats().used_bytes), (8192, 8192));
    assert_eq!(memory.stats().committed_bytes, 8192);
    buffer.resize(8192).unwrap();
    assert_eq!(buffer[8191], 2);
    assert!(buffer.resize(8193).is_err());
    drop(buffer);
    assert_eq!((budget.used_bytes(), memory.stats().committed_bytes), (0, 0));
    assert_mapped(&file, false);
}

#[test]
fn private_writes_stay_in_the_buffer() {
    let memory = manager(1 << 20);
    let file = paged_file(8192);
    let read_only = File::open(file.path()).unwrap();
    let mut first = map(memory.root(), &read_only, 0, 8192, Sharing::Private).unwrap();
    first.fill(9);
    let second = map(memory.root(), &read_only, 0, 8192, Sharing::Private).unwrap();
    assert_eq!((first[0], second[0], byte_at(&read_only, 0)), (9, 0, 0));
    first.sync_file().unwrap();
    drop((first, second));
    assert_eq!(byte_at(&read_only, 5000), 1);
}

#[test]
fn shared_writes_change_the_file() {
    let memory = manager(1 << 20);
    let file = paged_file(10_000);
    let mut buffer = map(memory.root(), file.as_file(), 4096, 5904, Sharing::Shared).unwrap();
    buffer[4096] = 9;
    assert_eq!(byte_at(file.as_file(), 8192), 9);
    buffer.clear();
    buffer.write_all(b"written").unwrap();
    buffer.sync_file().unwrap();
    drop(buffer);
    assert_eq!(std::fs::read(file.path()).unwrap()[4096..4104], *b"written\x01");
    assert_eq!(file.as_file().metadata().unwrap().len(), 10_000);
}

#[test]
fn a_file_may_be_closed_and_unlinked_while_bytes_of_it_are_held() {
    let memory = manager(1 << 20);
    let file = paged_file(8192);
    let buffer = map(memory.root(), file.as_file(), 0, 8192, Sharing::Private).unwrap();
    drop(file);
    let tail = Bytes::from(buffer).slice(8000..);
    assert_eq!((tail[0], memory.stats().used_bytes), (1, 8192));
    drop(tail);
    assert_eq!(memory.stats().used_bytes, 0);
}

#[test]
fn a_range_beyond_the_file_is_an_error() {
    let memory = manager(1 << 20);
    let file = paged_file(5000);
    for (offset, len) in [(0, 5001), (4096, 905), (8192, 0), (u64::MAX - 4095, 4096)] {
        let error = map(memory.root(), file.as_file(), offset, len, Sharing::Private).unwrap_err();
        assert_matches!(error, MapError::BeyondEnd { file_bytes: 5000, .. });
    }
    let error = map(memory.root(), file.as_file(), 0, 5001, Sharing::Private).unwrap_err();
    assert_eq!(error.to_string(), "cannot map 5001 bytes at offset 0 of a file with 5000 bytes");
    let error = map(memory.root(), file.as_file(), 100, 1, Sharing::Private).unwrap_err();
    assert_matches!(error, MapError::Unaligned { offset: 100 });
    let zero = if cfg!(unix) { File::open("/dev/zero") } else { tempfile::tempfile() }.unwrap();
    let error = map(memory.root(), &zero, 0, 4096, Sharing::Private).unwrap_err();
    assert_matches!(error, MapError::BeyondEnd { file_bytes: 0, .. });
    assert!(map(memory.root(), file.as_file(), 4096, 904, Sharing::Private).is_ok());
    assert!(map(memory.root(), file.as_file(), 4096, 0, Sharing::Private).unwrap().is_empty());
    let stats = memory.stats();
    assert_eq!((stats.used_bytes, stats.refused), (0, 0));
}

#[test]
fn a_budget_without_room_maps_nothing() {
    let memory = manager(1 << 20);
    let budget = memory.budget("files").limit_bytes(8192).create().unwrap();
    let file = paged_file(12_288);
    let error = map(&budget, file.as_file(), 0, 8193, Sharing::Private).unwrap_err();
    assert_matches!(error, MapError::Acquire(AcquireError::Unsatisfiable { .. }));
    let held = budget.acquire(4096).unwrap();
    let error = map(&budget, file.as_file(), 0, 4097, Sharing::Private).unwrap_err();
    assert_matches!(
        error,
        MapError::Acquire(AcquireError::OverBudget { needed_bytes: 8192, free_bytes: 4096, .. })
    );
    assert_eq!((budget.used_bytes(), memory.stats().refused), (4096, 2));
    assert_mapped(&file, false);
    drop(held);
    assert!(map(&budget, file.as_file(), 0, 4097, Sharing::Private).is_ok());
}

#[test]
fn a_refused_mapping_is_not_charged() {
    let memory = MemoryManager::builder().build().unwrap();
    let file = paged_file(4096);
    let read_only = File::open(file.path()).unwrap();
    let write_only = OpenOptions::new().write(true).open(file.path()).unwrap();
    for (file, sharing) in [(&read_only, Sharing::Shared), (&write_only, Sharing::Private)] {
        match map(memory.root(), file, 0, 4096, sharing) {
            Err(MapError::System(error)) => assert_eq!(error.kind(), ErrorKind::PermissionDenied),
            other => panic!("expected a refusal, got {other:?}"),
        }
    }
    let stats = memory.stats();
    assert_eq!((stats.used_bytes, stats.committed_bytes), (0, 0));
}

#[test]
fn other_buffers_have_nothing_to_sync() {
    let memory = manager(1 << 30);
    for len in [0, 100, 4096, 100 << 20] {
        memory.acquire(len).unwrap().sync_file().unwrap();
    }
}
