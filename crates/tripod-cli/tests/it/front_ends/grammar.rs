//! Draws command lines for GNU parallel and xargs: options, lists, templates and odd arguments.
//!
//! Some arguments run as code where a template leaves them unquoted, so none can reach outside the
//! directory.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use fastrand::Rng;

use super::oracle::Case;

const ARGUMENTS: &[&[u8]] = &[
    b"a",
    b"b",
    b"c",
    b"1",
    b"2",
    b"0",
    b"10",
    b"x.txt",
    b"d/e.tar.gz",
    b"d.x/e",
    b"./.rc",
    b"d/",
    b"d//e.",
    b"",
    b" ",
    b"a b",
    b" a  b ",
    b"it's",
    b"'q'",
    b"\"q\"",
    b"a\\b",
    b"\\",
    b"$HOME",
    b"$(echo code)",
    b"`echo code`",
    b"a;exit 3",
    b"a|b",
    b"*",
    b"#",
    b"-n",
    b"{}",
    b"{1}",
    b"a,b",
    b"a, b,",
    b"a\tb",
    b"a\r",
    b"A=1",
    b"!",
    b"%s",
    b"\xc3\xa9",
    b"\xff",
    b"aXbXc.a.b.c",
    b"stop",
];

const HOLES: &[&str] = &[
    "{}", "{}", "{}", "{.}", "{/}", "{//}", "{/.}", "{#}", "{1}", "{2}", "{3}", "{-1}", "{-2}",
    "{1.}", "{2/}", "{2/.}", "{1//}", "{a}", "{x}", ",,",
];

const PLUS_HOLES: &[&str] = &[
    "{..}",
    "{...}",
    "{/..}",
    "{+/}",
    "{+.}",
    "{+..}",
    "{0#}",
    "{:-z}",
    "{:1}",
    "{:1:2}",
    "{#a}",
    "{#.*X}",
    "{##.*X}",
    "{%.c}",
    "{%X.*}",
    "{%%X.*}",
    "{/X/-}",
    "{//X/-}",
    "{/#a/z}",
    "{/%c/z}",
    "{^a}",
    "{^^[ab]}",
    "{,,X}",
    "{2..}",
    "{1%.txt}",
    "{uniq}",
    "{choose_k}",
];

const PERL_HOLES: &[&str] = &[
    "{= s/a/z/ =}",
    "{= $_=uc =}",
    "{=2 $_=length =}",
    "{= $_=seq()*2 =}",
    "{= $_=Q($_) =}",
    "{==}",
    "{=1 $_=$arg[1].'+' =}",
    "{= $_ eq 'b' and skip() =}",
];

/// `H` is a placeholder; words are separated by `~`.
const COMMANDS: &[&str] = &[
    "echo",
    "echo~H",
    "echo~H~H",
    "printf~[%s]~H",
    "printf~'[%s]\\n'~pre-H-post",
    "echo H-H x",
    "echo~H~|~tr~a-z~A-Z",
    "echo~H~>~out-{#}",
    "echo H; echo E:H >&2",
    "echo~\"H\"",
    "echo~'H'",
    "echo H;exit {#}",
    "echo~H~&&~test~H~=~a",
    "x=H; echo \"$x\" $PARALLEL_SEQ",
    "printf~%s.~~H~",
    "echo {in,out}H",
    "sh~-c~echo H $0~H",
    "printf~a\\\\nb\\\\rc",
    "echo\tH\techo",
    "echo H\necho H",
    "echo~H;~kill~-9~$$",
    "cat; echo",
];

const INPUT_OPTIONS: &[&str] = &[
    "-0",
    "-d~,",
    "-d~\\t",
    "-r",
    "--colsep~,",
    "-C~\\s+",
    "-C~[,X]",
    "-C~(X)",
    "--header~:",
    "--trim~l",
    "--trim~n",
    "--trim~lr",
    "--link",
    "-E~stop",
    "--skip-first-line",
    "-n2",
    "-n~3",
    "-N2",
    "-N~3",
    "-N1",
    "-N0",
    "-n0",
    "-L2",
    "-L1",
    "-l",
    "-l2",
    "-X",
    "-m",
    "--xargs",
    "-s~70",
    "-q",
    "-I~,,",
    "-I{x}",
    "--er~{a}",
    "--tag",
    "--tagstring~{2}:{/}",
    "--dry-run",
    "-v",
    "--results~res",
    "--results~res/{#}-x",
    "--results~r{#}/",
    "--results~-.csv",
    "--results~r.json",
    "--files",
    "--joblog~log",
    "--joblog~+log",
    "--wd~w{#}",
    "--retries~2",
    "--will-cite",
    "--shellquote",
    "--nice~19",
];

/// Options whose effect depends on timing unless there is one job.
const SERIAL_OPTIONS: &[&str] = &[
    "--halt~now,fail=1",
    "--halt~soon,fail=2",
    "--halt~soon,success=1",
    "--halt~now,done=2",
    "--halt~soon,fail=50%",
    "--lb",
    "-u",
    "--tagstring~{%}-{.}",
    "--resume~--joblog~old",
    "--resume-failed~--joblog~old",
];

const PIPE_OPTIONS: &[&str] = &[
    "-N1",
    "-N2",
    "-n3",
    "-L2",
    "-L~3",
    "--block~7",
    "--block~20",
    "--block~1k",
    "--recstart~a",
    "--recend~,",
    "--recend~",
    "--recend~\\n~--recstart~1",
    "--header~:",
    "--header~2",
    "--rrs",
    "-r",
    "--tag",
    "--files",
    "--regexp~--recend~[,X]",
    "--skip-first-line",
    "--joblog~log",
];

const XARGS_OPTIONS: &[&str] = &[
    "-0",
    "-d~,",
    "-d\\n",
    "--delimiter=\\x09",
    "-n1",
    "-n~2",
    "--max-args=3",
    "-L1",
    "-L~2",
    "-l",
    "-I{}",
    "-I~%",
    "-i",
    "--replace=a",
    "-r",
    "-x",
    "-s~40",
    "-s30",
    "-E~stop",
    "-estop",
    "-e",
    "-a~list",
    "-P1",
    "--process-slot-var=SLOT",
    "-rn2",
];

const XARGS_COMMANDS: &[&str] = &[
    "",
    "echo",
    "printf~[%s]",
    "printf~[%s]~{}~x{}y{}",
    "echo~%~a",
    "sh~-c~echo $# $SLOT; echo E:$1 >&2~sh",
    "sh~-c~echo {}",
    "sh~-c~echo $0; test $0 = a",
    "sh~-c~echo $0; test $0 != b || exit 255",
    "no-such-program",
    "./list",
    "sh~-c~echo $0; test $0 != 1 || kill -9 $$",
    "sh~-c~cat; echo $@ >> out~sh",
    "sh~-c~exit 127",
];

struct Draw(Rng);

impl Draw {
    fn one<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.0.usize(..of.len())]
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.0.u64(..100) < percent
    }

    fn arguments(&mut self, count_max: u64) -> Vec<Vec<u8>> {
        // Plain ones are likelier, so that commands succeed and fail alike.
        let one = |draw: &mut Self| {
            let choice = if draw.chance(35) { &ARGUMENTS[..9] } else { ARGUMENTS };
            draw.one(choice).to_vec()
        };
        let count = if self.chance(4) { 0 } else { 1 + self.0.u64(..count_max) };
        (0..count).map(|_| one(self)).collect()
    }

    /// Arguments, each followed by one of `ends`, except perhaps the last.
    fn text(&mut self, count_max: u64, ends: &[&[u8]]) -> Vec<u8> {
        let arguments = self.arguments(count_max).into_iter();
        let mut text: Vec<u8> =
            arguments.flat_map(|argument| [&argument[..], self.one(ends)].concat()).collect();
        text.truncate(text.len().saturating_sub(usize::from(self.chance(20))));
        text
    }

    fn options(&mut self, of: &[&'static str], count_max: u64) -> Vec<&'static str> {
        (0..self.0.u64(..count_max + 1)).flat_map(|_| self.one(of).split('~')).collect()
    }
}

fn words<'a>(of: impl IntoIterator<Item = &'a str>) -> Vec<OsString> {
    of.into_iter().map(OsString::from).collect()
}

pub(crate) fn xargs(seed: u64) -> Case {
    let draw = &mut Draw(Rng::with_seed(seed));
    let options = draw.options(XARGS_OPTIONS, 3);
    let command = draw.one(XARGS_COMMANDS).split_terminator('~');
    let ends: &[&[u8]] = match options.contains(&"-0") {
        true => &[b"\0", b"\0", b"\n"],
        false => &[b"\n", b"\n", b"\n", b" ", b" \n", b"\n\n", b"\t", b","],
    };
    let stdin = draw.text(7, ends);
    let list = draw.text(5, ends);
    let words = words(["xargs"].into_iter().chain(options).chain(command));
    Case { words, stdin, files: vec![("list".into(), list)], is_unordered: false }
}

pub(crate) fn parallel(seed: u64) -> Case {
    let draw = &mut Draw(Rng::with_seed(seed));
    let is_serial = draw.chance(40);
    let mut options = vec!["parallel"];
    options.extend(if is_serial {
        ["-j", "1"]
    } else {
        ["-k", draw.one(&["-j2", "-j3", "-P200%"])]
    });
    if draw.chance(18) {
        return with_pipe(draw, options);
    }
    options.extend(draw.options(INPUT_OPTIONS, 3));
    options.extend(draw.options(SERIAL_OPTIONS, u64::from(is_serial)));
    let more_holes = draw.one(&[HOLES, HOLES, HOLES, HOLES, PLUS_HOLES, PERL_HOLES]);
    options.extend((more_holes == PLUS_HOLES).then_some("--plus"));
    let old = b"Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n1\t:\t1.0\t1.0\t0\t0\t0\t0\ta\n3\t:\t1.0\t1.0\t0\t0\t1\t0\tc\n";
    let mut case = Case { files: vec![("old".into(), old.to_vec())], ..Case::default() };
    let end: &[u8] = if options.contains(&"-0") { b"\0" } else { b"\n" };
    case.words = words(options);
    // `-l` would take a number after it.
    case.words.push("--".into());
    for word in draw.one(COMMANDS).split('~') {
        let mut parts = word.split('H');
        let first = parts.next().unwrap_or_default().to_owned();
        let hole = |draw: &mut Draw| {
            let choice = if draw.chance(50) { HOLES } else { more_holes };
            draw.one(choice)
        };
        case.words.push(parts.fold(first, |word, part| word + hole(draw) + part).into());
    }
    let lists = draw.one(&[0, 0, 1, 1, 1, 2, 2, 3]);
    case.stdin = if lists == 0 { draw.text(7, &[end]) } else { Vec::new() };
    for list in 0..lists {
        let link = if draw.chance(25) { "+" } else { "" };
        let count_max = [6, 3, 2][lists - 1];
        if draw.chance(70) {
            case.words.push(format!(":::{link}").into());
            case.words.extend(draw.arguments(count_max).into_iter().map(OsString::from_vec));
        } else {
            case.words.extend([format!("::::{link}").into(), format!("list{list}").into()]);
            case.files.push((format!("list{list}"), draw.text(count_max, &[end])));
        }
    }
    case
}

fn with_pipe(draw: &mut Draw, mut options: Vec<&'static str>) -> Case {
    options.extend(draw.one(&["--pipe", "--pipe", "--pipe", "--pipepart~-a~data"]).split('~'));
    options.extend(draw.options(PIPE_OPTIONS, 3));
    options.push(draw.one(&["wc", "cat; echo END{#}", "echo {#}; od -An -c", "wc -c; exit {#}"]));
    let data = draw.text(16, &[b"\n"]);
    Case {
        words: words(options),
        stdin: data.clone(),
        files: vec![("data".into(), data)],
        is_unordered: false,
    }
}
