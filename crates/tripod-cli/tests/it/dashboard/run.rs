//! The page of a run of `tripod map`.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use super::looks::inspect;
use crate::browser::Browser;
use crate::harness::{Bench, wait};

#[test]
fn a_run_shows_its_commands_to_its_owner_and_leaves_its_last_state() {
    let bench = Bench::new();
    let Some(mut browser) = Browser::start() else { return };
    let fifo = bench.fifo();
    let release = std::fs::File::options().read(true).write(true).open(&fifo).unwrap();
    let mut run =
        bench.map(&["--metrics-addr", "127.0.0.1:0", "-k", "-j1", "cat {}", ":::", "<b>secret"]);
    let mut run = run.arg(&fifo).arg("/dev/null").stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(run.stderr.take().unwrap()).lines().map(Result::unwrap);
    let link = lines
        .find_map(|line| Some(line.strip_prefix("tripod: dashboard at ")?.to_owned()))
        .unwrap();
    std::thread::spawn(move || lines.count());
    let (origin, signed) = link.split_at(link.find("/#").unwrap());

    browser.open(origin, "/#token=guessed");
    for text in [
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

    browser.open(origin, signed);
    browser.until(
        "document.querySelector('pre').innerText.includes('<b>secret') && location.hash === '#/'",
    );
    browser.until_text(fifo.file_name().unwrap().to_str().unwrap());
    inspect(&mut browser, "run");
    browser.assert_faultless();
    drop(release);
    assert_eq!(wait(run).status.code(), Some(1));
    browser.until_text("The run has ended with exit code 1");
    browser.until_text("3 of 3");
}
