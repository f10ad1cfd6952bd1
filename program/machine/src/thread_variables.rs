//! The environment variables that tell programs how many threads to use.

use std::env;

use crate::cargo_config::{self, Configuration};

/// The variables of programs that otherwise use all processors. OpenBLAS, MKL and PyTorch follow
/// the variable of OpenMP.
const USUAL: [&str; 5] = [
    "GOMAXPROCS",
    "OMP_NUM_THREADS",
    "PYTEST_XDIST_AUTO_NUM_WORKERS",
    "RAYON_NUM_THREADS",
    "RUST_TEST_THREADS",
];

/// The usual variables for which the user has set nothing, neither in the environment nor in
/// cargo's `configuration`. With a jobserver, cargo needs no variable.
pub fn unset(configuration: &Configuration, has_jobserver: bool) -> Vec<&'static str> {
    let is_unset =
        |name: &&str| env::var_os(name).is_none() && configuration.get(&["env", name]).is_none();
    let lacks_jobs = !has_jobserver && configuration.jobs().is_none();
    USUAL
        .into_iter()
        .filter(is_unset)
        .chain(lacks_jobs.then_some(cargo_config::JOBS_VARIABLE))
        .collect()
}
