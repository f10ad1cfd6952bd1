//! `--dry-run` and `--adopt`, and changes that make no task run.

use super::check;

const CHAIN: &str = r#"
    task prepare true 'inputs = []'
    task a 'echo a; cp in a' 'inputs = "in"' 'outputs = "a"' 'after = "prepare"'
    task b 'echo b; cp a b' 'after = "a"' 'outputs = "b"'
    task c 'echo c; cp b c' 'inputs = "b"' 'outputs = "c"'
    echo 1 > in"#;

#[test]
fn a_dry_run_lists_what_a_run_would_start_and_says_why() {
    let script = format!(
        r#"{CHAIN}
        both() {{ t --dry-run | cut -d: -f1 | xargs; said "$1"; t | xargs; }}
        both 'c would run: it is new'
        both 'c is up to date'
        rm a; both 'b would run only if a writes other outputs than before'
        echo 2 > in; both 'a would run: the input in has changed'
        rm in; t --dry-run > /dev/null; said 'it fails unless an earlier task creates that'
        sed -i '/after = "prepare"/d' tasks.toml; both 'a cannot run: no file matches the input in'"#
    );
    let all = "prepare a b c\na b c\n";
    check(&script, &format!("{all}prepare\n\nprepare a\na\n{all}prepare\nexit 1\n"));
}

#[test]
fn existing_outputs_are_adopted_without_a_start() {
    let script = format!(
        "{CHAIN}
        echo 1 | tee a > b; t --adopt; said 'c still has to run: the output c is missing'; said '2 of 3 tasks'
        t; t; echo 2 > in; touch -d yesterday a; t --adopt; said 'the input in has changed'; t
        echo 3 > in; touch -d yesterday a; t --adopt --force; t"
    );
    check(&script, "c\na\nb\nc\n");
}

#[test]
fn outputs_that_may_be_stale_are_not_adopted() {
    let script = r#"
        echo 'dotenv = ".env"' > tasks.toml; echo MIN=1 > .env; printf 'sample,w\nA,1\n' > s.csv
        task a 'echo $w $MIN | tee $sample.o; [ ! -e broken ]' "$SHEET" 'outputs = "${sample}.o"'
        echo old > A.o; touch -d yesterday A.o; t --adopt; said 's.csv is newer than its outputs'
        touch -d '2 days ago' s.csv; t --adopt; said '.env is newer than its outputs'; t
        sed -i s/A,1/A,2/ s.csv; touch -d '2 days ago' s.csv; t --adopt; said '0 of 1 task'
        touch broken; t; t --adopt; said 'its last attempt has not succeeded'; rm broken; t"#;
    check(script, "1 1\n2 1\nexit 1\n2 1\n");
}

#[test]
fn nor_is_half_a_result_or_one_behind_absent_temporary_files() {
    let script = r#"
        task a 'echo half > a; false' 'outputs = "a"' 'incremental = true'
        t; t --adopt; said 'its last attempt has not succeeded'; rm tasks.toml
        echo old > all; touch -d yesterday all; printf 'sample\nA\n' > s.csv
        task p 'touch $sample.o' "$SHEET" 'outputs = "${sample}.o"' 'temporary = true'
        task g 'cat "$@" > all' 'after = "p"' 'outputs = "all"'
        rm -r .tripod; t --adopt; said 's.csv is newer than its outputs'"#;
    check(script, "exit 1\n");
}

#[test]
fn permissions_and_the_name_of_the_task_file_do_not_count() {
    let script = format!(
        "{CHAIN}
        t; chmod 755 in a; chmod 400 b; t
        mv tasks.toml other.toml; tripod run -q other.toml; tripod run -q ./other.toml
        echo 2 > in; tripod run -q other.toml; mv other.toml tasks.toml; t"
    );
    check(&script, "a\nb\nc\na\nb\nc\n");
}

#[test]
fn a_run_with_nothing_to_do_prints_a_few_lines() {
    let script = r#"
        task a 'touch $sample.o' "$SHEET" 'outputs = "${sample}.o"'; { echo sample; seq 30; } > s.csv
        t; t; said '30 skipped'; wc -l < err; t --dry-run; wc -l < err"#;
    check(script, "6\n6\n");
}

#[test]
fn the_tasks_of_a_matrix_learn_from_each_other_and_from_their_inputs() {
    let script = r#"
        task a 'sleep "$(cat "$file")"' "$SHEET" 'inputs = "${file}"'
        echo sample,file > s.csv
        for n in 1 2 3 4 5 6; do { echo 0.$n; head -c ${n}000000 /dev/zero | tr '\0' '\n'; } > $n; done
        for n in 1 2 3 4; do echo $n,$n >> s.csv; done; t
        printf '%s\n' small,1 large,4 >> s.csv; t --log log
        jq -s '[.[] | select(.type == "started") | .predicted_ms] | length == 2 and .[0] < .[1]' log/events.jsonl"#;
    check(script, "true\n");
}
