//! No verb writes to a file that it reads.

use std::fs;

use crate::harness::{TestDir, stderr, stdout};
use crate::seal::shell;

fn bench_after(script: &str) -> TestDir {
    let dir = TestDir::new();
    let output = shell(&dir, &format!("set -e; umask 077; {script}"));
    assert!(output.status.success(), "{}", stderr(&output));
    dir
}

/// Each of `lines` has a file, and the words after `tripod` that would change it.
fn assert_refused(dir: &TestDir, lines: &str) {
    for line in lines.lines() {
        let (file, words) = line.trim().split_once(": ").unwrap();
        let read = || fs::read(dir.path().join(file)).unwrap();
        let before = read();
        let output = shell(dir, &format!("tripod {words}"));
        assert!(stderr(&output).contains("would overwrite"), "{words}: {}", stderr(&output));
        assert!(!output.status.success() && read() == before, "{words}");
    }
}

#[test]
fn keys_passwords_and_the_input_of_seal_are_kept() {
    let dir = bench_after(
        "tripod key generate; ln -s $XDG_CONFIG_HOME/tripod/keys keys; cp keys spare; tripod key show > pub
         echo x > data; ln data hard; ln -s data soft; echo y > word; tripod seal data -o sealed",
    );
    assert_refused(
        &dir,
        "keys: seal keys -o keys
         keys: seal -r pub data >> keys
         keys: open --keys spare sealed >> keys
         keys: key show >> keys
         keys: key export --password-file word /dev/stdout >> keys
         spare: seal data -o spare
         spare: map --joblog spare true ::: 1
         keys: seal -o keys --force -- echo x
         data: seal data -o data
         sealed: open sealed -o sealed
         spare: seal spare -o spare
         data: seal data -o hard
         data: seal -o soft < data
         sealed: open sealed -o /dev/fd/3 3>> sealed
         word: open --password-file word sealed -o word
         pub: seal -r pub data -o pub",
    );
}

#[test]
fn the_inputs_of_a_batch_are_kept() {
    let dir = bench_after(
        r#"echo a > list; echo list > names; echo b > in.csv; echo : > hosts; echo A=1 > env; echo jobs=1 > tripod.toml; echo -k > profile
         printf 'dotenv = "env"\n[task.env]\ncommand = "true"\ninputs = ["list"]' > tasks.toml"#,
    );
    assert_refused(
        &dir,
        "list: map --joblog list true < list
         list: map -a list true >> list
         list: map --joblog +list true ::: list
         list: map --results {} true ::: list
         list: map --results {.} true ::: list.x list
         in.csv: map --results {}.csv wc {}.csv ::: in
         list: map --joblog list -a names wc
         tripod.toml: map --joblog tripod.toml true ::: 1
         tripod.toml: config >> tripod.toml
         tasks.toml: run --joblog tasks.toml env
         tasks.toml: run >> tasks.toml
         env: run --results {} env
         list: run --joblog list env
         list: xargs true < list >> list
         list: parallel --joblog list true :::: list
         list: parallel --results {} cat ::: list
         list: parallel --template list={} --cleanup true ::: list
         in.csv: parallel --results in.csv true < in.csv
         hosts: parallel --slf hosts --joblog hosts true ::: 1
         profile: parallel -J ./profile --joblog profile true ::: 1",
    );
}

#[test]
fn logs_tokens_and_the_data_of_a_server_are_kept() {
    let dir = bench_after(
        "tripod map --log run echo ::: 1; tripod token add data ci --role read > token; : > data/log.lock",
    );
    assert_refused(
        &dir,
        "run/events.jsonl: report run -o run/events.jsonl
         run/output/1.stdout: report run -o run/output/1.stdout
         run/events.jsonl: why --run run >> run/events.jsonl
         run/events.jsonl: replay run >> run/events.jsonl
         run/events.jsonl: map --log run --resume --joblog run/events.jsonl echo ::: 1
         data/tokens.json: token ls data >> data/tokens.json
         data/tokens.json: data backup --directory data - >> data/tokens.json
         data/tokens.json: data backup --server unix:none data/tokens.json
         token: data backup --server unix:none --token-file token token
         token: ls --server unix:none --token-file token >> token
         token: add --server unix:none --json-payload @token >> token",
    );
}

#[test]
fn devices_and_earlier_outputs_can_be_written() {
    let dir = bench_after(
        "tripod map --joblog /dev/null -a /dev/null true > /dev/null
         tripod config > tripod.toml
         for verb in map parallel map; do
             tripod $verb --results {} echo ::: result
             tripod $verb --joblog jobs echo ::: jobs out > out
         done",
    );
    assert_eq!(stdout(&shell(&dir, "sort result out")), "jobs\nout\nresult\n");
}
