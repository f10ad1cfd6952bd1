//! `tripod cluster recover`: begins a new cluster from what one stopped member has.

use std::io::{self, IsTerminal};
use std::path::Path;

use tripod::queue::cluster::{Seed, Standing};
use tripod_text::console::say;
use tripod_text::printable::one_line;

use super::identity::Identity;
use super::{MemberError, announce, check_own, found};
use crate::serve::tokens;

pub(super) fn recover(
    directory: &Path,
    address: Option<&str>,
    name: Option<&str>,
    is_sure: bool,
) -> Result<(), MemberError> {
    if matches!(Standing::of(directory), Standing::Empty | Standing::Single) {
        return Err(MemberError::of(directory, "is not a member of a cluster"));
    }
    check_own(directory)?;
    // With a new key, so that the old members and this one ignore each other.
    let identity = match (Identity::read(directory), address, name) {
        (Ok(Identity { own, .. }), ..) => {
            Identity::new(Some(name.unwrap_or(&own.name)), address.unwrap_or(&own.address))?
        }
        (Err(MemberError::Nameless { .. }), Some(address), Some(_)) => {
            Identity::new(name, address)?
        }
        (Err(MemberError::Nameless { .. }), ..) => {
            let what = "has lost its name and its address; give them with --name and --address";
            return Err(MemberError::of(directory, what));
        }
        (Err(error), ..) => return Err(error),
    };
    // It refuses to go over the tasks of a single server.
    tripod::queue::cluster::restore_mark(directory)?;
    let mut seed = Seed::salvage(directory)?;
    describe(&seed, &identity.own.name);
    // The first token may be among the losses, and the server must not be open for that.
    let is_in_doubt = seed.settings().is_empty() || !seed.findings().is_empty();
    if is_in_doubt && !tokens::has_any(seed.settings()) {
        say(
            "no token is left; only the socket accepts requests until `tripod token add` or `tripod token open`",
        );
        seed.set_settings(tokens::NONE.as_bytes());
    }
    if !is_sure && !agrees() {
        return Err(MemberError::of(directory, "is unchanged; --yes recovers it without asking"));
    }
    if let Some(folder) = seed.keeps_files_in() {
        say(format_args!("the present files are kept in {}", one_line(&folder)));
    }
    let tasks = seed.table().len();
    found(directory, seed, &identity)?;
    announce(directory, &identity, tasks);
    Ok(())
}

fn describe(seed: &Seed, name: &str) {
    seed.findings().damage.iter().for_each(|damage| say(one_line(damage)));
    seed.findings().losses.iter().for_each(|loss| say(format_args!("lost: {loss}")));
    let ((term, entry), index) = (seed.rank(), seed.index());
    let time = tripod_api::Time::from_ms(seed.table().now().as_ms());
    say(format_args!(
        "the last change that {name} has is number {index}, of {time}; later ones will be lost"
    ));
    say(format_args!(
        "{name} has term {term}, entry {entry}; of several members, recover the one with the highest term, then entry"
    ));
}

fn agrees() -> bool {
    if !io::stdin().is_terminal() {
        return false;
    }
    say("begin a new cluster from this copy? Type yes");
    io::stdin()
        .lines()
        .next()
        .is_some_and(|line| line.is_ok_and(|line| line.trim().eq_ignore_ascii_case("yes")))
}
