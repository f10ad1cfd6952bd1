//! Which arguments are refused by which commands.

use std::ffi::OsString;

use crate::template::{Shell, Syntax, Template, Values};

fn is_refused(command: &[&str], value: &str) -> bool {
    let words = Vec::from_iter(command.iter().map(OsString::from));
    let template = Template::parse(&words, &Syntax::default(), Shell::default()).unwrap();
    template.refusal(&Values::from(OsString::from(value))).is_some()
}

#[test]
fn a_name_that_would_leave_its_quotes_is_refused_and_others_run() {
    let commands: [&[&str]; 20] = [
        &["Rscript", "-e", "print('{}')"],
        &["Rscript --vanilla -e 'library(x)' -e \"print('{.}')\" > out"],
        &["R", "--no-save", "-e", "print('{}')"],
        &["R --no-save <<END\n# it's here\nprint('{}')\nEND"],
        &["sqlite3", "-csv", "-separator", ";", "db", "select 1", "select '{}'"],
        &["sqlite3", "-cmd", ".import '{}' t", "db"],
        &["sqlite3 db <<< \"select '{}'\""],
        &["echo \"select '{}';\" | sqlite3 db"],
        &["echo \"print('{}')\" | python3"],
        &["duckdb", "-c", "from '{}'"],
        &["env", "A=1", "psql", "db", "-Atc", "select '{}'"],
        &["psql", "--command=select '{}'"],
        &["mysql", "-psecret", "db", "-e", "select '{}'"],
        &["clickhouse-client", "--query", "select '{}'"],
        &["mongosh", "db", "--eval", "load('{}')"],
        &["octave", "--eval", "load('{}')"],
        &["matlab", "-batch", "load('{}')"],
        &["gnuplot", "-e", "plot '{}'"],
        &["pwsh", "-NoProfile", "-Command", "Get-Item '{}'"],
        &["ssh", "-p", "22", "host", "gzip", "-9 '{}'"],
    ];
    for command in commands {
        assert!(is_refused(command, "a');system('x.csv"), "{command:?}");
        for harmless in ["a.csv", "my \"data\" (1); $5 & more.csv", "caf\u{e9}.csv"] {
            assert!(!is_refused(command, harmless), "{command:?}: {harmless}");
        }
    }
}

#[test]
fn each_language_has_its_own_escapes() {
    for (command, refused, accepted) in [
        (["Rscript", "-e", "f('{}')"], r"a\", r"it\'s a\\"),
        (["Rscript", "-e", "f('it\\'s', \"{}\")"], "a\"", "it's"),
        (["sqlite3", "db", "select '{}'"], r"it\'s", r"it''s a\"),
        (["sqlite3", "db", ".import '{}' t"], "|touch x", "a|b"),
        (["sqlite3", "db", ".import {} t"], "a\n.shell x", "a(1).csv"),
        (["sqlite3", "db", "/* it's */ select '{}'"], "a'", "a (1)"),
        (["sqlite3", "db", ".import --csv \"{}\" t"], "a\"", "R&D"),
        (["mysql", "-e", "select '{}'"], r"a\", "it''s"),
        (["julia", "-e", "f(\"{}\")"], "$(run(x))", "it's"),
        (["pwsh", "-c", "f \"{}\""], "$(x)", r"C:\"),
        (["emacs", "--eval", "(f 'a \"{}\")"], "a\"", "it's"),
        (["ssh", "host", "cat \"{}\""], "`x`", "it's"),
    ] {
        assert!(is_refused(&command, refused), "{command:?}: {refused}");
        assert!(!is_refused(&command, accepted), "{command:?}: {accepted}");
    }
}

#[test]
fn a_whole_program_and_a_parameter_may_be_anything() {
    let commands: [&[&str]; 7] = [
        &["Rscript", "-e", "{}"],
        &["Rscript", "-e"],
        &["Rscript", "-e", "print(commandArgs(TRUE))", "{}"],
        &["Rscript", "script.R", "-e", "name='{}'"],
        &["sqlite3", "'{}'.db", "select 1"],
        &["psql", "-v", "name='{}'", "-f", "script.sql"],
        &["echo \"'{}'\" | sqlite3 db '.import /dev/stdin t'"],
    ];
    for command in commands {
        assert!(!is_refused(command, "print('a');\\"), "{command:?}");
    }
}

#[test]
fn outside_of_quotes_only_the_name_of_a_file_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("a;touch x");
    let name = file.to_str().unwrap();
    let commands: [&[&str]; 3] = [
        &["sqlite3", "db", "select * from {/}"],
        &["ssh", "host", "gzip", "{}"],
        &["ssh host gzip"],
    ];
    assert!(!commands.iter().any(|command| is_refused(command, name)));
    std::fs::write(&file, "").unwrap();
    assert!(commands.iter().all(|command| is_refused(command, name)));
}
