//! Declared files are a contract.

use super::{check, check_refused};

#[test]
fn a_missing_input_or_output_fails_the_task() {
    let script = r#"
        task a 'echo a; [ -e lazy ] || cp in out' 'inputs = "in"' 'outputs = "out"'
        task b 'echo b' 'after = "a"'
        t; said 'a failed (no file matches the input in)'
        echo 1 > in; t
        mv in away; t; cat out; mv away in; t
        touch lazy; t --force; said 'a failed (the output out is missing)'; cat out"#;
    check(script, "exit 1\na\nb\nexit 1\n1\nb\na\nexit 1\n1\n");
}

#[test]
fn a_task_starts_without_its_old_outputs() {
    let script = r#"
        task a 'mkdir parts; split -l 10 in parts/; cat in >> deep/er/all; ln -s in link; cp in "x$(wc -l < in).n"' \
            'inputs = "in"' 'outputs = ["parts", "deep/er/all", "link", "*.n"]'
        for lines in 30 12 5; do seq $lines > in; t; echo $(cat parts/* | wc -l) $(wc -l < deep/er/all) *.n; done
        cd .tripod/tasks; echo $(find . -mindepth 2 -type f | sort)"#;
    let kept = "./kept/parts/ab.~1~ ./kept/parts/ac.~1~ ./kept/x12.n.~1~ ./kept/x30.n.~1~";
    check(script, &format!("30 30 x30.n\n12 12 x12.n\n5 5 x5.n\n{kept}\n"));
}

#[test]
fn a_failed_attempt_gives_the_last_good_outputs_back() {
    let script = r#"
        task a 'mkdir out; cat in >> out/$(cat in); . ./trap' 'inputs = "in"' 'outputs = "out"' 'retries = 1'
        echo good > in; : > trap; t
        echo half > in; echo 'exit 1' > trap; t; said 'what it wrote is now .tripod/tasks/failed/out/half~'
        cat out/* .tripod/tasks/failed/out/*
        echo '[ -e again ] || { touch again; exit 1; }' > trap; t; cat out/*
        find .tripod/tasks -mindepth 2 -type f"#;
    check(script, "exit 1\ngood\nhalf\nhalf\n.tripod/tasks/kept/out/good.~1~\n");
}

#[test]
fn so_does_the_next_run_after_a_kill_even_if_it_lacks_the_task() {
    let script = r#"
        task a 'cat in > out; . ./trap' 'inputs = "in"' 'outputs = "out"'; task b true
        echo good > in; : > trap; t
        echo half > in; echo 'kill -9 $PPID; sleep 1000' > trap; t a; cat out
        t b; cat out; said 'a was cut short'; cat .tripod/tasks/kept/out*"#;
    check(script, "exit 137\nhalf\ngood\nhalf\n");
}

#[test]
fn the_dependents_of_an_allowed_failure_find_neither_old_nor_half_outputs() {
    let script = r#"
        task a 'cat in > out; grep -q good out' 'inputs = "in"' 'outputs = "out"' 'may_fail = true'
        task b 'cat out "$@" 2> /dev/null || echo none' 'after = "a"'
        echo good > in; t; echo half > in; t; t; cat .tripod/tasks/kept/*"#;
    check(script, "good\ngood\nnone\nnone\ngood\n");
}

#[test]
fn only_what_the_task_has_created_is_ever_deleted() {
    let script = r#"
        task a 'mkdir -p out; cp in out/made; cp in out/edited' 'inputs = "in"' 'outputs = "out"'
        mkdir out; echo mine > out/notes; echo 1 | tee in > out/made; t; said 'is now .tripod/tasks/kept/out/notes.~1~'
        echo hand > out/edited; t; echo 2 > in; t; ls out; grep -r . .tripod/tasks/kept | sort"#;
    let kept = ".tripod/tasks/kept/out/edited.~1~:hand\n.tripod/tasks/kept/out/notes.~1~:mine\n";
    check(script, &format!("edited\nmade\n{kept}"));
}

#[test]
fn a_file_that_has_merely_appeared_during_an_attempt_is_kept() {
    let script = r#"
        task a '[ ! -e notes ] || mv notes out; echo $RANDOM > out/made' 'outputs = "out/"'
        echo mine > notes; t; t --force; grep -r . .tripod/tasks/kept"#;
    check(script, ".tripod/tasks/kept/out/notes.~1~:mine\n");
}

#[test]
fn inputs_and_undeclared_files_are_never_touched() {
    let script = r#"
        mkdir -p docs data out/repo/.git; echo 1 | tee docs/a.md data/x out/repo/file out/other out/.gitkeep > db
        printf 'sample\ns\n' > s.csv
        task pages 'cp docs/a.md docs/a.html' 'inputs = "."' 'outputs = "docs"'
        task links 'ln -s ../data out/link; echo > new.csv' "$SHEET" 'outputs = ["out", "!out/other", "*.csv", "/dev/null"]'
        task update 'echo 2 >> db' 'inputs = "db"' 'outputs = "db"'
        task cache 'echo 3 >> cache' 'outputs = "cache"' 'incremental = true'
        t --force; t --force
        cat docs/a.md data/x out/repo/file out/other out/.gitkeep s.csv db cache | xargs; ls .tripod/tasks/kept 2> /dev/null; :"#;
    check(script, "1 1 1 1 1 sample s 1 2 2 3 3\n");
}

#[test]
fn a_file_belongs_to_the_task_with_the_narrowest_pattern() {
    let script = r#"
        task dir 'mkdir -p out; echo > out/own' 'outputs = "out"'
        task each 'echo $n; echo $n > out/$n.x' 'matrix.n = ["s1", "s10"]' 'outputs = "out/${n}*"'
        t; t --force dir each:s1; t; ls out"#;
    check(script, "s1\ns10\ns1\nown\ns1.x\ns10.x\n");
}

#[test]
fn a_folder_that_the_task_has_found_stays() {
    let script = r#"
        task a 'cp in given; cp in slash; cp -r src made' 'inputs = "in"' 'outputs = ["given", "slash/", "made"]'
        mkdir given src; touch src/x
        for text in 1 2 3; do echo $text > in; t; done; find given slash made -type f"#;
    check(script, "given/in\nslash/in\nmade/x\n");
}

#[test]
fn outputs_on_another_file_system_are_set_aside_there() {
    if !std::path::Path::new("/dev/shm").is_dir() {
        return;
    }
    let script = r#"
        far=$(mktemp -d -p /dev/shm); trap 'rm -r $far' EXIT; ln -s $far far
        task a 'cat in >> far/out; grep -q good in' 'inputs = "in"' 'outputs = "far/out"'
        for text in good1 good2 bad; do echo $text > in; t; done; cat far/out; ls -A far/
        task b 'cp in far/dir/$(cat in)' 'inputs = "in"' 'outputs = "far/dir/"'
        for text in 1 2; do echo $text > in; t b; done; ls -A far/dir"#;
    check(script, "exit 1\ngood2\nout\n2\n");
}

#[test]
fn two_tasks_with_one_output_are_refused() {
    let two = "task.a = { command = 'x', outputs = 'o/x' }\ntask.b = { command = 'x', directory = 'o', outputs = './x' }";
    check_refused(two, &[], &["-:2: task `b`: outputs: `a` has the output o/x too"]);
    let matrix = "task.a = { command = 'x', matrix.n = [1, 2], outputs = '*.o' }";
    check_refused(matrix, &[], &["task `a:2`: outputs: `a:1` has the output *.o too"]);
}

#[test]
fn a_task_that_reads_an_output_runs_after_its_writer() {
    let script = r#"
        task exact 'cat dir/a' 'inputs = "dir/a"'
        task wildcard 'cat *.txt' 'inputs = "*.txt"'
        task wide 'echo wide' 'inputs = "."'
        task dir 'mkdir dir; echo dir > dir/a' 'outputs = "dir"'
        task text 'echo text > a.txt; echo wrote' 'outputs = "a.txt"'
        t wide; t exact; t --force"#;
    check(script, "wide\ndir\ndir\nwrote\ntext\nwide\n");
}

#[test]
fn in_a_cycle_only_a_pattern_gives_way() {
    let script = r#"
        task late 'echo late | tee data/late' 'inputs = "data/early"' 'outputs = "data/late"'
        task early 'echo early | tee data/early' 'inputs = "data"' 'outputs = "data/early"'
        mkdir data; t"#;
    check(script, "early\nlate\n");
    let cycle = "task.a = { command = 'x', inputs = 'b' }\ntask.b = { command = 'x', outputs = 'b', after = 'a' }";
    check_refused(cycle, &[], &["dependency cycle: a -> b -> a; a reads an output of b"]);
}
