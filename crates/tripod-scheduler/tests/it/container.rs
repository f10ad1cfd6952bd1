//! The files of a process in a control group, and memory that only these files show.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tripod_memory::{MemoryManager, SystemMemory};

const MIB: u64 = 1 << 20;

#[derive(Clone)]
pub(crate) struct Container(pub(crate) Arc<tempfile::TempDir>, Arc<Mutex<Resident>>);

#[derive(Default)]
struct Resident {
    mib: u64,
    peak_mib: u64,
    /// Unlike `peak_mib`, this is never reset.
    highest_mib: u64,
    touched_mib: u64,
}

/// Stands for memory from a C library, until it is dropped.
pub(crate) struct Native(Container, u64);

impl Container {
    pub(crate) fn with_limit(limit_mib: u64) -> Self {
        let container = Self(Arc::new(tempfile::tempdir().unwrap()), Arc::default());
        container.write("proc/self/cgroup", "0::/\n");
        container.write("proc/self/mountinfo", "1 0 0:1 / /sys/fs/cgroup rw - cgroup2 none rw\n");
        container.write("sys/fs/cgroup/memory.max", &(limit_mib * MIB).to_string());
        container.write("sys/fs/cgroup/memory.current", "0");
        container
    }

    pub(crate) fn memory(&self, budget_mib: u64) -> MemoryManager {
        let memory = MemoryManager::builder().budget_bytes(budget_mib * MIB);
        let system = SystemMemory::at(self.0.path());
        memory.background_collection(false).system_memory(system).build().unwrap()
    }

    /// Replaces a file in one step, since another thread may read it.
    pub(crate) fn write(&self, file: &str, text: &str) {
        let (path, new) = (self.0.path().join(file), self.0.path().join("new"));
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&new, text).unwrap();
        std::fs::rename(new, path).unwrap();
    }

    pub(crate) fn set_resident_mib(&self, mib: u64) {
        self.change(|_| mib);
    }

    fn change(&self, change: impl FnOnce(u64) -> u64) {
        let mut resident = self.1.lock().unwrap();
        let mib = change(resident.mib);
        resident.touched_mib += mib.saturating_sub(resident.mib);
        resident.mib = mib;
        resident.peak_mib = resident.peak_mib.max(resident.mib);
        resident.highest_mib = resident.highest_mib.max(resident.mib);
        // Mapped files come on top, and do not count.
        let pages = |mib| mib * MIB / tripod_os::memory::page_bytes() as u64;
        let statm = format!("0 {} {} 0 0 0 0\n", pages(resident.mib + 500), pages(500));
        self.write("proc/self/statm", &statm);
        self.write(
            "proc/self/stat",
            &format!("1 (a) R 0 0 0 0 0 0 {} 0\n", pages(resident.touched_mib)),
        );
        self.write_status(resident.highest_mib, resident.mib);
    }

    /// Writes the file that has the peak of the process.
    pub(crate) fn write_status(&self, highest_mib: u64, mib: u64) {
        let [highest_kib, kib] = [highest_mib, mib].map(|mib| mib << 10);
        let status = format!("VmHWM:\t{highest_kib} kB\nVmRSS:\t{kib} kB\nRssAnon:\t{kib} kB\n");
        self.write("proc/self/status", &status);
        // Touching or freeing some MiB takes at least this long, and the scheduler relies on that.
        let began = Instant::now();
        while began.elapsed() < Duration::from_micros(1100) {
            std::hint::spin_loop();
        }
    }

    pub(crate) fn malloc(&self, mib: u64) -> Native {
        self.change(|resident_mib| resident_mib + mib);
        Native(self.clone(), mib)
    }

    /// The most that was resident since the last call.
    pub(crate) fn take_peak_mib(&self) -> u64 {
        std::mem::take(&mut self.1.lock().unwrap().peak_mib)
    }
}

impl Drop for Native {
    fn drop(&mut self) {
        self.0.change(|resident_mib| resident_mib - self.1);
    }
}
