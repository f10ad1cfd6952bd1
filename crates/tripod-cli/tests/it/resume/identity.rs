//! Which work is the same, and which run is meant.

use super::shell;
use crate::harness::assert_shell_session;

#[test]
fn an_option_that_changes_the_result_starts_another_run() {
    assert_shell_session!(shell, @r"
    $ mkdir x y
    $ echo x >x/f
    $ echo y >y/f
    $ map --resume --wd x cat ::: f 2>/dev/null
    x
    $ map --resume --wd y cat ::: f
    tripod: there is no run to resume: run 1 had --wd x instead of --wd y; starting a new one
    y

    # Another spelling of the directory, -j and --tag do not change the result.
    $ map --resume --wd ./x/ -j3 --tag cat ::: f
    tripod: resuming run 1: 1 done, 0 failed, 0 left
    f	x

    # --results does.
    $ map --results r1 echo ::: a
    $ map --resume --results r2 echo ::: a
    tripod: there is no run to resume: run 3 had --results r1 instead of --results r2; starting a new one
    $ cat r2/1/a/stdout
    a

    # A named log has no room for another run.
    $ map --log log --wd x cat ::: f
    x
    $ map --log log --resume cat ::: f || echo exit code $?
    tripod: the run in log had --wd x; repeat it as it was, or choose a new --log directory
    exit code 2
    ");
}

#[test]
fn another_shell_does_other_work() {
    let script = "for shell in sh bash; do map --resume --shell $shell 'echo {} >>ran' ::: a 2>/dev/null; done; cat ran";
    assert_eq!(shell(script), "a\na\n", "other work");
}

#[test]
fn a_named_log_is_not_resumed_from_another_directory_unless_it_has_moved() {
    let script = "mkdir x y; echo x >x/f; echo y >y/f
        (cd x; map --log ../log cat ::: f); (cd y; map --log ../log --resume cat ::: f 2>/dev/null; echo $?)
        mv x z; cd z; map --log ../log --resume cat ::: f";
    insta::assert_snapshot!(shell(script), @r"
    x
    2
    tripod: resuming the run in ../log: 1 done, 0 failed, 0 left
    x
    ");
}

#[test]
fn a_variable_counts_if_the_command_or_its_script_or_function_names_it() {
    let script = r#"echo 'echo $V' >print.sh; show() { echo $V; }; export -f show
        for command in 'echo $V' 'sh print.sh' show; do
            for value in 1 2; do V=$value map -n0 --resume "$command" ::: a 2>/dev/null; done
        done | xargs
        V=3 map -n0 --resume 'echo $V' ::: a
        V=4 OTHER=1 SSH_TTY=1 map -n0 --resume --ignore-env V 'echo $V' ::: a
        V=1 map ::: 'echo $V' true; V=2 map --resume ::: 'echo $V' true"#;
    insta::assert_snapshot!(shell(script), @r"
    1 2 1 2 1 2
    tripod: there is no run to resume: run 2 had another value of V (if that is harmless, add --ignore-env V); starting a new one
    3
    tripod: resuming run 7: 1 done, 0 failed, 0 left
    tripod: changed variables: OTHER; commands that do not name them keep their results, unless you leave out --resume
    3
    1
    tripod: commands run again that had another value of V (if that is harmless, add --ignore-env V)
    tripod: resuming run 8: 1 done, 0 failed, 1 left
    2
    ");
}

const TASKS: &str = r#"cat >tasks.toml <<'END'
vars = { mode = "debug" }
task.fetch.command = "echo fetch >>ran"
task.build = { command = "echo build $mode >>ran", after = "fetch" }
task.deploy = { command = "echo deploy $TARGET >>ran", after = "build" }
END
run() { : >ran; tripod run -q --resume "$@"; xargs <ran; }; export TARGET=staging; run deploy
"#;

#[test]
fn only_the_task_that_uses_a_changed_variable_runs_again() {
    insta::assert_snapshot!(shell(&format!("{TASKS} TARGET=production; run deploy; run deploy")), @r"
    tripod: there is no run to resume; starting a new one
    fetch build debug deploy staging
    tripod: commands run again that had another value of TARGET (if that is harmless, add --ignore-env TARGET)
    tripod: resuming run 1: 2 done, 0 failed, 1 left
    deploy production
    tripod: resuming run 1: 3 done, 0 failed, 0 left
    tripod: changed variables: TARGET; commands that do not name them keep their results, unless you leave out --resume
    ");
}

#[test]
fn a_task_runs_again_after_another_version_of_itself_or_of_its_dependency() {
    let script = "run build --var mode=release; run deploy --var mode=release; run deploy";
    insta::assert_snapshot!(shell(&format!("{TASKS} {script}")), @r"
    tripod: there is no run to resume; starting a new one
    fetch build debug deploy staging
    tripod: resuming run 1: 1 done, 0 failed, 1 left
    build release
    tripod: resuming run 1: 2 done, 0 failed, 1 left
    deploy staging
    tripod: resuming run 1: 1 done, 0 failed, 2 left
    build debug deploy staging
    ");
}

#[test]
fn a_task_with_inputs_is_out_of_date_after_a_variable_of_its_script_has_changed() {
    let script = r#"echo 'echo $TARGET' >deploy.sh
        echo 'task.deploy = { command = "sh deploy.sh", inputs = "deploy.sh" }' >tasks.toml
        for target in staging production; do TARGET=$target tripod run deploy --resume; done 2>/dev/null"#;
    assert_eq!(shell(script), "staging\nproduction\n");
}

#[test]
fn a_task_runs_again_once_after_another_run_has_built_its_dependency() {
    assert_shell_session!(shell, @r#"
    $ echo 'task.build = { command = "cp source app", inputs = "source", outputs = "app" }' >tasks.toml
    $ echo 'task.deploy = { command = "cat app >>site", after = "build" }' >>tasks.toml
    $ echo one >source
    $ tripod run deploy --resume 2>/dev/null
    $ cat site
    one

    # Another run builds anew, so the task runs again.
    $ echo other >source
    $ tripod run build 2>/dev/null
    $ tripod run deploy --resume 2>/dev/null
    $ cat site
    one
    other

    # But only once.
    $ tripod run deploy --resume 2>/dev/null
    $ cat site
    one
    other
    "#);
}

#[test]
fn a_later_run_with_other_variables_is_named() {
    let said = shell("for value in 1 2 1; do V=$value map --resume 'test $V != {}' ::: a; done");
    assert_eq!(said.matches("run 2 has since run this command").count(), 1, "{said}");
}

#[test]
fn a_block_has_to_have_the_same_header() {
    let script = r"for name in a b; do printf '%s\n1\n' $name | map --resume --pipe --header : cat; done 2>/dev/null";
    assert_eq!(shell(script), "a\n1\nb\n1\n");
}

#[test]
fn a_script_that_was_edited_while_its_command_ran_is_named() {
    let script = r"printf 'mkfifo begun; echo $1; cat begun' >s.sh
        map sh s.sh ::: a & until [ -p begun ]; do sleep 0.01; done
        echo 'echo new' >new; touch -d '+1 second' new; mv new s.sh; : >begun; wait
        map --resume sh s.sh ::: a | cat";
    assert!(shell(script).contains("s.sh has changed or is gone"));
}

#[test]
fn a_command_with_a_process_substitution_runs_again() {
    let script = "for word in apple pear; do map --resume cat ::: <(echo $word) 2>/dev/null; done";
    assert_eq!(shell(script), "apple\npear\n");
}

#[test]
fn a_result_does_not_count_if_a_later_run_has_left_it_half_done() {
    assert_shell_session!(shell, @r#"
    $ line='echo {} >>ran; echo begin >{}.out; [ ! -e stop ] || exit 1; echo end >>{}.out'
    $ map "$line" ::: a b c

    # Later runs repeat b to its end, and a only halfway.
    $ map "$line" ::: b
    $ touch stop
    $ map "$line" ::: a 2>/dev/null
    $ rm stop ran

    # Only a runs again, and its file is whole.
    $ map --resume --ignore-file b.out "$line" ::: a b c
    tripod: run 3 has since started some commands again without success, so their saved results do not count
    tripod: resuming run 1: 2 done, 0 failed, 1 left
    $ cat ran
    a
    $ cat a.out
    begin
    end
    "#);
}

#[test]
fn a_run_that_cannot_write_its_log_still_uses_the_saved_results() {
    let script =
        "map --resume echo ::: a >/dev/null; (ulimit -f 0; map --resume echo ::: a b; echo $?)";
    let said = shell(script);
    assert!(said.contains("1 done, 0 failed, 1 left") && said.ends_with("a\nb\n0\n"), "{said}");
}

#[test]
fn misplaced_words_are_named() {
    assert!(shell("map echo ::: a --resume").contains("argument 2 is --resume"));
    assert!(shell("tripod map echo :::a </dev/null").contains("write a blank after :::"));
}

#[test]
fn a_report_does_not_replace_a_file_of_its_run() {
    assert_shell_session!(shell, @r#"
    $ printf '[task.a]\ncommand="cat in"\n' >tasks.toml
    $ echo data >in
    $ tripod run -q a >/dev/null
    $ report_to() { tripod report -o $1 >/dev/null 2>&1; echo exit code $?; }

    # Neither a file that a command names, nor the file of tasks.
    $ report_to in
    exit code 2
    $ report_to tasks.toml
    exit code 2

    # It does write a new file, and replace an earlier report.
    $ report_to page
    exit code 0
    $ report_to page
    exit code 0

    $ cat in
    data
    "#);
}

#[test]
fn a_trial_does_not_hide_the_long_run_but_a_new_start_does() {
    assert_shell_session!(shell, @r#"
    $ line='[ {} != 7 ]'
    $ map "$line" ::: {1..20} 2>/dev/null

    # Runs 2 and 3 are trials, so run 1 is resumed.
    $ map "$line" ::: 1
    $ map "$line" ::: 21
    $ map --resume "$line" ::: {1..30}
    tripod: resuming run 1: 19 done, 1 failed, 10 left; --resume-failed runs failed commands again
    tripod: #7 failed (exit code 1, earlier; --resume-failed runs it again): [ 7 != 7 ]

    # Run 4 is a new start, although it does not get far.
    $ map --fail-fast "$line" ::: {1..30} 2>/dev/null
    $ map --resume "$line" ::: {1..30} 2>&1 | grep resuming
    tripod: resuming run 4: 6 done, 1 failed, 23 left; --resume-failed runs failed commands again
    "#);
}

#[test]
fn a_new_start_that_had_not_read_all_its_input_is_preferred_to_an_old_whole_run() {
    let script = "map 'test -e' ::: . a .. 2>/dev/null; mkfifo list; exec 3<>list; printf '.\\na\\n' >&3
        map --fail-fast 'test -e' <list 2>/dev/null; map --resume-failed 'test -e' ::: . a .. 2>&1 | grep resuming";
    assert_eq!(shell(script), "tripod: resuming run 2: 1 done, 0 failed, 2 left\n");
}
