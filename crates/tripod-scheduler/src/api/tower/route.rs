//! The route of a request, by which its memory is learned.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::extract::MatchedPath;
use http::Request;
use tripod_os::own_threads;

use super::read_ahead::lock;
use crate::admission::Route;
use crate::engine::shared::SchedulerCore;
use crate::engine::shared::site::Site;
use crate::heap::Sort;
use crate::sync::CachePadded;

/// Of a path that no router has matched, only this many bytes count.
const PATH_BYTES_MAX: usize = 200;
/// How many threads can look up routes without sharing a lock.
const SHARDS: usize = 64;
/// How many routes a shard keeps. Clients can make up paths, so a full shard begins anew.
const KEPT_MAX: usize = 128;

/// The sites of the routes whose requests may be light. Each thread has its own.
#[derive(Debug)]
pub(super) struct Routes(Box<[CachePadded<Mutex<Shard>>]>);

#[derive(Debug, Default)]
struct Shard {
    sites: BTreeMap<String, Arc<Site>>,
    /// The name of the current request's route. It is kept for its allocation.
    name: String,
}

impl Default for Routes {
    fn default() -> Self {
        Self((0..SHARDS).map(|_| CachePadded::default()).collect())
    }
}

impl Routes {
    /// Returns the site of a request. It has a route if memory is measured.
    pub(super) fn site<B>(
        &self,
        shared: &Arc<SchedulerCore>,
        kind: &str,
        request: &Request<B>,
        is_grpc: bool,
        body_bytes: Option<u64>,
    ) -> Arc<Site> {
        if shared.admission.measured_heap().is_none() {
            return shared.site_of_kind(kind);
        }
        let Shard { sites, name } = &mut *lock(&self.0[own_threads::number() % SHARDS].0);
        write_name(name, request, is_grpc);
        if let Some(site) = sites.get(name) {
            return Arc::clone(site);
        }
        let kind = shared.site_of_kind(kind).kind.clone();
        let size_bytes = Sort::Request.learned_size(body_bytes.unwrap_or(0));
        let class = kind.as_ref().and_then(|kind| kind.heap.as_ref()?.find_route(name));
        let class = class.filter(|class| class.outlook(size_bytes).is_some());
        let may_be_light = class.is_some();
        let route = Route { name: name.clone(), has_effects: has_effects(request, is_grpc), class };
        let site = Arc::new(Site::new(shared, kind, Some(route)));
        if may_be_light {
            if sites.len() >= KEPT_MAX {
                sites.clear();
            }
            sites.insert(name.clone(), Arc::clone(&site));
        }
        site
    }
}

/// Whether the handler of a request may change something, so that it must not be dropped half way.
pub(super) fn has_effects<B>(request: &Request<B>, is_grpc: bool) -> bool {
    is_grpc || !request.method().is_safe()
}

/// Writes the name of a request's route: its method and the pattern that axum has matched. Without
/// a pattern, a path segment with a digit is treated as a parameter, except in the name of a gRPC
/// method.
fn write_name<B>(name: &mut String, request: &Request<B>, is_grpc: bool) {
    name.clear();
    let method = request.method().as_str();
    let path = request.uri().path();
    let path = &path[..path.floor_char_boundary(PATH_BYTES_MAX)];
    let method = &method[..method.floor_char_boundary(PATH_BYTES_MAX)];
    match request.extensions().get::<MatchedPath>() {
        _ if is_grpc => name.push_str(path),
        Some(pattern) => name.extend([method, " ", pattern.as_str()]),
        None => {
            name.push_str(method);
            for (number, segment) in path.split('/').enumerate() {
                name.push(if number == 0 { ' ' } else { '/' });
                name.push_str(if segment.bytes().any(|byte| byte.is_ascii_digit()) {
                    "*"
                } else {
                    segment
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_an_unmatched_path_are_parameters() {
        let route = |path, is_grpc| {
            let mut name = String::new();
            write_name(&mut name, &Request::post(path).body(()).unwrap(), is_grpc);
            name
        };
        assert_eq!(route("/users/17/export?all=1", false), "POST /users/*/export");
        assert_eq!(route("/shop.v1.Orders/Export2", true), "/shop.v1.Orders/Export2");
    }
}
