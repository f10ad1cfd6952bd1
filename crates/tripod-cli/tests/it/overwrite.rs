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
         data: seal -o data < /dev/null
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
fn a_file_can_still_be_sealed_and_opened_in_place() {
    let dir = bench_after("tripod key generate; echo x > data; tripod seal data -o data");
    let output = shell(&dir, "tripod open data -o data && cat data");
    assert_eq!(stdout(&output), "x\n");
    assert!(stderr(&output).contains("deprecated"), "{}", stderr(&output));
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

#[test]
fn an_empty_pipe_is_sealed_with_a_warning() {
    let output = shell(&bench_after("tripod key generate"), "false | tripod seal -o backup");
    assert!(output.status.success());
    assert_eq!(stderr(&output), "tripod: the input is empty, so backup will hold no data\n");
}

#[test]
fn an_empty_input_never_destroys_a_backup() {
    let dir = bench_after("tripod key generate; echo first | tripod seal -o backup; : > nothing");
    let said = "tripod: the input is empty, so backup will hold no data; its earlier data is in";
    for (line, copy) in [
        ("false | tripod seal --sign -o backup", "backup.kept"),
        ("false | tripod seal -o backup", "backup.kept"),
        (
            "printf 2 | tripod seal -o backup 2> /dev/null; tripod seal nothing -o backup",
            "backup.kept2, backup.kept",
        ),
    ] {
        let output = shell(&dir, line);
        assert!(output.status.success(), "{line}");
        assert_eq!(stderr(&output), format!("{said} {copy}\n"), "{line}");
    }
    let opened = shell(&dir, "for file in backup*; do echo $file: $(tripod open $file); done");
    assert_eq!(stdout(&opened), "backup:\nbackup.kept: first\nbackup.kept2: 2\n");
}

/// Pipes so many zeros into `backup`, one call after the other. Returns the files with the lengths
/// of their data, and the message of the last call.
fn after_dumps(dir: &TestDir, lengths: &str) -> (String, String) {
    let output = shell(
        dir,
        &format!(
            "set -e; for len in {lengths}; do head -c $len /dev/zero | tripod seal -o backup 2> said; done; cat said >&2
             for file in backup*; do echo $file $(tripod open $file | wc -c); done | xargs"
        ),
    );
    assert!(output.status.success(), "{}", stderr(&output));
    (stdout(&output).trim().to_owned(), stderr(&output))
}

#[test]
fn failed_dumps_leave_the_last_good_backup_and_a_bounded_number_of_copies() {
    let dir = bench_after("tripod key generate");
    assert_eq!(after_dumps(&dir, "400 300"), ("backup 300".to_owned(), String::new()));
    let said = "tripod: the input is short, so backup will hold only 20 B; its earlier data is in backup.kept\n";
    for _ in 0..2 {
        let files = "backup 20 backup.kept 300".to_owned();
        assert_eq!(after_dumps(&dir, "20"), (files, said.to_owned()));
    }
    let (files, said) = after_dumps(&dir, "200 100 50 20 10 20 10 0");
    assert!(files.starts_with("backup 0 backup.kept 300 backup.kept2 "), "{files}");
    assert_eq!([files.matches(".kept").count(), said.matches(".kept").count()], [4, 4]);
    assert_eq!(after_dumps(&dir, "300").1, "", "a good dump ends the messages");
}

#[test]
fn every_kind_of_pipe_keeps_a_copy_and_a_smaller_file_does_not() {
    let dir = bench_after("tripod key generate; seq 1000 > large; seq 10 > small; mkfifo pipe");
    for (line, files) in [
        ("cat small | tripod seal --sign - -o backup", "backup backup.kept\n"),
        ("cat small > pipe & tripod seal pipe -o backup", "backup backup.kept\n"),
        ("tripod seal small -o backup", "backup\n"),
    ] {
        let script = format!("rm -f backup*; tripod seal large -o backup; {line} && echo backup*");
        assert_eq!(stdout(&shell(&dir, &script)), files, "{line}");
    }
}

#[test]
fn the_form_in_the_help_replaces_a_backup_only_after_a_good_dump() {
    if !["bash", "tar"].into_iter().all(tripod_testing::is_installed) {
        return;
    }
    let dir = bench_after("tripod key generate; echo old | tripod seal -o photos.sealed");
    let script = r#"nightly=$(tripod seal --help | tail -n 2)
        bash -c "$nightly" || tripod open photos.sealed
        mkdir photos; bash -c "$nightly" && tripod open photos.sealed | tar t"#;
    assert_eq!(stdout(&shell(&dir, script)), "old\nphotos/\n");
}
