//! Where arguments come from.

use std::fs;

use crate::harness::{Bench, run_on, stderr, stdout};

#[test]
fn arguments_come_from_standard_input_a_file_or_the_command_line() {
    let bench = Bench::new();
    fs::write(bench.path().join("list"), "a\nb c\n").unwrap();
    for (arguments, input) in [
        (&["-kq", "echo", "-a", "list"][..], "ignored as part of the command"),
        (&["-kq", "-a", "list", "echo"], ""),
        (&["-kq", "echo"], "a\nb c\n"),
        (&["-kq", "-0", "echo"], "a\0b c"),
        (&["-kq", "echo", ":::", "a", "b c"], "not read"),
    ] {
        let output = bench.run(arguments, input.as_bytes());
        let expected = match arguments.contains(&"-a") && arguments[1] == "echo" {
            true => "-a list ignored as part of the command\n",
            false => "a\nb c\n",
        };
        assert_eq!(stdout(&output), expected, "{arguments:?}: {}", stderr(&output));
    }
}

#[test]
fn the_number_and_the_parts_of_a_path_are_filled_in() {
    let bench = Bench::new();
    let output = bench.run(&["-kq", "echo {#} {} {.} {/} {//}", ":::", "d/a.txt", "b.tar.gz"], b"");
    assert_eq!(stdout(&output), "1 d/a.txt d/a a.txt d\n2 b.tar.gz b.tar b.tar.gz .\n");
}

#[test]
fn no_arguments_are_no_commands() {
    let output = Bench::new().run(&["echo"], b"");
    assert!(output.status.success());
    assert!(stderr(&output).contains("0 commands: 0 succeeded"), "{}", stderr(&output));
    assert_eq!(stdout(&output), "");
}

#[test]
fn ten_thousand_arguments_each_run_once() {
    let input: String = (0..10_000).map(|i| format!("{i}\n")).collect();
    let output = Bench::new().run(&["-k", "-j", "4", "echo"], input.as_bytes());
    // Not assert_eq: nobody wants to read 10,000 numbers twice.
    assert!(stdout(&output) == input, "{}", stderr(&output));
}

#[test]
fn an_operator_stays_a_word_and_one_line_says_so() {
    let output = Bench::new().run(&["-k", "echo", "{}", ">", "out", ":::", "a", "b"], b"");
    assert_eq!(stdout(&output), "a > out\nb > out\n");
    assert_eq!(stderr(&output).matches("tripod parallel").count(), 1, "{}", stderr(&output));
}

#[test]
fn a_count_of_lines_with_blanks_names_the_option_that_splits_them() {
    let bench = Bench::new();
    fs::write(bench.path().join("a file"), "").unwrap();
    for (option, input, count) in [
        ("-L1", "a b\nc d\n", 1),
        ("-n2", "a b\n", 1),
        ("-n2", "a file\nb\n", 0),
        ("-k", "a b\n", 0),
    ] {
        let said = stderr(&bench.run(&[option, "true"], input.as_bytes()));
        assert_eq!(said.matches("--words").count(), count, "{option} {input}: {said}");
    }
}

#[test]
fn words_are_counted_by_lines_as_xargs_does() {
    let (bench, input) = (Bench::new(), b"a 'b c'\n\n  \nd \ne\nf\\ \ng\n");
    for count in ["-L1", "-L2", "-n2"] {
        let words = [count, "sh", "-c", "printf '[%s]' \"$@\"; echo", "sh"];
        let mut xargs = std::process::Command::new("xargs");
        xargs.args(words);
        let output = bench.run(&[&["-k", "--words"], &words[..]].concat(), input);
        assert_eq!(stdout(&output), stdout(&run_on(xargs, input)), "{count}");
    }
}
