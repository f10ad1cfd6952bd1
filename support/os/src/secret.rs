//! Reads files with secrets: keys, passwords and tokens.
//!
//! A file that other users can write is refused, because they may have replaced the secret. A file
//! that other users can only read is accepted, since scripts depend on that, but the caller warns
//! about it. Descriptors such as `/dev/fd/3` and pipes are not checked: the process that started
//! this one has opened them.

use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::attributes::may_have_access_list;
use crate::descriptor::Descriptor;
use crate::private::{is_own, last_path, path_of};

const READ: u32 = 0o044;
const WRITE: u32 = 0o022;
const OF_GROUP: u32 = 0o070;
const OF_ALL: u32 = 0o007;

/// A secret is used although other users may know it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Exposed {
    #[error("other users may read {0}; `chmod {1} {0}` prevents that", path.display(), if *is_own { "go=" } else { "o=" })]
    Readable { path: PathBuf, is_own: bool },
    /// The usual permissions of a certificate's key that several servers share.
    #[error("{0} belongs to root and may be read by its group; `chmod g= {0}` prevents that", path.display())]
    ReadableByGroupOfRoot { path: PathBuf },
    #[error("{path} belongs to another user, who may change it")]
    Foreign { path: PathBuf },
}

/// Opens a file with a secret to read it, and calls `report` if other users may know the secret.
///
/// # Errors
/// Besides those of the system [`PermissionDenied`](ErrorKind::PermissionDenied) if other users can
/// write to the file.
pub fn open(path: &Path, report: impl FnOnce(Exposed)) -> io::Result<File> {
    let file = File::open(path)?;
    check(&file, path, report)?;
    Ok(file)
}

/// Like [`open`], for a file that is already open.
pub fn check(file: &File, path: &Path, report: impl FnOnce(Exposed)) -> io::Result<()> {
    let metadata = file.metadata()?;
    if !metadata.is_file() || Descriptor::at(path).is_some() {
        return Ok(());
    }
    let rights = rights_of_others(file, &metadata);
    let is_own = is_own(&metadata);
    let is_of_root = metadata.uid() == 0;
    let is_foreign = !is_own && !is_of_root;
    if rights & WRITE != 0 {
        return refuse(
            "other users can write to it; check its contents, then `chmod go-w` it, or pass it as /dev/fd/3 with 3< FILE",
        );
    }
    if is_foreign && is_in_open_folder(file) {
        return refuse(
            "it belongs to another user, in a directory where every user can create files",
        );
    }
    let path = path.to_owned();
    match rights & READ {
        _ if is_foreign => report(Exposed::Foreign { path }),
        0 => {}
        rights if rights & OF_ALL == 0 && is_of_root => {
            // Other users can read it only if root has allowed it.
            if is_own {
                report(Exposed::ReadableByGroupOfRoot { path });
            }
        }
        _ => report(Exposed::Readable { path, is_own }),
    }
    Ok(())
}

fn refuse(reason: &str) -> io::Result<()> {
    Err(io::Error::new(ErrorKind::PermissionDenied, reason))
}

/// Returns the permissions of all users except the owner.
fn rights_of_others(file: &File, metadata: &Metadata) -> u32 {
    let rights = metadata.mode() & (OF_GROUP | OF_ALL);
    // With an access control list, the group bits include the permissions of further users.
    let has_access_list = || may_have_access_list(&path_of(file));
    let group_is_alone = rights & OF_GROUP != 0 && !has_access_list() && {
        let [users, groups] =
            ["/etc/passwd", "/etc/group"].map(|path| fs::read_to_string(path).unwrap_or_default());
        is_only_member(metadata.uid(), metadata.gid(), &users, &groups)
    };
    if group_is_alone { rights & OF_ALL } else { rights }
}

/// Whether the user `owner` is the only member of `group`.
///
/// Many systems give each user such a group and a umask of 002, so the group can write all their
/// files. Root has a umask of 022 there, so this does not apply to root.
fn is_only_member(owner: u32, group: u32, users: &str, groups: &str) -> bool {
    // NAME:PASSWORD:UID:GID:...
    let users = users.lines().filter_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        Some((name, fields.nth(1)?.parse::<u32>().ok()?, fields.next()?.parse::<u32>().ok()?))
    });
    let users: Vec<_> = users.collect();
    // A user of a directory service is not in the file; by convention, their group has the same ID.
    let (name, own_group) =
        users.iter().find(|user| user.1 == owner).map_or(("", owner), |user| (user.0, user.2));
    // NAME:PASSWORD:GID:MEMBER,MEMBER
    let members = groups.lines().filter_map(|line| {
        let mut fields = line.split(':').skip(2);
        (fields.next()?.parse() == Ok(group)).then(|| fields.next())?
    });
    let mut members = members.flat_map(|names| names.split(',')).filter(|name| !name.is_empty());
    owner != 0
        && own_group == group
        && users.iter().all(|user| user.2 != group || user.1 == owner)
        && members.all(|member| member == name)
}

/// Whether the file is in a directory where every user can create files, such as `/tmp`.
fn is_in_open_folder(file: &File) -> bool {
    let path = last_path(file);
    let folder = path.ok().and_then(|path| path.parent()?.metadata().ok());
    folder.is_some_and(|folder| folder.mode() & 0o002 != 0)
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Opens a file with this mode; returns what was reported, or why it was refused.
    fn open_with(path: &Path, mode: u32) -> Result<Option<Exposed>, String> {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        let mut reported = None;
        let opened = open(path, |exposed| reported = Some(exposed));
        opened.map(|_| reported).map_err(|error| error.to_string())
    }

    #[test]
    fn secrets_that_others_can_write_are_refused_and_readable_ones_are_reported() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("secret");
        fs::write(&path, "").unwrap();
        assert_eq!(open_with(&path, 0o600), Ok(None));
        for mode in [0o644, 0o604] {
            let readable = Exposed::Readable { path: path.clone(), is_own: true };
            assert_eq!(open_with(&path, mode), Ok(Some(readable)), "{mode:o}");
        }
        for mode in [0o666, 0o602, 0o646] {
            let refused = open_with(&path, mode).unwrap_err();
            assert!(refused.starts_with("other users can write to it"), "{mode:o}: {refused}");
        }
    }

    #[test]
    fn descriptors_are_not_checked() {
        let home = tempfile::tempdir().unwrap();
        let file = File::create(home.path().join("secret")).unwrap();
        file.set_permissions(Permissions::from_mode(0o666)).unwrap();
        let descriptor = format!("/dev/fd/{}", file.as_raw_fd());
        open(Path::new(&descriptor), |exposed| panic!("{exposed}")).unwrap();
    }

    #[test]
    fn a_group_with_only_the_owner_is_ignored() {
        let users = "root:x:0:0::/root:/bin/sh\nann:x:1000:1000::/:/bin/sh\nbob:x:1001:100::/:/bin/sh\n\
                     eve:x:1002:100::/:/bin/sh\nweb:x:33:33::/:/bin/false\n";
        let groups = "root:x:0:\nann:x:1000:\nusers:x:100:\nwww:x:33:\nwheel:x:10:ann\n";
        let is_alone = |owner, group, groups| is_only_member(owner, group, users, groups);
        assert!(is_alone(1000, 1000, groups));
        assert!(is_alone(1000, 1000, "ann:x:1000:ann\n"));
        // A user of a directory service.
        assert!(is_alone(70_000, 70_000, groups));
        let shared = [
            (1000, 1000, "ann:x:1000:web\n"),
            (1000, 1000, "ann:x:1000:ann,web\n"),
            (1000, 10, groups),
            (1001, 100, groups),
            (70_000, 100, groups),
            (0, 0, groups),
        ];
        for (owner, group, groups) in shared {
            assert!(!is_alone(owner, group, groups), "{owner}:{group} in {groups}");
        }
    }
}
