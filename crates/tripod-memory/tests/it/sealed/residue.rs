//! Searches a process for secrets from outside.
//!
//! A child process seals, opens, changes, rotates and shreds buffers. Its parent knows the
//! contents. It also gets the keys, which the child lets the kernel copy out of the secret pages.
//! It then searches everything that can be read of the child, its memory and a core dump, for any
//! eight consecutive bytes of them. Two deliberately careless copies in the child must be found, or
//! the test proves nothing. Some threads perform one operation and then sleep, so that its traces
//! on the stack remain.

#![allow(clippy::print_stdout, reason = "the parent waits for what the child says")]

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Barrier};
use std::thread::JoinHandle;

use tripod_memory::MemoryManager;
use tripod_memory::sealed::{PageProtection, SealedBuffer, SealedPool, Suite, Vault};
use tripod_testing::skip;
use zeroize::Zeroizing;

const TEST: &str = "sealed::residue::neither_keys_nor_contents_can_be_read_from_outside";
/// Set in the child, to the directory for its keys.
const DIRECTORY: &str = "TRIPOD_MEMORY_RESIDUE";
const READY: &str = "the child is ready";

/// Seeds of the contents that must be found, and of those that must not.
const CONTENTS: u64 = 1;
const MOVED: u64 = 2;
const IN_A_VEC: u64 = 3;

/// Bytes that look random, and exist nowhere before they are written.
fn write_pattern(seed: u64, bytes: &mut [u8]) {
    let mut state = seed;
    for byte in bytes {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        *byte = (state >> 56) as u8;
    }
}

fn pattern<const N: usize>(seed: u64) -> [u8; N] {
    let mut bytes = [0; N];
    write_pattern(seed, &mut bytes);
    bytes
}

#[test]
fn neither_keys_nor_contents_can_be_read_from_outside() {
    if let Ok(directory) = std::env::var(DIRECTORY) {
        return be_looked_at(Path::new(&directory));
    }
    let directory = tempfile::tempdir().unwrap();
    let mut child = Subject::start(directory.path());
    if !child.get_ready() {
        // The child has reported what it lacks, or it has failed.
        return child.end();
    }
    let mut seen = child.look(directory.path());
    let keys = fs::read(directory.path().join("keys")).unwrap();
    let keys: Vec<&[u8]> =
        keys.chunks(32).filter(|key| key.iter().any(|&byte| byte != 0)).collect();
    // The keys of at least three buffers, and the reserve.
    assert!(keys.len() >= 3, "{} keys", keys.len());

    // While a buffer is open, and after all are gone.
    for moment in ["open", "over"] {
        if moment == "over" {
            assert!(child.get_ready());
            seen = child.look(directory.path());
        }
        for (place, memory) in &seen {
            eprintln!("{moment}, {place}: {} bytes", memory.len());
            assert!(memory.len() > 1 << 20, "{place} has {} bytes", memory.len());
            let [in_a_vec, moved] = [IN_A_VEC, MOVED].map(pattern::<32>);
            let contents = pattern::<4096>(CONTENTS);
            let secrets = [&in_a_vec[..], &moved, &contents].map(|one| [one]);
            let counts = count(memory, [&secrets[0], &secrets[1], &secrets[2], &keys]);
            // Both careless copies must be found, or the search does not work.
            assert!(counts[0] > 0, "{moment}, {place}: the vector is not found");
            assert!(counts[1] > 0, "{moment}, {place}: the moved key is not found");
            assert_eq!(counts[2..], [0, 0], "{moment}, {place}: contents, and keys");
        }
    }
    child.end();
}

/// How many runs of eight bytes of each list of secrets are in `memory`, at any offset.
fn count<const N: usize>(memory: &[u8], secrets: [&[&[u8]]; N]) -> [usize; N] {
    const BITS: u32 = 24;
    let mut runs = HashMap::new();
    // Three bytes are enough to skip most positions.
    let mut ends = vec![false; 1 << BITS];
    for (list, secrets) in secrets.into_iter().enumerate() {
        for run in secrets.iter().flat_map(|secret| secret.windows(8)) {
            let run = u64::from_be_bytes(run.try_into().unwrap());
            runs.insert(run, list);
            ends[(run & ((1 << BITS) - 1)) as usize] = true;
        }
    }
    // Zeroes are in every memory.
    runs.remove(&0);
    let mut counts = [0; N];
    let mut run = 0_u64;
    for page in memory.chunks(4096) {
        if page == &[0; 4096][..page.len()] {
            run = 0;
            continue;
        }
        for &byte in page {
            run = run << 8 | u64::from(byte);
            if ends[(run & ((1 << BITS) - 1)) as usize]
                && let Some(&list) = runs.get(&run)
            {
                counts[list] += 1;
            }
        }
    }
    counts
}

struct Subject {
    child: Child,
    said: BufReader<std::process::ChildStdout>,
}

impl Subject {
    fn start(directory: &Path) -> Self {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([TEST, "--exact", "--nocapture", "--test-threads=1"])
            .env(DIRECTORY, directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let said = BufReader::new(child.stdout.take().unwrap());
        Self { child, said }
    }

    /// Waits until it pauses; false if it has ended instead.
    fn get_ready(&mut self) -> bool {
        let lines = self.said.by_ref().lines();
        lines.map(Result::unwrap).any(|line| line.contains(READY))
    }

    /// All written memory that can be read of the child, by the method of reading; then the child
    /// continues.
    fn look(&mut self, directory: &Path) -> Vec<(&'static str, Vec<u8>)> {
        let mut seen = vec![("/proc/PID/mem", self.memory())];
        match self.core(directory) {
            Some(core) => seen.push(("a core dump", core)),
            None => skip("gcore (Debian package `gdb`)"),
        }
        self.child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        seen
    }

    fn memory(&self) -> Vec<u8> {
        let process = PathBuf::from(format!("/proc/{}", self.child.id()));
        let memory = File::open(process.join("mem")).unwrap();
        let mut seen = Vec::new();
        let mut range = (0, 0);
        let mut is_writable = false;
        for line in fs::read_to_string(process.join("smaps")).unwrap().lines() {
            if let Some(new) = range_of(line) {
                (range, is_writable) = (new, line.contains(" rw"));
            }
            // Memory that was never touched is skipped to save time.
            if is_writable && line.starts_with("Rss:") && !line.ends_with(" 0 kB") {
                let mut bytes = vec![0; (range.1 - range.0) as usize];
                // Secret pages cannot be read, as the test requires.
                if memory.read_exact_at(&mut bytes, range.0).is_ok() {
                    seen.extend(bytes);
                }
            }
        }
        seen
    }

    fn core(&self, directory: &Path) -> Option<Vec<u8>> {
        let id = self.child.id().to_string();
        let core = directory.join("core");
        let dumped = Command::new("gcore").arg("-o").arg(&core).arg(&id).output().ok()?;
        let path = directory.join(format!("core.{id}"));
        assert!(path.exists(), "{}", String::from_utf8_lossy(&dumped.stderr));
        let bytes = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        Some(bytes)
    }

    fn end(mut self) {
        self.said.read_to_end(&mut Vec::new()).unwrap();
        assert!(self.child.wait().unwrap().success());
    }
}

fn range_of(line: &str) -> Option<(u64, u64)> {
    let (start, end) = line.split(' ').next()?.split_once('-')?;
    Some((u64::from_str_radix(start, 16).ok()?, u64::from_str_radix(end, 16).ok()?))
}

/// The part of the child.
fn be_looked_at(directory: &Path) {
    let memory = MemoryManager::builder().budget_bytes(64 << 20).build().unwrap();
    let build = |suite| Vault::builder(memory.root()).suite(suite).build().unwrap();
    let vaults = [build(Suite::Aegis256X4), build(Suite::Aes256Gcm)];
    if vaults[0].posture().keys < PageProtection::SecretMemory {
        // As the posture reports, everyone who can read the memory of the process can read them.
        return skip(&format!("kernel support for secret memory: {}", vaults[0].posture()));
    }
    let mut sealed: Vec<SealedBuffer> =
        vaults.iter().flat_map(|vault| use_all(&memory, vault)).collect();
    let moment = Arc::new(Barrier::new(2 + SLEEPERS));
    let theirs = moment.clone();
    let careless = std::thread::spawn(move || keep_careless_copies(&theirs));
    let sleepers = do_one_thing_each(&memory, &moment);
    moment.wait();
    save_keys(directory);
    {
        let read = sealed[0].open().unwrap();
        assert_eq!(read.len(), 4096);
        // With the other cipher, and open just as long.
        let (_, rest) = sealed.split_at(4);
        let other = rest[0].open().unwrap();
        assert_eq!(other.len(), 4096);
        stand_still();
    }
    sealed.pop().unwrap().shred();
    drop(sealed);
    drop(vaults);
    stand_still();
    moment.wait();
    careless.join().unwrap();
    sleepers.into_iter().for_each(|sleeper| sleeper.join().unwrap());
}

type Way = fn(&MemoryManager, &SealedPool, usize) -> SealedBuffer;

const WAYS: [Way; 3] = [write, seal, open];

/// Neither fills the last block of a cipher.
const SHORT: [usize; 2] = [32, 100];

const SLEEPERS: usize = 2 * WAYS.len() * SHORT.len();

fn write(_: &MemoryManager, pool: &SealedPool, len: usize) -> SealedBuffer {
    pool.write(len, |bytes| write_pattern(CONTENTS, bytes)).unwrap()
}

fn seal(memory: &MemoryManager, pool: &SealedPool, len: usize) -> SealedBuffer {
    let mut buffer = memory.acquire(len).unwrap();
    write_pattern(CONTENTS, &mut buffer);
    pool.seal(buffer).unwrap()
}

fn open(memory: &MemoryManager, pool: &SealedPool, len: usize) -> SealedBuffer {
    let sealed = write(memory, pool, len);
    assert_eq!(sealed.open().unwrap().len(), len);
    sealed
}

/// Starts threads that each seal or open a short buffer with one of the ciphers, and then sleep.
fn do_one_thing_each(memory: &MemoryManager, moment: &Arc<Barrier>) -> Vec<JoinHandle<()>> {
    let mut sleepers = Vec::new();
    for suite in [Suite::Aegis256X4, Suite::Aes256Gcm] {
        let vault = Vault::builder(memory.root()).suite(suite).build().unwrap();
        for (way, len) in WAYS.into_iter().flat_map(|way| SHORT.map(|len| (way, len))) {
            let (memory, pool) = (memory.clone(), vault.pool(memory.root()));
            let moment = moment.clone();
            sleepers.push(std::thread::spawn(move || {
                let sealed = way(&memory, &pool, len);
                moment.wait();
                moment.wait();
                drop(sealed);
            }));
        }
    }
    sleepers
}

/// Every operation, on this thread.
fn use_all(memory: &MemoryManager, vault: &Vault) -> Vec<SealedBuffer> {
    let pool = vault.pool(memory.root());
    let written = write(memory, &pool, 4096);
    let in_place = seal(memory, &pool, 4096);
    let again = write(memory, &pool, 4096);
    write(memory, &pool, 4096).shred();
    vec![written, in_place, again, pool.write(100, |_| ()).unwrap()]
}

/// Lets the kernel copy all secret pages to a file, so that none of their bytes pass through this
/// process.
fn save_keys(directory: &Path) {
    let mut file = File::create(directory.join("keys")).unwrap();
    for line in fs::read_to_string("/proc/self/maps").unwrap().lines() {
        let Some((start, end)) = range_of(line).filter(|_| line.contains("secretmem")) else {
            continue;
        };
        let place = start as usize as *const libc::c_void;
        let len = (end - start) as usize;
        // SAFETY: the kernel reads a mapped range, and rejects others.
        let count = unsafe { libc::write(file.as_raw_fd(), place, len) };
        assert_eq!(count, len as isize, "{}", std::io::Error::last_os_error());
    }
    file.seek(SeekFrom::End(0)).unwrap();
}

fn stand_still() {
    println!("{READY}");
    std::io::stdin().read_line(&mut String::new()).unwrap();
}

/// A key of which a copy is left when it is wiped, as by a move, and one in a vector, on a thread
/// that then sleeps.
fn keep_careless_copies(moment: &Barrier) {
    let vector = pattern::<32>(IN_A_VEC).to_vec();
    let key = Zeroizing::new(pattern::<32>(MOVED));
    let moved = *key;
    drop(key);
    // Otherwise the optimiser may leave them out.
    std::hint::black_box((&vector, &moved));
    moment.wait();
    moment.wait();
    std::hint::black_box((&vector, &moved));
}
