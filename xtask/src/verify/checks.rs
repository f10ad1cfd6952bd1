//! The checks of `cargo xtask verify`: what each runs, what it takes of the machine and which tool
//! it needs.

use std::path::Path;
use std::{fmt, fs};

use super::turns::Load;
use crate::ci::{build_folder, cargo_program};
use crate::claims::{self, ClaimsFile};
use crate::error::TaskError;

/// Folders of their own below `target`, since the flags would make cargo build everything else
/// again.
const MIRI_FOLDER: &str = "--target-dir=target/miri";
const THREAD_SANITIZER_FOLDER: &str = "--target-dir=target/tsan";
const ADDRESS_SANITIZER_FOLDER: &str = "--target-dir=target/asan";

/// Runs the tests that are too slow for CI.
const SLOW_TESTS: &str = "xtask/verify/slow-tests.sh";

/// Tests that Miri gets through in minutes: by package, how it is built and which tests are run.
const MIRI_TESTS: [(&str, &[&str], &[&str]); 4] = [
    ("tripod-os", &["--features=memory"], &["memory::"]),
    ("tripod-metrics", &[], &["cells::", "series::cache", "series::expiry", "series::text"]),
    (
        "tripod-memory",
        &["--all-features"],
        &[
            "accounting::arena::",
            "api::allocator::",
            "api::buffer::",
            "api::counting::",
            "api::reserve::",
            "engine::header::",
            "engine::housekeeping::",
            "engine::local::",
            "pressure::",
            "protected::store",
            "sealed::secret::",
            "sync::",
            "sys::",
        ],
    ),
    (
        "tripod-scheduler",
        &[],
        &[
            "api::guard::",
            "engine::cell::",
            "engine::completion_ring::",
            "engine::driver_pool::",
            "engine::inbox::",
            "engine::run_queue::",
            "engine::shared::credit::",
        ],
    ),
];

/// Tests with threads, of which ThreadSanitizer may miss nothing: by package, what is built and
/// which tests of it are run.
const THREAD_SANITIZER_TESTS: [(&str, &[&str], &[&str]); 3] = [
    ("tripod-metrics", &["--lib"], &["cells::", "series::", "counter::", "gauge::", "histogram::"]),
    ("tripod-memory", &["--lib", "--test=it"], &[]),
    ("tripod-scheduler", &["--features=tower", "--lib", "--test=it"], &[]),
];

/// Tests that read the memory or the page faults of their process, which a sanitizer adds its own
/// to. It also spreads what is on the stack, and lets nobody lock pages.
const OF_THE_PROCESS: [&str; 17] = [
    "limits::a_thread_whose_heap_is_exhausted_gets_an_error_and_later_a_buffer",
    "limits::an_observer_never_sees_more_than_the_limit_committed_or_resident",
    "pitfalls::a_hit_costs_no_page_fault_and_a_miss_no_more_than_its_span",
    "residency::a_burst_of_1_mib_is_returned_while_its_threads_are_blocked",
    "residency::a_burst_of_64_kib_is_returned_while_its_threads_are_blocked",
    "residency::a_burst_of_pages_is_returned_while_its_threads_are_blocked",
    "residency::an_unfinished_collection_blocks_no_request",
    "residency::a_huge_buffer_among_small_ones_does_not_stay",
    "residency::managers_that_are_gone_leave_nothing_mapped",
    "residency::trim_returns_everything_except_memory_in_use",
    "sealed::cipher::tests::neither_keys_nor_contents_stay_on_the_stack",
    "sealed::keys::password::tests::neither_a_password_nor_its_key_stays_on_the_stack",
    "sealed::residue::neither_keys_nor_contents_can_be_read_from_outside",
    "sealed::with_nothing_to_be_locked_a_vault_is_refused_or_says_that_it_is_exposed",
    "sealed::without_memfd_secret_pages_are_locked_and_the_posture_says_so",
    "sealed::secret::residue::tests::a_careless_copy_is_found_unless_the_stack_is_wiped",
    "uncounted::an_input_that_is_larger_than_all_before_is_expected_to_need_more",
];

/// The test that reads files which are not in the repository.
const OF_REAL_LOGS: &str = "replay::on_real_logs";

/// The arguments of the test harness under a sanitizer: with the slow tests, and without those
/// above.
fn sanitizer_selection() -> Vec<&'static str> {
    let left_out = OF_THE_PROCESS.into_iter().chain([OF_REAL_LOGS]);
    left_out.flat_map(|test| ["--skip", test]).chain(["--include-ignored"]).collect()
}

/// One thing to run, if its tool is there.
#[derive(Debug)]
pub(super) struct Check {
    /// Also the name of its log.
    pub(super) name: String,
    pub(super) load: Load,
    pub(super) tool: Option<Tool>,
    pub(super) variables: Vec<(&'static str, &'static str)>,
    pub(super) command: Vec<String>,
}

/// Something that not every machine has.
#[derive(Debug)]
pub(super) struct Tool {
    /// What succeeds where it is there.
    pub(super) probe: Vec<String>,
    /// How to get it.
    pub(super) remedy: &'static str,
}

/// All checks. Those that take longest come first, so that others fill the gaps beside them.
///
/// # Errors
/// If `claims.toml` or the list of fuzz targets cannot be read.
pub(super) fn all(root: &Path, fuzz_seconds: u32) -> Result<Vec<Check>, TaskError> {
    let mut checks = claims(&claims::read(root)?);
    checks.extend(campaigns());
    checks.extend(MIRI_TESTS.map(|(package, flags, tests)| miri(package, flags, tests)));
    checks.extend(fuzz_targets(root)?.iter().map(|target| fuzz(root, target, fuzz_seconds)));
    checks.extend(
        THREAD_SANITIZER_TESTS
            .map(|(package, targets, tests)| thread_sanitizer(package, targets, tests)),
    );
    checks.extend([
        thread_sanitizer_of_light_tasks(),
        address_sanitizer("tripod-memory"),
        optimised("tripod-memory"),
        of_bench("lints", &["clippy", "--all-targets"], &["--", "-D", "warnings"]),
        of_bench("tests", &["test"], &[]),
        datafusion(),
        miri_of_allocator(),
        small_bench("heap"),
        Check::new(
            "heap-bench-tests",
            Load::Machine,
            cargo(&["test", "--manifest-path=bench/heap/Cargo.toml", "--locked"]),
        ),
        small_bench("scaling"),
        hot_paths(),
        Check::new("models", Load::Machine, cargo(&["xtask", "models"])),
        // The program turns on features of the libraries, even without its own.
        Check::new(
            "library-lints",
            Load::Machine,
            cargo(&["clippy", "--package=tripod", "--locked", "--", "-D", "warnings"]),
        ),
        lints_without_features(),
        rustdoc(),
        packages(),
        install(),
        Check::new(
            "crates",
            Load::Machine,
            cargo(&["publish", "--dry-run", "--workspace", "--locked"]),
        ),
        workflows(),
        generated_client(
            "python",
            "python3 -m ensurepip --version",
            "apt-get install python3-venv",
        ),
        generated_client("typescript", "npm --version", "apt-get install npm"),
        script("arm"),
        script("bare-system"),
        script("guest"),
        script("other-systems"),
        script("wine"),
        operated_clusters(),
        large_inputs(),
        real_logs(),
        kubernetes(),
        fleet(),
        static_build(),
        real_builds(root),
        real_programs(root),
        real_crates(),
        lints_of_real_crates(),
        containers(root),
        Check::new("pipeline", Load::Machine, with_release(root, "pipeline.py")),
        django(root),
        Check::new("celery", Load::Machine, with_release(root, "real_celery/run.sh")),
        Check::new("real-pipeline", Load::Machine, with_release(root, "real_pipeline.py")),
        Check::new("year", Load::Machine, with_release(root, "year/year.py")),
        sweep(root),
        Check::new("rolling-upgrade", Load::Machine, words("xtask/verify/upgrade.sh")),
        portable_command("portable", &[&cargo_program(), "test"]),
        portable_command("portable-slow-tests", &[SLOW_TESTS]),
        Check::new(
            "slow-tests",
            Load::Machine,
            words(&format!("{SLOW_TESTS} --workspace --all-features --locked --")),
        ),
        Check::new("slow-line", Load::Machine, ignored_test("crosses_a_slow_line")),
    ]);
    Ok(checks)
}

impl Check {
    pub(super) fn new(name: &str, load: Load, command: Vec<String>) -> Self {
        Self { name: name.to_owned(), load, tool: None, variables: Vec::new(), command }
    }
}

/// What runs, as one would type it.
impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, value) in &self.variables {
            write!(f, "{name}=\"{value}\" ")?;
        }
        write!(f, "{}", self.command.join(" "))
    }
}

/// The checks behind the claims of the docs, each with the bugs that it has to catch.
fn claims(claims_file: &ClaimsFile) -> Vec<Check> {
    let tool = |probe: &String| Tool { probe: words(probe), remedy: "see claims.toml" };
    let checks = claims_file.checks.iter().map(|(name, check)| Check {
        tool: check.needs.as_ref().map(tool),
        ..Check::new(&format!("claims-{name}"), Load::Copy, cargo(&["xtask", "claims", name]))
    });
    checks.collect()
}

/// Tests that are short unless a variable says how long they go on.
fn campaigns() -> [Check; 9] {
    let optimised_tests = |package: &str, test| {
        let package = format!("--package={package}");
        let build = ["test", &package, "--all-features", "--test=it", "--release", "--locked"];
        cargo(&[&build[..], &[test, "--", "--nocapture", "--include-ignored"]].concat())
    };
    let campaign = |name: &str, load, package, test, variable| Check {
        variables: vec![variable],
        ..Check::new(name, load, optimised_tests(package, test))
    };
    [
        Check::new(
            "simulated-clusters",
            Load::Machine,
            cargo(&[
                "test",
                "--profile=simulation",
                "--package=tripod-queue",
                "--features=cluster",
                "--lib",
                "--locked",
                "cluster::tests::",
                "--",
                "--include-ignored",
            ]),
        ),
        Check::new(
            "examples-of-parallel",
            Load::Processor,
            optimised_tests("tripod-cli", "front_ends::examples::"),
        ),
        campaign(
            "drawn-lines-of-parallel",
            Load::Processor,
            "tripod-cli",
            "front_ends::drawn_lines_",
            ("TRIPOD_ORACLE_LINES", "20000"),
        ),
        campaign(
            "many-arguments",
            Load::Processor,
            "tripod-cli",
            "input::thousands_of_arguments_each_run_once",
            ("TRIPOD_ARGUMENTS", "10000"),
        ),
        campaign(
            "killed-servers",
            Load::Processor,
            "tripod-cli",
            "serve_kill::what_a_killed_server_has_answered_holds",
            ("TRIPOD_SERVE_KILLS", "500"),
        ),
        campaign(
            "killed-leaders",
            Load::Processor,
            "tripod-cli",
            "cluster::faults::answers_hold_when_leaders_are_killed_and_the_power_fails",
            ("TRIPOD_LEADER_KILLS", "120"),
        ),
        campaign(
            "killed-callers",
            Load::Processor,
            "tripod-cli",
            "share::faults::random_kills_neither_double_nor_lose_anything",
            ("TRIPOD_KILL_SECONDS", "300"),
        ),
        campaign(
            "ten-minutes-of-use",
            Load::Processor,
            "tripod-queue",
            "soak::memory_and_disk_are_level",
            ("TRIPOD_SOAK_SECONDS", "600"),
        ),
        campaign(
            "million-memory-faults",
            Load::Machine,
            "tripod-memory",
            "protected::campaign",
            ("TRIPOD_PROTECTED_FAULTS", "1000000"),
        ),
    ]
}

/// Its interpreter uses one processor, whatever the tests do.
fn miri(package: &str, flags: &[&str], tests: &[&str]) -> Check {
    let package_flag = format!("--package={package}");
    let command = ["miri", "test", &package_flag, "--lib", "--locked", MIRI_FOLDER];
    let command = nightly(&[&command[..], flags, &["--"], tests].concat());
    Check {
        tool: Some(Tool {
            probe: nightly(&["miri", "--version"]),
            remedy: "rustup +nightly component add miri rust-src",
        }),
        // The clock and the random numbers of the tests are those of the machine.
        variables: vec![("MIRIFLAGS", "-Zmiri-disable-isolation"), ("PROPTEST_CASES", "4")],
        ..Check::new(&format!("miri-{package}"), Load::Processor, command)
    }
}

fn fuzz(root: &Path, target: &str, seconds: u32) -> Check {
    let time = format!("-max_total_time={seconds}");
    let seeds = fs::read_dir(root.join("fuzz/seeds").join(target)).into_iter().flatten().flatten();
    let mut seeds: Vec<_> = seeds.map(|seed| seed.path().display().to_string()).collect();
    seeds.sort();
    let mut command = nightly(&["fuzz", "run", "--all-features", target, "--", &time]);
    if !seeds.is_empty() {
        // An empty list is an error of the fuzzer.
        command.push(format!("-seed_inputs={}", seeds.join(",")));
    }
    Check {
        tool: Some(Tool {
            probe: nightly(&["fuzz", "--version"]),
            remedy: "cargo install cargo-fuzz",
        }),
        ..Check::new(&format!("fuzz-{target}"), Load::Processor, command)
    }
}

fn thread_sanitizer(package: &str, targets: &[&str], tests: &[&str]) -> Check {
    let package_flag = format!("--package={package}");
    let command = [
        "test",
        "-Zbuild-std",
        "--target=x86_64-unknown-linux-gnu",
        &package_flag,
        THREAD_SANITIZER_FOLDER,
    ];
    let command =
        nightly(&[&command[..], targets, &["--"], tests, &sanitizer_selection()].concat());
    Check {
        // The standard library has to be built with it as well, which needs its source.
        tool: Some(Tool {
            probe: nightly(&["fetch", "-Zbuild-std", "--target=x86_64-unknown-linux-gnu"]),
            remedy: "rustup +nightly component add rust-src",
        }),
        variables: vec![("RUSTFLAGS", "-Zsanitizer=thread -Cunsafe-allow-abi-mismatch=sanitizer")],
        ..Check::new(&format!("thread-sanitizer-{package}"), Load::Machine, command)
    }
}

/// The other tests of the heap read the resident memory, to which a sanitizer adds its own.
fn thread_sanitizer_of_light_tasks() -> Check {
    let targets = ["--features=tower", "--test=heap"];
    let mut check = thread_sanitizer("tripod-scheduler", &targets, &["light::on_threads"]);
    // Under the sanitizer, the test can take longer than the minute after which it counts as hung.
    check.variables.push(("TRIPOD_LONG", "1"));
    Check { name: "thread-sanitizer-light-tasks".to_owned(), ..check }
}

/// It finds misuse of the heap and the stack in the tests that Miri is too slow for.
fn address_sanitizer(package: &str) -> Check {
    let package_flag = format!("--package={package}");
    let command = [
        "test",
        "--target=x86_64-unknown-linux-gnu",
        &package_flag,
        "--all-features",
        "--lib",
        "--test=it",
        "--locked",
        ADDRESS_SANITIZER_FOLDER,
    ];
    let command = nightly(&[&command[..], &["--"], &sanitizer_selection()].concat());
    Check {
        tool: Some(Tool {
            probe: nightly(&["--version"]),
            remedy: "rustup toolchain install nightly",
        }),
        // Some tests forget buffers, and ask who has them.
        variables: vec![("RUSTFLAGS", "-Zsanitizer=address"), ("ASAN_OPTIONS", "detect_leaks=0")],
        ..Check::new(&format!("address-sanitizer-{package}"), Load::Machine, command)
    }
}

/// What the optimiser makes of it: the numbers of some tests are larger there, and it has its own
/// idea of what unsafe code may do.
fn optimised(package: &str) -> Check {
    let package_flag = format!("--package={package}");
    let command = ["test", &package_flag, "--all-features", "--release", "--locked", "--test=it"];
    let command = [&command[..], &["--", "--include-ignored"]].concat();
    Check::new(&format!("optimised-{package}"), Load::Machine, cargo(&command))
}

/// The comparisons: a workspace of their own, since their competitors take long to build.
fn of_bench(what: &str, command: &[&str], last: &[&str]) -> Check {
    let command = [command, &["--manifest-path=bench/Cargo.toml", "--locked"], last].concat();
    Check::new(&format!("bench-{what}"), Load::Machine, cargo(&command))
}

/// A sort of DataFusion spills within a budget; a workspace of its own as well.
fn datafusion() -> Check {
    let command = ["run", "--manifest-path=examples/datafusion/Cargo.toml", "--locked"];
    Check::new("datafusion", Load::Machine, cargo(&command))
}

/// Only the examples install the allocator as the global one, which needs Tree Borrows.
fn miri_of_allocator() -> Check {
    let command = [
        "miri",
        "test",
        "--package=tripod-memory",
        "--doc",
        "--locked",
        MIRI_FOLDER,
        "CountingAllocator",
    ];
    Check {
        tool: miri("tripod-memory", &[], &[]).tool,
        variables: vec![("MIRIFLAGS", "-Zmiri-disable-isolation -Zmiri-tree-borrows")],
        ..Check::new("miri-allocator", Load::Processor, nightly(&command))
    }
}

/// Lints a workspace within `bench`.
fn small_bench(name: &str) -> Check {
    let command = format!(
        "clippy --manifest-path=bench/{name}/Cargo.toml --all-targets --locked -- -D warnings"
    );
    Check::new(&format!("{name}-bench"), Load::Machine, cargo(&Vec::from_iter(command.split(' '))))
}

/// The hot paths take as many instructions, shared cache lines and locks as are stored.
fn hot_paths() -> Check {
    Check {
        tool: Some(Tool { probe: words("valgrind --version"), remedy: "apt-get install valgrind" }),
        ..Check::new("hot-paths", Load::Machine, words("bench/scaling/paths.py"))
    }
}

/// Code outside a feature does not need code behind it. README's `cargo run` builds the program
/// this way.
fn lints_without_features() -> Check {
    // One by one, since cargo joins the features of all packages in one call.
    let line = format!(
        "for part in -metrics -history -memory -scheduler -queue '' -cli; do \
         {} clippy --package=tripod$part --no-default-features --locked -- -D warnings || exit; done",
        cargo(&[]).join(" ")
    );
    Check::new("no-features", Load::Machine, ["sh", "-c", &line].map(str::to_owned).to_vec())
}

/// The documentation of all items builds, and its links lead somewhere.
fn rustdoc() -> Check {
    let command = "doc --workspace --all-features --no-deps --document-private-items --locked";
    Check {
        variables: vec![("RUSTDOCFLAGS", "-D warnings")],
        ..Check::new("rustdoc", Load::Machine, cargo(&Vec::from_iter(command.split(' '))))
    }
}

/// What `cargo xtask dist` makes, installed elsewhere.
fn packages() -> Check {
    Check {
        tool: Some(Tool {
            probe: [
                words("sh -c"),
                vec!["cargo-zigbuild -V && ruby -v && file -v && qemu-aarch64 -version".to_owned()],
            ]
            .concat(),
            remedy: "pip install -r xtask/requirements.txt; apt-get install file qemu-user ruby",
        }),
        ..of_dist("packages")
    }
}

fn workflows() -> Check {
    Check {
        tool: Some(Tool {
            probe: words("actionlint -version"),
            remedy: "micromamba install -c conda-forge actionlint",
        }),
        ..Check::new("workflows", Load::Processor, words("actionlint"))
    }
}

/// What `cargo install --git` makes of the last commit.
fn install() -> Check {
    of_dist("install")
}

/// Cargo builds the examples that these tests run only if it is given neither a target nor a name.
fn ignored_test(name: &str) -> Vec<String> {
    cargo(&["test", "--workspace", "--all-features", "--locked", "--", name, "--ignored"])
}

/// A client that is generated from the OpenAPI document. The test installs the generator below
/// `target`.
fn generated_client(language: &str, probe: &str, remedy: &'static str) -> Check {
    let command = ignored_test(&format!("serve_clients::{language}"));
    Check {
        tool: Some(Tool { probe: words(probe), remedy }),
        ..Check::new(&format!("generated-client-{language}"), Load::Machine, command)
    }
}

/// The tests of `cargo xtask dist` whose names begin so.
fn of_dist(name: &str) -> Check {
    let tests = format!("dist::tests::{name}");
    let command = ["test", "--package=xtask", "--locked", &tests, "--", "--ignored"];
    Check::new(name, Load::Machine, cargo(&command))
}

/// The script of this name in `xtask/verify`, which says with `--probe` whether it can run.
fn script(name: &str) -> Check {
    let path = format!("xtask/verify/{name}.sh");
    Check {
        tool: Some(Tool {
            probe: words(&format!("{path} --probe")),
            remedy: "see the head of that script",
        }),
        ..Check::new(name, Load::Machine, vec![path])
    }
}

/// Real members that are set up, recovered and restored, and clients that go from one to the next.
fn operated_clusters() -> Check {
    let build =
        ["test", "--workspace", "--all-features", "--locked", "--test=it", "--", "--ignored"];
    let tests = [
        "cluster::directory::",
        "cluster::failover::",
        "cluster::formation::",
        "without_a_majority_each",
        "a_member_with_a_full_disk",
        "a_member_that_a_backlog",
        "answers_hold_over_cuts",
    ];
    Check::new("operated-clusters", Load::Machine, cargo(&[&build[..], &tests].concat()))
}

fn large_inputs() -> Check {
    let mut command = ignored_test("every_documented_limit_of_a_body");
    command.extend(words("resuming_and_explaining_take a_change_of_100_000_tasks"));
    Check::new("large-inputs", Load::Machine, command)
}

/// The scheduler's learned order on the logs of two computing centres.
fn real_logs() -> Check {
    Check {
        tool: Some(Tool {
            probe: words("printenv TRIPOD_TRACES"),
            remedy: "see the head of program/replay/tests/it/replay.rs",
        }),
        ..Check::new("real-logs", Load::Processor, ignored_test(OF_REAL_LOGS))
    }
}

/// The manifest of the cluster guide, with a real API server.
fn kubernetes() -> Check {
    Check {
        tool: Some(Tool {
            probe: words("kube-apiserver --version"),
            remedy: "see the head of xtask/verify/kubernetes.sh",
        }),
        ..Check::new("kubernetes", Load::Processor, words("xtask/verify/kubernetes.sh"))
    }
}

/// `tripod map --on` with the engines that `xtask/engines` starts, and five minutes of kills.
fn fleet() -> Check {
    Check {
        tool: Some(Tool {
            probe: [words("sh -c"), vec!["slurmdbd -V && kube-apiserver --version".to_owned()]]
                .concat(),
            remedy: "see the heads of xtask/engines/with-slurm, with-slurm-accounting and with-kubernetes",
        }),
        variables: vec![("TRIPOD_CHAOS_SECONDS", "300"), ("RUST_TEST_THREADS", "1")],
        ..Check::new("fleet", Load::Machine, ignored_test("fleet::"))
    }
}

/// The program with musl, as the client and as the workers of `--on`.
fn static_build() -> Check {
    let target = "--target=x86_64-unknown-linux-musl";
    let command = cargo(&[
        "test",
        "--package=tripod-cli",
        "--all-features",
        "--locked",
        target,
        "--",
        "fleet::",
        "share::foreground::",
    ]);
    Check {
        tool: Some(Tool {
            probe: words("musl-gcc --version"),
            remedy: "apt-get install musl-tools; rustup target add x86_64-unknown-linux-musl",
        }),
        ..Check::new("static", Load::Machine, command)
    }
}

/// All tests of the program, with the code that it runs on macOS.
fn portable_command(name: &str, runner: &[&str]) -> Check {
    let mut command: Vec<String> = runner.iter().map(|&word| word.to_owned()).collect();
    command.extend(words(
        "--package=tripod-cli --all-features --features=tripod-os/portable-on-linux --locked --",
    ));
    Check { variables: vec![("TRIPOD_PORTABLE", "1")], ..Check::new(name, Load::Machine, command) }
}

/// Runs a script of `xtask/verify` with the path of a release build.
fn with_release(root: &Path, script: &str) -> Vec<String> {
    let script =
        format!(r#""$0" build --release --locked -p tripod-cli && xtask/verify/{script} "$1""#);
    let tripod = build_folder(root).join("release/tripod").display().to_string();
    [words("sh -c"), vec![script, cargo_program(), tripod]].concat()
}

/// Each system call of each verb that stores something fails in turn.
fn sweep(root: &Path) -> Check {
    Check {
        tool: Some(Tool {
            probe: [words("sh -c"), vec!["uname -sm | grep -x 'Linux x86_64'".to_owned()]].concat(),
            remedy: "use Linux on x86-64",
        }),
        ..Check::new("sweep", Load::Machine, with_release(root, "sweep/sweep.py"))
    }
}

/// Published projects, each alone and under the shims of a release build.
fn real_builds(root: &Path) -> Check {
    Check {
        tool: Some(Tool {
            probe: words("micromamba --version"),
            remedy: "see the head of xtask/verify/builds.py",
        }),
        ..Check::new("real-builds", Load::Machine, with_release(root, "builds.py"))
    }
}

/// Real programs in small containers and with plenty of memory, under `xargs` and under a release
/// build.
fn real_programs(root: &Path) -> Check {
    let script = "real_programs/compare.py";
    Check {
        tool: Some(Tool {
            probe: words(&format!("xtask/verify/{script} --probe")),
            remedy: "run it as root, on Linux with control groups",
        }),
        ..Check::new("real-programs", Load::Machine, with_release(root, script))
    }
}

/// Programs on published crates in small containers, with and without the library. The script
/// builds them.
fn real_crates() -> Check {
    let script = "xtask/verify/real_crates/compare.py";
    Check {
        tool: Some(Tool {
            probe: words(&format!("{script} --probe")),
            remedy: "run it as root, on Linux with control groups",
        }),
        ..Check::new("real-crates", Load::Machine, words(script))
    }
}

/// Those programs are a workspace of their own, and CI builds them without their default feature.
fn lints_of_real_crates() -> Check {
    let cargo = cargo_program();
    let clippy = format!(
        "{cargo} clippy --workspace --locked --target-dir=../../../target/real-crates/build"
    );
    let line = format!(
        "cd xtask/verify/real_crates && {cargo} fmt --check && {clippy} -- -D warnings \
         && {clippy} --no-default-features -- -D warnings"
    );
    Check::new("real-crates-lints", Load::Machine, ["sh", "-c", &line].map(str::to_owned).to_vec())
}

/// The program and the tutorial's service under runc and gVisor.
fn containers(root: &Path) -> Check {
    let script = "real_programs/in_containers.py";
    Check {
        tool: Some(Tool {
            probe: words(&format!("xtask/verify/{script} --probe")),
            remedy: "run it as root, on Debian with control groups of version 1",
        }),
        ..Check::new("containers", Load::Machine, with_release(root, script))
    }
}

/// The Django example through deploys and kills. As root, the script installs PostgreSQL itself.
fn django(root: &Path) -> Check {
    let probe = r#"ls /usr/lib/postgresql/*/bin/initdb || { [ "$(id -u)" = 0 ] && apt-get -v; }"#;
    Check {
        tool: Some(Tool {
            probe: [words("sh -c"), vec![probe.to_owned()]].concat(),
            remedy: "apt-get install postgresql",
        }),
        ..Check::new("django", Load::Machine, with_release(root, "django_shop/check.py"))
    }
}

/// The names of the fuzz targets; none if there is no folder of them.
fn fuzz_targets(root: &Path) -> Result<Vec<String>, TaskError> {
    let path = root.join("fuzz/Cargo.toml");
    match fs::read_to_string(&path) {
        Ok(manifest) => Ok(target_names(&manifest)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) => Err(TaskError::Read { path, source }),
    }
}

fn target_names(manifest: &str) -> Vec<String> {
    let manifest: toml::Table = manifest.parse().unwrap_or_default();
    let targets = manifest.get("bin").and_then(toml::Value::as_array);
    let names = targets.into_iter().flatten().filter_map(|target| target.get("name")?.as_str());
    names.map(str::to_owned).collect()
}

/// A cargo command of the nightly compiler, whatever toolchain runs us.
fn nightly(arguments: &[&str]) -> Vec<String> {
    [&["rustup", "run", "nightly", "cargo"], arguments]
        .concat()
        .into_iter()
        .map(str::to_owned)
        .collect()
}

/// A cargo command of the toolchain that runs us.
fn cargo(arguments: &[&str]) -> Vec<String> {
    std::iter::once(cargo_program())
        .chain(arguments.iter().map(|word| (*word).to_owned()))
        .collect()
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_sanitizers_leave_out_is_there() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates");
        let folders: Vec<_> = THREAD_SANITIZER_TESTS
            .iter()
            .flat_map(|(package, ..)| ["src", "tests/it"].map(|it| crates.join(package).join(it)))
            .collect();
        for test in OF_THE_PROCESS {
            let (module, name) = test.rsplit_once("::").unwrap();
            let file = module.replace("::", "/") + ".rs";
            let is_there = folders.iter().any(|folder| {
                fs::read_to_string(folder.join(&file))
                    .is_ok_and(|text| text.contains(&format!("fn {name}(")))
            });
            assert!(is_there, "no test is called {test}");
        }
    }

    #[test]
    fn each_check_has_a_log_of_its_own() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut names: Vec<_> =
            all(&root, 1).unwrap().into_iter().map(|check| check.name).collect();
        assert!(names.iter().all(|name| !name.contains(['/', ' '])), "{names:?}");
        let count = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), count);
    }

    #[test]
    fn a_target_without_seeds_names_none() {
        let command = fuzz(Path::new("/nowhere"), "target", 9).command;
        assert_eq!(command.last().map(String::as_str), Some("-max_total_time=9"));
    }

    #[test]
    fn fuzz_targets_are_those_of_the_manifest() {
        let manifest = "[package]\nname = \"x\"\n[[bin]]\nname = \"a\"\n[[bin]]\nname = \"b\"\n";
        assert_eq!(target_names(manifest), ["a", "b"]);
        assert_eq!(target_names("[package]\nname = \"x\"\n"), Vec::<String>::new());
    }
}
