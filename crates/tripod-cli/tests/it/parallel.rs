//! Lines that people type for GNU parallel and xargs: `tripod map` in their place prints the same.
//!
//! Both real programs run beside it. Lines for parallel say `P`, those for xargs `X`.

use std::os::unix::fs::symlink;
use std::process::{Command, Output};

use crate::harness::{TestDir, heed_signals, run_on, stderr, stdout, within_deadline};

/// Files that the lines use.
const SETUP: &str = r#"
printf 'b\na\nb\n' > one.txt; printf 'x\ny\n' > 'two words.txt'; printf 'k\n' > three.txt
printf 'n,name\n1,"a, b"\n2,"say ""hi"""\n' > table.csv
printf 'id\tfile name\n7\tx y.z\n8\tq\n' > table.tsv
mkdir in; echo 1 > in/a.x.gz; echo 2 > in/b
args() { printf '%s:' "$#"; printf ' [%s]' "$@"; echo; }
export -f args
"#;

const PARALLEL: [&str; 49] = [
    "P -k echo {} ::: a 'b  c' \"it's\"",
    "P -k echo {1} {2} {1} ::: a b ::: 1 2",
    "P -k echo {2/.}-{1.} ::: a.x b ::: d/1.y 2",
    "P -k echo ::: a b ::: 1 2 ::: x",
    "P -k --link echo {1} {2} ::: a b c ::: 1 2",
    "P -k echo {1}{2} ::: a b c :::+ 1 2 3",
    "P -k echo {1}{2}{3} ::: a b ::: 1 2 :::+ x y",
    "P -k echo {-1} {-2} ::: a ::: b",
    "printf 'a\\nb\\n' > l; P -k echo {2}{1} :::: l ::: 1 2",
    "printf 'a\\nb\\n' | P -k echo {1}{2} :::: - ::: 1 2",
    "printf 'a\\nb\\n' > l; P -k -a l echo x{}",
    "P -k 'echo {#} {}' ::: a b",
    "P -j1 'echo {%}' ::: a b",
    "P -k echo {/} {//} {/.} {.} ::: in/a.x.gz in/b",
    "P -k 'sort {} | head -n 1' ::: *.txt",
    "P -k wc -c {} ::: *.txt",
    "P -k 'wc -c < {}' ::: *.txt",
    "P -k \"head -n 1\" {} ::: *.txt",
    "P -k 'grep -cE \"^.{1}$\" {}' ::: one.txt",
    "seq 3 | P -k args",
    "P -k args {2} {1} ::: 'a b' ::: 'c  d'",
    "seq 5 | P -k -N 2 args",
    "seq 5 | P -k -n 2 echo {2} {1}",
    "seq 5 | P -k -j2 -X args",
    "seq 4 | P -k -L 2 echo",
    "P -k --colsep ' ' echo {2}-{1} ::: 'a b' c",
    "P -k -C '\\t' --header : echo {id} {2} :::: table.tsv",
    "P -k --header : echo {x}{y} ::: x a b ::: y 1",
    "seq 2 | P -k -I ,, echo ,,-,,",
    "printf 'a\\0b c\\0' | P -0 -k echo",
    "printf 'a,b,c,' | P -d , -k echo",
    "printf 'a\\n\\nb\\n' | P -r -k echo x",
    "P --tag -k 'echo x; echo y' ::: a b",
    "P --tagstring {#}-{/} -k 'echo x' ::: d/a b",
    "P -k ::: 'echo a | rev' 'expr 1 + 2'",
    "printf 'echo a b\\necho $((3*4))\\n' | P -k",
    "P --dry-run -k echo {} {.}.b ::: a.x",
    "seq 7 | P -k --pipe -N 3 'paste -sd+'",
    "seq 2000 | P -k --pipe --block 1K 'wc -c'",
    "printf '>a\\nA\\nC\\n>b\\nG\\n' | P -k --pipe -N 1 --recstart '>' \"tr '\\n' ' '; echo\"",
    "seq 200 > n; P -k --pipe-part -a n --block 100 cat",
    "printf 'a;b;c;' | P -k --pipe -N 1 --recend ';' 'cat; echo'",
    "P -u -j1 'echo {}' ::: a b",
    "P --nice 5 'nice; echo {}' ::: a",
    "seq 30 | P --shuf -j1 echo | sort -n",
    "P --retries 3 'echo x >> {}; [ $(wc -l < {}) = 3 ]' ::: tries; wc -l < tries",
    "P --wd in -k cat ::: b a.x.gz",
    "P --results out 'echo {}; echo e >&2' ::: a b; cat out/1/a/stdout out/1/b/stderr",
    "P --joblog log -j1 'exit {}' ::: 0 3; cut -f 1,7,9 log",
];

const XARGS: [&str; 10] = [
    "printf 'a\\nb c\\n' | X -P 2 -I{} echo x {} y",
    "printf 'a\\nb c\\n' | X -P 2 -I % echo '{}' %-%",
    "ls *.txt | X -P 2 -I{} sh -c 'echo \"$(wc -l < \"{}\")\"'",
    "printf 'in/b\\0in/a.x.gz\\0' | X -0 -P 2 -n 1 cat",
    "printf 'a b\\n' | X -d '\\n' -n 1 printf '[%s]\\n'",
    "seq 4 | X -P 2 -n 2 echo",
    "seq 3 | X -P 1 -I{} bash -c 'args \"$@\"' _ {}",
    "seq 2 > l; X -a l -P 2 -n 1 echo",
    "X -r -n 1 echo < /dev/null",
    "seq 3 | X -L 1 -P 3 echo -",
];

fn run(dir: &TestDir, line: &str, program: &str) -> Output {
    let script =
        format!("shopt -s expand_aliases\n{SETUP}\nalias P='{program}' X='{program}'\n{line}");
    let mut command = Command::new("bash");
    command.arg("-c").arg(script).current_dir(dir.path());
    command.env("HOME", dir.home()).env("XDG_DATA_HOME", dir.home());
    command.env("XDG_CONFIG_HOME", dir.home()).env("SHELL", "/bin/bash").env("LC_ALL", "C.UTF-8");
    heed_signals(&mut command);
    within_deadline(move || run_on(command, b""))
}

/// What `line` prints with the real program and with `tripod map`, each in a folder of its own.
fn outputs(line: &str, program: &str) -> [Output; 2] {
    let benches = [TestDir::new(), TestDir::new()];
    let tripod = benches[1].home().join("tripod");
    symlink(env!("CARGO_BIN_EXE_tripod"), &tripod).unwrap();
    let tripod = format!("{} map -q", tripod.display());
    [run(&benches[0], line, program), run(&benches[1], line, &tripod)]
}

#[test]
#[ignore = "slow"]
fn a_line_for_gnu_parallel_prints_the_same() {
    for line in PARALLEL {
        // Otherwise it takes the nearest shell among its ancestors, which may be the one that runs
        // the tests.
        let [expected, output] = outputs(line, "PARALLEL_SHELL=/bin/bash parallel --will-cite");
        let note = format!("{line}\n{}{}", stderr(&expected), stderr(&output));
        assert_eq!(stdout(&output), stdout(&expected), "{note}");
        assert_eq!(output.status.success(), expected.status.success(), "{note}");
    }
}

#[test]
fn a_line_for_xargs_prints_the_same_in_some_order() {
    let sorted = |output: &Output| {
        let mut lines: Vec<String> = stdout(output).lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    for line in XARGS {
        let [expected, output] = outputs(line, "xargs");
        let note = format!("{line}\n{}{}", stderr(&expected), stderr(&output));
        assert_eq!(sorted(&output), sorted(&expected), "{note}");
    }
}

#[test]
fn options_of_others_get_the_way_to_do_it_here() {
    let dir = TestDir::new();
    for (arguments, advice) in [
        (&["-S", "host", "echo", ":::", "a"][..], "ssh"),
        (&["--onall", "echo"], "ssh"),
        (&["--memfree", "1G", "echo"], "--mem sets the budget"),
        (&["--load=80%", "echo"], "--jobs"),
        (&["--retry-failed"], "--resume-failed"),
        (&["echo {= s/a/b/ =}", ":::", "a"], "shell"),
        (&["echo {+/}", ":::", "a"], "there are {}, {.}"),
        (&["cp {} {2}", ":::", "a"], "add a list with `:::`"),
        (&["--pipe", "cat", ":::", "a"], "leave out `:::`"),
        (&["--mem", "100M", "--pipe", "--block", "80M", "cat"], "lower --block"),
    ] {
        let output = dir.run(arguments, b"");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        assert!(stderr(&output).contains(advice), "{arguments:?}: {}", stderr(&output));
        assert_eq!(stdout(&output), "");
    }
}
