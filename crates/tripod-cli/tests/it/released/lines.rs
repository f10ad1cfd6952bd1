//! Command lines as scripts have them.

use std::fs;

use crate::harness::server::Server;
use crate::harness::{TestDir, run_on, stderr, stdout};
use crate::seal::shell;

/// Every option of the release, with a value that it took; short ones have a line of their own.
const OPTIONS: &str = "
    map --arg-file f --null --dry-run --json --resume --log d --mem 1G --task-mem 1G --jobs 3 --timeout 90s
    map --resume-failed --no-log --retries 3 --priority emergency --keep-order --fail-fast --no-learn
    map --progress lines --quiet --metrics-addr 127.0.0.1:0
    map --no-keep-order --no-fail-fast --no-no-learn --no-quiet --progress bar
    map -a f -0 -j 3 -k -q
    run --only x --dry-run --json --resume --log d --mem 1G --task-mem 1G --jobs 3 --timeout 5m
    run --resume-failed --no-log --retries 3 --priority low --keep-order --fail-fast --no-learn
    run --progress auto --quiet --metrics-addr 127.0.0.1:0
    run --no-keep-order --no-fail-fast --no-no-learn --no-quiet --progress none
    run -j 3 -k -q
    report --output f --json
    report -o f
    why --run 1 --task 1 --json --server http://127.0.0.1:1 --token-file f
    replay --workers 3 --load 0.7 --stress --json
    replay -w 3
    config --show-origin --json
    serve --listen 127.0.0.1:0 --socket s --tls-cert f --tls-key f --mem 1G --jobs 3 --log-format json
    serve -j 3 --allow-insecure --log-format text
    token add --role read,submit,work,admin
    queue check --json
    queue repair --truncate
    seal --recipient f --sign --output o --keys f --password-file f
    seal -r f -o o
    open --from f --output o --keys f --password-file f
    open -o o
    key generate --password --keys f --password-file f
    key show --json --keys f --password-file f
    key rotate --keys f --password-file f
    key export --export-password-file f --keys f --password-file f
    key import --export-password-file f --keys f --password-file f
    add --directory d --env A=b --memory 1G --split-output --wait --json --server http://127.0.0.1:1
    add --json-payload 1 --queue q --kind k --priority high --delay 1h --attempts 3 --timeout 1h --token-file f
    add --at 2026-12-17T09:30:00Z --after 1 --key k --unique x --label a=b
    ls --queue q --state blocked,queued,running,stopping,succeeded,dead,cancelled --kind k --label a=b
    ls --since 2026-12-17T09:30:00Z --limit 3 --json --server http://127.0.0.1:1 --token-file f
    ls -n 3 --since 2h
    show --json --server http://127.0.0.1:1 --token-file f
    log --follow --server http://127.0.0.1:1 --token-file f
    log -f
    wait --json --server http://127.0.0.1:1 --token-file f
    cancel --queue q --state queued --kind k --label a=b --since 2h --yes --json --token-file f
    cancel -y --server http://127.0.0.1:1
    retry --queue q --state dead --kind k --label a=b --since 2h --yes --json --token-file f
    retry -y --server http://127.0.0.1:1
    pause --json --server http://127.0.0.1:1 --token-file f
    resume --json --server http://127.0.0.1:1 --token-file f
    queues --add x --json --server http://127.0.0.1:1 --token-file f
    top --json --server http://127.0.0.1:1 --token-file f
";

#[test]
fn each_option_is_known() {
    let dir = TestDir::new();
    for line in OPTIONS.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let mut words = line.split(' ');
        let mut command = dir.tripod(words.next().unwrap());
        // The last one ends the command, if there was no mistake before it.
        command.args(words).arg("--help");
        let output = run_on(command, b"");
        assert_eq!(output.status.code(), Some(0), "{line}: {}", stderr(&output));
    }
}

/// A folder with tasks.
const TASKS: &str = r#"
[task.count]
command = ["sh", "-c", "echo \"$A $1\"", "sh", "{}"]
after = ["fetch"]
env = { A = "count" }
priority = "high"
memory = "10M"

[task.fetch]
command = "pwd | grep -o /d$"
directory = "d"
timeout = "1m"
retries = 1

[task.bad]
command = "exit 3"

[task.never]
command = "echo never"
after = "bad"
"#;

// Lines after `$ `, what they print, and their exit code in brackets if it is not 0.

const MAP: &str = r#"
$ printf 'a\nb c\n' | tripod map -k 'echo "<"{}">"'
<a>
<b c>
$ printf 'a\0b\nc' | tripod map -0k printf '%s;'; echo
a;b
c;
$ tripod map 'echo {} {.} {/} {//} {#}' ::: d/e.tar.gz
d/e.tar.gz d/e.tar e.tar.gz d 1
$ tripod map printf '%s|' 'two words' '$HOME' {} ::: x; echo
two words|$HOME|x|
$ tripod map 'echo \{} {}' ::: x
{} x
$ tripod map --dry-run 'gzip -9 {}' ::: 'a b'
gzip -9 'a b'
$ tripod map 'echo ${TRIPOD_TASK#*-}; : {}' ::: x
1-1
$ tripod map 'exit {}' ::: 0 3
[1]
$ tripod map -kj1 --fail-fast 'echo {}; [ {} != 1 ]' ::: 1 2 3 4 5 6 7 8 9 | head -1
1
$ tripod map --retries 1 'echo {} >> tries; [ $(wc -l < tries) = 2 ]' ::: 1
$ tripod map --json --no-log --timeout 1ms 'cat /dev/zero; : {}' ::: 1 | grep -c timed_out
1
$ tripod map --log log 'echo {}; echo no >&2' ::: 1; ls log log/output | sort | xargs
1
1.stderr 1.stdout events.jsonl joblog.tsv lock log/output: log: output
$ tripod map --log log --resume 'echo {}; echo no >&2' ::: 1 2
1
2
$ TRIPOD_KEEP_ORDER=true TRIPOD_JOBS=1 tripod map echo ::: 2 1
2
1
$ TRIPOD_JOBS=none tripod map echo ::: 2 1
[2]
$ echo 'jobs = 7' > tripod.toml; tripod config | grep ^jobs
jobs = 7
"#;

const RUN: &str = r#"
$ tripod run --log log tasks.toml
/d
count {}
[1]
$ tripod run tasks.toml --only fetch
/d
$ echo '{"name": "a", "command": "echo a", "after": []}' | tripod run -
a
$ echo '{"name": "a", "command": "echo a", "after": ["b"]}' | tripod run -
[2]
$ tripod why bad --run log | grep -o '^bad failed'
bad failed
$ tripod why --run log > /dev/null
$ tripod report log; tripod report log -o page; cmp page log/report.html
log/report.html
page
$ tripod replay log --workers 2 --load 0.7 --json | grep -c '"type":"replay"'
1
$ tripod report none
[1]
$ for s in bash elvish fish powershell zsh; do tripod completions $s | grep -cm1 tripod; done | xargs
1 1 1 1 1
"#;

const SEAL: &str = r#"
$ tripod key generate; tripod key show > me.pub; grep -c ^tripod_ me.pub
2
$ echo secret | tripod seal -r me.pub --sign | tripod open --from me.pub
secret
$ export TRIPOD_KEYS=other; tripod key generate; echo x | tripod seal -o sealed; tripod open sealed
x
$ tripod open sealed
[2]
$ head -c 1250 sealed | tripod open --keys other
[1]
$ tripod key generate --keys other
[2]
$ tripod key rotate --keys other; tripod key show --keys other | grep -c _recipient1_
1
$ tripod key import other 2> /dev/null; tripod open sealed
x
"#;

const SERVER: &str = r#"
$ tripod add -- sh -c 'echo "$1"' sh hello; tripod wait 1; tripod log 1
1
hello
$ tripod add --wait --env A=1 --directory / --split-output 'pwd; echo $A; echo no >&2; exit 3' > log
[1]
$ tripod log 2 2> errors; cat errors
/
1
no
$ tripod queues --add mail > log; echo '{"to": 1.0}' > letter
$ tripod add --queue mail --kind a --json-payload @letter --label team=a --unique u --delay 1h
3
$ tripod add --queue mail --kind a --json-payload @letter --unique u
3
$ tripod add --queue mail --json-payload 7 --after 3 --priority low --attempts 2
4
$ tripod ls --queue mail --label team=a --since 1h --json -n 5 | grep -o '"id":[0-9]*'
"id":3
$ tripod show 3 --json | grep -o '{"to": 1.0}'; tripod why --task 4 > log
{"to": 1.0}
$ tripod show 99
[1]
$ tripod pause mail --json | grep -o '"is_paused":[a-z]*'
"is_paused":true
$ tripod resume mail --json | grep -o '"is_paused":[a-z]*'
"is_paused":false
$ tripod cancel --queue mail --yes > log; tripod retry 3 > log; tripod ls --state cancelled --json | wc -l
1
$ tripod ls --state nonsense
[2]
$ TRIPOD_URL=unix:none tripod ls
[3]
$ tripod add --queue none --json-payload 1
[1]
$ tripod token add tasks ci --role submit,read > token; tripod token ls tasks | grep -o ci
ci
$ tripod token rm tasks ci > log; tripod token ls tasks | grep ci
[1]
$ tripod queue repair --truncate tasks
[2]
"#;

/// Runs each line of a transcript in `sh`, one after the other in the same folder.
#[track_caller]
fn check(dir: &TestDir, transcript: &str) {
    for exchange in transcript.split("\n$ ").skip(1) {
        let (line, expected) = exchange.split_once('\n').unwrap_or((exchange, ""));
        let output = shell(dir, &format!("export TRIPOD_URL=unix:socket; {line}"));
        let mut found = stdout(&output);
        if let Some(code @ 1..) = output.status.code() {
            found += &format!("[{code}]\n");
        }
        assert_eq!(found.trim_end(), expected.trim_end(), "{line}: {}", stderr(&output));
    }
}

#[test]
fn commands_run_for_arguments() {
    check(&TestDir::new(), MAP);
}

#[test]
fn tasks_run_in_their_order_and_runs_are_looked_into() {
    let dir = TestDir::new();
    fs::write(dir.path().join("tasks.toml"), TASKS).unwrap();
    fs::create_dir(dir.path().join("d")).unwrap();
    check(&dir, RUN);
}

#[test]
fn files_are_sealed_and_opened() {
    check(&TestDir::new(), SEAL);
}

#[test]
fn tasks_of_a_server_are_added_and_looked_at() {
    let dir = TestDir::new();
    let _server = Server::start(&dir, &[]);
    check(&dir, SERVER);
}
