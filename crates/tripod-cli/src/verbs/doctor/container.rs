//! The lines of `tripod doctor` about what a container hides or forbids.

use tripod_os::capacity::{self, MemoryGauge};
use tripod_os::process::{kill_at_exit, oom};
use tripod_os::{host, user_dirs};

use super::Line;

/// There are no lines if the system withholds nothing.
pub(super) fn lines() -> Vec<Line> {
    let is_gvisor = host::is_gvisor();
    let scratch = user_dirs::scratch();
    let findings = [
        (
            MemoryGauge::find().tightest_limit().is_none()
                && (is_gvisor || capacity::may_have_unseen_limit()),
            "see a limit on a parent of this container; if there is one, set TRIPOD_SHARE_MEM to 80 % of it",
        ),
        (
            oom::kills_whole_group(),
            "outlive a kill by the kernel, so `map`, `run` and `serve` kill a command shortly before it",
        ),
        (is_gvisor, "see which pages of a fork were copied; a fork counts only with its growth"),
        (is_gvisor, "see file locks; a file that is open for reading and writing counts as locked"),
        (
            !tripod_os::portable::is_selected() && !kill_at_exit::is_possible(),
            "make a recipe fail after its job was killed; use .DELETE_ON_ERROR in Makefiles",
        ),
        (
            !user_dirs::data().is_some_and(|folder| user_dirs::may_write(&folder)),
            "store what it learns; set XDG_DATA_HOME to a directory that you can write to",
        ),
        (
            user_dirs::is_in_memory(&scratch) || !user_dirs::may_write(&scratch),
            "keep long output on a disk; set TMPDIR to a directory on a disk",
        ),
    ];
    let texts = findings.into_iter().filter(|(holds, _)| *holds).map(|(_, text)| text.to_owned());
    std::iter::once("cannot").chain(std::iter::repeat("")).zip(texts).collect()
}
