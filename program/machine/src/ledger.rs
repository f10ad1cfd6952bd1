//! The ledger: one account of memory, processors and named resources for all commands of a machine.
//!
//! Its **members** are the processes that run commands, such as `tripod share`, `map`, `serve` and
//! `work`. The ledger has no owner: it is a file with an [entry](crate::rules::Entry) for each
//! command, and each member writes only its own entries. A member reads all entries, applies the
//! same [rules](crate::rules) as every other member, and acts on its own commands. The kernel
//! releases the lock on an entry when its member ends, however that happens, and an entry without a
//! lock does not count.
//!
//! No member ever waits for a lock, so a stopped member cannot block the others. Instead, a member
//! **claims** the memory and resources that it wants, reads the ledger again, and takes the claim
//! back if the claims do not fit together. Of two members that claim at the same time, at least one
//! sees the other.

pub use tripod_os::clock::now;

pub use member::Member;
pub use nesting::{is_deadlocked, is_left_behind};
pub use settings::Settings;
pub use viewer::Viewer;

mod doorbell;
pub mod label;
#[cfg(test)]
mod liveness;
mod member;
mod mirror;
mod nesting;
mod own_entry;
pub mod reason;
mod record;
pub mod settings;
mod store;
mod viewer;
