//! Command lines as people type them: each does what was meant, or gets a message that says what to
//! type.

use crate::harness::{TestDir, stderr, stdout};
use crate::seal::shell;

/// Each of `lines` has a script, `=>`, and a text that it says once on standard error. Without a
/// text it says nothing.
fn assert_said(lines: &str) {
    let dir = TestDir::new();
    for line in lines.lines() {
        let (script, text) = line.split_once(" =>").unwrap();
        let said = stderr(&shell(&dir, script));
        match text.trim() {
            "" => assert_eq!(said, "", "{script}"),
            text => assert_eq!(said.matches(text).count(), 1, "{script}: {said}"),
        }
    }
}

fn printed(script: &str) -> String {
    stdout(&shell(&TestDir::new(), script))
}

#[test]
fn a_password_that_protects_nothing_is_named() {
    assert_said(
        "umask 077; echo x > word; tripod key generate; tripod key generate --keys k; tripod key show > pub =>
         tripod seal --password-file word pub -o sealed => --password-file has no effect
         tripod seal --password-file word -r pub pub => --password-file has no effect
         tripod open --password-file word sealed => --password-file has no effect
         tripod key rotate --password-file word => --password-file has no effect
         tripod key import --export-password-file word k => --export-password-file has no effect",
    );
}

#[test]
fn a_typed_option_without_effect_is_named() {
    assert_said(
        "tripod map --log run --block 1M true ::: 1 => --block has no effect without --pipe
         tripod map --pipe -X cat => --xargs has no effect with --pipe
         tripod map -d , true ::: 1,2 => --delimiter has no effect
         tripod map --retry-delay 1 true ::: 1 => --retry-delay has no effect without --retries
         TRIPOD_RETRIES=1 tripod map -q --retry-delay 1 true ::: 1 =>
         TRIPOD_RETRY_DELAY=1 tripod map -q true ::: 1 =>
         TRIPOD_KEEP_ORDER=1 tripod map -q --no-keep-order -u true ::: 1 =>
         tripod map --pipe -a one -a two cat => --pipe reads only one file
         tripod run --force => --force has no effect
         tripod parallel --recend x true ::: 1 => --recend has no effect without --pipe
         PARALLEL='--recend x' tripod parallel true ::: 1 =>
         tripod replay --load 1 run => --load has no effect
         tripod why --run run --stale => --stale has no effect",
    );
}

#[test]
fn a_quoted_field_points_to_csv() {
    assert_said(
        r#"tripod map -C , true ::: 'a,"1,300"' 'b,"2,400"' => add --csv
           tripod parallel -C , true ::: 'a,"1,300"' => add --csv
           tripod map -q -C , true ::: 'a,3.5" disk' =>
           tripod map -q --csv true ::: 'a,"1,300"' =>"#,
    );
}

#[test]
fn a_list_that_is_probably_misread_is_named() {
    assert_said(
        r"printf 'a;1\nb;2' | tripod map --csv true => add --colsep ';'
          printf 'a;1,5\nb;2' | tripod map -q --csv true => add --colsep ';'
          printf 'a;b,1,2\nb;,3,4' | tripod map -q --csv true =>
          printf 'a \n  \n' | tripod map true => ends in a blank
          : > 'a '; echo 'a ' | tripod map -q true =>
          printf -- '-k\r-j 1\r' > profile; tripod parallel -J ./profile true ::: 1 =>",
    );
}

#[test]
fn input_that_no_command_gets_is_named() {
    assert_said(
        r#"printf '[task.a]\ncommand = "cat"' > tasks.toml; mkfifo started written; tripod run -q a =>
           tripod run a < tasks.toml => standard input is not passed on
           tripod run -q /dev/stdin < tasks.toml =>
           tripod add --server unix:none --mem 1G cat < tasks.toml => standard input is not passed on
           { cat started; : > written; } | tripod map 'echo {} > started; cat written' ::: 1 => is not passed on"#,
    );
}

#[test]
fn an_unknown_word_gets_a_fitting_suggestion() {
    assert_said(
        "tripod mpa => exists: 'map'
         tripod status => exist: 'top', 'ls', 'why'
         tripod decrypt => exists: 'open'
         tripod token list => exists: 'ls'
         tripod key gen => exists: 'generate'
         tripod map --progress echo ::: 1 => --progress must be followed by one of: auto",
    );
}

#[test]
fn the_version_begins_as_that_of_the_original() {
    let script = "for name in parallel xargs; do ln -s $(command -v tripod) $name; ./$name --version | head -n 1; done";
    assert_eq!(printed(script), "GNU parallel 20221122\nxargs (GNU findutils) 4.9.0\n");
}

#[test]
fn the_last_line_end_is_no_part_of_a_delimited_argument() {
    for (list, expected) in [
        (r"a b\n", "[a][b]"),
        (r"\357\273\277a b\r\n\r\n", "[a][b]"),
        (r"a  b \n", "[a][b]"),
        (r"a\n b\n ", "[a\n][b\n]"),
    ] {
        let script = format!("printf '{list}' | tripod map -k -d ' ' printf '[%s]'");
        assert_eq!(printed(&script), expected);
    }
}

#[test]
fn why_shows_the_end_of_standard_error() {
    let text = printed("tripod map 'seq {} >&2; false' ::: 2 30; tripod why 1; tripod why 2");
    assert!(text.contains("Its standard error:\n  1\n  2\n"), "{text}");
    assert!(text.contains("The end of its standard error:\n  11\n"), "{text}");
}
