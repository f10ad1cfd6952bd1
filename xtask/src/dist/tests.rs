//! The program as a user meets it: unpacked or installed outside the checkout.

use super::*;

/// The binary to pack; without it, one is built.
const BINARY: &str = "TRIPOD_DIST_BINARY";

/// A folder that is removed at the end.
struct Folder(PathBuf);

impl Drop for Folder {
    fn drop(&mut self) {
        // What is left lies among temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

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

/// Asserts that the program runs commands.
#[track_caller]
fn assert_maps(program: &Path, folder: &Path) {
    let line = format!("seq 3 | {} map --quiet --keep-order 'echo {{}}0'", program.display());
    // What it learns about commands is nobody's.
    let line = format!("XDG_DATA_HOME=$PWD/data; export XDG_DATA_HOME; {line}");
    assert_eq!(text("sh", &["-c", &line], folder), "10\n20\n30\n");
}

#[test]
#[ignore = "builds the binary with all optimisations; `cargo xtask verify packages` runs it"]
fn packages_work_outside_the_checkout_and_are_the_same_each_time() {
    let root = crate::workspace_root();
    let folder = Folder(env::temp_dir().join(format!("xtask-dist-{}", std::process::id())));
    let [first, second, debian, plain] =
        ["first", "second", "debian", "plain"].map(|name| folder.0.join(name));
    for path in [&debian, &plain] {
        fs::create_dir_all(path).unwrap();
    }
    let binary = env::var_os(BINARY).map(PathBuf::from);
    let release = Release::new(&root, binary.as_deref()).unwrap();
    let packages = release.packages(&first).unwrap();
    for (one, other) in packages.iter().zip(release.packages(&second).unwrap()) {
        assert!(fs::read(one).unwrap() == fs::read(&other).unwrap(), "{} differs", other.display());
    }
    let [package, archive] = packages.each_ref().map(|path| path.to_str().unwrap());

    let about = text("dpkg-deb", &["--info", package], &debian);
    assert!(about.contains(" Depends: libc6 (>= "), "{about}");
    let listed = text("dpkg-deb", &["--contents", package], &debian);
    assert!(listed.lines().all(|line| line.contains(" root/root ")), "{listed}");
    text("dpkg-deb", &["--extract", package, "."], &debian);
    assert_files(
        &debian,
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
    assert_maps(&debian.join("usr/bin/tripod"), &debian);

    text("tar", &["--extract", "--strip-components=1", "--file", archive], &plain);
    assert_files(
        &plain,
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
    assert_maps(&plain.join("bin/tripod"), &plain);
}

#[test]
#[ignore = "builds the binary anew; `cargo xtask verify install` runs it"]
fn install_from_git_gives_a_program_that_runs() {
    let root = crate::workspace_root();
    let folder = Folder(env::temp_dir().join(format!("xtask-install-{}", std::process::id())));
    fs::create_dir_all(&folder.0).unwrap();
    let source = format!("file://{}", root.display());
    let install = ["install", "--quiet", "--git", &source, "tripod-cli", "--locked", "--root", "."];
    // What is left out is built from the same source by the tests.
    let quick = ["--debug", "--no-default-features"];
    text(&cargo_program(), &[&install[..], &quick].concat(), &folder.0);
    let licence = root.join("LICENSE-MIT");
    let map = ["map", "--quiet", "--no-log", "--no-learn", "cat {}", ":::"];
    let words = [&map[..], &[licence.to_str().unwrap()]].concat();
    let program = folder.0.join("bin/tripod");
    let printed = text(program.to_str().unwrap(), &words, &folder.0);
    assert_eq!(printed, fs::read_to_string(&licence).unwrap());
    let wrapper = folder.0.join("bin/tripod-share");
    assert_eq!(text(wrapper.to_str().unwrap(), &["--no-learn", "echo", "ran"], &folder.0), "ran\n");
}
