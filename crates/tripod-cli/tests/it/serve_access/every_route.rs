//! What holds for every route of the API.

use std::process::Stdio;

use serde_json::json;
use tripod_testing::{is_installed, wait_until};

use crate::harness::server::Server;
use crate::harness::{TestDir, as_other_user, can_be_another_user, run_on, stderr, stdout};

/// The method and a path of each route, and whether it needs a role.
fn routes(server: &Server) -> Vec<(String, String, bool)> {
    let document = server.get("/v1/openapi.json").body;
    let mut routes = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, route) in methods.as_object().unwrap() {
            let path = path.replace("{id}", "1").replace("{name}", "default");
            routes.push((method.to_uppercase(), path, route["responses"].get("403").is_some()));
        }
    }
    assert!(routes.len() > 50, "{routes:?}");
    routes
}

fn assert_private(server: &Server) {
    assert_eq!(server.add(&json!({ "payload": "private" })), 1);
    let status = |method: &str, path: &str| {
        let mut curl = as_other_user("curl");
        curl.args(["-qs", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "-X", method]);
        curl.args(["--json", "{}", &format!("{}{path}", server.url)]).current_dir("/");
        stdout(&curl.stdin(Stdio::null()).output().unwrap())
    };
    let prometheus = ("GET".to_owned(), "/api/v1/query?query=up".to_owned(), true);
    let (private, public): (Vec<_>, Vec<_>) =
        routes(server).into_iter().chain([prometheus]).partition(|route| route.2);
    for (method, path, _) in private {
        assert_eq!(status(&method, &path), "401", "{method} {path}");
    }
    let public = Vec::from_iter(public.into_iter().map(|route| route.1));
    assert_eq!(public, ["/healthz", "/readyz", "/v1/access/tokens", "/v1/openapi.json"]);
    assert_eq!(server.get("/v1/tasks/1").body["state"], "queued");
}

#[test]
fn a_new_server_and_a_new_cluster_answer_no_other_user() {
    if !can_be_another_user() || !is_installed("curl") {
        return;
    }
    assert_private(&Server::start(&TestDir::new(), &[]));

    let dir = TestDir::new();
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mut new = dir.tripod("cluster");
    new.args(["new", "tasks", "--name", "a", "--address", &port.to_string()]);
    let founded = run_on(new, b"");
    assert!(founded.status.success(), "{}", stderr(&founded));
    let member = Server::start(&dir, &[]);
    wait_until(|| member.get("/readyz").status == 200);
    assert_private(&member);
}

#[test]
fn a_misspelt_parameter_is_an_error() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let refused = |method: &str, path: &str| {
        let reply = server.send_at_socket(method, path, &json!({ "filter": {} }));
        assert_eq!(reply.status, 400, "{method} {path}");
        reply.body["detail"].as_str().unwrap().to_owned()
    };
    for (method, path, _) in routes(&server).into_iter().filter(|it| it.1.starts_with("/v1/")) {
        assert!(refused(&method, &format!("{path}?queu=mail")).contains("`queu`"), "{path}");
    }
    assert!(refused("POST", "/v1/tasks/cancel?limit=1").contains("`limit`"));
    assert!(refused("POST", "/v1/tasks/cancel?queue=a&queue=default").contains("only once"));
    assert!(refused("POST", "/v1/leases?tentative=yes").contains("whole number"));
}

#[test]
fn a_misspelt_label_of_tripod_is_an_error() {
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    for (name, value, status) in [
        ("tripod.memory.k", "2G", 201),
        ("tripod.memory.k", "2Gigs", 422),
        ("tripod.memory", "2G", 422),
        ("tripod.memroy.k", "2G", 422),
        ("tripod.expires.child", "soon", 422),
        ("tripod.on_end.k", "default/hook", 201),
        ("tripod.on_end.k", "defualt/hook", 422),
        ("tripods", "any", 201),
    ] {
        let task = json!({ "kind": "k", "labels": { name: value } });
        assert_eq!(server.post("/v1/tasks", &task).status, status, "{name}={value}");
    }
    for (name, status) in [("tripod.on_end.true", 201), ("tripod.on_end.command", 422)] {
        let task = json!({ "command": { "argv": ["true"] }, "labels": { name: "default/hook" } });
        assert_eq!(server.post_at_socket("/v1/tasks", &task).status, status, "{name}");
    }
}
