//! The program as a user meets it: unpacked or installed outside the checkout.

use super::*;

const REPOSITORY: &str = "https://example.org/tripod";

fn text(program: &str, arguments: &[&str], folder: &Path) -> String {
    let output = Command::new(program).args(arguments).current_dir(folder).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && error.is_empty(), "{program} {arguments:?}: {error}");
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that `tree` has these files, and nothing else but more man pages.
#[track_caller]
fn assert_files(tree: &Path, expected: &[&str]) {
    let found = text("find", &[".", "!", "-type", "d", "-printf", "%m %P\n"], tree);
    let is_more = |line: &&str| line.contains("/man1/tripod-") && !line.contains("tripod-map.1");
    let mut found: Vec<&str> = found.lines().filter(|line| !is_more(line)).collect();
    found.sort_by_key(|line| line.split(' ').next_back());
    assert_eq!(found, expected);
}

#[test]
fn binstall_looks_for_the_archives_by_their_names() {
    let manifest = manifest::of_crate(&crate::workspace_root(), "tripod-cli").unwrap();
    for platform in Platform::ALL {
        let systems = &manifest["package"]["metadata"]["binstall"]["overrides"];
        let settings = &systems[format!("cfg(target_os = \"{}\")", platform.system())];
        let [url, binary] = ["pkg-url", "bin-dir"].map(|key| {
            settings[key]
                .as_str()
                .unwrap()
                .replace("{ version }", VERSION)
                .replace("{ target-arch }", platform.processor())
        });
        let name = archive::name(platform);
        assert_eq!(url, format!("{{ repo }}/releases/download/v{VERSION}/{name}.tar.gz"));
        assert_eq!(binary, format!("{name}/bin/{{ bin }}"));
    }
}

#[test]
#[ignore = "builds four binaries with all optimisations; `cargo xtask verify packages` runs it"]
fn packages_work_outside_the_checkout_and_are_the_same_each_time() {
    let root = crate::workspace_root();
    let folder = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| folder.path().join(name));
    let release =
        Release { repository: Some(REPOSITORY.into()), ..Release::new(&root, &[]).unwrap() };
    let packages = release.packages(&first).unwrap();
    release.packages(&second).unwrap();
    let sums = files::read(&first.join(CHECKSUMS)).unwrap();
    assert_eq!(sums, files::read(&second.join(CHECKSUMS)).unwrap());
    assert_eq!(
        sums.lines().count(),
        12,
        "four archives, five wheels, two Debian packages and the formula"
    );

    let formula = files::read(&first.join(formula::FILE)).unwrap();
    text("ruby", &["-cw", formula::FILE], &first);
    for (sum, name) in sums.lines().filter_map(|line| line.split_once("  ")) {
        let source =
            format!("{REPOSITORY}/releases/download/v{VERSION}/{name}\"\n      sha256 \"{sum}\"");
        assert_eq!(formula.contains(&source), name.ends_with(".tar.gz"), "{name}");
    }
    for package in packages.iter().map(|path| path.to_str().unwrap()) {
        let unpacked = tempfile::tempdir().unwrap();
        match package.rsplit('.').next() {
            Some("deb") => assert_debian_package(package, unpacked.path()),
            Some("gz") => assert_archive(package, unpacked.path()),
            _ => {}
        }
    }
    release.builds.iter().for_each(|build| assert_wheel_suits(build, &first));
    let mut trial = Command::new(root.join("xtask/verify/installed.sh"));
    crate::process::run(trial.arg(&first).arg("--emulate")).unwrap();
}

/// Asserts that uv chooses a wheel for the platform, and that it has a program for that platform.
fn assert_wheel_suits(build: &Build, packages: &Path) {
    let platform = build.platform;
    let folder = tempfile::tempdir().unwrap();
    let install =
        ["pip", "install", "--quiet", "--no-cache", "--no-index", "--target=.", "tripod-cli"];
    let choice =
        ["--python-platform", &platform.rust_target(), "--find-links", packages.to_str().unwrap()];
    text("uv", &[&install[..], &choice].concat(), folder.path());
    let kind = text("file", &["bin/tripod"], folder.path());
    let words = match (platform.is_macos, platform.is_arm) {
        (false, false) => ["static", "x86-64"],
        (false, true) => ["static", "aarch64"],
        (true, false) => ["Mach-O", "x86_64"],
        (true, true) => ["Mach-O", "arm64"],
    };
    assert!(words.iter().all(|word| kind.contains(word)), "{platform}: {kind}");
}

fn assert_debian_package(package: &str, debian: &Path) {
    assert_eq!(text("dpkg-deb", &["--field", package, "Depends"], debian).trim(), "");
    let listed = text("dpkg-deb", &["--contents", package], debian);
    assert!(listed.lines().all(|line| line.contains(" root/root ")), "{listed}");
    text("dpkg-deb", &["--extract", package, "."], debian);
    assert_files(
        debian,
        &[
            "755 usr/bin/tripod",
            "755 usr/bin/tripod-share",
            "644 usr/lib/systemd/system/tripod.service",
            "644 usr/share/bash-completion/completions/tripod",
            "644 usr/share/doc/tripod/copyright",
            "644 usr/share/fish/vendor_completions.d/tripod.fish",
            "644 usr/share/man/man1/tripod-map.1.gz",
            "644 usr/share/man/man1/tripod.1.gz",
            "644 usr/share/zsh/vendor-completions/_tripod",
        ],
    );
}

fn assert_archive(archive: &str, plain: &Path) {
    text("tar", &["--extract", "--strip-components=1", "--file", archive], plain);
    assert_files(
        plain,
        &[
            "644 LICENSE-APACHE",
            "644 LICENSE-MIT",
            "644 LICENSES-CRATES",
            "644 README.md",
            "755 bin/tripod",
            "755 bin/tripod-share",
            "644 share/bash-completion/completions/tripod",
            "644 share/fish/vendor_completions.d/tripod.fish",
            "644 share/man/man1/tripod-map.1.gz",
            "644 share/man/man1/tripod.1.gz",
            "644 share/zsh/site-functions/_tripod",
        ],
    );
}

#[test]
#[ignore = "builds the binary anew; `cargo xtask verify install` runs it"]
fn install_from_git_gives_a_program_that_runs() {
    let root = crate::workspace_root();
    let folder = tempfile::tempdir().unwrap();
    let source = format!("file://{}", root.display());
    let install = ["install", "--quiet", "--git", &source, "tripod-cli", "--locked", "--root", "."];
    // What is left out is built from the same source by the tests.
    let quick = ["--debug", "--no-default-features"];
    text(&cargo_program(), &[&install[..], &quick].concat(), folder.path());
    let licence = root.join("LICENSE-MIT");
    let map = ["map", "--quiet", "--no-log", "--no-learn", "cat {}", ":::"];
    let words = [&map[..], &[licence.to_str().unwrap()]].concat();
    let program = folder.path().join("bin/tripod");
    let printed = text(program.to_str().unwrap(), &words, folder.path());
    assert_eq!(printed, fs::read_to_string(&licence).unwrap());
    let wrapper = folder.path().join("bin/tripod-share");
    assert_eq!(
        text(wrapper.to_str().unwrap(), &["--no-learn", "echo", "ran"], folder.path()),
        "ran\n"
    );
}

#[test]
fn the_python_package_has_the_version_of_the_programs() {
    let project = files::read(&crate::workspace_root().join("python/pyproject.toml")).unwrap();
    assert!(project.contains(&format!("\nversion = \"{VERSION}\"\n")));
}
