//! Tells whether any process on this machine opens or reads certain files (inotify(7)). Other
//! systems report nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

/// Watches a changing set of files. It opens a descriptor when it gets its first file.
#[derive(Debug, Default)]
#[cfg_attr(
    any(not(target_os = "linux"), miri),
    allow(dead_code, reason = "only Linux has notices")
)]
pub struct OpenWatch {
    notices: Option<OwnedFd>,
    watched: BTreeMap<PathBuf, i32>,
}

impl OpenWatch {
    /// Returns the watched files that were opened or read since the last call, and watches `paths`
    /// from now on.
    pub fn renew(&mut self, paths: BTreeSet<PathBuf>) -> Vec<PathBuf> {
        if paths.is_empty() && self.watched.is_empty() {
            return Vec::new();
        }
        on_linux! {
            return self.renew_notices(paths).unwrap_or_default()
        }
        Vec::new()
    }

    #[cfg(all(target_os = "linux", not(miri)))]
    fn renew_notices(&mut self, paths: BTreeSet<PathBuf>) -> std::io::Result<Vec<PathBuf>> {
        use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

        let notices = match &mut self.notices {
            Some(notices) => &*notices,
            none => none.insert(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?),
        };
        let mut buffer = [std::mem::MaybeUninit::uninit(); 1024];
        let mut events = inotify::Reader::new(notices, &mut buffer);
        let mut used = Vec::new();
        while let Ok(event) = events.next() {
            let fired = self.watched.extract_if(.., |_, watch| *watch == event.wd());
            used.extend(fired.map(|(path, _)| path));
        }
        for (_, watch) in self.watched.extract_if(.., |path, _| !paths.contains(path)) {
            let _ = inotify::remove_watch(notices, watch);
        }
        let flags = WatchFlags::OPEN | WatchFlags::ACCESS | WatchFlags::ONESHOT;
        for path in paths {
            if !self.watched.contains_key(&path)
                && let Ok(watch) = inotify::add_watch(notices, &path, flags)
            {
                self.watched.insert(path, watch);
            }
        }
        Ok(used)
    }
}
