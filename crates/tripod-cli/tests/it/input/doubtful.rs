//! Blank lines run no command, and doubtful input is an error.

use std::fs::{self, File};
use std::io::{Seek, SeekFrom};

use crate::harness::{TestDir, run_on, stderr, stdout};

/// Runs `tripod map` with the words of `line`. `list` is both the file `list` and a pipe.
/// Returns the exit code, the lines of the output joined by `|`, and the messages.
fn map(line: &str, list: &str) -> (i32, String, String) {
    let dir = TestDir::new();
    fs::write(dir.path().join("list"), list).unwrap();
    fs::write(dir.path().join("gaps"), "1\n\n2\n").unwrap();
    let words = shlex::split(&format!("-kq {line}")).unwrap();
    let is_piped = !line.contains(":::") || line.contains(":::: -");
    let output = dir.run(&words, if is_piped { list.as_bytes() } else { b"" });
    (output.status.code().unwrap(), stdout(&output).trim_end().replace('\n', "|"), stderr(&output))
}

#[test]
fn only_empty_values_that_were_asked_for_or_written_out_are_passed() {
    for (line, list, expected) in [
        ("echo :{}", "\na\n\n \t\nb\n\n", ":a|:b"),
        ("echo :{} :::: list", "a\r\n\r\nb\r\n", ":a|:b"),
        ("-0 echo :{}", "a\0\0b\0", ":a|:b"),
        ("-d , echo :{}", "a,, ,b,\n", ":a|:b"),
        ("-n2 echo :{}", "a\n\nb\n", ":a :b"),
        ("--csv echo :{2}", "a,b\n,\n\nc,\n", ":b|:"),
        ("echo {1}{2} :::: list gaps", "a\n\n", "a1|a2"),
        ("echo {1}{2} :::: list ::::+ gaps", "a\n\nb\n\n\n", "a1|b2"),
        ("--keep-blank echo :{}", "a\n\nb\n\n", ":a|:|:b|:"),
        ("--keep-blank echo {1}{2} :::: list ::::+ gaps", "a\nb\nc\n", "a1|b|c2"),
        ("echo :{} ::: a ''", "", ":a|:"),
        ("-r echo :{} ::: a ''", "", ":a"),
    ] {
        assert_eq!(map(line, list), (0, expected.into(), String::new()), "{line}");
    }
}

#[test]
fn rows_may_differ_where_no_value_is_lost_or_misplaced() {
    for (line, list, expected) in [
        ("--csv --header : echo {a}", "a,b\n1\n2,3\n", "1|2"),
        ("--csv echo {2}{3} :::: - ::: x", "a,b\nc,d,,\n", "bx|dx"),
        ("--colsep ' ' echo", "a b\nc\nd e f\n", "a b|c|d e f"),
        ("--colsep / echo {-1}", "a/b\nc/d/e\n", "b|e"),
        ("-n2 echo", "a\nb\nc\n", "a b|c"),
    ] {
        assert_eq!(map(line, list), (0, expected.into(), String::new()), "{line}");
    }
}

#[test]
fn a_doubtful_file_runs_nothing_and_a_stream_ends_before_the_doubtful_row() {
    for (line, list, before, said) in [
        (
            "--csv --header : echo {b} :::: LIST",
            "a,b\n1,2\n\n3\n4,5\n",
            "2",
            "line 4 of LIST (\"3\") has 1 column, but the command needs 2",
        ),
        ("--csv --header : echo :::: LIST", "a,b\n1,2\n3\n", "1 2", "line 3 of LIST"),
        ("--csv --header : echo {a} :::: LIST", "a,b\n1,2\n3,4,5\n", "1", "has 3 columns, but"),
        ("--colsep ' ' echo {1} {2} :::: LIST", "a b\nc d e\n", "a b", "the first row has 2"),
        ("--colsep , echo {2} :::: LIST", "a\nb,c\n", "", "line 1 of LIST"),
        ("--csv --tagstring {2} echo {1} :::: LIST", "a,b\nc\n", "b\ta", "needs 2"),
        ("--csv echo {2} :::: LIST ::: x", "a,b\nc\n", "b", "line 2 of LIST"),
        ("-n2 echo {2} :::: LIST", "a\nb\nc\n", "b", "for \"c\" gets 1 value, but needs 2"),
        ("echo :::: LIST :::+ 1", "a\nb\n", "a 1", "line 2 of LIST (\"b\") has no partner"),
        ("--link echo :::: LIST ::: 1 2", "a\n", "a 1", "because LIST is shorter"),
        ("echo :::: LIST ::::+ gaps", "a\nb\n", "a 1", "linked to a blank line of gaps"),
        ("--results 'out/{/}' echo :::: LIST", "a/x\nb/x\n", "", "would write out/x"),
        ("--results '{}' echo :::: LIST", "x\n./x.err\n", "", "would write ./x.err"),
    ] {
        let file = map(&line.replace("LIST", "list"), list);
        assert_eq!((file.0, &*file.1), (2, ""), "{line}: {}", file.2);
        assert!(file.2.contains(&said.replace("LIST", "list")), "{line}: {}", file.2);
        let pipe = map(&line.replace("LIST", "-"), list);
        assert_eq!((pipe.0, &*pipe.1), (1, before), "{line}: {}", pipe.2);
        assert!(pipe.2.contains(&said.replace("LIST", "standard input")), "{line}: {}", pipe.2);
    }
}

#[test]
fn a_file_on_standard_input_is_checked_from_its_position_and_then_read() {
    let dir = TestDir::new();
    let path = dir.path().join("list");
    fs::write(&path, "a\nb,1\nc,2\n").unwrap();
    let run = |offset| {
        let mut file = File::open(&path).unwrap();
        file.seek(SeekFrom::Start(offset)).unwrap();
        let output = dir.map(&["-k", "--csv", "echo {1}"]).stdin(file).output().unwrap();
        (output.status.code(), stdout(&output))
    };
    assert_eq!(run(0), (Some(2), String::new()));
    assert_eq!(run(2), (Some(0), "b\nc\n".into()));
}

#[test]
fn two_tasks_with_one_file_for_their_results_are_refused() {
    let dir = TestDir::new();
    let tasks =
        "{\"name\":\"a.x\",\"command\":\"true\"}\n{\"name\":\"a.y\",\"command\":\"true\"}\n";
    let mut run = dir.tripod("run");
    run.args(["--results", "out/{.}", "-"]);
    let output = run_on(run, tasks.as_bytes());
    assert!(stderr(&output).contains("two commands would write out/a"), "{output:?}");
    assert_eq!((output.status.code(), dir.path().join("out").exists()), (Some(2), false));
}
