//! Where arguments come from.

use std::fs;

use crate::harness::{TestDir, run_on, stderr, stdout};

mod doubtful;

#[test]
fn arguments_come_from_standard_input_a_file_or_the_command_line() {
    let dir = TestDir::new();
    fs::write(dir.path().join("list"), "a\nb c\n").unwrap();
    for (arguments, input) in [
        (&["-kq", "echo", "-a", "list"][..], "ignored as part of the command"),
        (&["-kq", "-a", "list", "echo"], ""),
        (&["-kq", "echo"], "a\nb c\n"),
        (&["-kq", "-0", "echo"], "a\0b c"),
        (&["-kq", "echo", ":::", "a", "b c"], "not read"),
    ] {
        let output = dir.run(arguments, input.as_bytes());
        let expected = match arguments.contains(&"-a") && arguments[1] == "echo" {
            true => "-a list ignored as part of the command\n",
            false => "a\nb c\n",
        };
        assert_eq!(stdout(&output), expected, "{arguments:?}: {}", stderr(&output));
    }
}

#[test]
fn the_number_and_the_parts_of_a_path_are_filled_in() {
    let dir = TestDir::new();
    let output = dir.run(&["-kq", "echo {#} {} {.} {/} {//}", ":::", "d/a.txt", "b.tar.gz"], b"");
    assert_eq!(stdout(&output), "1 d/a.txt d/a a.txt d\n2 b.tar.gz b.tar b.tar.gz .\n");
}

#[test]
fn no_arguments_are_no_commands() {
    let output = TestDir::new().run(&["echo"], b"");
    assert!(output.status.success());
    assert!(stderr(&output).contains("0 commands: 0 succeeded"), "{}", stderr(&output));
    assert_eq!(stdout(&output), "");
}

/// Has 2,000 arguments, or the number in `TRIPOD_ARGUMENTS`.
#[test]
#[ignore = "slow"]
fn thousands_of_arguments_each_run_once() {
    let count = std::env::var("TRIPOD_ARGUMENTS").map_or(2000, |count| count.parse().unwrap());
    let input: String = (0..count).map(|i| format!("{i}\n")).collect();
    let output = TestDir::new().run(&["-k", "-j", "4", "echo"], input.as_bytes());
    // Not assert_eq: nobody wants to read thousands of numbers twice.
    assert!(stdout(&output) == input, "{}", stderr(&output));
}

#[test]
fn an_operator_stays_a_word_and_one_line_says_so() {
    let output = TestDir::new().run(&["-k", "echo", "{}", ">", "out", ":::", "a", "b"], b"");
    assert_eq!(stdout(&output), "a > out\nb > out\n");
    assert_eq!(stderr(&output).matches("tripod parallel").count(), 1, "{}", stderr(&output));
}

#[test]
fn a_count_of_lines_with_blanks_names_the_option_that_splits_them() {
    let dir = TestDir::new();
    fs::write(dir.path().join("a file"), "").unwrap();
    for (option, input, count) in [
        ("-L1", "a b\nc d\n", 1),
        ("-n2", "a b\n", 1),
        ("-n2", "a file\nb\n", 0),
        ("-k", "a b\n", 0),
    ] {
        let said = stderr(&dir.run(&[option, "true"], input.as_bytes()));
        assert_eq!(said.matches("--words").count(), count, "{option} {input}: {said}");
    }
}

#[test]
fn words_are_counted_by_lines_as_xargs_does() {
    let dir = TestDir::new();
    let input = b"a 'b c'\n\n  \nd \ne\nf\\ \ng\nh\\\ni ''\n";
    for count in ["-L1", "-L2", "-n2"] {
        let words = [count, "sh", "-c", "printf '[%s]' \"$@\"; echo", "sh"];
        let mut xargs = std::process::Command::new("xargs");
        xargs.args(words);
        let output = dir.run(&[&["-k", "--words"], &words[..]].concat(), input);
        assert_eq!(stdout(&output), stdout(&run_on(xargs, input)), "{count}");
    }
}

#[test]
fn borrowed_options_mean_what_they_do_in_gnu_parallel() {
    let dir = TestDir::new();
    fs::write(dir.path().join("A"), "a\nb\n").unwrap();
    fs::write(dir.path().join("B"), "1\n2\n").unwrap();
    for (line, expected) in [
        ("echo ::::+ A B", "a 1\nb 2\n"),
        ("-N0 echo x :::: A", "x\nx\n"),
        ("-n0 printf [%s] {} x{}y {#} :::: A", "[xy][1][xy][2]"),
        ("-N0 echo;echo :::: A", "\n\n\n\n"),
        (r"--tagstring \033{}\t\d echo ::: a", "\x1ba\t\\d\ta\n"),
        ("-I @ --tag echo @ ::: a", "a\ta\n"),
    ] {
        let words: Vec<_> = ["-k"].into_iter().chain(line.split(' ')).collect();
        assert_eq!(stdout(&dir.run(&words, b"")), expected, "{line}");
    }
}

#[test]
fn a_job_log_is_continued_after_a_plus_and_printed_for_a_dash() {
    let dir = TestDir::new();
    let run = |log, argument| stdout(&dir.run(&["--joblog", log, "true", ":::", argument], b""));
    let commands = |table: String| -> Vec<_> {
        table.lines().map(|line| line.rsplit('\t').next().unwrap().to_owned()).collect()
    };
    run("log", "a");
    run("+log", "b");
    let table = fs::read_to_string(dir.path().join("log")).unwrap();
    assert_eq!(commands(table), ["Command", "true a", "true b"]);
    assert_eq!(commands(run("-", "c")), ["Command", "true c"]);
}

#[test]
fn a_script_gives_what_bash_gives() {
    let dir = TestDir::new();
    fs::write(dir.path().join("settings"), "level=9").unwrap();
    let scripts = [
        "[ a == a ] && echo same",
        "echo {in,out} {1..3}",
        "source ./settings; echo $level",
        "echo -e 'a\\tb'",
        "(( 2 > 1 )) && echo more",
        "pushd / > /dev/null; pwd",
        "a=(x y); echo ${a[1]} ${#RANDOM[@]}",
    ];
    let bash = std::process::Command::new("bash")
        .args(["-c", &scripts.join("\n")])
        .current_dir(dir.path())
        .output();
    let expected = stdout(&bash.unwrap());
    assert_eq!(stdout(&dir.run(&["-k"], scripts.join("\n").as_bytes())), expected, "as lines");
    let templates =
        scripts.map(|script| stdout(&dir.run(&[&format!("{script}; : {{}}"), ":::", "a"], b"")));
    assert_eq!(templates.concat(), expected, "as templates");
    let tasks = scripts.iter().enumerate().map(|(name, script)| {
        format!("{}\n", serde_json::json!({"name": format!("t{name}"), "command": script}))
    });
    let mut run = dir.tripod("run");
    run.args(["-kq", "-"]);
    assert_eq!(stdout(&run_on(run, tasks.collect::<String>().as_bytes())), expected, "as tasks");
    assert_eq!(stdout(&dir.run(&["echo {} | cat", ":::", "C:\\new"], b"")), "C:\\new\n");
}

#[test]
fn a_script_that_relies_on_sh_gives_what_sh_gives() {
    let dir = TestDir::new();
    for script in ["echo \"a\\tb\"", "UID=7; echo $UID", "set -e; a=$(false; echo b); echo $a"] {
        let sh = std::process::Command::new("/bin/sh").args(["-c", script]).output().unwrap();
        assert_eq!(stdout(&dir.run(&[":::", script], b"")), stdout(&sh), "{script}");
    }
}

#[test]
fn a_name_that_no_column_has_is_refused_with_the_columns() {
    let dir = TestDir::new();
    for (header, said) in [
        ("From,To\nFROM,TO", "\"From\", \"To\""),
        ("from,TO,To", "\"TO\", \"To\""),
        ("from,target", "{to}"),
    ] {
        for command in
            [&["echo", "{from}", "{to.}"][..], &["echo {from} > '{to}'"], &["--wd", "{to}", "ls"]]
        {
            let output = dir.run(
                &[&["--csv", "--header", ":"], command].concat(),
                format!("{header}\na,b\n").as_bytes(),
            );
            assert!(
                output.status.code() == Some(2) && stderr(&output).contains(said),
                "{header}: {output:?}"
            );
        }
    }
}

#[test]
fn a_table_may_be_saved_in_any_usual_way() {
    let dir = TestDir::new();
    for table in [
        "sample_id,note\na,\"x, y\"\nb,z\n",
        "sample_id,note\r\n,\r\na,\"x, y\"\n\n  \n\"\",\r\nb,z\r\n,\r\n",
        "sample_id;note\na;x, y\n;\nb;z\n",
        "sample_id\tnote\na\tx, y\nb\tz\n",
        "sep=;\nsample_id;note\na;x, y\nb;z\n",
        "Sample ID ,NOTE \na,\"x, y\"\nb,z\n",
        "sample_id, note\na, \"x, y\"\nb, z\n",
        "\nSamples\nNote,from today\n\nnote;sample_id\nx, y;a\nz;b\n",
        "sample_id,\"two\nlines\",note\na,1,\"x, y\"\nb,2,z\n",
        "sample_id;\"two\nlines\";note\na;1;x, y\nb;2;z\n",
        "```csv\nsample_id,note\na,\"x, y\"\nb,z\n```\n",
    ] {
        let options = ["-k", "--csv", "--header", ":", "echo {#}={sample_id}={note}"];
        let output = dir.run(&options, table.as_bytes());
        assert_eq!(stdout(&output), "1=a=x, y\n2=b=z\n", "{table}: {}", stderr(&output));
    }
}

#[test]
fn a_table_is_read_in_another_way_only_if_the_command_needs_that() {
    let dir = TestDir::new();
    for (options, table, expected) in [
        (&["--csv", "echo {1}"][..], "a;b\n", "a;b\n"),
        (&["--csv", "echo {2}"], "a;b\n", "b\n"),
        (&["--csv", "--header", ":", "echo {x}={2}"], "x, y\na, b\n", "a= b\n"),
        (&["--csv", "--header", ":", "echo {x}"], "X,x\na,b\nx,x\n", "b\nx\n"),
        (
            &["--keep-blank", "--colsep", ",", "echo {1}={2}={3}", "::::", "-", ":::+", "1", "2"],
            ",\na,b\n",
            "==1\na=b=2\n",
        ),
        (&["--colsep", ",", "echo {1}={2}={3}", "::::", "-", ":::", "1"], ",\na,b\n", "a=b=1\n"),
    ] {
        let output = dir.run(&[&["-k"], options].concat(), table.as_bytes());
        assert_eq!(stdout(&output), expected, "{options:?}: {}", stderr(&output));
    }
}

#[test]
fn only_the_command_fails_whose_argument_would_become_code() {
    let dir = TestDir::new();
    let script = "sqlite3() { echo \"$2\"; }; sqlite3 db \"select '{}'\"";
    let arguments = ["-k", script, ":::", "a b", "'; drop table t; --", "c"];
    let output = dir.run(&arguments, b"");
    assert_eq!((output.status.code(), &*stdout(&output)), (Some(1), "select 'a b'\nselect 'c'\n"));
    assert!(
        stderr(&output).contains("`sqlite3` would run a part of the argument as code"),
        "{output:?}"
    );
    let printed = dir.run(&[&["--dry-run"], &arguments[..]].concat(), b"");
    assert!(
        stdout(&printed).lines().count() == 2 && stderr(&printed).contains("as code"),
        "{printed:?}"
    );
}

#[test]
fn braces_of_other_programs_stay_text_beside_columns() {
    let script = "v=1; echo {from} ${v} %{code} \\{text} | awk '{print}'";
    let output = TestDir::new().run(&["--csv", "--header", ":", script], b"from\na\n");
    assert_eq!(stdout(&output), "a 1 %{code} {text}\n", "{}", stderr(&output));
}

#[test]
fn lines_may_end_in_cr() {
    let dir = TestDir::new();
    let table =
        dir.run(&["-k", "--csv", "--header", ":", "echo {to}"], b"from,to\ra,\"b\nc\"\rd,e\r");
    assert_eq!(stdout(&table), "b\nc\ne\n");
    assert_eq!(stdout(&dir.run(&["-k", "echo"], b"a\rb\r")), "a\nb\n");
}

#[test]
fn a_long_column_that_the_command_does_not_use_does_no_harm() {
    let dir = TestDir::new();
    let long = "A".repeat(200_000);
    for (options, table) in [
        (&["--colsep", "\\t+"][..], format!("a\t{long}\t\tx\nb\tshort\ty\n")),
        (&["--csv"], format!("a,\"{long}\n{long}\",x\nb,\"short\",y\n")),
        (&["--csv", "--header", ":"], format!("id,{long},out\na,{long},x\nb,short,y\n")),
        (&["-0", "--colsep", ","], format!("a,{long},x\0b,short,y")),
        (&["-d", ";", "--colsep", ","], format!("a,{long},x;b,short,y")),
    ] {
        for verb in ["map", "parallel"] {
            let mut command = dir.tripod(verb);
            command.args(options).args(["-k", "echo", "{1}", "{3}"]);
            let output = run_on(command, table.as_bytes());
            assert_eq!(stdout(&output), "a x\nb y\n", "{verb} {options:?}: {}", stderr(&output));
        }
    }
}

#[test]
fn a_long_line_gives_all_its_words() {
    let dir = TestDir::new();
    let words: Vec<_> = (0..2000).map(|number| format!("{number:0100}")).collect();
    for option in ["-X", "-L1"] {
        let output =
            dir.run(&["-k", "--words", option, "printf", "%s\\n"], words.join(" ").as_bytes());
        assert!(stdout(&output).lines().eq(&words), "{option}: {}", stderr(&output));
    }
}

#[test]
fn only_the_command_fails_that_uses_a_value_too_long_for_the_system() {
    let input = format!("a\n{}\nb\n", "x".repeat(7 << 20));
    let output = TestDir::new().run(&["-k", "echo"], input.as_bytes());
    assert_eq!((output.status.code(), &*stdout(&output)), (Some(1), "a\nb\n"));
}

#[test]
fn input_that_cannot_be_split_is_refused_with_its_place() {
    let dir = TestDir::new();
    fs::write(dir.path().join("stray"), "a\n\"b\nc\n").unwrap();
    for (line, printed, said) in [
        ("map -a /dev/zero echo", "", "/dev/zero: line 1 is longer than 16 MiB"),
        ("parallel -a /dev/zero echo", "", "/dev/zero: line 1 is longer than 16 MiB"),
        ("xargs -a /dev/zero echo", "", "line 1 is too long for a command line"),
        ("map --csv -a stray echo", "", "stray: a quoted field in line 2 does not end"),
        ("parallel --csv -a stray echo", "a\n", "stray: a quoted field in line 2 does not end"),
        ("map --words -a stray echo", "", "stray: \" is not closed in line 2"),
        ("xargs -a stray echo", "a\n", "unmatched \" in line 2"),
    ] {
        let (verb, words) = line.split_once(' ').unwrap();
        let mut command = dir.tripod(verb);
        command.args(words.split(' '));
        let output = run_on(command, b"");
        assert!(!output.status.success() && stderr(&output).contains(said), "{line}: {output:?}");
        assert_eq!(stdout(&output), printed, "{line}");
    }
}
