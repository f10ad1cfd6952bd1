//! Tests the table of permissions in `docs/reference/serve.md` with a server.

use std::path::Path;

use serde_json::{Value, json};

use super::{add, new_token, send, until_status};
use crate::harness::TestDir;
use crate::harness::http::Reply;
use crate::harness::server::Server;

/// A sender of requests.
enum Client<'a> {
    /// Through the TCP address, with these headers.
    Address(&'a Server, String),
    Socket(&'a Server),
}

impl Client<'_> {
    fn server(&self) -> &Server {
        match self {
            Self::Address(server, _) | Self::Socket(server) => server,
        }
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Reply {
        match self {
            Self::Address(server, headers) => send(server, headers, method, path, body),
            Self::Socket(server) => server.send_at_socket(method, path, body),
        }
    }

    /// Whether the client may send the requests: all or none.
    #[track_caller]
    fn may(&self, requests: &[(&str, &str, Value)]) -> bool {
        let answers = requests.iter().map(|(method, path, body)| {
            let status = self.send(method, path, body).status;
            assert!(status < 500 && status != 400 && status != 422, "{method} {path}: {status}");
            ![401, 403].contains(&status)
        });
        let answers: Vec<_> = answers.collect();
        assert!(answers.iter().all(|may| *may == answers[0]), "{requests:?}: {answers:?}");
        answers[0]
    }

    /// Whether the client can lease a task and complete it.
    fn may_work(&self) -> bool {
        add(self.server(), &json!({}));
        let lease = self.send("POST", "/v1/leases", &json!({})).body["leases"][0].clone();
        let claim = json!({ "task": lease["task"], "token": lease["token"] });
        let ended = self.send("POST", "/v1/leases/complete", &json!({ "claims": [claim] }));
        assert_eq!(ended.status == 200, lease.is_object(), "{ended:?}");
        let about_itself = [
            ("POST", "/v1/functions", json!({ "functions": [] })),
            ("POST", "/v1/workers/status", json!({ "name": "w" })),
        ];
        assert_eq!(self.may(&about_itself), lease.is_object());
        lease.is_object()
    }

    /// Whether the client can complete a task that `holder` has leased.
    fn may_end_for(&self, holder: &Client<'_>) -> bool {
        add(self.server(), &json!({}));
        let lease = holder.send("POST", "/v1/leases", &json!({})).body["leases"][0].clone();
        assert!(lease["token"].is_u64(), "{lease}");
        let claims = json!({ "claims": [{ "task": lease["task"], "token": lease["token"] }] });
        let mut output = claims.clone();
        (output["claims"][0]["from"], output["claims"][0]["base64"]) = (json!(0), json!("eA=="));
        let may_print = || self.send("POST", "/v1/leases/output", &output).status == 200;
        let has_printed = may_print();
        let may = self.send("POST", "/v1/leases/complete", &claims).status == 200;
        holder.send("POST", "/v1/leases/complete", &claims);
        assert_eq!((has_printed, may_print()), (may, false));
        may
    }
}

const COMMAND: u64 = 1;

/// The routes that change tasks.
const CHANGES: [&str; 4] =
    ["/v1/tasks/cancel", "/v1/tasks/retry", "/v1/tasks/reschedule", "/v1/tasks/prune"];

/// Tests a row of the table; returns whether the requests are allowed.
fn try_row(row: &str, client: &Client<'_>, holder: &Client<'_>) -> bool {
    let changes = |id: u64| CHANGES.map(|path| ("POST", path, json!({ "tasks": [id] })));
    let nothing = || json!(null);
    let get = |path| ("GET", path, nothing());
    match row {
        "see tasks with their results and output, queues, schedules, events and metrics" => client
            .may(&[
                get("/v1/tasks"),
                get("/v1/tasks/1"),
                get("/v1/tasks/1/why"),
                get("/v1/tasks/1/dependents"),
                get("/v1/tasks/summary"),
                get("/v1/access"),
                get("/v1/tasks/1/failures"),
                get("/v1/tasks/1/history"),
                get("/v1/tasks/1/steps"),
                get("/v1/tasks/1/outcomes"),
                get("/v1/tasks/1/family"),
                get("/v1/last-runs"),
                get("/v1/kinds"),
                get("/v1/workers"),
                get("/v1/workers/status"),
                get("/v1/incidents"),
                ("POST", "/v1/tasks/preview", json!({})),
                get("/v1/commands"),
                get("/v1/tasks/1/wait"),
                get("/v1/tasks/1/output"),
                get("/v1/queues"),
                get("/v1/queues/default"),
                get("/v1/schedules"),
                // The unknown queue ends the request, but only a permitted client learns that it is
                // unknown.
                get("/v1/events?queue=none"),
                get("/metrics"),
            ]),
        "see the values of `--env`" => {
            let task = client.send("GET", "/v1/tasks/1", &nothing()).body;
            let may = task["command"]["environment"]["PASSWORD"] == "hunter2";
            let found = client.send("GET", "/v1/tasks?search=hunter", &nothing()).body;
            let counted = client.send("GET", "/v1/tasks/summary?search=hunter", &nothing()).body;
            assert_eq!([found["tasks"][0]["id"] == 1, counted["counts"]["dead"] == 1], [may; 2]);
            let listed = client.send("POST", "/v1/tasks/preview?search=hunter", &json!({})).body;
            assert_eq!(listed["tasks"][0] == 1, may);
            may
        }
        "add tasks for workers; cancel, retry, reschedule and prune them" => {
            let id = add(client.server(), &json!({}));
            let new = ("POST", "/v1/tasks", json!({}));
            client.may(&[&[new][..], &changes(id)].concat())
        }
        "lease tasks, and end those" => client.may_work(),
        "end a task that was leased with another token" => client.may_end_for(holder),
        "change queues and schedules" => client.may(&[
            ("PUT", "/v1/queues/mail", json!({})),
            ("PUT", "/v1/queues/mail/policy", json!({})),
            ("POST", "/v1/queues/mail/pause", nothing()),
            ("PUT", "/v1/schedules/letters", json!({ "cron": "0 3 * * *", "task": {} })),
            ("POST", "/v1/schedules/letters/pause", nothing()),
            ("DELETE", "/v1/schedules/letters", nothing()),
        ]),
        "add commands; change them, their queue and their schedules; get a link to the dashboard" =>
        {
            let command = json!({ "command": { "argv": ["true"] } });
            let nightly = json!({ "cron": "0 3 * * *", "task": command });
            client.server().send_at_socket("PUT", "/v1/schedules/nightly", &nightly);
            let others = [
                ("POST", "/v1/tasks", command),
                ("PUT", "/v1/queues/commands/policy", json!({})),
                ("POST", "/v1/queues/commands/resume", nothing()),
                ("POST", "/v1/schedules/nightly/run", nothing()),
                ("POST", "/v1/schedules/nightly/pause", nothing()),
                ("DELETE", "/v1/schedules/nightly", nothing()),
                ("POST", "/v1/access/codes", nothing()),
            ];
            client.may(&[&others[..], &changes(COMMAND)].concat())
        }
        "ask for `/healthz`, `/readyz`, the OpenAPI document and the empty page of the dashboard" => {
            client.may(&[
                get("/healthz"),
                get("/readyz"),
                get("/v1/openapi.json"),
                get("/"),
                get("/dashboard/boot.js"),
            ])
        }
        _ => panic!("no test for the row {row:?}"),
    }
}

/// The cells of the table, by row.
fn rows() -> Vec<Vec<String>> {
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/serve.md");
    let guide = std::fs::read_to_string(guide).unwrap();
    let (_, section) = guide.split_once("\n## Who may do what\n").unwrap();
    let table = section.lines().skip_while(|line| !line.starts_with('|'));
    let table = table.take_while(|line| line.starts_with('|'));
    let cells =
        |line: &str| line.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect();
    table.map(cells).collect()
}

/// Starts a server with an ended command as task 1.
fn start(dir: &TestDir) -> Server {
    let server = Server::start(dir, &[]);
    let environment = json!({ "PASSWORD": "hunter2" });
    let command = json!({ "argv": ["false"], "environment": environment });
    assert_eq!(add(&server, &json!({ "command": command })), COMMAND);
    server.ask_at_socket("GET", "/v1/tasks/1/wait");
    server
}

#[test]
fn the_table_in_the_guide_is_correct() {
    let open_bench = TestDir::new();
    let dir = TestDir::new();
    let open = start(&open_bench);
    let server = start(&dir);
    let [holder, read, submit, work, admin] = [
        ("holder", "work"),
        ("read", "read"),
        ("submit", "submit"),
        ("work", "work"),
        ("admin", "admin"),
    ]
    .map(|(name, role)| new_token(&dir, name, role));
    until_status(&server, &admin, 200);
    let with = |server, headers: &str| Client::Address(server, headers.to_owned());
    // Without tokens, only leases through the socket have an owner.
    let early_holder = Client::Socket(&open);
    let holder = with(&server, &holder);
    let page = "Origin: https://evil.example\r\n";
    let columns = [
        ("You, no token made yet", vec![with(&open, "")]),
        ("Others", vec![with(&server, "")]),
        ("`read`", vec![with(&server, &read)]),
        ("`submit`", vec![with(&server, &submit)]),
        ("`work`", vec![with(&server, &work)]),
        ("`admin`, socket", vec![with(&server, &admin), Client::Socket(&server)]),
        ("Web pages", vec![with(&open, page), with(&server, page)]),
    ];
    let rows = rows();
    let titles: Vec<_> = columns.iter().map(|(title, _)| *title).collect();
    assert_eq!(rows[0][1..], titles);
    assert_eq!(rows.len(), 2 + 8, "{rows:?}");
    for row in &rows[2..] {
        for ((title, clients), cell) in columns.iter().zip(&row[1..]) {
            assert!(["yes", "no"].contains(&&**cell), "{cell}");
            for client in clients {
                let holder =
                    if std::ptr::eq(client.server(), &open) { &early_holder } else { &holder };
                assert_eq!(try_row(&row[0], client, holder), cell == "yes", "{}: {title}", row[0]);
            }
        }
    }
}
