//! Jobs, and what holds them back.

pub(crate) mod checks;
pub(crate) mod dependencies;
pub(crate) mod file;
pub(crate) mod freshness;
pub(crate) mod job;
pub(crate) mod readiness;
pub(crate) mod services;
pub(crate) mod step;
pub(crate) mod work;
