//! Drives a headless Chromium by its debugging protocol.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;
use tripod_testing::skip;

/// How long a page may take to show something, in milliseconds.
const PATIENCE_MS: u32 = 60_000;

/// The browser gets its commands by descriptor 3 and answers by 4.
const WITH_PIPES: &str = r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null"#;

/// Clicks an element. The page learns of a new address by an event, and draws with the frame after
/// that.
const CLICK: &str = "(node) => {
    const before = location.hash;
    node.click();
    window.drawn = new Promise((done) => {
        const draw = () => (document.hidden ? setTimeout : requestAnimationFrame)(() => done());
        if (location.hash === before) draw();
        else addEventListener('hashchange', draw, { once: true });
    });
    return true;
}";

/// A page, as the protocol names it.
#[derive(Clone, Debug)]
pub(crate) struct Tab(String);

/// A browser, and the page that it drives.
pub(crate) struct Browser {
    child: Child,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
    last_id: u64,
    session: Option<String>,
    /// Errors on the console, violations of the page's policy, and requests to other servers.
    faults: Vec<String>,
    origin: String,
    _profile: TempDir,
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _killed = self.child.kill();
        let _status = self.child.wait();
    }
}

impl Browser {
    /// Starts the browser in `TRIPOD_BROWSER`, or Chromium; `None` if there is none.
    pub(crate) fn start() -> Option<Self> {
        let program = std::env::var_os("TRIPOD_BROWSER").unwrap_or_else(|| "chromium".into());
        let found = Command::new(&program).arg("--version").output();
        if found.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            skip("a browser (Debian package `chromium`, or set TRIPOD_BROWSER)");
            return None;
        }
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", WITH_PIPES]).arg(program);
        command
            .args(["--headless=new", "--remote-debugging-pipe", "--disable-gpu", "--no-first-run"])
            .args(["--disable-background-networking", "--disable-component-update"])
            .args(["--disable-sync", "--disable-quic", "--window-size=1200,900"])
            .arg(format!("--user-data-dir={}", profile.path().display()));
        // Chromium refuses to run as root with its sandbox. The page is trusted.
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        let commands = child.stdin.take().unwrap();
        let answers = child.stdout.take().unwrap();
        let mut browser = Self {
            child,
            commands,
            answers: BufReader::new(answers),
            last_id: 0,
            session: None,
            faults: Vec::new(),
            origin: String::new(),
            _profile: profile,
        };
        browser.new_tab();
        Some(browser)
    }

    /// Opens a tab in front of the others, and drives it.
    pub(crate) fn new_tab(&mut self) -> Tab {
        self.create(json!({ "url": "about:blank" }))
    }

    /// Opens a window beside the others, which stay visible, and drives it.
    pub(crate) fn new_window(&mut self) -> Tab {
        self.create(json!({ "url": "about:blank", "newWindow": true }))
    }

    /// Opens a window with a profile of its own, as somebody else has it, and drives it.
    pub(crate) fn new_profile(&mut self) -> Tab {
        let context = self.send_to_browser("Target.createBrowserContext", json!({}));
        self.create(
            json!({ "url": "about:blank", "browserContextId": context["browserContextId"] }),
        )
    }

    fn create(&mut self, target: Value) -> Tab {
        let target = self.send_to_browser("Target.createTarget", target);
        let attached = json!({ "targetId": target["targetId"], "flatten": true });
        let session = self.send_to_browser("Target.attachToTarget", attached);
        let tab = Tab(session["sessionId"].as_str().unwrap().to_owned());
        self.drive(&tab);
        for domain in ["Page", "Runtime", "Log", "Network"] {
            self.send(&format!("{domain}.enable"), json!({}));
        }
        tab
    }

    pub(crate) fn drive(&mut self, tab: &Tab) {
        self.session = Some(tab.0.clone());
    }

    /// Runs a script before those of each page that is opened from now on.
    pub(crate) fn prepare(&mut self, script: &str) {
        self.send("Page.addScriptToEvaluateOnNewDocument", json!({ "source": script }));
    }

    /// Slows the network down; 0 bytes a second is no limit.
    pub(crate) fn throttle(&mut self, bytes_per_second: u32, latency_ms: u32) {
        let line = json!({
            "offline": false, "latency": latency_ms,
            "downloadThroughput": bytes_per_second, "uploadThroughput": bytes_per_second,
        });
        self.send("Network.emulateNetworkConditions", line);
    }

    /// Opens a page of `origin`, such as `http://127.0.0.1:8747`.
    pub(crate) fn open(&mut self, origin: &str, address: &str) {
        origin.clone_into(&mut self.origin);
        self.send("Page.navigate", json!({ "url": format!("{origin}{address}") }));
    }

    /// Waits until an expression is true in the page, and returns its value.
    #[track_caller]
    pub(crate) fn until(&mut self, expression: &str) -> Value {
        let script = format!(
            "new Promise((done) => {{
                const end = Date.now() + {PATIENCE_MS};
                const look = () => {{
                    let value = null;
                    try {{ value = {expression}; }} catch {{}}
                    if (value || Date.now() > end) done(value);
                    else setTimeout(look, 20);
                }};
                look();
            }})"
        );
        let value = self.evaluate(&script);
        let page = if value == json!(true) {
            Value::Null
        } else {
            self.evaluate("document.body.innerText")
        };
        let is_true = !matches!(&value, Value::Null | Value::Bool(false));
        assert!(is_true, "the page does not come to {expression}: {page}");
        value
    }

    /// Waits until the page contains a text.
    #[track_caller]
    pub(crate) fn until_text(&mut self, text: &str) {
        self.until(&format!("document.body.innerText.includes({})", json!(text)));
    }

    /// Clicks the first element of a selector whose text begins so, once it is there. Returns when
    /// the page has drawn the effect, or the next click could hit an element of the page that this
    /// one leaves.
    #[track_caller]
    pub(crate) fn click(&mut self, selector: &str, text: &str) {
        let selector = json!(selector);
        let text = json!(text);
        let found = format!(
            "[...document.querySelectorAll({selector})].find((node) => node.innerText.startsWith({text}))"
        );
        self.until(&format!("({CLICK})({found})"));
        self.evaluate("window.drawn");
    }

    /// Clicks twice with the mouse at the place of an element. The second click comes once
    /// `has_changed` is true, and so hits whatever is there then.
    #[track_caller]
    pub(crate) fn double_click(&mut self, selector: &str, text: &str, has_changed: &str) {
        let area = self.until(&format!(
            "[...document.querySelectorAll({})].find((node) => node.innerText.startsWith({})).getBoundingClientRect().toJSON()",
            json!(selector),
            json!(text)
        ));
        let [x, y] = ["left", "top"].map(|edge| area[edge].as_f64().unwrap() + 9.0);
        for clicks in [1, 2] {
            for kind in ["mousePressed", "mouseReleased"] {
                let event =
                    json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": clicks });
                self.send("Input.dispatchMouseEvent", event);
            }
            self.until(has_changed);
        }
        // A request of the second click is sent with the next frame, and so before this one.
        self.evaluate(
            "new Promise(requestAnimationFrame).then(() => fetch('healthz')).then(() => true)",
        );
    }

    /// Types a value into a field, as if by hand, and leaves it.
    pub(crate) fn type_into(&mut self, selector: &str, value: &str) {
        let selector = json!(selector);
        let value = json!(value);
        self.until(&format!(
            "(() => {{ const field = document.querySelector({selector}); field.value = {value};
            for (const event of ['input', 'change']) field.dispatchEvent(new Event(event, {{ bubbles: true }}));
            return true; }})()"
        ));
    }

    /// Presses Escape, Tab or Enter, as a person does.
    pub(crate) fn press(&mut self, key: &str) {
        let (code, text) = match key {
            "Escape" => (27, ""),
            "Tab" => (9, ""),
            _ => (13, "\r"),
        };
        for kind in ["keyDown", "keyUp"] {
            let event =
                json!({ "type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code });
            self.send("Input.dispatchKeyEvent", event);
        }
    }

    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        let script =
            json!({ "expression": expression, "awaitPromise": true, "returnByValue": true });
        let answer = self.send("Runtime.evaluate", script);
        assert!(answer["exceptionDetails"].is_null(), "{expression}: {answer}");
        answer["result"]["value"].clone()
    }

    /// Fails if anything was wrong with the page so far.
    #[track_caller]
    pub(crate) fn assert_faultless(&self) {
        assert!(self.faults.is_empty(), "{:#?}", self.faults);
    }

    /// Forgets what was wrong, after a test has broken something.
    pub(crate) fn forgive(&mut self) {
        self.faults.clear();
    }

    /// Forgets the faults that contain all of these texts.
    pub(crate) fn forgive_only(&mut self, texts: &[&str]) {
        self.faults.retain(|fault| !texts.iter().all(|text| fault.contains(text)));
    }

    pub(crate) fn send_to_browser(&mut self, method: &str, params: Value) -> Value {
        let session = self.session.take();
        let result = self.send(method, params);
        self.session = session;
        result
    }

    /// Sends a command to the page, and returns its result.
    pub(crate) fn send(&mut self, method: &str, params: Value) -> Value {
        self.last_id += 1;
        let mut command = json!({ "id": self.last_id, "method": method, "params": params });
        if let Some(session) = &self.session {
            command["sessionId"] = json!(session);
        }
        self.commands.write_all(format!("{command}\0").as_bytes()).unwrap();
        loop {
            let mut answer = Vec::new();
            self.answers.read_until(0, &mut answer).unwrap();
            assert_eq!(answer.pop(), Some(0), "the browser has ended");
            let answer: Value = serde_json::from_slice(&answer).unwrap();
            if answer["id"] == json!(self.last_id) {
                // The page was left while a script waited, so that runs again in the next one.
                let is_left = ["navigated", "context"]
                    .iter()
                    .any(|word| answer["error"].to_string().contains(word));
                if is_left && method == "Runtime.evaluate" {
                    return self.send(method, params);
                }
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].clone();
            }
            self.note(&answer);
        }
    }

    /// Notes an event that should not happen.
    fn note(&mut self, event: &Value) {
        let params = &event["params"];
        let is_fault = match event["method"].as_str() {
            Some("Runtime.exceptionThrown") => true,
            Some("Log.entryAdded") => params["entry"]["level"] == json!("error"),
            Some("Network.requestWillBeSent") => {
                let url = params["request"]["url"].as_str().unwrap_or_default();
                // Without the name and password that an address may have.
                let host = |url: &str| Some(url.split('/').nth(2)?.rsplit('@').next()?.to_owned());
                !url.starts_with("data:") && host(url) != host(&self.origin)
            }
            _ => false,
        };
        if is_fault {
            self.faults.push(params.to_string());
        }
    }
}
