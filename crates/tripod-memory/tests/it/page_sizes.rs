//! Page sizes of 4, 16 and 64 KiB: memory in use shares no page with memory that is returned.
//!
//! The library `tests/large_pages.c` simulates the larger ones; it is loaded before the C library.

use std::path::{Path, PathBuf};
use std::process::Command;

use tripod_memory::MemoryManager;

use crate::{collected_by_hand, is_filled_with};

const PAGE_BYTES: &str = "TRIPOD_PAGE_BYTES";

/// The tests that must pass for each page size.
const TESTS: [&str; 3] = [
    "page_sizes::buffers_keep_their_bytes_while_their_neighbours_are_returned",
    "page_sizes::protected_and_secret_memory_can_be_used",
    "zeroed::no_way_shows_the_bytes_of_an_earlier_user",
];

/// Builds the library that simulates a kernel.
fn large_pages(folder: &Path) -> PathBuf {
    let library = folder.join("large_pages.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/large_pages.c");
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&library).arg(source).arg("-ldl");
    assert!(compile.status().unwrap().success());
    library
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs LD_PRELOAD of Linux")]
fn all_of_this_holds_on_pages_of_16_and_64_kib() {
    if std::env::var_os(PAGE_BYTES).is_some() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let library = large_pages(folder.path());
    for page_bytes in [16 << 10, 64 << 10] {
        let mut tests = Command::new(std::env::current_exe().unwrap());
        tests.args(TESTS).env("LD_PRELOAD", &library).env(PAGE_BYTES, page_bytes.to_string());
        let output = tests.output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "pages of {page_bytes} bytes:\n{said}\n{errors}");
        assert!(!said.contains("running 0 tests"), "{said}");
    }
}

/// The page size that the process sees.
#[cfg_attr(unix, expect(unsafe_code, reason = "a call of the system"))]
fn page_bytes() -> usize {
    #[cfg(windows)]
    let seen = 4096_usize;
    #[cfg(unix)]
    // SAFETY: the call accesses no memory.
    let seen = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap();
    if let Some(expected) = std::env::var_os(PAGE_BYTES) {
        assert_eq!(expected.to_str(), Some(seen.to_string().as_str()));
    }
    seen
}

/// A byte for each position in buffer `number`, different from its neighbours.
fn pattern(number: usize) -> u8 {
    (number % 251) as u8 + 1
}

#[test]
fn buffers_keep_their_bytes_while_their_neighbours_are_returned() {
    page_bytes();
    let memory = collected_by_hand(1 << 30);
    let sizes = [64, 1000, 4096, 5000, 12_000, 16_384, 20_000, 40_000, 70_000, 300_000];
    for round in 0..3 {
        let acquire = |number: usize| {
            let mut buffer = memory.acquire(sizes[number % sizes.len()]).unwrap();
            buffer.fill(pattern(number));
            (number, buffer)
        };
        let mut held: Vec<_> = (0..3_000).map(acquire).collect();
        // Of ten consecutive buffers of one size some stay, and others beside them are released.
        held.retain(|(number, _)| (number / sizes.len() + round) % 3 == 0);
        memory.trim();
        for (number, buffer) in &held {
            let kept = is_filled_with(buffer, pattern(*number));
            assert!(kept, "buffer {number} of {} bytes was changed", buffer.len());
        }
    }
}

#[test]
#[cfg(all(feature = "protected", feature = "sealed"))]
fn protected_and_secret_memory_can_be_used() {
    use tripod_memory::protected::ProtectedPool;
    use tripod_memory::sealed::Vault;

    page_bytes();
    let memory = MemoryManager::builder().build().unwrap();
    let pool = ProtectedPool::builder("pages", memory.root()).blocks(64).build().unwrap();
    let mut blocks: Vec<_> = (0..64).map(|_| pool.acquire().unwrap()).collect();
    for (number, block) in blocks.iter_mut().enumerate() {
        let mut window = block.replace().unwrap();
        window.fill(pattern(number));
        window.commit();
    }
    for (number, block) in blocks.iter().enumerate() {
        assert!(block.read_verified().unwrap().iter().all(|byte| *byte == pattern(number)));
    }
    let vault = Vault::builder(memory.root()).build().unwrap();
    let mut secret = memory.acquire(10_000).unwrap();
    secret.fill(7);
    let sealed = vault.pool(memory.root()).seal(secret).unwrap();
    assert!(sealed.open().unwrap().iter().all(|byte| *byte == 7));
}
