//! `tripod::memory`.

use std::alloc::System;
use std::error::Error;
use std::fmt::Display;
#[cfg(feature = "sealed")]
use std::fs::File;
use std::hash::Hash;
use std::io::{self, Write};
use std::panic::Location;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tripod::memory::*;
use tripod::metrics::{LabelError, MetricsCollector, RegisterError};

/// A cache that gives its memory back when others need it.
struct Cache(Mutex<Option<Reservation>>);

impl Spill for Cache {
    fn spillable_bytes(&self) -> u64 {
        self.0.lock().unwrap().as_ref().map_or(0, Reservation::bytes)
    }

    fn spill(&self, _wanted_bytes: u64) -> u64 {
        self.0.lock().unwrap().take().map_or(0, |reservation| reservation.bytes())
    }
}

#[tokio::test]
async fn a_cache_makes_room_for_a_reservation() {
    let memory = MemoryManager::builder().budget_bytes(1000).build().unwrap();
    let cache = Arc::new(Cache(Mutex::new(Some(memory.try_reserve(800).unwrap()))));
    let _registration: SpillRegistration = memory.register_spiller(&cache);
    let _also_in_a_budget = memory.root().register_spiller(&cache);
    let reservation = memory.reserve(600).priority(7).await.unwrap();
    assert_eq!((reservation.bytes(), cache.spillable_bytes()), (600, 0));
}

#[test]
fn buffers_are_filled_cut_leased_and_pooled() {
    let memory = MemoryManager::builder().budget_bytes(1 << 20).build().unwrap();
    let mut buffer = memory.acquire(4096).unwrap();
    buffer.clear();
    buffer.write_all(b"hello, ").unwrap();
    while buffer.read_from(&mut &b"reader"[..]).unwrap() < 6 {}
    assert_eq!(buffer.slice_or_copy(7.., 4096), b"reader"[..]);

    let lease = memory.lease(8, Duration::from_secs(60)).unwrap();
    memory.leased(lease, |bytes| bytes[0] = 7).unwrap();
    assert_eq!(memory.end_lease(lease).unwrap()[0], 7);

    let names = memory.object_pool(String::new).reset(String::clear).build().unwrap();
    names.take().push_str("ann");
    assert_eq!((names.take().as_str(), names.stats().hits), ("", 1));
}

#[test]
#[expect(unsafe_code, reason = "nobody may cut the file while it is mapped")]
fn a_file_is_mapped() {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(b"on disk").unwrap();
    let memory = MemoryManager::builder().build().unwrap();
    // SAFETY: only this test has the file.
    let whole = unsafe { memory.map_file(&file, 0, 7, Sharing::Private) }.unwrap();
    // SAFETY: as before.
    let start = unsafe { memory.root().map_file(&file, 0, 2, Sharing::Shared) }.unwrap();
    assert_eq!((&whole[..], &start[..]), (&b"on disk"[..], &b"on"[..]));
}

#[cfg(feature = "allocator-api2")]
#[test]
fn a_collection_lives_in_a_budget() {
    let memory = MemoryManager::builder().build().unwrap();
    let allocator: PoolAllocator = memory.root().allocator();
    let mut numbers = allocator_api2::vec::Vec::new_in(allocator.clone());
    numbers.extend(0..1000_u64);
    assert_eq!(allocator.budget().used_bytes(), 8192);
}

#[cfg(feature = "sealed")]
#[test]
fn an_envelope_and_its_keys_go_through_files() {
    use tripod::memory::sealed::{Keyring, Opener, Password, Sealer, Stretching};

    let memory = MemoryManager::builder().build().unwrap();
    let keyring = Keyring::generate(1_700_000_000).unwrap();
    let recipient = keyring.newest().identity.recipient();
    let mut writer = Sealer::new([recipient]).unwrap().writer(Vec::new(), memory.root()).unwrap();
    writer.write_all(b"a plan").unwrap();
    let envelope = writer.finish().unwrap();

    let password = Password::read(&b"correct horse"[..]).unwrap();
    let quick = Stretching { memory_kib: 8, passes: 1, lanes: 1 };
    let mut keys = Vec::new();
    keyring.write_to(&mut keys, Some((&password, quick))).unwrap();
    let keyring = Keyring::read_from(&keys[..], || Ok(password)).unwrap();

    let opener = Opener::new(keyring.keys().iter().map(|key| key.identity.clone()));
    let text = io::read_to_string(opener.reader(&envelope[..], memory.root()).unwrap()).unwrap();
    assert_eq!(text, "a plan");
}

structs! {
    Collected { bytes: u64, leases: u64, objects: u64, spilled_bytes: u64, is_finished: bool, .. }
    LeakReport {
        buffers: u64, buffer_bytes: u64, reserved_bytes: u64, sites: Vec<LeakSite>, is_traced: bool,
        ..
    }
    LeakSite {
        location: &'static Location<'static>, buffers: u64, buffer_bytes: u64, reservations: u64,
        reserved_bytes: u64, ..
    }
    ObjectPoolStats { hits: u64, misses: u64, idle: u64, out: u64, dropped: u64, expired: u64, .. }
    Pressure {
        level: PressureLevel, used_bytes: u64, limit_bytes: u64, waiting: usize, readings: Readings,
        ..
    }
    Readings {
        psi_some_avg10: Option<f64>, psi_full_avg10: Option<f64>, cgroup_limit_bytes: Option<u64>,
        cgroup_used_bytes: Option<u64>, ..
    }
    MemoryStats {
        hits: u64, misses: u64, refused: u64, requested_bytes: u64, reserved_bytes: u64,
        used_bytes: u64, idle_bytes: u64, committed_bytes: u64, peak_bytes: u64, budget_bytes: u64,
        waits: u64, waiting: usize, waited: Duration, leases: u64, expired_leases: u64,
        spilled_bytes: u64, uncharged_bytes: u64, panics: u64, ..
    }
    BudgetStats {
        used_bytes: u64, peak_bytes: u64, limit_bytes: u64, waits: u64, waited: Duration, ..
    }
    ClassStats {
        size_bytes: usize, hits: u64, misses: u64, requested_bytes: u64, handed_out_bytes: u64,
        used_bytes: u64, committed_bytes: u64, ..
    }
}

enums! {
    BudgetError {
        InvalidName { name: String },
        ZeroLimit { name: String },
        AboveParent { name: String, asked_bytes: u64, parent: Arc<str>, parent_bytes: u64 },
        OtherLimit { budget: Arc<str>, asked_bytes: u64, existing_bytes: u64 },
        TooMany { max: usize },
        Metrics(LabelError),
        ..
    }
    ResizeError { BeyondCapacity { len: usize, capacity: usize }, .. }
    AcquireError {
        OverBudget { needed_bytes: u64, free_bytes: u64, budget: Arc<str> },
        Unsatisfiable { needed_bytes: u64, budget_bytes: u64, budget: Arc<str> },
        TooLong { len: usize, max_bytes: usize },
        OutOfMemory { needed_bytes: u64 },
        ..
    }
    SizeClassError {
        Empty,
        Zero { index: usize },
        TooLarge { index: usize, size_bytes: usize, max_bytes: usize },
        TooMany { max: usize },
        NotAscending { index: usize, size_bytes: usize, previous_bytes: usize },
        ..
    }
    Sharing { Private, Shared }
    MapError {
        Unaligned { offset: u64 },
        BeyondEnd { offset: u64, len: usize, file_bytes: u64 },
        Acquire(AcquireError),
        System(io::Error),
        ..
    }
    LeaseError { ZeroTtl, Acquire(AcquireError), Expired, InUse, OtherManager, .. }
    BuildError {
        ZeroBudget,
        ZeroTtl,
        NoClass { size_bytes: usize },
        Thread(io::ErrorKind),
        Metrics(MeterError),
        ..
    }
    MeterError { Register(RegisterError), Label(LabelError), .. }
    ObjectPoolError { ZeroTtl, ZeroIdleMax, .. }
    PressureLevel { None, Moderate, Critical }
    PressureError { Ended, .. }
    ReserveError {
        Unsatisfiable { needed_bytes: u64, budget_bytes: u64, budget: Arc<str> },
        WouldWait { needed_bytes: u64, free_bytes: u64, waiting: usize, budget: Arc<str> },
        ..
    }
}

traits! {
    Clone {
        Budget, BudgetBuilder, BudgetError, ResizeError, AcquireError,
        SizeClassError, LeakReport, LeakSite, LeaseError, MemoryManager, MemoryManagerBuilder,
        BuildError, MeterError, ObjectPool<String>, PressureSubscription, SystemMemory, ReserveError
    }
    Copy {
        CountingAllocator<System>, Collected, Sharing, LeaseId, ObjectPoolError, ObjectPoolStats,
        PressureLevel, Pressure, Readings, PressureError, MemoryStats, BudgetStats, ClassStats
    }
    Default {
        CountingAllocator<System>, Collected, LeakReport, ObjectPoolStats, PressureLevel, Pressure,
        Readings, SystemMemory
    }
    Display { LeakReport, LeakSite, PressureLevel }
    Eq {
        BudgetError, ResizeError, AcquireError, SizeClassError, Collected, Sharing, LeakReport,
        LeakSite, LeaseId, LeaseError, ObjectPoolError, ObjectPoolStats, PressureError,
        ReserveError, MemoryStats, BudgetStats, ClassStats
    }
    Error {
        BudgetError, ResizeError, AcquireError, SizeClassError, MapError, LeaseError, BuildError,
        MeterError, ObjectPoolError, PressureError, ReserveError
    }
    Hash { LeaseId, PressureLevel }
    Ord { PressureLevel }
    PartialEq { Pressure, Readings }
}

functions! {
    Budget {
        name(&Self) -> &str;
        path(&Self) -> &str;
        limit_bytes(&Self) -> u64;
        used_bytes(&Self) -> u64;
        peak_bytes(&Self) -> u64;
        stats(&Self) -> BudgetStats;
        budget(&Self, &str) -> BudgetBuilder;
        reserve(&Self, u64) -> Reserve;
        try_reserve(&Self, u64) -> Result<Reservation, ReserveError>;
        acquire(&Self, usize) -> Result<Buffer, AcquireError>;
        try_acquire(&Self, usize) -> Result<Buffer, AcquireError>;
        acquire_zeroed(&Self, usize) -> Result<Buffer, AcquireError>;
        acquire_many(&Self, usize, usize) -> Result<Vec<Buffer>, AcquireError>;
        follow(&Self, &'static AllocationAccount) -> AccountCharge;
        lease(&Self, usize, Duration) -> Result<LeaseId, LeaseError>;
    }
    BudgetBuilder {
        limit_bytes(Self, u64) -> Self;
        create(Self) -> Result<Budget, BudgetError>;
    }
    Buffer {
        len(&Self) -> usize;
        is_empty(&Self) -> bool;
        capacity(&Self) -> usize;
        truncate(&mut Self, usize);
        clear(&mut Self);
        resize(&mut Self, usize) -> Result<(), ResizeError>;
        spare_capacity(&mut Self) -> &mut [u8];
        sync_file(&Self) -> io::Result<()>;
    }
    AllocationAccount {
        new(&'static str) -> Self;
        name(&Self) -> &'static str;
        enter(&'static Self) -> AllocationScope;
        bytes(&Self) -> u64;
        peak_bytes(&Self) -> u64;
        allocations(&Self) -> u64;
    }
    CountingAllocator<System> {
        new() -> Self;
        over(System) -> Self;
    }
    AccountCharge {
        account(&Self) -> &'static AllocationAccount;
        bytes(&Self) -> u64;
        uncharged_bytes(&Self) -> u64;
        budget_path(&Self) -> &str;
    }
    MemoryManager {
        outstanding(&Self) -> LeakReport;
        lease(&Self, usize, Duration) -> Result<LeaseId, LeaseError>;
        renew(&Self, LeaseId, Duration) -> Result<(), LeaseError>;
        end_lease(&Self, LeaseId) -> Result<Buffer, LeaseError>;
        builder() -> MemoryManagerBuilder;
        acquire(&Self, usize) -> Result<Buffer, AcquireError>;
        try_acquire(&Self, usize) -> Result<Buffer, AcquireError>;
        acquire_zeroed(&Self, usize) -> Result<Buffer, AcquireError>;
        acquire_many(&Self, usize, usize) -> Result<Vec<Buffer>, AcquireError>;
        reserve(&Self, u64) -> Reserve;
        try_reserve(&Self, u64) -> Result<Reservation, ReserveError>;
        budget(&Self, &str) -> BudgetBuilder;
        root(&Self) -> &Budget;
        trim(&Self) -> u64;
        collect(&Self, Instant, Duration) -> Collected;
        pressure(&Self) -> Pressure;
        subscribe(&Self) -> PressureSubscription;
        resident_bytes(&Self) -> Option<u64>;
        stats(&Self) -> MemoryStats;
        class_stats(&Self) -> Vec<ClassStats>;
    }
    LeakReport {
        is_empty(&Self) -> bool;
    }
    MemoryManagerBuilder {
        budget_bytes(Self, u64) -> Self;
        size_classes(Self, Vec<usize>) -> Result<Self, SizeClassError>;
        metrics(Self, &MetricsCollector) -> Self;
        ttl(Self, Duration) -> Self;
        class_ttl(Self, usize, Duration) -> Self;
        background_collection(Self, bool) -> Self;
        system_memory(Self, SystemMemory) -> Self;
        on_leak(Self, fn(&LeakReport)) -> Self;
        build(Self) -> Result<MemoryManager, BuildError>;
    }
    ObjectPool<String> {
        builder(fn() -> String) -> ObjectPoolBuilder<String>;
        take(&Self) -> Pooled<String>;
        collect(&Self, Instant, usize) -> usize;
        stats(&Self) -> ObjectPoolStats;
    }
    ObjectPoolBuilder<String> {
        reset(Self, fn(&mut String)) -> Self;
        ttl(Self, Duration) -> Self;
        idle_max(Self, usize) -> Self;
        build(Self) -> Result<ObjectPool<String>, ObjectPoolError>;
    }
    ObjectPoolStats {
        hit_rate(&Self) -> f64;
    }
    Pooled<String> {
        detach(Self) -> String;
    }
    PressureLevel {
        as_str(Self) -> &'static str;
    }
    PressureSubscription {
        current(&Self) -> Pressure;
        changed(&mut Self) -> Changed<'_>;
    }
    SystemMemory {
        new() -> Self;
        at(&'static Path) -> Self;
        read(&mut Self) -> Readings;
    }
    Reserve {
        priority(Self, u8) -> Self;
    }
    Reservation {
        bytes(&Self) -> u64;
        budget_path(&Self) -> &str;
        try_grow(&Self, u64) -> Result<(), ReserveError>;
        move_to(&Self, &Self, u64) -> u64;
        shrink(&Self, u64) -> u64;
    }
    MemoryStats {
        hit_rate(&Self) -> f64;
        fragmentation(&Self) -> f64;
    }
}

#[cfg(feature = "protected")]
mod protected {
    use tripod::memory::protected::*;

    use super::*;

    structs! {
        ProtectedStats {
            detected: u64, repaired: u64, uncorrectable: u64, retired_pages: u64, scrubbed_bytes: u64,
            open_windows: usize, ..
        }
        PoolFull { pool: Arc<str>, blocks: usize }
    }

    enums! {
        Protection { Checksum, Parity { data: u8, parity: u8 }, Mirror3, .. }
        ReadError { Uncorrectable { block: BlockId }, .. }
        WriteError { Read(ReadError), Acquire(AcquireError), .. }
        Source { Pool, Replica, Owner, .. }
        Event {
            Repaired { block: BlockId, source: Source },
            Uncorrectable { block: BlockId },
            Retired { block: BlockId },
            ..
        }
        ProtectedPoolError {
            Protection { protection: Protection },
            Blocks { blocks: usize },
            Budget(ReserveError),
            Exhausted { bytes: usize },
            Metrics(MeterError),
            Handler(io::Error),
            Thread(io::Error),
            ..
        }
    }

    traits! {
        Clone { ReadError, WriteError, BlockId, Event, ProtectedPool, PoolFull }
        Copy { Protection, Source, ProtectedStats }
        Default { Protection }
        Display { BlockId }
        Eq { Protection, ReadError, BlockId, Source, Event, ProtectedStats, PoolFull }
        Error { ReadError, WriteError, PoolFull, ProtectedPoolError }
        Hash { BlockId }
    }

    functions! {
        ProtectedBlock {
            id(&Self) -> BlockId;
            read_verified(&Self) -> Result<Verified<'_>, ReadError>;
            write(&mut Self) -> Result<WriteWindow<'_>, WriteError>;
            replace(&mut Self) -> Result<WriteWindow<'_>, AcquireError>;
        }
        WriteWindow<'static> {
            commit(Self);
            commit_all(Vec<Self>);
        }
        BlockId {
            pool(&Self) -> &str;
            stripe(&Self) -> usize;
            member(&Self) -> usize;
        }
        ProtectedPool {
            builder(&str, &Budget) -> ProtectedPoolBuilder;
            acquire(&Self) -> Result<ProtectedBlock, PoolFull>;
            free_blocks(&Self) -> usize;
            scrub(&Self, Instant);
            stats(&Self) -> ProtectedStats;
        }
        ProtectedPoolBuilder {
            protection(Self, Protection) -> Self;
            blocks(Self, usize) -> Self;
            scrub_bytes_per_second(Self, u64) -> Self;
            background_scrubbing(Self, bool) -> Self;
            survive_poison(Self, bool) -> Self;
            metrics(Self, &MetricsCollector) -> Self;
            replica(Self, fn(&BlockId, &mut [u8]) -> bool) -> Self;
            rebuild(Self, fn(&BlockId, &mut [u8]) -> bool) -> Self;
            on_event(Self, fn(Event)) -> Self;
            build(Self) -> Result<ProtectedPool, ProtectedPoolError>;
        }
    }

    const _: usize = BLOCK_BYTES;
}

#[cfg(feature = "sealed")]
mod sealed {
    use std::str::FromStr;

    use tripod::memory::sealed::*;

    use super::*;

    structs! {
        Imported { buffer: Buffer, signer: Option<Verifier>, .. }
        Key { created_s: u64, identity: Identity, signer: Signer, .. }
        Stretching { memory_kib: u32, passes: u32, lanes: u32 }
        Posture {
            keys: Shelter, opened: Option<Shelter>, denied: Vec<Denied>, lockable_bytes: Option<u64>, ..
        }
        VaultStats {
            seals: u64, opens: u64, failures: u64, rekeys: u64, expired: u64, own_keys: u64,
            sharing: u64, open_bytes: u64, idle_bytes: u64, ..
        }
    }

    enums! {
        Shredded { Key, Ciphertext { sharing: u64 }, Forked, .. }
        AccessError { Expired, Damaged, Key(io::Error), Room(RoomError), Forked, .. }
        Suite { Aegis256X4, Aes256Gcm, .. }
        SealError {
            Recipients { count: usize },
            TooLong,
            Broken,
            Acquire(AcquireError),
            Access(AccessError),
            Crypto(CryptoError),
            Io(io::Error),
            ..
        }
        OpenError {
            NoEnvelope,
            Version { version: u16 },
            Suite { what: &'static str, suite: u8 },
            NoKey { recipients: Vec<KeyId> },
            Signer { signer: Option<Verifier> },
            Header,
            Damaged { chunk: u32 },
            Truncated,
            Trailing,
            Signature,
            Acquire(AcquireError),
            Pool(SealedPoolError),
            Crypto(CryptoError),
            Io(io::Error),
            ..
        }
        CryptoError { Refused, Secret(SecretError), .. }
        KeyFileError {
            NoKeys,
            Version { version: u16 },
            Wrong,
            Stretching { memory_kib: u32, passes: u32 },
            Full,
            Password(PasswordError),
            Crypto(CryptoError),
            Io(io::Error),
            ..
        }
        PasswordError { Empty, TooLong, Read(io::Error), Secret(SecretError), .. }
        TextError { OtherKind { expected: &'static str }, Mistyped, .. }
        SealedPoolError {
            Acquire(AcquireError),
            Room(RoomError),
            TooLong { len: usize, max_bytes: usize },
            Key(io::Error),
            Expired,
            Forked,
            ..
        }
        VaultError { Secret(SecretError), Budget(ReserveError), Metrics(MeterError), .. }
        RoomError {
            Full { needed_bytes: u64, open_bytes: u64, open_bytes_max: u64 },
            Budget(ReserveError),
            Secret(SecretError),
            ..
        }
        Shelter { Unlocked, Locked, SecretMemory, .. }
        SecretError {
            NoPages { bytes: usize, denied: Denied },
            Exposed { bytes: usize, required: Shelter, denied: Denied, lockable_bytes: Option<u64> },
            ..
        }
    }

    traits! {
        Clone {
            Opener, Recipient, Identity, Signer, Key, Keyring, Password, SealedPool, Vault, Posture,
            VaultBuilder, VaultError, RoomError, SecretError
        }
        Copy { Shredded, Suite, KeyId, Verifier, Stretching, TextError, VaultStats, Shelter, Denied }
        Default { Suite, Stretching, VaultStats }
        Display { KeyId, Recipient, Verifier, Posture, Shelter, Denied }
        Eq {
            Shredded, Suite, KeyId, Recipient, Verifier, Stretching, TextError, Posture, VaultStats,
            Denied, SecretError
        }
        Error {
            AccessError, SealError, OpenError, CryptoError, KeyFileError, PasswordError, TextError,
            SealedPoolError, VaultError, RoomError, SecretError
        }
        FromStr { Recipient, Verifier }
        Hash { Suite, KeyId, Verifier, Shelter }
        Ord { Shelter }
        PartialEq { Password }
    }

    functions! {
        SealedBuffer {
            len(&Self) -> usize;
            is_empty(&Self) -> bool;
            open(&Self) -> Result<Opened<'_>, AccessError>;
            open_mut(&mut Self) -> Result<OpenedMut<'_>, AccessError>;
            rekey(&mut Self) -> Result<Shredded, AccessError>;
            shred(Self) -> Shredded;
            export(&Self, &Sealer, &Budget) -> Result<Buffer, SealError>;
        }
        Sealer {
            signed_by(Self, &Signer) -> Self;
            export(&Self, &[u8], &Budget) -> Result<Buffer, SealError>;
        }
        Opener {
            new(Vec<Identity>) -> Self;
            expecting(Self, Verifier) -> Self;
            import(&Self, &[u8], &Budget) -> Result<Imported, OpenError>;
            import_sealed(&Self, &[u8], &SealedPool) -> Result<SealedBuffer, OpenError>;
        }
        EnvelopeWriter<Vec<u8>> {
            finish(Self) -> io::Result<Vec<u8>>;
        }
        EnvelopeReader<File> {
            next_chunk(&mut Self) -> Result<Option<&[u8]>, OpenError>;
            signer(&Self) -> Option<Verifier>;
            into_inner(Self) -> File;
        }
        Recipient {
            id(&Self) -> KeyId;
        }
        Identity {
            generate() -> Result<Self, CryptoError>;
            recipient(&Self) -> &Recipient;
        }
        Signer {
            generate() -> Result<Self, CryptoError>;
            verifier(&Self) -> Verifier;
        }
        Keyring {
            generate(u64) -> Result<Self, CryptoError>;
            rotate(&mut Self, u64) -> Result<(), KeyFileError>;
            merge(&mut Self, &Self) -> Result<usize, KeyFileError>;
            newest(&Self) -> &Key;
            keys(&Self) -> &[Key];
            shelter(&Self) -> Shelter;
        }
        SealedPool {
            with_ttl(&Self, Duration) -> Self;
            seal(&Self, Buffer) -> Result<SealedBuffer, SealedPoolError>;
            write(&Self, usize, fn(&mut [u8])) -> Result<SealedBuffer, SealedPoolError>;
        }
        Vault {
            builder(&Budget) -> VaultBuilder;
            pool(&Self, &Budget) -> SealedPool;
            posture(&Self) -> Posture;
            rotate(&Self);
            stats(&Self) -> VaultStats;
        }
        VaultBuilder {
            name(Self, &'static str) -> Self;
            suite(Self, Suite) -> Self;
            require(Self, Shelter) -> Self;
            key_slots(Self, u32) -> Self;
            open_bytes(Self, u64) -> Self;
            metrics(Self, &MetricsCollector) -> Self;
            build(Self) -> Result<Vault, VaultError>;
        }
        Denied {
            call(&Self) -> &'static str;
            error(&Self) -> io::Error;
        }
    }

    const _: usize = Sealer::RECIPIENTS_MAX;
    const _: usize = Keyring::KEYS_MAX;
    const _: u32 = Stretching::MEMORY_KIB_MAX;
    const _: u64 = Stretching::WORK_KIB_MAX;
}
