//! A resumed run does not succeed with missing or outdated output, and repeats nothing unasked.

use super::shell;
use crate::harness::assert_shell_session;

#[test]
fn a_success_keeps_its_output_only_if_asked_and_a_resume_fails_without_it() {
    assert_shell_session!(shell, @r#"
    $ run() { map "$@" 'echo {} >>ran; [ {} = quiet ] || expr {} + 4200' ::: $list; echo exit code $?; }
    $ list='1 quiet'; run
    4201
    exit code 0
    $ grep -rl 4201 .tripod/runs/1/output 2>/dev/null

    # New arguments run, and finished ones do not.
    $ list='1 quiet 2'; run --resume-failed
    tripod: resuming run 1: 2 done, 0 failed, 1 left
    4202
    tripod: the output of 1 finished command is missing: a run that succeeds keeps none without --resume or --log, or else the log is damaged; --rerun repeats such commands
    exit code 1
    $ run --resume --rerun
    tripod: commands run again whose output is not in the log
    tripod: resuming run 1: 2 done, 0 failed, 1 left
    4201
    4202
    exit code 0
    $ run --resume
    tripod: resuming run 1: 3 done, 0 failed, 0 left
    4201
    4202
    exit code 0
    $ xargs <ran
    1 quiet 2 1
    "#);
}

#[test]
fn the_files_of_results_take_the_place_of_the_copy_until_they_are_gone() {
    let script = "run() { map --results out/{} $1 echo ::: a 2>/dev/null; echo $? $(cat out/*a); }
        run; run --resume; rm out/a; run --resume 2>/dev/null";
    assert_eq!(shell(script), "0 a\n0 a\n1\n");
}

#[test]
fn a_changed_file_stops_the_run_until_the_user_decides() {
    assert_shell_session!(shell, @r#"
    $ run() { map --resume "$@" cat ::: a b; echo exit code $?; }
    $ echo one | tee a >b; run 2>/dev/null
    one
    one
    exit code 0
    $ echo other >b; run
    tripod: resuming run 1: 2 done, 0 failed, 0 left
    tripod: stopped: b has changed or is gone since this command ran: cat b; --rerun repeats such commands, and --ignore-file b keeps their results
    exit code 1
    $ run --ignore-file . 2>/dev/null
    one
    one
    exit code 0
    $ run --rerun
    tripod: commands run again whose files have changed, such as b
    tripod: resuming run 1: 1 done, 0 failed, 1 left
    one
    other
    exit code 0
    "#);
}

/// Runs `line` with `--resume`, makes the `change`, and returns the codes of two more runs.
fn codes_after(line: &str, change: &str) -> String {
    shell(&format!(
        "mkdir -p d/sub out/sub; echo 1 | tee f conf $'\\xff' d/sub/x >d/y; ln -s ../f d/link
        echo 'task.a.command = \"cat conf\"' >tasks.toml; sleep 0.02
        run() {{ tripod {line} >/dev/null 2>&1; printf $?; }}; run >/dev/null; {change}; run; run"
    ))
}

#[test]
fn changes_to_any_input_are_noticed() {
    for (line, change) in [
        ("map --resume cat ::: f", "rm f"),
        ("map --resume cat ::: $'\\xff'", "echo 22 >$'\\xff'"),
        ("map --resume cat conf ::: f", "echo 22 >conf"),
        ("map --resume 'cp {} {}.out' ::: f", "rm f.out"),
        ("map --resume ls ::: d", ": >d/new"),
        ("map --resume ls ::: d", "mv d old; mv out d"),
        ("map --resume grep -r 1 ::: d", "echo 2 >d/sub/x; touch -r d/y d/sub/x"),
        ("map --resume grep -R 1 ::: d", "echo 22 >f"),
        ("map --resume grep -r {} d ::: 1", "rm d/sub/x"),
        ("map --resume 'cat {}/y >{}/copy' ::: d", "echo 2 >d/y"),
        ("map --resume -n1 --wd {} 'ls #{}' ::: d", ": >d/new"),
        ("run --resume a", "echo 22 >conf"),
        ("map --resume 'cat {}*f' ::: con", "echo 22 >conf"),
        ("map --resume 'cat {}*f' ::: con", ": >con2f"),
        ("map --resume 'ls d/* #{}' ::: 1", "rm d/y"),
        ("map --resume 'cat ${PWD:?}/${UNSET:-d}/{}' ::: y", "echo 22 >d/y"),
        ("map --resume 'cat d/{y..y} #{}' ::: 1", "echo 22 >d/y"),
        ("map --resume 'sh -c \"cat conf\" #{}' ::: 1", "echo 22 >conf"),
        ("map --resume 'ls d/{y,link} #{}; :' ::: 1", "echo 22 >d/y"),
        ("map --resume 'grep -fconf $PWD/f #{}' ::: 1", "echo 22 >conf"),
        ("map --resume 'grep -fconf $PWD/f #{}' ::: 1", "echo 22 >f"),
    ] {
        assert_eq!(codes_after(line, change), "11", "{line}, {change}");
    }
}

#[test]
fn changes_by_the_run_itself_or_elsewhere_are_harmless() {
    for (line, change) in [
        ("map --resume sed -i s/1/one/ ::: f conf", ":"),
        ("map --resume rm ::: f", ":"),
        ("map --resume touch ::: empty", "touch -d 2001-01-01 empty"),
        ("map --resume -j1 'echo {} | tee -a conf' ::: a b", ":"),
        ("map --resume -j1 cp {} out ::: f conf", ": >out/notes"),
        ("map --resume -j1 'cd out/sub; cp ../../{} .; ls ../../out' ::: f conf", ": >out/sub/x"),
        ("map --resume -j1 'touch {}/new' ::: d d/sub", ":"),
        ("map --resume echo . / ::: d", ": >new"),
        ("map --resume -j1 'touch d/{}; ls d/*' ::: a b", ": >d/.hidden"),
        ("map --resume 'case {} in *) ;; esac' ::: 1", ": >new"),
        ("map --resume \"echo 'c*f'\" ::: 1", "echo 22 >conf"),
    ] {
        assert_eq!(codes_after(line, change), "00", "{line}, {change}");
    }
}

#[test]
fn a_command_that_was_killed_for_memory_starts_again_only_if_asked() {
    // The log of a run that killed `a` for good, and `b` with a rerun still to come.
    let script = r#"run() { : >ran; map "$@" 'echo {} >>ran; false' ::: a b 2>/dev/null; echo $? $(cat ran); }
        kill_both() { rm -rf .tripod; run >/dev/null
            sed -i 's/"outcome":"failed","exit_code":1/"outcome":"out_of_memory","exit_code":null/
                /"number":2/s/"is_final":true/"is_final":false/' .tripod/runs/1/events.jsonl; }
        kill_both; run --resume; run --resume; run --resume-failed
        kill_both; run --resume --rerun"#;
    assert_eq!(shell(script), "1\n1\n1 a b\n1 a b\n");
}
