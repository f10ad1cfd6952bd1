//! Buffers as `Bytes`, and filled through `BufMut`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use bytes::{Buf, BufMut, Bytes};
use tripod_memory::Buffer;

use crate::manager;

fn numbered(len: usize, memory: &tripod_memory::MemoryManager) -> Buffer {
    let mut buffer = memory.acquire(len).expect("it fits the budget");
    buffer.iter_mut().enumerate().for_each(|(index, byte)| *byte = index as u8);
    buffer
}

#[test]
fn bytes_share_the_buffer_and_the_last_clone_returns_it() {
    let memory = manager(1 << 20);
    let buffer = numbered(5000, &memory);
    let start = buffer.as_ptr();
    let bytes = Bytes::from(buffer);
    assert_eq!((bytes.as_ptr(), bytes.len()), (start, 5000));

    let tail = bytes.slice(4990..);
    let clone = bytes.clone();
    drop(bytes);
    thread::scope(|scope| {
        scope.spawn(|| drop(clone));
    });
    assert_eq!(memory.stats().used_bytes, 5120);
    assert_eq!(tail[9], 4999_u32 as u8);
    drop(tail);
    assert_eq!(memory.stats().used_bytes, 0);
    assert_eq!(memory.acquire(5000).unwrap().as_ptr(), start, "it is back in its pool");
}

#[test]
fn bytes_may_outlive_the_manager() {
    let memory = manager(1 << 20);
    let bytes = Bytes::from(numbered(100, &memory));
    drop(memory);
    assert_eq!(bytes[99], 99);
}

#[test]
fn only_visible_bytes_are_shared_and_empty_ones_keep_no_buffer() {
    let memory = manager(1 << 20);
    let mut buffer = numbered(100, &memory);
    buffer.truncate(3);
    assert_eq!(Bytes::from(buffer), [0_u8, 1, 2][..]);
    let mut cleared = numbered(100, &memory);
    cleared.clear();
    let nothing = Bytes::from(cleared);
    assert_eq!((nothing.len(), memory.stats().used_bytes), (0, 0));
}

#[test]
fn puts_append_and_a_cursor_reads_them() {
    let mut buffer = numbered(64, &manager(1 << 20));
    assert_eq!(buffer.remaining_mut(), 0);
    buffer.clear();
    buffer.put_u32(0xDEAD_BEEF);
    buffer.put_slice(b"text");
    buffer.put(&mut Bytes::from_static(b"more").chain(&b"!"[..]));
    assert_eq!((buffer.len(), buffer.remaining_mut()), (13, 51));
    let mut cursor = std::io::Cursor::new(buffer);
    assert_eq!(cursor.get_u32(), 0xDEAD_BEEF);
    assert_eq!(cursor.copy_to_bytes(9), b"textmore!"[..]);
    assert!(!cursor.has_remaining());
}

#[test]
fn a_put_without_room_panics_and_changes_nothing() {
    let mut buffer = numbered(64, &manager(1 << 20));
    buffer.truncate(60);
    let result = catch_unwind(AssertUnwindSafe(|| buffer.put_slice(&[7; 5])));
    assert!(result.is_err());
    assert_eq!((buffer.len(), buffer[59]), (60, 59));
}

#[test]
fn a_limit_on_the_writer_keeps_the_remaining_room() {
    let mut buffer = numbered(64, &manager(1 << 20));
    buffer.clear();
    let mut limited = (&mut buffer).limit(8);
    limited.put_u64(1);
    assert_eq!(limited.remaining_mut(), 0);
    assert_eq!((&buffer[..], buffer.remaining_mut()), (&1_u64.to_be_bytes()[..], 56));
}
