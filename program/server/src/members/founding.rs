//! Makes a directory the first member of a cluster.

use std::path::Path;

use tripod::queue::TaskState;
use tripod::queue::cluster::{Seed, is_member};
use tripod_api::{COMMAND_QUEUE, command_queue_of};

use super::MemberError;
use super::identity::MemberIdentity;
use crate::access::tokens;
use crate::directory::check_own;

/// The first member of a new cluster.
#[derive(Debug)]
pub struct Founder {
    pub name: String,
    /// The number of tasks that the member brings into the cluster.
    pub tasks: usize,
}

/// Makes the directory of a stopped server the first member, with all its tasks and tokens.
pub fn new_cluster(
    directory: &Path,
    address: &str,
    name: Option<&str>,
) -> Result<Founder, MemberError> {
    if is_member(directory) {
        return Err(MemberError::AlreadyMember(directory.into()));
    }
    check_own(directory)?;
    let identity = MemberIdentity::new(name, address)?;
    let mut seed = Seed::read(directory)?;
    seed.set_settings(&tokens::export(directory, &[])?);
    convert(directory, seed, &identity)
}

/// Makes a single server, or an empty directory, the first member.
pub(super) fn convert(
    directory: &Path,
    mut seed: Seed,
    identity: &MemberIdentity,
) -> Result<Founder, MemberError> {
    rename_command_queue(&mut seed, &identity.own.name)?;
    let founder = found(directory, seed, identity)?;
    // The tokens are in the log of the cluster now.
    let _ = std::fs::remove_file(directory.join(tokens::FILE));
    Ok(founder)
}

/// Renames the queue of a single server's commands to the queue of the first member.
fn rename_command_queue(seed: &mut Seed, name: &str) -> Result<(), MemberError> {
    let table = seed.table();
    let own = command_queue_of(name);
    let is_unfinished = |(state, count): (TaskState, _)| count > 0 && !state.is_final();
    let has_work =
        table.queue(COMMAND_QUEUE).is_some_and(|queue| queue.counts.into_iter().any(is_unfinished))
            || table.schedules().any(|schedule| *schedule.queue == *COMMAND_QUEUE)
            || table
                .queues()
                .any(|queue| queue.policy.recipients().any(|to| to.queue() == COMMAND_QUEUE));
    // A single server can already have a queue of that name, if it was restored from the backup of
    // a cluster.
    if has_work && table.queue(&own).is_some() {
        return Err(MemberError::QueuesCollide { own });
    }
    seed.rename_queue(COMMAND_QUEUE, &own);
    Ok(())
}

pub(super) fn found(
    directory: &Path,
    seed: Seed,
    identity: &MemberIdentity,
) -> Result<Founder, MemberError> {
    let founder = Founder { name: identity.own.name.clone(), tasks: seed.table().len() };
    identity.write(directory)?;
    seed.found(&identity.own.member()).map_err(MemberError::at(directory))?;
    Ok(founder)
}
