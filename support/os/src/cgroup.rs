//! Finds the control groups that limit the memory of this process, and reads their files.
//!
//! `/proc/self/cgroup` names the group, and `/proc/self/mountinfo` says where groups are mounted.
//! The two need not match: in a container, the group may be named relative to the host's root while
//! the mount shows only a part of the hierarchy. So a [`CgroupPath`] consists of a mount and a path
//! below it, some of whose directories may not exist.
//!
//! The formats are described in `proc(5)`, `cgroups(7)`, and the kernel's documentation of cgroup
//! v1 and v2. A `root` is the directory in which `proc` and `sys` are mounted: `/`, except in tests
//! and some containers.

use std::path::{Component, Path, PathBuf};

use crate::kernel_file;
use crate::mounts::{self, Mount};
pub use pressure::Psi;

mod pressure;

/// The prefix of the name of a run's control group. The process ID of the run follows it.
#[cfg(feature = "program")]
pub(crate) const RUN_PREFIX: &str = "tripod-run-";

/// Version 1 expresses "no limit" as the highest multiple of the page size, and pages may have
/// 64 KiB.
const UNLIMITED: u64 = i64::MAX as u64 & !0xffff;

/// The cgroup version, which determines the files of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    V1,
    V2,
}

/// A possible location of the process's group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CgroupPath {
    pub version: Version,
    /// The mount point.
    pub mount: PathBuf,
    /// The process's group, below `mount`.
    pub below: PathBuf,
}

/// One control group. Its figures include the groups below it.
#[derive(Clone, Debug)]
pub struct Cgroup {
    pub(crate) version: Version,
    pub directory: PathBuf,
    /// Whether the group has ancestors that the mount does not show, as in most containers.
    pub hides_ancestors: bool,
}

/// The memory limits of a group; `None` for no limit.
#[derive(Clone, Copy, Debug)]
pub struct GroupLimits {
    pub hard_bytes: Option<u64>,
    /// Above this, the kernel slows the processes down and reclaims memory.
    pub soft_bytes: Option<u64>,
}

/// The names of this process's control groups, one line for each hierarchy. They change when the
/// process is moved.
pub fn own_names(root: &Path) -> Option<String> {
    kernel_file::read(root.join("proc/self/cgroup")).ok()
}

impl CgroupPath {
    /// The possible locations of the group of this process.
    pub fn own() -> Vec<Self> {
        Self::find(&own_names(Path::new("/")).unwrap_or_default(), mounts::own())
    }

    /// The possible locations of the groups with these [`names`](own_names); version 1 comes first,
    /// because it names the memory controller.
    pub fn of(root: &Path, names: &str) -> Vec<Self> {
        let mounts = kernel_file::read(root.join("proc/self/mountinfo")).unwrap_or_default();
        let mut paths = Self::find(names, &mounts);
        for path in &mut paths {
            path.mount = root.join(path.mount.trim_prefix("/"));
        }
        paths
    }

    /// The group and its ancestors, up to the mount.
    pub fn levels(&self) -> impl Iterator<Item = Cgroup> {
        let is_of_root = || match self.version {
            Version::V1 => self.mount.join("release_agent").exists(),
            Version::V2 => !self.mount.join("cgroup.type").exists(),
        };
        self.below.ancestors().map(move |below| Cgroup {
            version: self.version,
            directory: self.mount.join(below),
            hides_ancestors: below.is_empty() && !is_of_root(),
        })
    }

    fn find(names: &str, mountinfo: &str) -> Vec<Self> {
        let mut paths = Vec::new();
        for group in names.lines().filter_map(Group::parse) {
            let mounts = mounts::parse(mountinfo);
            paths.extend(mounts.filter(|mount| version_of(mount) == Some(group.version)).map(
                |mount| Self {
                    version: group.version,
                    below: below(&mount.root, Path::new(group.path)),
                    mount: mount.point,
                },
            ));
        }
        paths.sort_by_key(|path| path.version);
        paths
    }
}

impl Cgroup {
    /// The limits of the group, and in version 1 of its hidden ancestors. Version 2 does not tell
    /// those.
    pub fn limits(&self) -> GroupLimits {
        let (hard_bytes, soft_bytes) = match self.version {
            Version::V1 => (self.limit_of_version_1("memory.limit_in_bytes", "memory"), None),
            Version::V2 => (self.read_bytes("memory.max"), self.read_bytes("memory.high")),
        };
        GroupLimits { hard_bytes, soft_bytes }
    }

    /// Whether the limit of the group is that of an ancestor which the mount does not show.
    pub fn has_hidden_limit(&self) -> bool {
        self.version == Version::V1
            && self.limits().hard_bytes != self.read_bytes("memory.limit_in_bytes")
    }

    /// The limit in `file`, or the lower limit that hidden ancestors set on `resource`.
    pub(crate) fn limit_of_version_1(&self, file: &str, resource: &str) -> Option<u64> {
        let of_ancestors = self.hides_ancestors.then(|| self.statistics()).flatten();
        let of_ancestors = of_ancestors
            .and_then(|text| stat(&text, &format!("hierarchical_{resource}_limit")))
            .filter(|bytes| *bytes < UNLIMITED);
        self.read_bytes(file).into_iter().chain(of_ancestors).min()
    }

    /// The memory that the group is charged for, including its caches; `None` if it has no memory
    /// controller.
    pub(crate) fn charged_bytes(&self) -> Option<u64> {
        self.read_bytes(match self.version {
            Version::V1 => "memory.usage_in_bytes",
            Version::V2 => "memory.current",
        })
    }

    /// The caches of the group, which the kernel drops on demand; `None` if it does not report
    /// them.
    pub(crate) fn cache_bytes(&self) -> Option<u64> {
        let keys: &[&str] = match self.version {
            Version::V1 => &["total_inactive_file", "total_active_file"],
            Version::V2 => &["inactive_file", "active_file", "slab_reclaimable"],
        };
        let text = self.statistics()?;
        Some(keys.iter().filter_map(|key| stat(&text, key)).fold(0, u64::saturating_add))
    }

    pub(crate) fn statistics(&self) -> Option<String> {
        kernel_file::read(self.directory.join("memory.stat")).ok()
    }

    /// The kernel memory of the group that cannot be reclaimed, above all for sockets. Version 1
    /// reports only a sum that includes the caches of file names, so there it is no more than this
    /// process, whose `proc` is below `root`, may need.
    pub fn kernel_bytes(&self, root: &Path) -> u64 {
        if self.version == Version::V1 {
            let of_group = self.read_bytes("memory.kmem.usage_in_bytes");
            return of_group.min(crate::own_threads::kernel_bytes(root)).unwrap_or(0);
        }
        let text = self.statistics().unwrap_or_default();
        let keys = ["sock", "slab_unreclaimable", "pagetables", "kernel_stack"];
        keys.into_iter().filter_map(|key| stat(&text, key)).fold(0, u64::saturating_add)
    }

    pub(crate) fn read_bytes(&self, file: &str) -> Option<u64> {
        bytes(&kernel_file::read(self.directory.join(file)).ok()?)
    }
}

impl GroupLimits {
    pub fn lowest_bytes(self) -> Option<u64> {
        self.hard_bytes.into_iter().chain(self.soft_bytes).min()
    }
}

/// A line of `/proc/self/cgroup` that applies to memory.
struct Group<'a> {
    version: Version,
    path: &'a str,
}

impl<'a> Group<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.splitn(3, ':');
        let id = fields.next()?;
        let controllers = fields.next()?;
        let path = fields.next()?;
        let version = match (id, controllers) {
            ("0", "") => Version::V2,
            (_, names) if names.split(',').any(|name| name == "memory") => Version::V1,
            _ => return None,
        };
        Some(Self { version, path })
    }
}

/// The version of the groups in `mount`; `None` unless they control memory.
fn version_of(mount: &Mount<'_>) -> Option<Version> {
    match mount.kind {
        "cgroup2" => Some(Version::V2),
        "cgroup" if mount.options.split(',').any(|option| option == "memory") => Some(Version::V1),
        _ => None,
    }
}

/// The path of the group at `path` below a mount that shows `root`.
fn below(root: &Path, path: &Path) -> PathBuf {
    // A group outside of the process's namespace has a name with `..`; only its root is visible.
    if path.components().any(|component| component == Component::ParentDir) {
        return PathBuf::new();
    }
    let seen = path.strip_prefix(root).or_else(|_| path.strip_prefix("/")).unwrap_or(path);
    seen.to_owned()
}

/// Parses a file with a number of bytes; `None` if it says that there is no limit.
fn bytes(text: &str) -> Option<u64> {
    text.trim_ascii().parse().ok().filter(|&bytes| bytes < UNLIMITED)
}

/// The value of `key` in a file with a key and a number per line.
pub(crate) fn stat(text: &str, key: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))?;
    value.trim_ascii().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(version: Version, mount: &str, below: &str) -> CgroupPath {
        CgroupPath { version, mount: mount.into(), below: below.into() }
    }

    #[track_caller]
    fn check(cgroup: &str, mountinfo: &str, expected: &[CgroupPath]) {
        assert_eq!(CgroupPath::find(cgroup, mountinfo), expected);
    }

    const UNIFIED: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw";

    #[test]
    fn a_unified_hierarchy_has_one_place() {
        check(
            "0::/user.slice/app.scope\n",
            UNIFIED,
            &[place(Version::V2, "/sys/fs/cgroup", "user.slice/app.scope")],
        );
        check("0::/\n", UNIFIED, &[place(Version::V2, "/sys/fs/cgroup", "")]);
    }

    #[test]
    fn with_both_versions_the_one_with_the_memory_controller_is_first() {
        let cgroup = "9:name=systemd:/\n4:cpu,memory:/a/b\n3:cpuset:/\n0::/c\n";
        let mountinfo = "31 23 0:28 / /sys/fs/cgroup rw - tmpfs tmpfs rw,mode=755\n\
             35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,cpu,memory\n\
             36 31 0:33 / /sys/fs/cgroup/cpuset rw,relatime - cgroup cgroup rw,cpuset\n\
             41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw\n";
        let expected = [
            place(Version::V1, "/sys/fs/cgroup/memory", "a/b"),
            place(Version::V2, "/sys/fs/cgroup/unified", "c"),
        ];
        check(cgroup, mountinfo, &expected);
        let other_order: Vec<&str> = cgroup.lines().rev().collect();
        check(&other_order.join("\n"), mountinfo, &expected);
    }

    #[test]
    fn a_container_may_see_only_a_part_of_the_hierarchy() {
        let shown = "35 31 0:32 /docker/abc /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory";
        check("4:memory:/docker/abc/x", shown, &[place(Version::V1, "/sys/fs/cgroup/memory", "x")]);
        check("4:memory:/docker/abc", shown, &[place(Version::V1, "/sys/fs/cgroup/memory", "")]);
        // A group whose name merely begins the same is not a descendant.
        let namesake = place(Version::V1, "/sys/fs/cgroup/memory", "docker/abcd");
        check("4:memory:/docker/abcd", shown, &[namesake]);
        // Outside of the namespace.
        check("0::/../other", UNIFIED, &[place(Version::V2, "/sys/fs/cgroup", "")]);
    }

    #[test]
    fn the_levels_go_from_the_group_up_to_the_mount() {
        let levels = |below| -> Vec<PathBuf> {
            place(Version::V2, "/cg", below).levels().map(|group| group.directory).collect()
        };
        assert_eq!(levels("a/b"), [Path::new("/cg/a/b"), Path::new("/cg/a"), Path::new("/cg/")]);
        assert_eq!(levels(""), [Path::new("/cg/")]);
    }

    #[test]
    fn the_limit_of_a_hidden_ancestor_applies() {
        let mount = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(mount.path().join(name), text).unwrap();
        let limit = || {
            let path = place(Version::V1, mount.path().to_str().unwrap(), "");
            let group = path.levels().next().unwrap();
            (group.limits().hard_bytes, group.has_hidden_limit())
        };
        write("memory.limit_in_bytes", "9223372036854771712\n");
        write("memory.stat", "hierarchical_memory_limit 9223372036854771712\n");
        assert_eq!(limit(), (None, false));
        write("memory.stat", "hierarchical_memory_limit 400\n");
        assert_eq!(limit(), (Some(400), true));
        write("memory.limit_in_bytes", "400\n");
        assert_eq!(limit(), (Some(400), false));
    }

    #[test]
    fn invalid_lines_are_skipped() {
        check("", UNIFIED, &[]);
        check("0::/a", "", &[]);
        check("0\n0:\n:::\nx:memory\n5:memoryless:/a\n0:name=x:/", UNIFIED, &[]);
        check("0::/a", " - \n1 2 3 - cgroup2\n1 2 3 / - cgroup2 x rw\n- cgroup2 x rw", &[]);
        check("0::/a", "30 23 0:26 / /cg rw - ext4 cgroup2 rw", &[]);
        // A colon in the name, and spaces in the mount point.
        let spaced = "30 23 0:26 / /my\\040groups\\134x rw a:1 b:2 - cgroup2 none rw";
        check("0::/a:b", spaced, &[place(Version::V2, "/my groups\\x", "a:b")]);
    }

    #[test]
    fn limits_are_bytes_or_none() {
        for (text, expected) in [
            ("1048576\n", Some(1 << 20)),
            ("0", Some(0)),
            ("max\n", None),
            ("9223372036854771712\n", None),
            ("9223372036854710272\n", None),
            ("18446744073709551615", None),
            ("99999999999999999999999", None),
            ("-1", None),
            ("1 2", None),
            ("", None),
        ] {
            assert_eq!(bytes(text), expected, "{text:?}");
        }
    }

    #[test]
    fn a_key_of_the_statistics_is_found_by_its_whole_name() {
        let text = "anon 5\nactive_file 3\ninactive_file 7\ntotal_inactive_file 9\nfile_x\n";
        assert_eq!(stat(text, "inactive_file"), Some(7));
        assert_eq!(stat(text, "total_inactive_file"), Some(9));
        assert_eq!(stat(text, "file"), None);
        assert_eq!(stat("inactive_file many", "inactive_file"), None);
        assert_eq!(stat("", "inactive_file"), None);
    }
}
