//! The route of a request, by which its memory is learned.

use axum::extract::MatchedPath;
use http::Request;

/// Of a path that no router has matched, only this many bytes count.
const PATH_BYTES_MAX: usize = 200;

/// Returns the route of a request: its method and the pattern that axum has matched. Without a pattern, a path segment
/// with a digit is treated as a parameter, except in the name of a gRPC method.
pub(super) fn of<B>(request: &Request<B>, is_grpc: bool) -> String {
    let method = request.method().as_str();
    let path = request.uri().path();
    let path = &path[..path.floor_char_boundary(PATH_BYTES_MAX)];
    let method = &method[..method.floor_char_boundary(PATH_BYTES_MAX)];
    match request.extensions().get::<MatchedPath>() {
        _ if is_grpc => path.to_owned(),
        Some(pattern) => [method, " ", pattern.as_str()].concat(),
        None => {
            let segments = path
                .split('/')
                .map(|it| if it.contains(|c: char| c.is_ascii_digit()) { "*" } else { it });
            [method, " ", &Vec::from_iter(segments).join("/")].concat()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_an_unmatched_path_are_parameters() {
        let route = |path, is_grpc| of(&Request::post(path).body(()).unwrap(), is_grpc);
        assert_eq!(route("/users/17/export?all=1", false), "POST /users/*/export");
        assert_eq!(route("/shop.v1.Orders/Export2", true), "/shop.v1.Orders/Export2");
    }
}
