//! Real members in one thread, with a simulated clock, network and disk.
//!
//! The simulation runs the real table, log and `openraft`. It cuts the power, and the network in
//! one or both directions; loses, delays and repeats messages; fills and slows disks; damages
//! files; sets clocks; and adds and removes members. CI runs 6 seeds, and `cargo xtask verify` 300.
//! For more:
//!
//! ```sh
//! TRIPOD_CLUSTER_SEEDS=0..5000 cargo test --profile simulation -p tripod-queue --features cluster --lib cluster::
//! ```

#[allow(dead_code, reason = "the tests of processes use the rest")]
#[path = "../../tests/it/book.rs"]
mod book;
mod clients;
mod damage;
mod scenes;
mod simulation;
mod slowness;
mod store;
mod world;
