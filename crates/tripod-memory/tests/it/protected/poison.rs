//! Lost pages, which raise SIGBUS when they are touched. They are created with `UFFDIO_POISON` if
//! the kernel allows it, and by mapping beyond the end of a file.
#![allow(unsafe_code, reason = "system calls that make a page unreadable")]

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use tripod_testing::skip;

use super::fault::Memory;
use super::{holds, pool, stripe};

/// The layouts and numbers of `linux/userfaultfd.h`.
mod uffd {
    #[repr(C)]
    pub(super) struct Api {
        pub(super) api: u64,
        pub(super) features: u64,
        pub(super) ioctls: u64,
    }

    #[repr(C)]
    pub(super) struct Register {
        pub(super) start: u64,
        pub(super) len: u64,
        pub(super) mode: u64,
        pub(super) ioctls: u64,
    }

    #[repr(C)]
    pub(super) struct Poison {
        pub(super) start: u64,
        pub(super) len: u64,
        pub(super) mode: u64,
        pub(super) updated: i64,
    }

    pub(super) const API: u64 = 0xaa;
    pub(super) const FEATURE_POISON: u64 = 1 << 14;
    pub(super) const REGISTER_MISSING: u64 = 1;
    /// `_IOWR(0xaa, number, size)`.
    pub(super) const fn request(number: u64, size: usize) -> u64 {
        3 << 30 | (size as u64) << 16 | 0xaa << 8 | number
    }
}

/// Calls an ioctl with a value that it reads and writes.
fn call<T>(uffd: &OwnedFd, number: u64, argument: &mut T) -> bool {
    let request = uffd::request(number, size_of::<T>());
    // SAFETY: the number contains the length of the argument, and the kernel keeps no pointer to
    // it.
    unsafe { libc::ioctl(uffd.as_raw_fd(), request as _, std::ptr::from_mut(argument)) == 0 }
}

/// Makes a page permanently unreadable; `None` if the kernel does not support it (before 6.6) or
/// does not allow it.
fn poison(address: usize) -> Option<OwnedFd> {
    // SAFETY: the call only takes flags.
    let uffd = unsafe { libc::syscall(libc::SYS_userfaultfd, libc::O_CLOEXEC | 1) };
    // SAFETY: the descriptor is new and has no other owner.
    let uffd = (uffd >= 0).then(|| unsafe { OwnedFd::from_raw_fd(uffd as i32) })?;
    let start = address as u64;
    let len = 4096;
    let page = std::ptr::without_provenance_mut(address);
    call(&uffd, 0x3f, &mut uffd::Api { api: uffd::API, features: uffd::FEATURE_POISON, ioctls: 0 })
        .then_some(())?;
    let mut range = uffd::Register { start, len, mode: uffd::REGISTER_MISSING, ioctls: 0 };
    call(&uffd, 0x00, &mut range).then_some(())?;
    // SAFETY: the page belongs to the pool, which must handle its loss.
    assert_eq!(unsafe { libc::madvise(page, 4096, libc::MADV_DONTNEED) }, 0);
    let mut lost = uffd::Poison { start, len, mode: 0, updated: 0 };
    call(&uffd, 0x08, &mut lost).then_some(uffd)
}

/// Replaces a page with the mapping of an empty file.
fn cut_off(address: usize) -> Option<OwnedFd> {
    // SAFETY: the name is a C string.
    let file = unsafe { libc::memfd_create(c"lost".as_ptr(), libc::MFD_CLOEXEC) };
    assert!(file >= 0);
    // SAFETY: the descriptor is new and has no other owner.
    let file = unsafe { OwnedFd::from_raw_fd(file) };
    let page = std::ptr::without_provenance_mut(address);
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_SHARED | libc::MAP_FIXED;
    // SAFETY: the page belongs to the pool, which must handle its loss.
    let mapped = unsafe { libc::mmap(page, 4096, access, flags, file.as_raw_fd(), 0) };
    assert_eq!(mapped, page);
    Some(file)
}

/// Runs the test with each available way of losing pages.
fn with_losses(test: impl Fn(&dyn Fn(usize) -> OwnedFd)) {
    for lose in [poison, cut_off] {
        // Tries it with a separate pool, to see whether the kernel supports it.
        let pool = pool(1, |builder| builder);
        if lose(Memory::of(&pool).address(0, 0)).is_none() {
            skip("kernel support for page poisoning");
            continue;
        }
        test(&|address| lose(address).expect("it did so before"));
    }
}

#[test]
fn a_lost_page_changes_nothing_for_who_reads_it() {
    with_losses(|lose| {
        let pool = pool(16, |builder| builder.survive_poison(true));
        let blocks = stripe(&pool);
        let bytes = blocks[3].read_verified().unwrap();
        let _lost = lose(Memory::of(&pool).address(0, 3));
        pool.scrub(Instant::now() + Duration::from_secs(30));
        assert!(bytes.iter().all(|&byte| byte == 3));
    });
}

#[test]
fn a_lost_page_is_told_of_by_its_own_pool() {
    with_losses(|lose| {
        let [pool, other] = [(); 2].map(|()| pool(16, |builder| builder.survive_poison(true)));
        let blocks = stripe(&pool);
        let others = stripe(&other);
        // A page with one copy of the checksums: there are others, so nothing has to be repaired.
        let _lost = lose(pool.addresses()[0][3].1[0] & !4095);
        assert!(holds(&blocks[3], 3));
        Memory::of(&other).fill(0, 3, 0xee);
        assert!(holds(&others[3], 3));
        pool.scrub(Instant::now() + Duration::from_secs(30));
        assert_eq!([&pool, &other].map(|pool| pool.stats().retired_pages), [1, 0]);
    });
}

#[test]
fn a_lost_page_is_replaced_and_its_block_repaired() {
    with_losses(|lose| {
        let pool = pool(16, |builder| builder.survive_poison(true));
        let blocks = stripe(&pool);
        let memory = Memory::of(&pool);
        let _first = lose(memory.address(0, 3));
        assert!(holds(&blocks[3], 3), "by who reads it");
        let _others = [9, 17].map(|member| lose(memory.address(0, member)));
        pool.scrub(Instant::now() + Duration::from_secs(30));
        assert_eq!(memory.read(0, 9), [9; 4096], "by the scrubber");
        let stats = pool.stats();
        assert_eq!((stats.retired_pages, stats.repaired, stats.uncorrectable), (3, 3, 0));
    });
}

const CODE: &str = "TRIPOD_TEST_SIGBUS";

/// Runs the calling test again in a separate process, since signal handlers are global, to send a
/// signal with that code.
fn run_alone(code: i32) -> ExitStatus {
    let name = std::thread::current().name().unwrap().to_owned();
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", &name]).env(CODE, code.to_string()).status().unwrap()
}

/// The code to send, in such a process.
fn code_to_send() -> Option<i32> {
    std::env::var(CODE).ok().map(|code| code.parse().unwrap())
}

/// Sends this thread a SIGBUS that was not caused by an access.
fn send(code: i32) {
    // SAFETY: all zeroes are a valid value.
    let mut info: libc::siginfo_t = unsafe { std::mem::zeroed() };
    (info.si_signo, info.si_code) = (libc::SIGBUS, code);
    // SAFETY: the calls take numbers and a pointer to a live value. A thread may send itself any
    // code.
    let result = unsafe {
        let process = libc::getpid();
        let thread = libc::gettid();
        libc::syscall(libc::SYS_rt_tgsigqueueinfo, process, thread, libc::SIGBUS, &raw const info)
    };
    assert_eq!(result, 0);
}

#[test]
fn a_signal_that_no_touch_has_caused_goes_on_and_leaves_the_pool_protected() {
    static HEARD: AtomicU32 = AtomicU32::new(0);
    extern "C" fn hear(signal: i32) {
        HEARD.fetch_add(1, Ordering::SeqCst);
        // Like the handler of the standard library.
        // SAFETY: no handler is installed.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
    }
    let Some(code) = code_to_send() else {
        let codes = [libc::BUS_MCEERR_AO, libc::SI_QUEUE, libc::SI_USER];
        return assert!(codes.into_iter().all(|code| run_alone(code).success()));
    };
    // SAFETY: the handler is async-signal-safe.
    unsafe { libc::signal(libc::SIGBUS, hear as extern "C" fn(i32) as usize) };
    let pool = pool(16, |builder| builder.survive_poison(true));
    let blocks = stripe(&pool);
    send(code);
    assert_eq!(HEARD.load(Ordering::SeqCst), 1);
    let _lost = cut_off(Memory::of(&pool).address(0, 3));
    assert!(holds(&blocks[3], 3));
}

#[test]
fn a_signal_that_nobody_had_a_handler_for_does_what_it_did() {
    let Some(code) = code_to_send() else {
        let ended_by = |code| run_alone(code).signal();
        // For a page that was not touched yet, and by `kill`.
        assert_eq!(ended_by(libc::BUS_MCEERR_AO), None);
        assert_eq!(ended_by(libc::SI_USER), Some(libc::SIGBUS));
        return;
    };
    // SAFETY: no handler is installed.
    unsafe { libc::signal(libc::SIGBUS, libc::SIG_DFL) };
    let _pool = pool(16, |builder| builder.survive_poison(true));
    send(code);
}

/// Ends the process with an error if the same handler runs a second time.
fn only_once() {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    if CALLS.fetch_add(1, Ordering::SeqCst) > 0 {
        // SAFETY: the call is async-signal-safe.
        unsafe { libc::_exit(1) };
    }
}

#[test]
fn a_handler_that_raises_the_signal_again_ends_the_process() {
    extern "C" fn report_and_die(signal: i32) {
        only_once();
        // SAFETY: no handler is installed.
        unsafe { libc::signal(signal, libc::SIG_DFL) };
        // SAFETY: the call is async-signal-safe.
        unsafe { libc::raise(signal) };
    }
    let Some(code) = code_to_send() else {
        return assert_eq!(run_alone(libc::SI_USER).signal(), Some(libc::SIGBUS));
    };
    // SAFETY: the handler is async-signal-safe.
    unsafe { libc::signal(libc::SIGBUS, report_and_die as extern "C" fn(i32) as usize) };
    let _pool = pool(16, |builder| builder.survive_poison(true));
    send(code);
}

#[test]
fn a_handler_for_one_signal_runs_once_before_a_lost_page_ends_the_process() {
    extern "C" fn report(_: i32) {
        only_once();
    }
    if code_to_send().is_none() {
        return assert_eq!(run_alone(libc::BUS_ADRERR).signal(), Some(libc::SIGBUS));
    }
    // SAFETY: all zeroes are a valid value.
    let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
    action.sa_sigaction = report as extern "C" fn(i32) as usize;
    action.sa_flags = libc::SA_RESETHAND;
    // SAFETY: the handler is async-signal-safe.
    unsafe { libc::sigaction(libc::SIGBUS, &raw const action, std::ptr::null_mut()) };
    let pool = pool(16, |builder| builder.survive_poison(true));
    let address = Memory::of(&pool).address(0, 3);
    let _lost = cut_off(address);
    // SAFETY: the page is mapped. The pool does not watch this access, so it raises SIGBUS.
    unsafe { (address as *const u8).read_volatile() };
}
