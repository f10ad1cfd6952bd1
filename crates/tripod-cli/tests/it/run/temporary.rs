//! Outputs that are removed once they are used.

use super::check;

/// `a` and `b` have temporary outputs. `c` and `d` read that of `b`.
const CHAIN: &str = r#"
    task a 'echo -n a; . ./a.sh; { cat in; echo $RANDOM; } > a' 'inputs = "in"' 'outputs = "a"' 'temporary = true'
    task b 'echo -n b; mkdir b; cp a b' 'inputs = "a"' 'outputs = "b"' 'temporary = true'
    task c 'echo -n c; . ./c.sh; head -1 "$1/a" > c' 'after = "b"' 'inputs = "c.sh"' 'outputs = "c"'
    task d 'echo -n d; head -1 b/a > d' 'inputs = "b/a"' 'outputs = "d"'
    echo 1 > in; touch a.sh c.sh
    show() { t "$@"; echo " $(echo ?)"; }"#;

#[test]
fn they_are_made_again_only_for_a_task_that_has_to_run() {
    let script = format!(
        "{CHAIN}
        show; show; show --resume -k; rm d; t --dry-run | cut -c1 | xargs; show; show
        echo 2 > in; show --resume; cat c d"
    );
    check(&script, "abcd c d\n c d\n c d\na b d\nabd c d\n c d\nabcd c d\n2\n2\n");
}

#[test]
fn they_stay_for_a_task_that_has_failed_or_is_not_in_the_run() {
    let script = format!(
        "{CHAIN}
        show c; show; echo false > c.sh; show; : > c.sh; show; show b; show"
    );
    check(&script, "abc b c\nd c d\nabcexit 1\n b c d\nc c d\nab b c d\n c d\n");
}

#[test]
fn a_task_does_not_run_if_they_cannot_be_made_again() {
    let script =
        format!("{CHAIN}\nshow; echo false > a.sh; rm d; show; said '1 failed'; said '2 not run'");
    check(&script, "abcd c d\naexit 1\n c\n");
}

#[test]
fn a_result_that_was_made_without_them_is_not_up_to_date() {
    let script = r#"
        task a '[ ! -e fail ]; echo a > a' 'outputs = "a"' 'temporary = true' 'may_fail = true'
        task b 'cat "$@" < /dev/null > b' 'after = "a"' 'outputs = "b"'
        t; rm b; touch fail; t; rm fail; t; cat b"#;
    check(script, "a\n");
}

#[test]
fn adopting_looks_past_them_and_deletes_nothing_unknown() {
    let script = r#"
        task a 'cp in dir' 'inputs = "in"' 'outputs = "dir/"' 'temporary = true'
        task b 'cp dir/in b' 'after = "a"' 'outputs = "b"'
        echo old > b; touch -d yesterday b; echo new > in; t --adopt; t; cat b
        rm -r .tripod; mkdir dir; echo mine > dir/notes; touch b; t --adopt; t; cat dir/notes"#;
    check(script, "new\nmine\n");
}

#[test]
fn a_result_is_not_adopted_for_a_new_input_with_an_old_time() {
    let script = r#"
        task s 'cp raw/$x tmp/$x' 'matrix = { x = { files = "raw/{x}" } }' 'inputs = "raw/${x}"' 'outputs = "tmp/${x}"' 'temporary = true'
        task all 'cat "$@" > all' 'after = "s"' 'outputs = "all"'
        copy() { echo $1 > raw/$2; touch -d 2020-01-01 raw/$2; }
        mkdir raw; copy a a; t
        copy b b; t --adopt; said 'it gathers other tasks than before'; t; echo $(cat all)
        copy c b; t --adopt; t; echo $(cat all)
        rm raw/a; t --adopt; t; cat all"#;
    check(script, "a b\na c\nc\n");
}
