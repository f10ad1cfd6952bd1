//! The route of a request, by which its memory is learned.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::extract::MatchedPath;
use http::Request;
use tripod_os::own_threads;

use super::read_ahead::lock;
use crate::admission::Route;
use crate::heap::Class;
use crate::sync::CachePadded;

/// Of a path that no router has matched, only this many bytes count.
const PATH_BYTES_MAX: usize = 200;
/// How many threads can look up routes without sharing a lock.
const SHARDS: usize = 64;
/// How many routes a shard keeps. Clients can make up paths, so a full shard begins anew.
const KEPT_MAX: usize = 128;

/// The routes whose requests may be light. Each thread has copies of its own, so that a request
/// changes no shared reference count.
#[derive(Debug)]
pub(super) struct LightRoutes(Box<[CachePadded<Mutex<Shard>>]>);

#[derive(Debug, Default)]
struct Shard {
    routes: BTreeMap<String, Arc<Route>>,
    /// The name of the current request's route. It is kept for its allocation.
    name: String,
}

impl Default for LightRoutes {
    fn default() -> Self {
        Self((0..SHARDS).map(|_| CachePadded::default()).collect())
    }
}

impl LightRoutes {
    /// Returns the route of a request. `kind` is the class of the layer's kind, if the request can
    /// be light and has that kind. `size_bytes` is the size by which the route learns.
    pub(super) fn of<B>(
        &self,
        request: &Request<B>,
        is_grpc: bool,
        kind: Option<&Class>,
        size_bytes: u64,
    ) -> Arc<Route> {
        let Shard { routes, name } = &mut *lock(&self.0[own_threads::number() % SHARDS].0);
        write_name(name, request, is_grpc);
        if let Some(route) = kind.and_then(|_| routes.get(name)) {
            return Arc::clone(route);
        }
        let class = kind
            .and_then(|kind| kind.find_route(name))
            .filter(|it| it.outlook(size_bytes).is_some());
        let route = Arc::new(Route { name: name.clone(), class });
        if route.class.is_some() {
            if routes.len() >= KEPT_MAX {
                routes.clear();
            }
            routes.insert(name.clone(), Arc::clone(&route));
        }
        route
    }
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
        let routes = LightRoutes::default();
        let route = |path, is_grpc| {
            routes.of(&Request::post(path).body(()).unwrap(), is_grpc, None, 0).name.clone()
        };
        assert_eq!(route("/users/17/export?all=1", false), "POST /users/*/export");
        assert_eq!(route("/shop.v1.Orders/Export2", true), "/shop.v1.Orders/Export2");
    }
}
