//! `tripod map --on`, against the real engines that `xtask/engines` starts.
//!
//! Slurm and Kubernetes take long to come up, so their tests are ignored, and
//! `cargo xtask verify fleet` runs them.

use std::path::Path;

use tripod_testing::is_installed;

use crate::harness::{TestDir, can_be_another_user, hog, stderr, stdout};

mod exec;
mod kubernetes;
mod slurm;
mod ssh;
mod untrusted;

/// What every script has. It ends when no worker, command, job or pod is left.
const PRELUDE: &str = r#"
    await() { local end=$((SECONDS + 150)); until eval "$1"; do ((SECONDS < end)) || { echo "in vain: $1"; exit 1; }; sleep 0.05; done; }
    own() { for pid in $(pgrep -f "$1"); do [ "$FLEET_DIR" ] || grep -qsaF "$XDG_DATA_HOME" /proc/$pid/environ && echo $pid; done; }
    workers() { own '^[^ ]*tripod worker'; }
    count() { ls $1 2> /dev/null | wc -l; }
    jobs_left() { :; }
    # Runs in the background, and still heeds SIGINT.
    start() { env --default-signal "$@" & client=$!; }
    finish() { await '[ -z "$(workers; own "^sleep 1000"; jobs_left)" ]'; find . -name '.tripod-*' ! -path './.tripod/*'; }
    trap finish EXIT
"#;

/// Compares 2,000 commands on `$ON` with a local run, and counts the workers that took part.
const SAME_OUTPUT: &str = r#"
    names() { printf '%s\0' 'a b' "it's" '$(no)' $'two\nlines' $'\xff\xfe' -n é; seq 8 ${COUNT:-2000} | tr '\n' '\0'; }
    command='printf "%s\0\377\n" {}; [ {#} != 9 ] || head -c 300000 $DATA'; export DATA=/bin/bash
    names | tripod map -q0k "$command" > here
    names | tripod map -q0k --joblog jobs --env DATA $ON $PLACE "[ {#} -gt 7 ] || $MEET; $command" > there
    cmp here there; cut -f 2 jobs | tail -n +2 | sort -u | wc -l
"#;

/// Makes the first commands of [`SAME_OUTPUT`] wait until three workers have come.
const MEET: &str = r#"
    MEET="until [ \$(grep -c '\"arrived\"' $PWD/.tripod/runs/2/events.jsonl) -ge 3 ]; do sleep 0.1; done"
"#;

/// Kills carriers, workers and the client at random, and resumes. A command fails if it meets
/// itself.
const CHAOS: &str = r#"
    RANDOM=1; end=$((SECONDS + ${TRIPOD_CHAOS_SECONDS:-4})); mkdir locks; seq $((40 * ${TRIPOD_CHAOS_SECONDS:-4})) > all
    command='flock -n locks/{} sleep 0.1 || echo twice {} >> doubled; echo {}'
    pick() { set -- $1; (($#)) && shift $((RANDOM % $#)) && echo $1; }
    while ((SECONDS < end)); do
        start tripod map -qk --resume --rerun --silence 2s $ON "$command" :::: all > /dev/null 2>> said
        sleep 0.$((RANDOM % 6 + 4)); kill -9 $(pick "$(workers) $(own "$CARRIER")") 2> /dev/null
        sleep 0.$((RANDOM % 9 + 1)); kill -9 $(pick "$client $(pgrep -P $client)") 2> /dev/null; wait $client 2> /dev/null
    done
    tripod map -qk --resume --rerun --silence 2s $ON "$command" :::: all 2>> said | cmp - all || tail said; cat doubled 2> /dev/null
    # No command has started after its result was logged.
    jq -rn 'foreach inputs as $it ({}; if $it.is_final then .["\($it.number)"] = 1 else . end;
        select($it.type == "started" and .["\($it.number)"]) | "again \($it.number)")' .tripod/runs/*/events.jsonl
"#;

/// Runs a script of bash within `engine`, and compares its output. An engine needs root, so without
/// that nothing runs.
#[track_caller]
pub(crate) fn check(engine: Option<&str>, script: &str, expected: &str) {
    if !is_installed("pgrep") || !is_installed("jq") {
        return;
    }
    if engine.is_some() && !can_be_another_user() {
        return;
    }
    let dir = TestDir::new();
    let mut command = dir.program("timeout");
    command.args(["--kill-after=5", "900"]);
    command.args(
        engine.map(|name| {
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../xtask/engines").join(name)
        }),
    );
    let programs = Path::new(env!("CARGO_BIN_EXE_tripod")).parent().unwrap();
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap());
    command
        .env("PATH", path)
        .env("HOG", hog())
        .env("XDG_CACHE_HOME", dir.home())
        .env("PARALLEL_HOME", dir.home());
    // Files, since a process that is left would hold a pipe open.
    let [out, err] = ["out", "err"].map(|name| dir.home().join(name));
    command
        .stdout(std::fs::File::create(&out).unwrap())
        .stderr(std::fs::File::create(&err).unwrap());
    let status = command.args(["bash", "-c", &format!("{PRELUDE}\n{script}")]).status().unwrap();
    let output = std::process::Output {
        status,
        stdout: std::fs::read(out).unwrap(),
        stderr: std::fs::read(err).unwrap(),
    };
    assert_eq!(stdout(&output), expected, "{}", stderr(&output));
}
