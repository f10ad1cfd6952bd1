//! The system's memory values, read from directories that imitate machines and containers.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use tripod_testing::skip;

use super::{Readings, SystemMemory};

/// A directory that stands for `/`, and is removed when it is dropped.
struct Tree(PathBuf);

impl Tree {
    fn new(files: &[(&str, &str)]) -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let number = NEXT.fetch_add(1, Ordering::SeqCst);
        let name = format!("tripod-memory-pressure-{}-{number}", std::process::id());
        let tree = Self(std::env::temp_dir().join(name));
        tree.write("/proc/self/mountinfo", "");
        files.iter().for_each(|(path, text)| tree.write(path, text));
        tree
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.join(path.trim_start_matches('/'));
        fs::create_dir_all(path.parent().expect("a file has a directory")).expect("it can be made");
        fs::write(path, text).expect("the file can be written");
    }

    /// Checks the limit and the used bytes.
    #[track_caller]
    fn check(&self, system: &mut SystemMemory, limit: Option<u64>, used: Option<u64>) {
        let readings = system.read();
        assert_eq!((readings.cgroup_limit_bytes, readings.cgroup_used_bytes), (limit, used));
    }

    fn system(&self) -> SystemMemory {
        SystemMemory::at(&self.0)
    }
}

impl Drop for Tree {
    fn drop(&mut self) {
        let removed = fs::remove_dir_all(&self.0);
        assert!(removed.is_ok() || std::thread::panicking(), "{removed:?}");
    }
}

const UNIFIED: (&str, &str) =
    ("/proc/self/mountinfo", "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw\n");

#[test]
fn the_limit_that_is_reached_first_counts_at_any_level() {
    let tree = Tree::new(&[
        UNIFIED,
        ("/proc/self/cgroup", "0::/pod/app\n"),
        ("/sys/fs/cgroup/pod/app/memory.max", "max\n"),
        ("/sys/fs/cgroup/pod/app/memory.high", "9000\n"),
        ("/sys/fs/cgroup/pod/app/memory.current", "1000\n"),
        ("/sys/fs/cgroup/pod/memory.max", "5000\n"),
        ("/sys/fs/cgroup/pod/memory.high", "max\n"),
        ("/sys/fs/cgroup/pod/memory.current", "4500\n"),
        ("/sys/fs/cgroup/pod/memory.stat", "anon 1\nfile 9\ninactive_file 100\nactive_file 400\n"),
    ]);
    let mut system = tree.system();
    tree.check(&mut system, Some(5000), Some(4000));
    // The neighbour in the pod is gone, and there is a lower limit for the pod itself.
    tree.write("/sys/fs/cgroup/pod/memory.current", "1000\n");
    tree.write("/sys/fs/cgroup/pod/app/memory.high", "1500\n");
    tree.check(&mut system, Some(1500), Some(1000));
    tree.write("/sys/fs/cgroup/pod/app/memory.high", "max\n");
    tree.write("/sys/fs/cgroup/pod/memory.max", "max\n");
    tree.check(&mut system, None, Some(1000));
}

#[test]
fn a_group_without_a_directory_is_found_at_the_root_of_the_mount() {
    let tree = Tree::new(&[
        UNIFIED,
        ("/proc/self/cgroup", "0::/kubepods/besteffort/pod7/c3d\n"),
        ("/sys/fs/cgroup/memory.max", "2000\n"),
        ("/sys/fs/cgroup/memory.current", "700\n"),
    ]);
    tree.check(&mut tree.system(), Some(2000), Some(700));
}

#[test]
fn version_one_is_read_if_it_has_the_memory_controller() {
    let mountinfo = "35 31 0:32 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
                     41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n";
    let tree = Tree::new(&[
        ("/proc/self/mountinfo", mountinfo),
        ("/proc/self/cgroup", "4:memory:/docker/abc\n1:cpu:/\n0::/\n"),
        ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "4096\n"),
        ("/sys/fs/cgroup/memory/memory.usage_in_bytes", "4000\n"),
        ("/sys/fs/cgroup/memory/memory.stat", "inactive_file 1\ntotal_inactive_file 1000\n"),
        ("/sys/fs/cgroup/unified/cgroup.procs", "1\n"),
    ]);
    let mut system = tree.system();
    tree.check(&mut system, Some(4096), Some(3000));
    tree.write("/sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
    tree.check(&mut system, None, Some(3000));
}

#[test]
fn a_process_that_is_moved_to_another_group_is_followed() {
    let tree = Tree::new(&[
        UNIFIED,
        ("/proc/self/cgroup", "0::/a\n"),
        ("/sys/fs/cgroup/a/memory.max", "100\n"),
        ("/sys/fs/cgroup/a/memory.current", "1\n"),
        ("/sys/fs/cgroup/b/memory.max", "200\n"),
        ("/sys/fs/cgroup/b/memory.current", "2\n"),
    ]);
    let mut system = tree.system();
    tree.check(&mut system, Some(100), Some(1));
    tree.write("/proc/self/cgroup", "0::/b\n");
    tree.check(&mut system, Some(200), Some(2));
}

#[test]
fn stalls_of_the_group_take_precedence_over_those_of_the_machine() {
    let tree = Tree::new(&[
        UNIFIED,
        ("/proc/self/cgroup", "0::/a\n"),
        ("/sys/fs/cgroup/a/memory.current", "1\n"),
        ("/proc/pressure/memory", "some avg10=7.50 avg60=0\nfull avg10=1.25 avg60=0\n"),
    ]);
    let mut system = tree.system();
    let of_machine = system.read();
    assert_eq!((of_machine.psi_some_avg10, of_machine.psi_full_avg10), (Some(7.5), Some(1.25)));
    tree.write("/sys/fs/cgroup/a/memory.pressure", "some avg10=30.00\nfull avg10=20.00\n");
    let of_group = system.read();
    assert_eq!((of_group.psi_some_avg10, of_group.psi_full_avg10), (Some(30.0), Some(20.0)));
}

#[test]
fn invalid_and_missing_files_give_no_values() {
    let tree = Tree::new(&[
        UNIFIED,
        ("/proc/self/cgroup", "0::/a\n"),
        ("/proc/pressure/memory", "\0\0\0"),
        ("/sys/fs/cgroup/a/memory.max", "lots\n"),
        ("/sys/fs/cgroup/a/memory.current", "some\n"),
    ]);
    let mut system = tree.system();
    assert_eq!(system.read(), Readings::default());
    // More file pages than memory, because the two files are not read at the same moment.
    tree.write("/sys/fs/cgroup/a/memory.current", "5");
    tree.write("/sys/fs/cgroup/a/memory.stat", "inactive_file 6");
    tree.check(&mut system, None, Some(0));
    assert_eq!(Tree::new(&[]).system().read(), Readings::default());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux has these files")]
fn this_machine_is_read_as_its_files_are() {
    let readings = SystemMemory::new().read();
    if Path::new("/sys/fs/cgroup/memory/memory.usage_in_bytes").exists() {
        assert!(readings.cgroup_used_bytes.is_some_and(|bytes| bytes > 0), "{readings:?}");
    } else {
        skip("kernel support for control groups of version 1");
    }
    if fs::read_to_string("/proc/pressure/memory").is_ok() {
        assert!(readings.psi_some_avg10.is_some(), "{readings:?}");
    } else {
        skip("kernel support for pressure stall information");
    }
    assert!(readings.cgroup_limit_bytes.is_none() || readings.cgroup_used_bytes.is_some());
}
