//! Tests the dashboard in a browser, with real servers.

mod changes;
mod clicks;
mod connection;
mod history;
mod incidents;
mod looks;
mod metrics;
mod on_call;
mod past;
mod program;
mod run;
mod tasks;
mod tokens;

use serde_json::{Value, json};

use crate::browser::Browser;
use crate::harness::server::Server;
use crate::harness::{TestDir, stdout};

/// What somebody may call a task.
const HOSTILE: &str = "<script>alert(1)</script><b>\u{202e}gpj";
/// How the page shows that.
const HOSTILE_SHOWN: &str = r"<script>alert(1)</script><b>\u{202e}gpj";

/// Adds tasks, and lets a worker fail them.
fn add_dead_tasks(server: &Server, queue: &str, errors: &[&str]) {
    assert_eq!(
        server.ask("PUT", &format!("/v1/queues/{queue}"), crate::harness::http::JSON, "{}").status,
        200
    );
    let task = json!({ "queue": queue, "kind": HOSTILE, "attempts": 1 });
    let added = server.post("/v1/tasks", &json!({ "tasks": vec![task; errors.len()] }));
    assert_eq!(added.status, 201, "{added:?}");
    let request = json!({ "queues": [queue], "worker": "w", "tasks_max": errors.len(), "duration_ms": 60_000 });
    let leases = server.post("/v1/leases", &request).body["leases"].as_array().unwrap().clone();
    let fail = |(lease, error): (&Value, &&str)| json!({ "task": lease["task"], "token": lease["token"], "error": error });
    let claims: Vec<Value> = leases.iter().zip(errors).map(fail).collect();
    assert_eq!(claims.len(), errors.len());
    assert_eq!(server.post("/v1/leases/fail", &json!({ "claims": claims })).status, 200);
}

fn origin(server: &Server) -> String {
    format!("http://{}", server.address)
}

/// A server, and a browser to look at it.
struct Scene {
    browser: Browser,
    server: Server,
    dir: TestDir,
}

impl Scene {
    fn new() -> Option<Self> {
        let dir = TestDir::new();
        Some(Self { browser: Browser::start()?, server: Server::start(&dir, &[]), dir })
    }

    fn open(&mut self, address: &str) {
        self.browser.open(&origin(&self.server), address);
    }

    /// Runs a line in a shell, as the owner of the server, and returns its output.
    #[track_caller]
    fn sh(&self, line: &str) -> String {
        let output = crate::seal::shell(
            &self.dir,
            &format!("set -e; export TRIPOD_URL=unix:socket; {line}"),
        );
        assert!(output.status.success(), "{line}: {output:?}");
        stdout(&output).trim().to_owned()
    }

    /// Opens the page by the link of `tripod dashboard`.
    fn sign_in(&mut self) {
        let link = self.sh("tripod dashboard --print");
        self.open(&link[link.find("/#").unwrap()..]);
        self.browser.until_text("Sign out");
    }

    fn add(&self, task: &Value, count: usize) {
        let body = format!(r#"{{"tasks":[{}]}}"#, vec![task.to_string(); count].join(","));
        assert_eq!(
            self.server.ask("POST", "/v1/tasks", crate::harness::http::JSON, &body).status,
            201
        );
    }

    fn count(&self, queue: &str, state: &str) -> u64 {
        self.server.ask_at_socket("GET", &format!("/v1/queues/{queue}")).body["counts"][state]
            .as_u64()
            .unwrap()
    }
}

const IS_LIVE: &str = "document.querySelector('.state.on') !== null";

#[test]
fn the_page_shows_what_a_token_allows() {
    let Some(mut browser) = Browser::start() else { return };
    let dir = TestDir::new();
    let token = |name: &str, role: &str| {
        let mut command = dir.tripod("token");
        let output = command.args(["add", "tasks", name, "--role", role]).output().unwrap();
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let reader = token("reader", "read");
    let admin = token("admin", "admin");
    let submitter = token("submitter", "submit");
    let server = Server::start(&dir, &[]);
    let headers = format!("X-Tripod-Token: {admin}\r\n{}", crate::harness::http::JSON);
    assert_eq!(server.ask("POST", "/v1/tasks", &headers, "{}").status, 201);

    browser.open(&origin(&server), "/#/tasks?state=queued");
    browser.until_text("This server needs a token");
    // The browser reports each refusal.
    browser.forgive();
    browser.type_into("input[type=password]", &reader);
    browser.click("button", "Open");
    browser.until("document.querySelectorAll('tbody tr').length === 1");
    assert_eq!(browser.evaluate("location.hash"), json!("#/tasks?state=queued"));
    browser.until_text("This token may only look");
    assert_eq!(browser.evaluate("document.querySelectorAll('.actions button').length"), json!(0));
    browser.click("nav a", "Queues");
    browser.until_text("default");
    assert_eq!(browser.evaluate("document.querySelectorAll('td button').length"), json!(0));
    browser.assert_faultless();

    let removed = dir.tripod("token").args(["rm", "tasks", "reader"]).status().unwrap();
    assert!(removed.success());
    browser.until_text("This server needs a token");
    browser.type_into("input[type=password]", &submitter);
    browser.click("button", "Open");
    browser.until_text("Queues and schedules need the role admin");
    browser.until_text("default");
    assert_eq!(browser.evaluate("document.querySelectorAll('td button').length"), json!(0));
    browser.click("nav a", "Tasks");
    browser.until_text("Cancel 1…");
    browser.click("nav a", "Queues");
    browser.click("button", "Sign out");
    browser.type_into("input[type=password]", &admin);
    browser.click("button", "Open");
    browser.click("td button", "Pause");
    browser.until_text("paused");
    let queue = server.ask("GET", "/v1/queues/default", &headers, "");
    assert_eq!(queue.body["is_paused"], json!(true));
}

#[test]
#[ignore = "slow"]
fn a_link_signs_in_the_owner_who_may_cancel_a_command() {
    let Some(mut browser) = Browser::start() else { return };
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let client = |verb: &str, arguments: &[&str]| {
        let output = dir.tripod(verb).args(["--server", "unix:socket"]).args(arguments).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    let id = client(
        "add",
        &["--", "sh", "-c", "seq -f %099g 100000; printf '\\033[31mred\\033[0m <b>'; sleep 100"],
    );
    // Who is only on the same machine may look, but not stop a command, nor get such a link.
    assert_eq!(server.post("/v1/access/codes", &Value::Null).status, 403);
    browser.open(&origin(&server), &format!("/#/tasks/{id}"));
    browser.until_text("red <b>");
    assert_eq!(browser.evaluate("document.querySelectorAll('.actions button').length"), json!(0));

    // A link lasts only 30 s, which a busy machine may need for the first page.
    let link = client("dashboard", &["--print"]);
    let (origin, path) = link.split_once("/#").unwrap();
    assert_eq!(origin, self::origin(&server));
    browser.open(origin, &format!("/#{path}"));
    browser.until("location.hash === '#/' && document.querySelector('.state.on')");
    browser.click("nav a", "Tasks");
    browser.click("td a", &id);
    browser.click(".actions button", "Cancel");
    browser.click("dialog button", "Cancel 1 task");
    browser.until("document.querySelector('h1 .cancelled') && !document.body.innerText.includes('Output, live')");
    browser.until_text("Only the end is shown");
    browser.assert_faultless();
    // The link is of no use to anybody else.
    let code = json!({ "code": path.strip_prefix("code=").unwrap() });
    assert_eq!(server.post("/v1/access/tokens", &code).status, 401);
}

#[test]
#[ignore = "slow"]
fn schedules_are_run_paused_and_removed() {
    let Some(mut browser) = Browser::start() else { return };
    let dir = TestDir::new();
    let server = Server::start(&dir, &[]);
    let schedule =
        json!({ "cron": "30 2 * * *", "zone": "Europe/Berlin", "task": { "payload": 7 } });
    let path = "/v1/schedules/every%20night";
    assert_eq!(
        server.ask("PUT", path, crate::harness::http::JSON, &schedule.to_string()).status,
        200
    );
    browser.open(&origin(&server), "/#/schedules");
    browser.click("button", "Run now");
    browser.click("nav a", "Tasks");
    browser.until("document.querySelectorAll('tbody tr').length === 1");
    browser.click("nav a", "Schedules");
    assert_eq!(server.get("/v1/tasks/1").body["payload"], json!(7));
    browser.click("td button", "Pause");
    browser.until_text("paused");
    assert_eq!(server.get("/v1/schedules").body["schedules"][0]["is_paused"], json!(true));
    browser.click("td button", "Resume");
    browser.until("document.querySelectorAll('details div').length === 5");
    browser.click("button", "Remove");
    browser.click("dialog button", "Remove");
    browser.until_text("There are none");
    browser.assert_faultless();
}

#[test]
#[ignore = "slow"]
fn the_limits_of_a_queue_are_edited_and_its_other_rules_stay() {
    let Some(mut scene) = Scene::new() else { return };
    scene.sh("tripod queues --add mail --concurrency 4 --keep 1h");
    scene.open("/#/queues/mail");
    let browser = &mut scene.browser;
    browser.click("button", "Edit limits");
    browser.until_text("Tasks at once (now: 4)");
    browser.type_into("dialog label:nth-of-type(1) input", "");
    browser.type_into("dialog label:nth-of-type(2) input", "100");
    browser.until_text("Write a rate as");
    browser.type_into("dialog label:nth-of-type(2) input", "100/m");
    browser.click("dialog button:enabled", "Save");
    browser.until_text("100/min");
    browser.assert_faultless();
    let rules = &scene.server.get("/v1/queues/mail").body["settings"];
    assert_eq!(
        (&rules["concurrency"], &rules["history"]["age_ms"]),
        (&Value::Null, &json!(3_600_000))
    );
}
