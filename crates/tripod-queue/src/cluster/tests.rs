//! Real members in one thread, with a simulated clock, network and disk.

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
