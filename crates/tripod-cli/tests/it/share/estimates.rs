//! What is learned from runs, what is forgotten, and the list of ended commands.

use serde_json::{Value, json};
use tripod_testing::is_installed;

use super::Machine;
use crate::harness::{assert_shell_session, hog, records, stdout};

/// Runs a script in which `reserved` runs a command and prints its reservation in bytes, and
/// `$hog N` takes N MiB.
fn with_reserved(script: &str) -> String {
    let function = r#"reserved() { share --json -- "$@" 2>&1 | sed -n 's/.*"reserved_bytes":\([0-9]*\).*/\1/p'; }"#;
    Machine::new().shell(&format!("{function}\nhog={}\n{script}", hog().display()))
}

/// The reservations that a script for [`with_reserved`] prints, in MiB.
fn reserved_mib(script: &str) -> Vec<u64> {
    let printed = with_reserved(script);
    printed.lines().map(|line| line.parse::<u64>().expect(&printed) >> 20).collect()
}

#[test]
fn estimates_carry_over_to_other_worktrees_and_arguments_until_they_are_forgotten() {
    if !is_installed("git") {
        return;
    }
    // Runs a command, and says whether its reservation fits an earlier run that took 30 MiB.
    let start = r#"
        estimate() {
            mib=$(( $(reserved "$@") >> 20 ))
            if [ $mib -ge 30 ] && [ $mib -lt 45 ]; then echo about 30 MiB; else echo not learned; fi
        }"#;
    assert_shell_session!(|script| with_reserved(&format!("{start}\n{script}")), @r"
    $ git init -q one
    $ cd one
    $ git -c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -qm a --allow-empty
    $ git worktree add -q --detach ../two
    $ estimate $hog 30
    not learned

    # In another worktree, with other arguments and with the same.
    $ cd ../two
    $ estimate $hog 1
    about 30 MiB
    $ estimate $hog 30
    about 30 MiB

    # Forgetting another command changes nothing.
    $ share forget -- other 2> /dev/null
    $ estimate $hog 2
    about 30 MiB

    # Forgetting this one holds for both worktrees.
    $ share forget -- $hog 2> /dev/null
    $ cd ../one
    $ estimate $hog 30
    not learned

    # What that run has taught goes with all the rest.
    $ share forget --all 2> /dev/null
    $ estimate $hog 30
    not learned
    ");
}

#[test]
fn a_large_run_fades_even_after_trivial_ones() {
    let found = reserved_mib(
        "for mib in 70 1 1 1 1 1 1 1 1 1; do MIB=$mib reserved sh -c \"$hog \\$MIB\"; done",
    );
    assert!(found[1..9].iter().all(|mib| (70..90).contains(mib)) && found[9] < 20, "{found:?}");
}

#[test]
fn a_run_that_a_signal_ends_teaches_its_size() {
    let found = reserved_mib(
        "export TRIPOD_SHARE_MEM=100M
        for mib in 20 60 1 1; do MIB=$mib reserved sh -c \"$hog \\$MIB; kill -9 \\$\\$\"; done",
    );
    assert!(
        (20..35).contains(&found[1]) && found[2..].iter().all(|mib| (60..75).contains(mib)),
        "{found:?}"
    );
}

#[test]
fn a_question_for_the_version_never_waits() {
    let machine = Machine::new();
    let _first = machine.hold("--mem 400M");
    assert_eq!(
        machine.shell("share --max-wait 0 -- $CARGO --version"),
        machine.shell("$CARGO --version")
    );
    assert!(machine.shell("share --json --max-wait 0 -- $CARGO -V").contains(r#""event":"ended""#));
}

#[test]
fn ended_commands_are_listed_with_their_waits() {
    let machine = Machine::new();
    let mut first = machine.hold("--mem 300M");
    machine.run("--mem 200M --max-wait 20ms", "true");
    first.end();
    machine.run("--mem 10M", "kill $$");
    let list = |options: &[&str]| {
        machine.dir.tripod("share").args(["ls", "--ended"]).args(options).output().unwrap()
    };
    let ended = records(&list(&["--json"]));
    let names: Vec<&str> = ended[0].as_object().unwrap().keys().map(String::as_str).collect();
    let expected = "command directory ended_unix_ms exit_code memory_peak_bytes paused_ms processor_ms ran_ms reserved_bytes signal type v waited_ms";
    assert_eq!(std::collections::BTreeSet::from_iter(names), expected.split(' ').collect());
    let row = |it: &Value| {
        json!([it["v"], it["type"], it["exit_code"], it["signal"], it["reserved_bytes"]])
    };
    assert_eq!(
        ended.iter().map(row).collect::<Vec<_>>(),
        [
            json!([1, "ended", null, null, 0]),
            json!([1, "ended", 0, null, 300 << 20]),
            json!([1, "ended", null, 15, 10 << 20])
        ]
    );
    assert!(
        ended[0]["waited_ms"].as_u64() >= Some(20)
            && ended[1]["memory_peak_bytes"].as_u64() > Some(0)
    );
    let table = stdout(&list(&[]));
    assert!(
        ["gave up", "exit 0", "signal 15", "sh -c kill $$  in /"]
            .iter()
            .all(|part| table.contains(part)),
        "{table}"
    );
}
