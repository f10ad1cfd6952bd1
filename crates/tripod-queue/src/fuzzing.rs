//! The entry points of the fuzz targets.

use std::sync::Arc;

use crate::codec::{Decode, Encode};
use crate::command::Command;
use crate::log;
use crate::table::Table;

/// Reads `bytes` as segments of a log, or as a snapshot. The first byte says which. For two
/// segments, the next two bytes are the length of the first, and the first index of the second.
pub fn files(bytes: &[u8]) {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    match choice % 3 {
        0 => log::fuzz::one_segment(bytes),
        1 => {
            let Some(([len, second], records)) = bytes.split_first_chunk::<2>() else { return };
            let (one, other) = records.split_at(records.len().min(usize::from(*len) * 4));
            log::fuzz::two_segments(one, u64::from(*second), other);
        }
        _ => crate::snapshot::fuzz(bytes),
    }
}

/// Decodes `bytes` as a command. A decoded command must survive a round trip, and a new table must
/// be able to apply it.
///
/// # Panics
/// If a check fails.
pub fn command(bytes: &[u8]) {
    let Ok(command) = Command::decode_all(bytes) else { return };
    let mut written = Vec::new();
    command.encode(&mut written);
    assert_eq!(Command::decode_all(&written).as_ref(), Ok(&command));
    Table::default().apply(1, command);
}

/// Decodes `bytes` as commands, changes to a snapshot, and further commands. The first commands are
/// applied to a new table. Its snapshot is changed and restored, and the further commands are
/// applied to the restored table.
///
/// # Panics
/// If a table panics, or differs from the one restored from its own snapshot.
pub fn snapshot(mut bytes: &[u8]) {
    let input = &mut bytes;
    let Ok(before) = Vec::<Command>::decode(input) else { return };
    let Ok(changes) = Vec::<(u32, u8)>::decode(input) else { return };
    let mut table = Table::default();
    let indices = 1..;
    for (index, command) in indices.zip(before) {
        table.apply(index, command);
    }
    let mut blocks = image(&mut table);
    for (place, byte) in changes {
        let place = place as usize % blocks.iter().map(Vec::len).sum::<usize>();
        if let Some(old) = blocks.iter_mut().flatten().nth(place) {
            *old = byte;
        }
    }
    go_on(&blocks, input);
}

/// Decodes `bytes` as the blocks of a snapshot, and commands for the restored table.
///
/// # Panics
/// As [`snapshot`].
pub fn blocks(mut bytes: &[u8]) {
    let input = &mut bytes;
    let Ok(blocks) = Vec::<Arc<[u8]>>::decode(input) else { return };
    go_on(&blocks, input);
}

fn go_on(blocks: &[impl AsRef<[u8]>], input: &mut &[u8]) {
    let Some(mut table) = restored(blocks) else { return };
    // Commands are decoded one by one, so that an invalid one does not discard those before it.
    for index in 1 << 32.. {
        let Ok(command) = Command::decode(input) else { break };
        table.apply(index, command);
        let _ = (table.next_tick(), table.queues().count());
    }
    let blocks = image(&mut table);
    let mut twin = restored(&blocks).expect("a table can read its own snapshot");
    assert_eq!(image(&mut twin).concat(), blocks.concat());
    assert_eq!(twin.bytes(), table.bytes());
}

fn image(table: &mut Table) -> Vec<Vec<u8>> {
    let mut blocks = vec![table.freeze()];
    blocks.extend(std::iter::from_fn(|| table.next_block(1 << 20)));
    blocks
}

fn restored(blocks: &[impl AsRef<[u8]>]) -> Option<Table> {
    let (first, rest) = blocks.split_first()?;
    let mut table = Table::restore(first.as_ref()).ok()?;
    rest.iter().try_for_each(|block| table.load(block.as_ref())).ok()?;
    Some(table)
}
