//! `tripod map` as its users meet it: the real binary, real commands.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing there")]

mod backup;
// How the queue is held to what it said, whoever stands between.
#[path = "../../../tripod-queue/tests/it/book.rs"]
mod book;
mod browser;
mod client;
mod cluster;
mod commands;
mod dashboard;
#[path = "../../../tripod-queue/tests/it/dice.rs"]
mod dice;
mod doctor;
mod failed_calls;
mod fleet;
mod front_ends;
mod guides;
mod harness;
mod input;
mod key;
mod learning;
mod leftovers;
mod log;
mod manual;
mod memory;
mod names;
mod nginx;
mod other_users;
mod output;
mod overwrite;
mod parallel;
mod printable;
mod prompts;
mod python;
mod queue_files;
mod released;
mod remote_queue;
mod replay;
mod report;
mod resume;
mod run;
mod scenarios;
mod scrape;
mod seal;
mod serve;
mod serve_abuse;
mod serve_access;
mod serve_clients;
mod serve_commands;
mod serve_faults;
mod serve_kill;
mod serve_leaving;
mod serve_limits;
mod serve_policy;
mod serve_problems;
mod serve_schema;
mod serve_steps;
mod serve_worker;
mod settings;
mod share;
mod signals;
mod terminal;
mod text_files;
mod typed;
mod usage;
mod why;
