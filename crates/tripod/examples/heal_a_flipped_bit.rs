//! Flips bits in a protected block, as faulty memory would, and reads it.
//!
//! Run it on Linux with `cargo run -p tripod --features protected --example heal_a_flipped_bit`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::error::Error;
use std::fs::OpenOptions;
use std::io::{Seek, SeekFrom, Write};

use tripod::MemoryManager;
use tripod::memory::protected::ProtectedPool;

fn main() -> Result<(), Box<dyn Error>> {
    let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
    let pool = ProtectedPool::builder("index", memory.root())
        .blocks(16)
        .on_event(|event| println!("{event:?}"))
        .build()?;
    let mut block = pool.acquire()?;
    let mut window = block.write()?;
    window[..5].copy_from_slice(b"hello");
    window.commit();

    // The kernel writes into this process, so no Rust reference is involved.
    let address = block.read_verified()?.as_ptr().addr() as u64;
    let mut process = OpenOptions::new().write(true).open("/proc/self/mem")?;
    process.seek(SeekFrom::Start(address))?;
    process.write_all(b"jelly")?;

    assert_eq!(&block.read_verified()?[..5], b"hello");
    println!("{:?}", pool.stats());
    Ok(())
}
