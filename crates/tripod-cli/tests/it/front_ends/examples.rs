//! The examples of the installed manual and tutorial of GNU parallel, with the real program and
//! with ours.

use std::fs::File;
use std::io::read_to_string;
use std::process::Command;

use flate2::read::GzDecoder;
use regex::bytes::Regex;

use super::oracle::{Case, Oracle, hold};

const PAGES: [&str; 2] = ["man1/parallel.1", "man7/parallel_tutorial.7"];

/// Examples that need a network, a terminal or a program with a window, or would write outside
/// their directory.
const LEFT_OUT: &str = r"SERVER|[sS]erver|ssh|http|ftp|-S |--slf|onall|--trc|wget|will block|300000000|num128|DBURL|--sql|--tty|--interactive|--tmux|zenity|CTRL-D|killall|chown|/var/tmp|sudo|^#!|\n#!";

/// Examples whose output is left to chance, to the clock or to the name of the program.
const BY_CHANCE: &str = r"--shuf|\$\\?\$[^1-9]|\$\\?\$$|--halt now,done|process-slot-var|-j ?2 (--slotreplace|echo \{%\})|timeout -k|-j2 --(halt|ungroup|linebuffer)|-u -j0|date\b|--help|--version|RANDOM|rand\(|--round|wrong_counter|\$foo\+\+|--shell-completion";

/// The blocks of code in a page.
fn blocks(page: &str) -> Vec<String> {
    let file = File::open(format!("/usr/share/man/{page}.gz"))
        .expect("the manual of GNU parallel is installed");
    let text = read_to_string(GzDecoder::new(file)).unwrap();
    let code = text
        .split("\n.Vb ")
        .skip(1)
        .filter_map(|block| block.split_once('\n')?.1.split("\n.Ve").next());
    let escapes =
        [(r"\&", ""), (r"\-", "-"), (r"\*(Aq", "'"), (r"\`", "`"), (r"\|", ""), (r"\e", r"\")];
    let plain = |block: &str| {
        escapes.iter().fold(block.to_owned(), |text, (escape, plain)| text.replace(escape, plain))
    };
    code.map(|block| plain(block).lines().map(str::trim_start).collect::<Vec<_>>().join("\n"))
        .collect()
}

/// Long waits become short ones, in the same order.
const SHORT_SLEEP: &str = r#"sleep() { case $1 in [0-9]*) command sleep "$(perl -e 'print $ARGV[0] / 4' "$1")";; *) command sleep "$@";; esac; }; export -f sleep"#;

#[test]
#[ignore = "takes minutes; `cargo xtask verify examples-of-parallel` runs it"]
fn the_examples_of_the_manual_and_the_tutorial_do_the_same() {
    let reads_csv = Command::new("perl").args(["-MText::CSV", "-e1"]).status().unwrap().success();
    assert!(reads_csv, "GNU parallel needs Perl's Text::CSV: apt-get install libtext-csv-perl");
    let pattern = |text: &str| Regex::new(&format!("(?-u){text}")).unwrap();
    let calls = pattern(r"(^|[\s|(;])parallel -?\S");
    let left_out = pattern(LEFT_OUT);
    let by_chance = pattern(BY_CHANCE);
    let all: Vec<String> = PAGES.iter().flat_map(|page| blocks(page)).collect();
    // The tutorial begins with the commands that make its files.
    let makes_file =
        pattern(r"^\(?(perl -e|parallel -k|echo )[^|]*> *(abc|def|tsv|num|fixedlen)[^ ]*\s*$");
    let setup: Vec<&String> =
        all.iter().filter(|block| makes_file.is_match(block.as_bytes())).collect();
    let is_example = |block: &&String| {
        calls.is_match(block.as_bytes())
            && !left_out.is_match(block.as_bytes())
            && !by_chance.is_match(block.as_bytes())
    };
    let cases = all.iter().filter(is_example).enumerate().map(|(number, example)| {
        let is_needed =
            |block: &&&String| example.contains(block.rsplit('>').next().unwrap().trim());
        let setup =
            setup.iter().filter(is_needed).fold(String::new(), |all, block| all + block + "\n");
        // Only with a time limit does the length of a wait matter.
        let sleep = if example.contains("timeout") { "" } else { SHORT_SLEEP };
        let script = format!("{sleep}\n{setup}{}", example.replace("/tmp/", "./"));
        let words = ["bash", "-c", &script].map(Into::into).to_vec();
        (number, Case { words, is_unordered: true, ..Case::default() })
    });
    hold(&Oracle::new(60), 3, cases);
}
