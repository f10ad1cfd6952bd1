//! Tasks that take the outputs of several others, and the leftovers of tasks that are gone.

use super::{check, check_refused};

#[test]
fn a_script_gets_the_outputs_in_the_order_of_after_and_of_the_sheet() {
    let script = r#"
        task each 'touch ./"$sample".{b,a}' "$SHEET" 'outputs = ["${sample}.b", "${sample}.a"]'
        task many 'mkdir dir; touch dir/x 2.n 1.n' 'outputs = ["*.n", "dir"]'
        printf '%s\n' 'task.group.after = "each"' 'task.list = { command = ["echo", "$@"], after = "many" }' > top
        task all 'printf "<%s>" "$@"; echo; : > all' 'after = ["many", "group"]' 'outputs = "all"'
        task away 'echo "${1#"$OLDPWD"}"' 'after = "many"' 'directory = "dir"'
        cat top tasks.toml > both; mv both tasks.toml
        printf 'sample\nz y\n-x\n' > s.csv; t
        printf 'sample\n-x\nz y\n' > s.csv; t all"#;
    let (first, second) = ("<z y.b><z y.a>", "<./-x.b><./-x.a>");
    let many = "<1.n><2.n><dir>";
    check(script, &format!("1.n 2.n dir\n{many}{first}{second}\n/1.n\n{many}{second}{first}\n"));
    let none = "task.a.command = 'true'\ntask.b = { command = 'cat \"$@\"', after = 'a' }";
    check_refused(none, &[], &["task `b`: command: its \"$@\" is empty"]);
}

const LANES: &str = r#"
    task align '[ $sample != bad ]; echo $sample$lane > $sample.$lane.part' "$SHEET" "$LANES" 'outputs = "${sample}.${lane}.part"'
    printf '%s\n' sample,lane 1,1 1,2 2,1 > s.csv"#;

#[test]
fn the_lanes_of_a_sample_merge_without_the_other_samples() {
    for after in ["align:${sample}", "align:*:${sample}"] {
        let script = format!(
            r#"{LANES}
            task merge 'cat "$@" | xargs | tee $sample.all' "$SHEET" 'after = "{after}"' 'outputs = "${{sample}}.all"'
            t; printf '%s\n' bad,1 3,1 >> s.csv; t
            tripod why 3 --json | jq -r .command | wc -l; tripod why bad; tripod why merge | head -1
            t --dry-run --force align:2:* | cut -d' ' -f1; t align:1; said 'the names are align:LANE:SAMPLE'"#
        );
        let not_run =
            "merge:bad was not run, because align:1:bad failed; `--resume-failed` runs both";
        let expected = format!(
            "11 12\n21\n31\nexit 1\n1\nalign:1:bad failed: exit code 1\n{not_run}\n\
             For the details of a task, give its whole name.\n{not_run}\nalign:2:1:\nexit 2\n"
        );
        check(&script, &expected);
    }
}

#[test]
fn a_task_that_may_read_leftovers_does_not_run() {
    for (command, field) in [
        ("cat *.part", "after = 'align'"),
        ("find -name \"*.part\" | sort | xargs cat", "after = 'align'"),
        ("find -name \"*.part\" | sort | xargs cat", "inputs = '*.part'"),
        ("cat *.part", "after = 'align:1:1'"),
        (": \"$@\"; cat *.part", "after = 'align'"),
        ("cat $(dirname \"$1\")/*.part", "after = 'align'"),
    ] {
        let script = format!(
            r#"{LANES}
            task all '{command} | xargs' "{field}"
            task given 'cat "$@" | xargs' 'after = "align"'
            t; sed -i /^2/d s.csv; t; said 'it may read 2.1.part, which is left over from a task that no longer exists, align:1:2'
            t --prune --dry-run given > /dev/null; ls 2.*; t given; said 'tasks that no longer exist have left 1 file'
            t --prune all; said 'the leftovers are now .tripod/tasks/kept/2.1.part.~1~'"#
        );
        check(&script, "11 12 21\n11 12 21\n11 12\nexit 1\n2.1.part\n11 12\n11 12\n");
    }
}

#[test]
fn a_leftover_does_not_pass_to_a_task_with_a_wider_pattern() {
    let script = r#"
        task each 'echo $sample > out/$sample.x' "$SHEET" 'outputs = "out/${sample}*"'
        task folder 'echo > out/own' 'outputs = "out/"'
        task given 'cat "$@" | xargs' 'after = "each"'; task whole 'echo $(ls "$1")' 'after = "folder"'
        printf 'sample\ns1\ns10\n' > s.csv; t; sed -i /s10/d s.csv; t; t --prune
        sed -i s/folder/renamed/ tasks.toml; t"#;
    let pruned = "s1\nown s1.x\n";
    check(script, &format!("s1 s10\nown s1.x s10.x\ns1\nexit 1\n{pruned}{pruned}"));
}

#[test]
fn a_lane_that_is_gone_holds_up_only_its_own_sample() {
    let script = format!(
        r#"{LANES}
        task merge 'cat $sample.*.part | xargs' "$SHEET" 'after = "align:${{sample}}"'
        t; sed -i /^1,2/d s.csv; t; echo 1,2 >> s.csv; t; said 'align:2:1 is up to date'"#
    );
    check(&script, "11 12\n21\n21\nexit 1\n11 12\n21\n");
}

#[test]
fn an_output_that_was_renamed_is_a_leftover_until_it_is_adopted() {
    let script = r#"
        echo 'vars.name = "a"' > tasks.toml
        task make 'echo $name > $name.txt' 'outputs = "${name}.txt"'; task all 'cat *.txt' 'after = "make"'
        t; t --var name=b; t --var name=b; said 'a.txt, which is left over from a task that has other outputs now'
        t --var name=b --adopt; t --var name=b"#;
    check(script, "a\nexit 1\nexit 1\na\nb\n");
}

#[test]
fn a_resumed_task_runs_again_when_its_dependencies_are_others() {
    let script = r#"
        task each true "$SHEET"; task all 'echo >> ran' 'after = "each"'
        for samples in 'a\nb' 'b\na' a; do printf "sample\n$samples" > s.csv; t --resume; wc -l < ran; done"#;
    check(script, "1\n1\n2\n");
}
