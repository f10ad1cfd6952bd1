//! Begins a new cluster from the data of one stopped member, after the majority is lost.

use std::path::Path;

use tripod::queue::cluster::{Seed, Standing, restore_mark};

use super::MemberError;
use super::founding::{Founder, found};
use super::identity::MemberIdentity;
use crate::access::tokens;
use crate::directory::check_own;

/// The intact data of a member, from which a new cluster can be made.
#[derive(Debug)]
pub struct Recovery {
    pub seed: Seed,
    /// Whether the tokens may have been lost and none is left, so that only the socket will accept
    /// requests.
    pub is_locked: bool,
    identity: MemberIdentity,
}

impl Recovery {
    /// Reads what is intact. The member keeps its name and its address, unless others are given.
    pub fn prepare(
        directory: &Path,
        address: Option<&str>,
        name: Option<&str>,
    ) -> Result<Self, MemberError> {
        if matches!(Standing::of(directory), Standing::Empty | Standing::Single) {
            return Err(MemberError::NotMember(directory.into()));
        }
        check_own(directory)?;
        // The member gets a new key, so that the old cluster and the new one ignore each other.
        let identity = match (MemberIdentity::read(directory), address.zip(name)) {
            (Ok(MemberIdentity { own, .. }), _) => MemberIdentity::new(
                Some(name.unwrap_or(&own.name)),
                address.unwrap_or(&own.address),
            ),
            (Err(MemberError::LostKey { .. }), Some((address, _))) => {
                MemberIdentity::new(name, address)
            }
            (Err(MemberError::LostKey { .. }), _) => Err(MemberError::LostName(directory.into())),
            (Err(error), _) => Err(error),
        }?;
        // This fails if it would overwrite the tasks of a single server.
        restore_mark(directory)?;
        let mut seed = Seed::salvage(directory)?;

        // All tokens may have been lost, and that must not open the server to everybody.
        let is_in_doubt = seed.settings().is_empty() || !seed.findings().is_empty();
        let is_locked = is_in_doubt && !tokens::has_any(seed.settings());
        if is_locked {
            seed.set_settings(tokens::NONE.as_bytes());
        }
        Ok(Self { seed, is_locked, identity })
    }

    /// The name that the member will have.
    pub fn name(&self) -> &str {
        &self.identity.own.name
    }

    /// Makes the directory the first member of the new cluster.
    pub fn finish(self, directory: &Path) -> Result<Founder, MemberError> {
        found(directory, self.seed, &self.identity)
    }
}
