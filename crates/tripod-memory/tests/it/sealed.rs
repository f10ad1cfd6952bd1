//! The public API of sealed buffers; `residue` tests what an attacker can see.
#![allow(
    unsafe_code,
    reason = "processes are forked, and forbidden things, by the C library alone"
)]

use std::assert_matches;

use std::io::Write;
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use tripod_memory::MemoryManager;
use tripod_memory::sealed::{
    AccessError, Identity, PageProtection, RoomError, SealedPoolError, Sealer, SecretError,
    Shredded, Vault, VaultError,
};

use crate::own_process::alone;
use crate::{collected_by_hand, manager};

#[cfg(target_os = "linux")]
mod residue;

const MIB: u64 = 1 << 20;

fn vault(memory: &MemoryManager) -> Vault {
    Vault::builder(memory.root())
        .require(PageProtection::Unlocked)
        .build()
        .expect("there are pages")
}

#[test]
fn a_vault_and_its_pools_are_printed_in_one_line() {
    let memory = manager(MIB);
    let vault = vault(&memory);
    let shown = format!("{vault:?} {:?}", vault.pool(memory.root()));
    assert!(shown.len() < 300 && shown.contains("Aegis256X4"), "{shown:.1000}");
}

#[test]
fn a_secret_opens_while_a_request_waits_for_more_than_is_free() {
    let memory = collected_by_hand(8 * MIB);
    let pool = vault(&memory).pool(memory.root());
    let _held = memory.try_reserve(5 * MIB).unwrap();
    let mut waiting = std::pin::pin!(memory.reserve(5 * MIB));
    assert!(waiting.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    let sealed = pool.write(10, |bytes| bytes.fill(7)).unwrap();
    assert_eq!(sealed.open().unwrap()[9], 7);
}

#[test]
fn idle_secret_pages_make_way_for_a_waiting_request_and_for_other_secret_pages() {
    let memory = collected_by_hand(4 * MIB);
    let buffers = manager(4 * MIB);
    let vault = vault(&memory);
    let pool = vault.pool(buffers.root());
    drop(pool.write(MIB as usize, |_| ()).unwrap());
    let held = memory.try_reserve(MIB).unwrap();
    drop(pool.write(2 * MIB as usize, |_| ()).unwrap());
    assert_eq!(vault.stats().idle_bytes, 2 * MIB);
    drop(held);

    let mut waiting = std::pin::pin!(memory.reserve(3 * MIB));
    let mut poll = || waiting.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(poll().is_pending());
    memory.collect(Instant::now(), Duration::from_secs(1));
    assert!(poll().is_ready(), "idle pages hold the request back");
}

#[cfg(target_os = "linux")]
#[test]
fn keys_expire_in_a_forked_child_although_its_parent_has_a_collector() {
    alone("sealed::keys_expire_in_a_forked_child_although_its_parent_has_a_collector", || {
        let wait_for_expiry = |memory: &MemoryManager| {
            let vault = vault(memory);
            let pool = vault.pool(memory.root()).with_ttl(Duration::from_millis(10));
            let _sealed = pool.write(10, |_| ());
            tripod_testing::wait_until(|| vault.stats().expired == 1);
        };
        let _of_parent = MemoryManager::builder().build().unwrap();
        // The collector of an empty manager goes to sleep for good, and then holds no lock.
        tripod_testing::wait_until(|| {
            let threads = std::fs::read_dir("/proc/self/task").unwrap().flatten();
            let mut states = threads.flat_map(|it| std::fs::read_to_string(it.path().join("stat")));
            states.any(|state| state.contains("(tripod-memory) S"))
        });
        // SAFETY: the other threads of this process wait.
        let child = unsafe { libc::fork() };
        if child == 0 {
            let has_expired = std::panic::catch_unwind(|| {
                wait_for_expiry(&MemoryManager::builder().build().unwrap());
            });
            // SAFETY: it ends the child, in which no code of the test harness may run.
            unsafe { libc::_exit(i32::from(has_expired.is_err())) };
        }
        let mut status = 0;
        // SAFETY: the call writes to the number that is passed.
        assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
        assert_eq!(status, 0, "the child failed: see above");
    });
}

#[test]
fn buffers_expire_with_and_without_a_collection() {
    let memory = collected_by_hand(MIB);
    let vault = vault(&memory);
    let ttl = Duration::from_secs(1000);
    let pool = vault.pool(memory.root()).with_ttl(ttl);
    let sealed = pool.write(10, |bytes| bytes.fill(1)).unwrap();
    let lasting = vault.pool(memory.root()).write(10, |bytes| bytes.fill(2)).unwrap();
    let collect = |now| memory.collect(now, Duration::from_secs(1)).objects;

    assert_eq!(collect(Instant::now() + ttl / 2), 0);
    assert_eq!(collect(Instant::now() + ttl), 1);
    assert_matches!(sealed.open(), Err(AccessError::Expired));
    assert_eq!((lasting.open().unwrap()[0], vault.stats().expired), (2, 1));

    let brief = vault.pool(memory.root()).with_ttl(Duration::from_nanos(1));
    match brief.write(10, |_| ()) {
        Ok(sealed) => assert!(matches!(sealed.open(), Err(AccessError::Expired))),
        Err(refused) => assert!(matches!(refused, SealedPoolError::Expired), "{refused}"),
    }
}

#[test]
fn a_vault_and_its_opened_contents_are_charged_to_its_budget() {
    // A collector in the background may look at the vault while the last handle is dropped, and
    // then frees it.
    let memory = collected_by_hand(8 * MIB);
    let budget = memory.budget("vault").limit_bytes(MIB).create().unwrap();
    let vault = Vault::builder(&budget).require(PageProtection::Unlocked).build().unwrap();
    let keys = budget.used_bytes();
    assert!(keys >= 4096 * 32, "{keys}");

    let data = memory.budget("data").create().unwrap();
    let sealed = vault.pool(&data).write(64 << 10, |_| ()).unwrap();
    assert_eq!((data.used_bytes(), budget.used_bytes()), (64 << 10, keys + (64 << 10)));
    let opened = [sealed.open().unwrap(), sealed.open().unwrap()];
    assert_eq!(budget.used_bytes(), keys + (128 << 10));
    drop(opened);

    let large = vault.pool(&data).seal(memory.acquire(2 << 20).unwrap()).unwrap();
    let refused = large.open().unwrap_err();
    assert_matches!(refused, AccessError::Room(RoomError::Budget(_)));
    drop((sealed, large, vault));
    assert_eq!((budget.used_bytes(), data.used_bytes()), (0, 0));
}

#[test]
fn idle_windows_of_other_lengths_are_unmapped() {
    let memory = manager(64 * MIB);
    let builder =
        Vault::builder(memory.root()).require(PageProtection::Unlocked).open_bytes(64 << 10);
    let vault = builder.build().unwrap();
    let pool = vault.pool(memory.root());
    for len in [64 << 10, 100, 40_000, 64 << 10] {
        let sealed = pool.write(len, |bytes| bytes.fill(3)).unwrap();
        assert_eq!(sealed.open().unwrap()[len - 1], 3);
    }
    assert!(vault.stats().idle_bytes <= 64 << 10, "{:?}", vault.stats());
}

#[test]
#[cfg(unix)]
fn a_forked_child_has_no_keys_and_may_build_a_vault_of_its_own() {
    alone("sealed::a_forked_child_has_no_keys_and_may_build_a_vault_of_its_own", || {
        let memory = collected_by_hand(64 * MIB);
        let vault = vault(&memory);
        let pool = vault.pool(memory.root());
        let sealed = pool.write(10, |bytes| bytes.fill(7)).unwrap();
        let opened = pool.write(10, |_| ()).unwrap();
        let other = pool.write(10, |_| ()).unwrap();
        let opened = opened.open().unwrap();
        let sealer = Sealer::new([Identity::generate().unwrap().recipient()]).unwrap();
        let mut writer = sealer.writer(Vec::new(), memory.root()).unwrap();
        // SAFETY: the only other thread of this process waits for this one.
        let child = unsafe { libc::fork() };
        if child == 0 {
            let is_apart = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                assert_matches!(sealed.open(), Err(AccessError::Forked));
                assert_matches!(pool.write(1, |_| ()), Err(SealedPoolError::Forked));
                let read = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| opened[0]));
                assert!(read.is_err(), "an open window was read");
                // The parent would use the same nonces.
                let written = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
                    writer.write_all(&[1; 100_000])
                }));
                assert!(written.is_err(), "a chunk was sealed");
                drop(opened);
                // The parent still has the key.
                assert_eq!(other.shred(), Shredded::Forked);
                drop((sealed, pool, vault));
                let own = self::vault(&memory);
                let own = own.pool(memory.root()).write(10, |bytes| bytes.fill(8)).unwrap();
                assert_eq!(own.open().unwrap()[9], 8);
            }));
            // SAFETY: it ends the child, in which no code of the test harness may run.
            unsafe { libc::_exit(i32::from(is_apart.is_err())) };
        }
        let mut status = 0;
        // SAFETY: the call writes to the number that is passed.
        assert_eq!(unsafe { libc::waitpid(child, &raw mut status, 0) }, child);
        assert_eq!(status, 0, "the child failed: see above");
        assert_eq!(sealed.open().unwrap()[0], 7);
        writer.write_all(&[1; 100_000]).unwrap();
    });
}

#[test]
#[cfg(target_os = "linux")]
fn without_memfd_secret_pages_are_locked_and_the_posture_says_so() {
    alone("sealed::without_memfd_secret_pages_are_locked_and_the_posture_says_so", || {
        forbid_memfd_secret();
        let memory = collected_by_hand(64 * MIB);
        let refused = Vault::builder(memory.root()).require(PageProtection::SecretMemory).build();
        let Err(VaultError::Secret(SecretError::Exposed { denied, .. })) = refused else {
            panic!("{refused:?}")
        };
        assert_eq!(
            denied,
            format!("memfd_secret: {}", std::io::Error::from_raw_os_error(libc::ENOSYS))
        );

        let vault = Vault::builder(memory.root()).build().unwrap();
        let sealed = vault.pool(memory.root()).write(9000, |bytes| bytes.fill(1)).unwrap();
        let opened = sealed.open().unwrap();
        let posture = vault.posture();
        assert_eq!(
            (posture.keys, posture.opened),
            (PageProtection::Locked, Some(PageProtection::Locked))
        );
        assert_eq!(posture.denied, [denied]);
        assert!(posture.to_string().contains("refused: memfd_secret"), "{posture}");

        // The kernel reports that all pages are locked, and that none is dumped or inherited.
        let pages = mapping_of(opened.as_ptr());
        assert_eq!(pages.locked_kib, 12, "{pages:?}");
        for flag in ["lo", "dd", "dc"] {
            assert!(pages.flags.contains(&flag.to_owned()), "{flag} is not in {pages:?}");
        }
    });
}

#[test]
#[cfg(target_os = "linux")]
fn with_nothing_to_be_locked_a_vault_is_refused_or_says_that_it_is_exposed() {
    alone(
        "sealed::with_nothing_to_be_locked_a_vault_is_refused_or_says_that_it_is_exposed",
        || {
            lock_nothing();
            let memory = collected_by_hand(64 * MIB);
            for required in [PageProtection::SecretMemory, PageProtection::Locked] {
                let refused = Vault::builder(memory.root()).require(required).build().unwrap_err();
                let VaultError::Secret(SecretError::Exposed { lockable_bytes: Some(0), .. }) =
                    refused
                else {
                    panic!("{refused}")
                };
                assert!(refused.to_string().contains("may lock 0 bytes"), "{refused}");
            }
            assert_eq!(memory.stats().reserved_bytes, 0);
            let vault = self::vault(&memory);
            let sealed = vault.pool(memory.root()).write(10, |bytes| bytes.fill(1)).unwrap();
            assert_eq!(sealed.open().unwrap()[0], 1);
            let posture = vault.posture();
            assert_eq!(
                (posture.keys, posture.opened),
                (PageProtection::Unlocked, Some(PageProtection::Unlocked))
            );
            assert_eq!((posture.denied.len(), posture.lockable_bytes), (2, Some(0)), "{posture}");
        },
    );
}

/// The kernel's description of a mapping.
#[derive(Debug)]
struct Mapping {
    locked_kib: u64,
    flags: Vec<String>,
}

fn mapping_of(place: *const u8) -> Mapping {
    let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let mut lines = smaps.lines().skip_while(|line| {
        let range = line.split(' ').next().and_then(|range| range.split_once('-'));
        let bounds = range
            .map(|(start, end)| (usize::from_str_radix(start, 16), usize::from_str_radix(end, 16)));
        !matches!(bounds, Some((Ok(start), Ok(end))) if (start..end).contains(&place.addr()))
    });
    let mut value = |name: &str| {
        let line = lines.find_map(|line| line.strip_prefix(name)).expect("the kernel says it");
        line.trim().to_owned()
    };
    let locked = value("Locked:");
    Mapping {
        locked_kib: locked.trim_end_matches(" kB").parse().unwrap(),
        flags: value("VmFlags:").split(' ').map(str::to_owned).collect(),
    }
}

/// Makes memfd_secret fail as on a kernel without it.
#[cfg(target_os = "linux")]
fn forbid_memfd_secret() {
    const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
    const EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
    const ANSWER: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
    let step = |code, jt, jf, k| libc::sock_filter { code, jt, jf, k };
    let mut steps = [
        // The first field is the number of the call.
        step(LOAD, 0, 0, 0),
        step(EQUAL, 0, 1, libc::SYS_memfd_secret as u32),
        step(ANSWER, 0, 0, libc::SECCOMP_RET_ERRNO | libc::ENOSYS as u32),
        step(ANSWER, 0, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: the calls read the program and restrict the system calls of this thread.
    let results = unsafe {
        [
            libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
            libc::prctl(libc::PR_SET_SECCOMP, libc::SECCOMP_MODE_FILTER, &raw const program),
        ]
    };
    assert_eq!(results, [0, 0], "{}", std::io::Error::last_os_error());
}

/// Forbids this process to lock memory. Privileged processes always can, so it switches to the user
/// `nobody`.
#[cfg(target_os = "linux")]
fn lock_nothing() {
    const NOBODY: libc::uid_t = 65_534;
    let none = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the call reads the limit.
    assert_eq!(unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &raw const none) }, 0);
    // SAFETY: the calls access no memory.
    if unsafe { libc::geteuid() } == 0 {
        // SAFETY: as above.
        assert_eq!(unsafe { libc::setresuid(NOBODY, NOBODY, NOBODY) }, 0);
    }
}
