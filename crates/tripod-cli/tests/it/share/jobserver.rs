//! Real builds share four processors.
//!
//! A job says that it runs, and then keeps a processor busy until the test removes a file.

use std::fs;
use std::process::Command;

use tripod_testing::{skip, wait_until};

use super::{Caller, Machine, finish};
use crate::harness::{assert_shell_session, stderr, stdout};

/// It spins on purpose: a job that sleeps would let another one start.
const JOB: &str = "echo >> started; while test -e gate; do :; done";

struct Builds {
    machine: Machine,
}

impl Builds {
    fn new() -> Self {
        let machine = Machine::new();
        let folder = machine.dir.path();
        let targets = "a b c d e f g h";
        fs::write(folder.join("Makefile"), format!("all: {targets}\n{targets}:\n\t@{JOB}\n"))
            .unwrap();
        fs::write(folder.join("started"), "").unwrap();
        fs::write(folder.join("gate"), "").unwrap();
        Self { machine }
    }

    fn start(&self, line: &str) -> Caller {
        let mut command = self.machine.dir.tripod("share");
        command
            .args(["--mem", "10M"])
            .args(line.split(' '))
            .env_remove("CARGO_MAKEFLAGS")
            .env_remove("MFLAGS");
        Caller::start(command)
    }

    /// Waits until so many jobs have started, and checks that the ledger allows no more.
    #[track_caller]
    fn assert_jobs(&self, count: u64) {
        let started = self.machine.dir.path().join("started");
        wait_until(|| started.metadata().unwrap().len() >= count);
        self.machine.until(|list| list[0]["jobs"]["taken"] == count);
        assert_eq!(started.metadata().unwrap().len(), count);
    }

    fn finish(self, callers: &mut [Caller]) {
        fs::remove_file(self.machine.dir.path().join("gate")).unwrap();
        for caller in callers {
            assert!(caller.end().success());
            assert_eq!(caller.message(), "", "no warning");
        }
        self.machine.assert_nothing_is_left();
    }
}

/// Whether a program is there, in a version that speaks the protocol.
fn has(program: &str, version_min: [u32; 2]) -> bool {
    let output = Command::new(program)
        .arg("--version")
        .output()
        .map(|output| stdout(&output))
        .unwrap_or_default();
    let numbers = output
        .split(|letter: char| !letter.is_ascii_digit())
        .filter_map(|number| number.parse().ok());
    let is_there = numbers.take(2).collect::<Vec<u32>>()[..] >= version_min[..];
    if !is_there {
        skip(&format!("{program} {}.{} or later", version_min[0], version_min[1]));
    }
    is_there
}

#[test]
fn four_makes_with_eight_jobs_each_run_four_jobs() {
    if !has("make", [3, 81]) {
        return;
    }
    let builds = Builds::new();
    // The first would take all processors until its jobs end, if nobody else were there yet.
    let mut callers: Vec<Caller> = (0..3).map(|_| builds.machine.hold("--mem 1M -j 1")).collect();
    let mut makes = vec![builds.start("make -j 8")];
    while let Some(mut placeholder) = callers.pop() {
        makes.push(builds.start("make -j 8"));
        builds
            .machine
            .until(|list| list.len() == 6 && list[1..].iter().all(|row| row["state"] == "running"));
        placeholder.end();
    }
    builds.assert_jobs(4);
    builds.finish(&mut makes);
}

#[test]
fn make_runs_in_parallel_only_if_somebody_has_asked_for_it() {
    if !has("make", [3, 81]) {
        return;
    }
    for (line, jobs) in [("make -j", 4), ("-j 3 -- make", 3), ("-j 8 -- make -j2", 2)] {
        if has("make", [3, 81]) {
            let builds = Builds::new();
            let mut callers = [builds.start(line)];
            builds.assert_jobs(jobs);
            builds.finish(&mut callers);
        }
    }
    let machine = Machine::new();
    fs::write(
        machine.dir.path().join("Makefile"),
        "all: a b c d\na b c d:\n\t@mkdir alone && rmdir alone && echo $(filter -j%,$(MAKEFLAGS))",
    )
    .unwrap();
    assert_eq!(stdout(&machine.run("", "make")), "\n".repeat(4));
}

#[test]
fn the_number_of_jobs_counts_without_a_jobserver_too() {
    let machine = Machine::new();
    let script = "unset MAKEFLAGS; $TRIPOD share -j 3 -- printenv MAKEFLAGS";
    assert_eq!(stdout(&machine.run("", script)), " -j3\n", "inside another shared command");
    assert_shell_session!(|script| machine.shell(script), @r"
    # make and cargo get it in their variables, unless those ask for fewer jobs.
    $ share -j 3 -- printenv MAKEFLAGS CARGO_BUILD_JOBS
     -j3
    3
    $ MAKEFLAGS=-j2 CARGO_BUILD_JOBS=1 share -j 3 -- printenv MAKEFLAGS CARGO_BUILD_JOBS
    -j2
    1

    # ninja gets it as an argument, unless its own is lower. This one prints its arguments.
    $ ln -s /bin/echo ninja
    $ share -j 3 -- ./ninja all
    all -j3
    $ share -j 3 -- ./ninja -j2 all
    all -j2
    $ share -j 3 -- ./ninja -j 8 all
    all -j3
    ");
}

#[test]
fn a_build_gets_the_processors_of_a_killed_one() {
    if !has("make", [3, 81]) {
        return;
    }
    let builds = Builds::new();
    let killed = builds.start("make -j 8");
    builds.assert_jobs(4);
    drop(killed);
    builds.machine.until(|list| list.len() == 1);
    fs::write(builds.machine.dir.path().join("started"), "").unwrap();
    let mut callers = [builds.start("make -j 8")];
    builds.assert_jobs(4);
    builds.finish(&mut callers);
}

#[test]
fn a_build_gets_the_tokens_that_another_command_leaves_unused() {
    if has("make", [3, 81]) {
        let builds = Builds::new();
        let mut other = builds.machine.hold("--mem 1M");
        let mut callers = [builds.start("make -j 8")];
        builds.machine.until(|list| list.len() == 3 && list[2]["jobs"] == 3);
        other.end();
        builds.assert_jobs(4);
        builds.finish(&mut callers);
    }
}

#[test]
fn cargo_compiles_as_many_crates_at_once_as_it_gets_tokens() {
    let builds = Builds::new();
    // The portable code counts the pages of the compiler's libraries for each job.
    if crate::harness::is_portable() {
        builds.machine.set(super::SETTINGS.replace("400M", "4G").as_bytes());
    }
    let folder = builds.machine.dir.path();
    fs::write(
        folder.join("Cargo.toml"),
        "[package]\nname = \"many\"\nedition = \"2024\"\n[workspace]",
    )
    .unwrap();
    fs::create_dir_all(folder.join("src/bin")).unwrap();
    (0..6).for_each(|number| {
        fs::write(folder.join(format!("src/bin/b{number}.rs")), "fn main() {}").unwrap()
    });
    let wrapper = format!("#!/bin/sh\ncase \"$*\" in *src/bin/*) {JOB};; esac\nexec \"$@\"\n");
    // Not written by this process, whose children could hold the file open while it is executed.
    let mut install = Command::new("sh");
    install
        .args(["-c", "printf %s \"$0\" > wrapper; chmod +x wrapper", &wrapper])
        .current_dir(folder);
    assert_eq!(stderr(&finish(install)), "");
    let line = format!(
        "{} check -q --offline -j 3 --target-dir target --config build.rustc-wrapper='./wrapper'",
        env!("CARGO")
    );
    let mut callers = [builds.start(&line)];
    builds.assert_jobs(3);
    builds.finish(&mut callers);
}

#[test]
fn the_programs_below_a_command_see_the_flags_that_they_see_alone() {
    if !has("make", [3, 81]) || !has("ninja", [1, 13]) {
        return;
    }
    let machine = Machine::new();
    let write = |name, text| fs::write(machine.dir.path().join(name), text).unwrap();
    write(
        "Makefile",
        "all:\n\t@echo '$(MAKEFLAGS)' | sed 's/fifo:[^ ]*/fifo/; s/=[0-9]*,[0-9]*/=pipe/'",
    );
    write("eight.mk", "MAKEFLAGS += -j8\ninclude Makefile");
    write(
        "build.ninja",
        "rule show\n  command = printenv MAKEFLAGS || echo none\nbuild all: show\n",
    );
    for line in [
        "% make",
        "% make -j2",
        "% make -kj3 A=1",
        "% make -j2 -f eight.mk",
        "MAKEFLAGS='-j2 -- B=2' % make",
        "MAKEFLAGS=-j2 % printenv MAKEFLAGS",
        "% ninja -j 2",
    ] {
        let [alone, shared] =
            ["", "share --"].map(|before| machine.shell(&line.replace('%', before)));
        assert_eq!(shared, alone, "{line}");
    }
}

#[test]
fn jobs_that_sleep_do_not_keep_others_from_starting() {
    if has("make", [3, 81]) {
        let machine = Machine::new();
        // The first job works, and the second sleeps, until the third has run.
        let rules = "all: a b c\na:\n\t@until test -e done; do :; done\nb:\n\t@cat pipe\nc:\n\t@echo met > pipe; touch done";
        fs::write(machine.dir.path().join("Makefile"), rules).unwrap();
        assert_eq!(machine.shell("mkfifo pipe; TRIPOD_SHARE_JOBS=2 share -- make -j3"), "met\n");
    }
}

#[test]
fn each_version_of_make_gets_the_jobserver_in_its_own_form() {
    // A stand-in for make, which prints what it gets. `pipe` stands for two descriptors, and `fifo`
    // for a path.
    let start = r#"
        echo '#!/bin/sh
            test "$1" = --version && echo "GNU Make $VERSION" || echo "arguments [$*], MAKEFLAGS [$MAKEFLAGS]"' > make
        chmod +x make
        make_of_version() { VERSION=$1 share -- ./make $2 | sed 's/fifo:.*]$/fifo]/; s/[0-9]*,[0-9]*]$/pipe]/'; }"#;
    assert_shell_session!(|script| Machine::new().shell(&format!("{start}\n{script}")), @r"
    $ make_of_version 3.80 -j3
    arguments [-j3], MAKEFLAGS []
    $ make_of_version 3.81 -j3
    arguments [], MAKEFLAGS [ -j --jobserver-fds=pipe]
    $ make_of_version 4.1 -j3
    arguments [], MAKEFLAGS [ -j --jobserver-fds=pipe]
    $ make_of_version 4.2.1 -j3
    arguments [], MAKEFLAGS [ -j3 --jobserver-auth=pipe]
    $ make_of_version 4.4 -j3
    arguments [], MAKEFLAGS [ -j3 --jobserver-auth=fifo]
    ");
}

#[test]
fn cargo_gets_a_jobserver_only_for_a_build_that_may_run_several_jobs() {
    // A stand-in for cargo, which prints its arguments and those of three variables that have a
    // value.
    let start = r#"
        export CARGO_HOME=$PWD/home
        echo '#!/bin/sh
            printf %s "cargo $*"
            printf %s "${CARGO_MAKEFLAGS:+, with a jobserver}"
            printf %s "${CARGO_BUILD_JOBS:+, CARGO_BUILD_JOBS=$CARGO_BUILD_JOBS}"
            echo "${MAKEFLAGS:+, MAKEFLAGS=$MAKEFLAGS}"' > cargo
        chmod +x cargo"#;
    assert_shell_session!(|script| Machine::new().shell(&format!("{start}\n{script}")), @r"
    $ share -- ./cargo build
    cargo build, with a jobserver
    $ share -- ./cargo build -j 2
    cargo build, with a jobserver, CARGO_BUILD_JOBS=2

    # One job needs none.
    $ share -- ./cargo build -j1
    cargo build -j1
    $ share -- ./cargo build --config build.jobs=1
    cargo build --config build.jobs=1

    # A command that also runs what it builds gets none.
    $ share -- ./cargo test
    cargo test
    $ share -- ./cargo test --no-run
    cargo test --no-run, with a jobserver
    $ share -- ./cargo run -j2
    cargo run -j2

    # The number of jobs can come from a variable,
    $ CARGO_BUILD_JOBS=1 share -- ./cargo check
    cargo check, CARGO_BUILD_JOBS=1

    # from the settings of the user,
    $ mkdir home
    $ echo 'build.jobs = 1' > home/config.toml
    $ share -j 4 -- ./cargo doc
    cargo doc, CARGO_BUILD_JOBS=1, MAKEFLAGS= -j4

    # or from those of the project, which count more.
    $ mkdir .cargo
    $ printf '[build]\njobs = 2' > .cargo/config.toml
    $ share -j 4 -- ./cargo fix
    cargo fix, with a jobserver, CARGO_BUILD_JOBS=2
    ");
}

#[test]
fn a_build_script_can_hand_the_jobserver_of_cargo_to_make() {
    if !has("make", [3, 81]) {
        return;
    }
    let machine = Machine::new();
    let write = |name, text| fs::write(machine.dir.path().join(name), text).unwrap();
    write(
        "Cargo.toml",
        "[package]\nname = \"one\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n[workspace]",
    );
    write("lib.rs", "");
    write("Makefile", "all:\n\t@echo $(NUM_JOBS) > made");
    // As the crate `cmake` does.
    write(
        "build.rs",
        r#"fn main() {
            let flags = std::env::var("CARGO_MAKEFLAGS").unwrap();
            let made = std::process::Command::new("make").env("MAKEFLAGS", flags).output().unwrap();
            assert!(made.status.success() && made.stderr.is_empty(), "{made:?}");
        }"#,
    );
    assert_eq!(
        machine.shell("share -- $CARGO check -q --offline -j 3 --target-dir target; cat made"),
        "3\n"
    );
}

#[test]
fn a_setting_passes_the_share_of_processors_on() {
    let machine = Machine::new();
    let show = "unset GOMAXPROCS; OMP_NUM_THREADS=7 share --mem 1M -- sh -c 'echo $GOMAXPROCS,$OMP_NUM_THREADS'";
    assert_eq!(machine.shell(show), ",7\n");
    let show = format!("export TRIPOD_SHARE_THREADS=true; {show}");
    assert_eq!(machine.shell(&show), "4,7\n");
    let _other = machine.hold("--mem 1M");
    assert_eq!(machine.shell(&show), "2,7\n");
}
