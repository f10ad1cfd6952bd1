//! Tests the server with `schemathesis` from PyPI, which generates valid and invalid requests from
//! the OpenAPI document and checks each response against it.

use std::fs;
use std::process::{Command, Stdio};

use fastrand::Rng;
use tripod_testing::skip;

use crate::harness::server::Server;
use crate::harness::{TestDir, run_on, stderr, stdout};

/// A request that matches the schema can still be refused, such as one with an invalid cron
/// expression or a task that depends on itself.
const SETTINGS: &str = r#"
hooks = "patience"

[checks]
positive_data_acceptance.expected-statuses = ["2xx", "401", "403", "404", "409", "422", "429"]
negative_data_rejection.expected-statuses = ["400", "401", "403", "404", "405", "409", "413", "415", "422", "5xx"]

[parameters]
"query.timeout_ms" = 0
"#;

/// Requests do not wait for tasks, because no other client adds any.
const PATIENCE: &str = r#"
import schemathesis

def end_waits(value):
    if isinstance(value, dict):
        if value.get("wait_ms") in range(60_001):
            value["wait_ms"] = 0
        for field in value.values():
            end_waits(field)

@schemathesis.hook
def before_call(context, case, kwargs):
    end_waits(case.body)
"#;

/// Sends about 3,000 requests within 20 s; `TRIPOD_SCHEMA_SECONDS` changes the time.
#[test]
#[ignore = "slow"]
fn every_response_matches_the_openapi_document() {
    let mut probe = Command::new("python3");
    probe.args(["-c", "import schemathesis"]).stderr(Stdio::null());
    if !probe.status().is_ok_and(|status| status.success()) {
        return skip("the Python package `schemathesis`");
    }
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    fs::write(dir.path().join("schemathesis.toml"), SETTINGS).unwrap();
    fs::write(dir.path().join("patience.py"), PATIENCE).unwrap();
    let seconds = std::env::var("TRIPOD_SCHEMA_SECONDS").unwrap_or_else(|_| "20".to_owned());
    let seed = Rng::new().u64(..1 << 32).to_string();
    eprintln!("seed {seed}");

    let mut judge = Command::new("python3");
    judge.args(["-m", "schemathesis.cli", "--config-file", "schemathesis.toml", "run"]);
    judge.arg(format!("http://{}/v1/openapi.json", server.address));
    // The streams of events and metrics do not end.
    judge.args(["--exclude-path", "/v1/events", "--exclude-path", "/metrics/live"]);
    judge.args(["--request-timeout", "20", "--no-color"]);
    judge.args(["--max-examples", "5", "--max-time", &seconds, "--seed", &seed]);
    judge.current_dir(dir.path()).env("PYTHONPATH", ".").env("no_proxy", "*");
    let judged = run_on(judge, b"");
    let said = stdout(&judged);
    assert_eq!(judged.status.code(), Some(0), "seed {seed}: {said}{}", stderr(&judged));
    eprintln!("{}", said.lines().find(|line| line.contains(" generated, ")).unwrap_or(&said));
}
