//! Tests that clients can be generated from the OpenAPI document, and that they work.
//!
//! The tests with real generators install them from PyPI and npm, so only `cargo xtask verify` runs
//! them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::harness::server::Server;
use crate::harness::{TestDir, run_on, stderr, stdout};

/// Runs `script` in a directory with the document of a new server and the file `life` of
/// `serve_clients`. `$TOOLS` is a directory that lasts, `$URL` the server, and `$TOKEN` may do all.
fn live(life: &str, script: &str) {
    let dir = TestDir::new();
    let mut add = dir.tripod("token");
    add.args(["add", "tasks", "client", "--role", "admin"]);
    let token = run_on(add, b"");
    let server = Server::start(&dir, &[]);
    let document = server.get("/v1/openapi.json").body;
    fs::write(dir.path().join("openapi.json"), document.to_string()).unwrap();
    let lives = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/serve_clients");
    fs::copy(lives.join(life), dir.path().join(life)).unwrap();

    let mut bash = Command::new("bash");
    bash.args(["-exc", script]).current_dir(dir.path());
    bash.env("TOOLS", PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("generators"));
    bash.env("URL", format!("http://{}", server.address)).env("TOKEN", stdout(&token).trim());
    let lived = run_on(bash, b"");
    assert!(lived.status.success(), "{}{}", stdout(&lived), stderr(&lived));
}

#[test]
#[ignore = "installs openapi-python-client"]
fn python_client_lives_the_life_of_a_task() {
    let script = r#"
        python3 -m venv "$TOOLS/python"
        PATH=$TOOLS/python/bin:$PATH
        pip install --quiet openapi-python-client==0.29.1
        openapi-python-client generate --path openapi.json --meta none --output-path client --fail-on-warning
        no_proxy='*' python life.py"#;
    live("life.py", script);
}

#[test]
#[ignore = "installs openapi-typescript"]
fn typescript_client_lives_the_life_of_a_task() {
    let script = r#"
        npm install --prefix "$TOOLS/node" --no-audit --no-fund --ignore-scripts \
            openapi-typescript@7.13.0 openapi-fetch@0.17.0 typescript@5.9.3
        ln -s "$TOOLS/node/node_modules" .
        node_modules/.bin/openapi-typescript openapi.json --default-non-nullable=false -o api.d.ts
        node_modules/.bin/tsc --strict --module nodenext --target es2022 life.mts
        node life.mjs"#;
    live("life.mts", script);
}

/// Collects the places of schemas that `openapi-python-client` gets wrong.
fn find_obstacles(value: &Value, place: &str, found: &mut Vec<String>) {
    let is_bare_list = value["type"] == "array" && value["items"].is_null();
    let is_bare_name = value["const"].is_string() && value["enum"].is_null();
    let is_split_object = value["oneOf"].is_array() && value["properties"].is_object();
    found.extend((is_bare_list || is_bare_name || is_split_object).then(|| place.to_owned()));
    for (name, inner) in value.as_object().into_iter().flatten() {
        find_obstacles(inner, &format!("{place}/{name}"), found);
    }
    value.as_array().into_iter().flatten().for_each(|inner| find_obstacles(inner, place, found));
}

#[test]
fn the_document_has_no_form_that_a_generator_gets_wrong() {
    let dir = TestDir::new();
    let document = Server::start(&dir, &[]).get("/v1/openapi.json").body;
    let mut found = Vec::new();
    find_obstacles(&document, "", &mut found);
    assert_eq!(found, [""; 0]);
    let state = &document["components"]["schemas"]["TaskState"];
    assert_eq!(state["enum"].as_array().map(Vec::len), Some(7));
    assert!(state["description"].as_str().unwrap().contains("\n- `dead`: "), "{state}");
}
