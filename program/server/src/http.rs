//! The code that all routes share. [`route`] checks a request and calls its [`handler`]; the other
//! modules are its steps.

pub(crate) mod answer;
pub(crate) mod body;
mod freshness;
pub(crate) mod handler;
mod head;
pub(crate) mod input;
pub(crate) mod limits;
pub(crate) mod linger;
pub(crate) mod openapi;
mod parse;
pub(crate) mod route;
