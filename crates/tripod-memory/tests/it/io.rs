//! Filling buffers by writes and from sockets, and reading them.

use std::io::{BufRead, Cursor, ErrorKind, Read, Seek, SeekFrom, Write};

use tripod_memory::Buffer;

use crate::manager;

/// An empty buffer with room for exactly 64 bytes, all of which are 0xEE.
fn room_for_64() -> Buffer {
    let mut buffer = manager(1 << 20).acquire(64).expect("it fits the budget");
    buffer.fill(0xEE);
    buffer.clear();
    buffer
}

#[test]
fn a_buffer_without_memory_has_room_for_nothing() {
    let mut buffer = manager(1 << 20).acquire(0).unwrap();
    assert_eq!(buffer.write(b"x").unwrap(), 0);
}

#[test]
fn writes_append_until_the_capacity_is_reached() {
    let mut buffer = room_for_64();
    buffer.write_all(&[1; 40]).unwrap();
    assert_eq!(buffer.write(&[2; 40]).unwrap(), 24);
    assert_eq!(buffer.write(&[3]).unwrap(), 0);
    assert_eq!(buffer.write_all(&[3]).unwrap_err().kind(), ErrorKind::WriteZero);
    assert_eq!(&buffer[..], [[1; 40].as_slice(), &[2; 24]].concat());
}

#[test]
fn a_buffer_is_read_with_a_cursor() {
    let mut buffer = room_for_64();
    buffer.write_all(b"first\nsecond\n").unwrap();
    let mut line = String::new();
    let mut cursor = Cursor::new(buffer);
    cursor.read_line(&mut line).unwrap();
    assert_eq!(line, "first\n");
    cursor.seek(SeekFrom::Current(1)).unwrap();
    let mut rest = String::new();
    cursor.read_to_string(&mut rest).unwrap();
    assert_eq!(rest, "econd\n");
    assert_eq!((&cursor.into_inner()[..5]).read(&mut [0; 9]).unwrap(), 5);
}

mod with_tokio {
    // Not together with `std::io::Read`, because their methods have the same names.
    use std::io::Cursor;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::{manager, room_for_64};

    #[tokio::test]
    async fn a_socket_is_read_straight_into_a_buffer_and_written_out_of_one() {
        let (mut near, mut far) = tokio::io::duplex(1000);
        let text: Vec<u8> = (0..=255).cycle().take(5000).collect();
        let memory = manager(1 << 20);
        let mut received = memory.acquire(5000).unwrap();
        let start = received.as_ptr();
        received.clear();
        let mut sent = memory.acquire(5000).unwrap();
        sent.copy_from_slice(&text);
        let send = async move {
            far.write_all_buf(&mut Cursor::new(sent)).await.unwrap();
        };
        let receive = async {
            while near.read_buf(&mut received).await.unwrap() > 0 {}
            received
        };
        let ((), received) = tokio::join!(send, receive);
        assert_eq!((received.as_ptr(), &received[..]), (start, &text[..]));
    }

    #[tokio::test]
    async fn a_full_buffer_takes_no_more_from_a_socket() {
        let mut buffer = room_for_64();
        let mut source: &[u8] = &[9; 100];
        assert_eq!(source.read_buf(&mut buffer).await.unwrap(), 64);
        assert_eq!(source.read_buf(&mut buffer).await.unwrap(), 0);
        assert_eq!((source.len(), &buffer[..]), (36, &[9; 64][..]));
    }
}
