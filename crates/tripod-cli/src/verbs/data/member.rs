//! Examines the files of a member of a cluster. Its log is never truncated, because the other
//! members rely on the entries that it has confirmed.

use std::io;
use std::path::{Path, PathBuf};

use tripod::queue::cluster::{FOLDER, Findings, Standing, is_in_member};
use tripod_server::members::{MemberError, check_key};

use crate::verbs::cluster::member_failure;

/// The safe remedies for a damaged member.
pub(super) const ADVICE: &str = "start it while the others have a majority, and it heals; or remove it with `tripod \
    cluster remove`, and add a new one. If no majority is left, use `tripod cluster recover`";

/// The state of a member's files.
pub(super) struct MemberReport {
    /// The folder with the member's log.
    pub(super) log: PathBuf,
    pub(super) problems: Vec<String>,
    pub(super) advice: String,
}

/// Finds the directory of the member that `path` names or is inside. If `path` is a detached copy
/// of a member's folder `cluster`, returns `path` itself.
pub(super) fn directory_of(path: &Path) -> Option<PathBuf> {
    let is_of_member =
        |path: &Path| !matches!(Standing::of(path), Standing::Empty | Standing::Single);
    if is_of_member(path) {
        return Some(path.to_owned());
    }
    let real = path.canonicalize().ok().filter(|_| is_in_member(path))?;
    let parent = real.parent().filter(|parent| real.ends_with(FOLDER) && is_of_member(parent));
    Some(parent.unwrap_or(path).to_owned())
}

/// Reads all files of a member; returns `None` if `path` does not belong to a member.
pub(super) fn examine(path: &Path) -> io::Result<Option<MemberReport>> {
    let Some(directory) = directory_of(path) else { return Ok(None) };
    let log = directory.join(FOLDER);
    let shown = directory.display();
    if !log.is_dir() {
        return Err(io::Error::other(if is_in_member(path) {
            format!(
                "{shown} is a part of a member of a cluster; name the directory that has the folder `{FOLDER}`"
            )
        } else {
            format!(
                "{} is gone, and with it all that this member had; remove it with `tripod cluster remove`, and add a \
                 new one",
                log.display()
            )
        }));
    }
    let Findings { damage: mut problems, losses, .. } = Findings::of(&directory)?;
    problems.extend(losses.iter().map(|loss| format!("this member lacks {loss}")));
    let mut advice = format!("this is a member of a cluster: {ADVICE}");
    if Standing::of(&directory) != Standing::Member {
        problems.push(format!("the file that marks {shown} as a member is damaged or gone"));
        advice += ". Start it with `--require member`, which restores that file";
    }
    if let Err(error @ MemberError::LostKey { .. }) = check_key(&directory) {
        problems.push("this member cannot start without its key".to_owned());
        advice = member_failure(error).to_string();
    }
    Ok(Some(MemberReport { log, problems, advice }))
}
