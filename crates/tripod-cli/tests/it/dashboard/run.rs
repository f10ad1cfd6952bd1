//! The page of a run of `tripod map`.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use super::looks::inspect;
use crate::browser::Browser;
use crate::harness::{TestDir, send, wait};

const ENDED: &str = "The run has ended with exit code 1";

/// Sets `waitsWith` to the token of the last request for the end that the run has accepted.
const NOTE_WAITS: &str = "const plain = fetch;
    window.fetch = async (url, options) => {
        const response = await plain(url, options);
        if (response.ok && response.url.endsWith('/end')) window.waitsWith = options.headers['x-tripod-token'];
        return response;
    };";

/// Three commands: the first fails, and the second lasts until [`finish`](Self::finish).
struct Run {
    child: Child,
    release: File,
    origin: String,
    token: String,
}

impl Run {
    fn start(dir: &TestDir) -> Self {
        let fifo = dir.fifo();
        let mut run =
            dir.map(&["--metrics-addr", "127.0.0.1:0", "-k", "-j1", "cat {}", ":::", "<b>secret"]);
        let mut child = run.arg(&fifo).arg("/dev/null").stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
        let link = lines
            .find_map(|line| Some(line.strip_prefix("tripod: dashboard at ")?.to_owned()))
            .unwrap();
        std::thread::spawn(move || lines.count());
        let (origin, token) = link.split_once("/#token=").unwrap();
        let release = File::options().write(true).open(&fifo).unwrap();
        Self { child, release, origin: origin.to_owned(), token: token.to_owned() }
    }

    fn open_link(&self, browser: &mut Browser) {
        browser.open(&self.origin, &format!("/#token={}", self.token));
        browser.until("document.querySelector('pre').innerText.includes('<b>secret') && location.hash === '#/'");
    }

    fn until_waiting(&self, browser: &mut Browser) {
        browser.until(&format!("window.waitsWith === {}", json!(self.token)));
    }

    fn finish(self) {
        drop(self.release);
        assert_eq!(wait(self.child).status.code(), Some(1));
    }
}

#[test]
fn a_run_shows_its_commands_to_its_owner_and_leaves_its_last_state() {
    let dir = TestDir::new();
    let Some(mut browser) = Browser::start() else { return };
    let run = Run::start(&dir);
    browser.prepare(NOTE_WAITS);
    browser.open(&run.origin, "/#token=guessed");
    for text in [
        "not the run whose link you have opened",
        "1 of 3",
        "All done in",
        "the limit is 1 at once",
        "open the link that the run has printed",
    ] {
        browser.until_text(text);
    }
    let seen = browser.evaluate("fetch('v1/run').then((answer) => answer.json())");
    assert_eq!(seen["workload"]["running"][0]["label"], "");
    assert!(!seen.to_string().contains("secret"), "{seen}");

    run.open_link(&mut browser);
    // The browser has logged the refusal of the guessed token.
    browser.forgive_only(&["status of 403", "/v1/run/end"]);
    browser.until_text("/fifo");
    inspect(&mut browser, "run");
    browser.assert_faultless();

    // From here, the page asks nothing until the run is gone, as if it were busy.
    browser.click("button", "Pause");
    run.until_waiting(&mut browser);
    run.finish();
    browser.until_text("1 of 3");
    browser.click("button", "Go on");
    for text in [ENDED, "3 of 3", "<b>secret"] {
        browser.until_text(text);
    }
}

#[test]
fn an_answer_that_was_on_its_way_does_not_change_a_paused_page() {
    let dir = TestDir::new();
    let Some(mut browser) = Browser::start() else { return };
    let run = Run::start(&dir);
    run.open_link(&mut browser);
    browser.evaluate(
        "const direct = fetch;
        window.fetch = async (url, options) => {
            const response = await direct(url, options);
            if (!response.url.endsWith('/run')) return response;
            const later = JSON.stringify({ ...await response.json(), done: 2 });
            response.text = () => new Promise((done) => window.deliver = () => done(later));
            return response;
        };",
    );
    browser.until("'deliver' in window");
    browser.click("button", "Pause");
    // The charts may still get their first data.
    let figures = "document.querySelector('.figures').innerText";
    let shown = browser.evaluate(figures);
    browser.evaluate("deliver()");
    browser.evaluate("new Promise(requestAnimationFrame)");
    assert_eq!(browser.evaluate(figures), shown, "the paused page has changed");
    run.finish();
}

#[test]
#[ignore = "slow"]
fn the_wait_for_the_end_counts_among_the_streams_of_visible_windows() {
    let dir = TestDir::new();
    let Some(mut browser) = Browser::start() else { return };
    let run = Run::start(&dir);
    // With a stream for each, the browser would have no connection left for a request.
    let [first, ..] = [(); 5].map(|()| {
        let window = browser.new_window();
        run.open_link(&mut browser);
        window
    });
    browser.drive(&first);
    browser.until_text("Other windows use");
    assert_eq!(browser.evaluate("fetch('v1/run').then((answer) => answer.status)"), 200);
    run.finish();
    browser.until_text(ENDED);
}

#[test]
#[ignore = "slow"]
fn hidden_tabs_wait_for_the_end_on_one_connection() {
    let dir = TestDir::new();
    let Some(mut browser) = Browser::start() else { return };
    let run = Run::start(&dir);
    // One more than the browser has connections.
    let tabs = [(); 7].map(|()| {
        let tab = browser.new_tab();
        browser.prepare(NOTE_WAITS);
        run.open_link(&mut browser);
        tab
    });
    browser.new_tab();
    browser.drive(&tabs[0]);
    browser.send("Page.navigate", json!({ "url": "about:blank" }));
    browser.drive(&tabs[1]);
    run.until_waiting(&mut browser);
    run.finish();
    for tab in &tabs[1..] {
        browser.drive(tab);
        browser.send("Page.bringToFront", json!({}));
        browser.until_text(ENDED);
    }
}

#[test]
#[ignore = "slow"]
fn the_wait_for_the_end_outlasts_a_lost_connection_and_a_failing_proxy() {
    let dir = TestDir::new();
    let Some(mut browser) = Browser::start() else { return };
    let run = Run::start(&dir);
    browser.prepare(NOTE_WAITS);
    browser.prepare(
        "const noting = fetch, faults = [() => Promise.reject(new TypeError()), () => new Response('', { status: 502 })];
        window.fetch = (url, options) => (String(url).endsWith('/end') && faults.shift() || noting)(url, options);",
    );
    run.open_link(&mut browser);
    browser.click("button", "Pause");
    run.until_waiting(&mut browser);
    run.finish();
    browser.click("button", "Go on");
    browser.until_text(ENDED);
}

#[test]
fn a_client_with_the_token_gets_the_last_state_also_after_a_signal() {
    for (signal, exit_code) in [(None, 1), (Some("-TERM"), 143)] {
        let dir = TestDir::new();
        let run = Run::start(&dir);
        let [body, _] = [(&*run.token, "200"), ("guessed", "403")].map(|(token, status)| {
            let mut stream =
                TcpStream::connect(run.origin.strip_prefix("http://").unwrap()).unwrap();
            write!(stream, "GET /v1/run/end HTTP/1.0\r\nX-Tripod-Token: {token}\r\n\r\n").unwrap();
            let mut answer = BufReader::new(stream);
            let mut head = answer.by_ref().lines().map(Result::unwrap);
            assert_eq!(head.next().unwrap().split(' ').nth(1), Some(status));
            head.find(String::is_empty).unwrap();
            answer
        });
        match signal {
            Some(signal) => send(signal, run.child.id()),
            None => drop(run.release),
        }
        wait(run.child);
        let last: Value = serde_json::from_reader(body).unwrap();
        assert_eq!(last["exit_code"], exit_code);
        let unfinished = u64::from(signal.is_some());
        assert_eq!(json!([last["failed"], last["unfinished"]]), json!([1, unfinished]));
        let summary = last["summary"].as_str().unwrap();
        assert_eq!(summary.contains("1 failed, 1 unfinished"), signal.is_some(), "{summary}");
        assert!(last["failures"].to_string().contains("<b>secret"), "{last}");
    }
}
