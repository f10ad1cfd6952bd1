//! Tests `tripod seal` and `tripod open`.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use crate::harness::{TestDir, as_other_user, can_be_another_user, run_on, stderr, stdout};
use crate::key::key_count;

mod backups;

/// Runs `tripod` with `input`; returns the exit code, standard output and standard error.
pub(crate) fn tripod(
    dir: &TestDir,
    arguments: &[&str],
    input: &[u8],
) -> (Option<i32>, Vec<u8>, String) {
    let output = run_on(command(dir, arguments), input);
    let said = stderr(&output);
    (output.status.code(), output.stdout, said)
}

pub(crate) fn command(dir: &TestDir, arguments: &[&str]) -> Command {
    let mut command = dir.tripod(arguments[0]);
    command.args(&arguments[1..]).env_remove("TRIPOD_KEYS");
    command
}

/// Runs a line in a shell with `tripod` in its PATH.
pub(crate) fn shell(dir: &TestDir, line: &str) -> Output {
    let binaries = Path::new(env!("CARGO_BIN_EXE_tripod")).parent().unwrap();
    let path = format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap());
    let mut shell = dir.program("sh");
    shell.args(["-c", line]).env("PATH", path).env_remove("TRIPOD_KEYS");
    run_on(shell, b"")
}

/// Like [`tripod`], for a command that must succeed; returns its output.
pub(crate) fn done(dir: &TestDir, arguments: &[&str], input: &[u8]) -> Vec<u8> {
    let (code, out, said) = tripod(dir, arguments, input);
    assert_eq!((code, &*said), (Some(0), ""), "{arguments:?}");
    out
}

/// Creates the keys `ours` and `theirs`, and their public keys `ours.pub` and `theirs.pub`.
pub(crate) fn two_people() -> TestDir {
    let dir = TestDir::new();
    for name in ["ours", "theirs"] {
        done(&dir, &["key", "generate", "--keys", name], b"");
        let public = done(&dir, &["key", "show", "--keys", name], b"");
        fs::write(dir.path().join(format!("{name}.pub")), public).unwrap();
    }
    dir
}

fn names(dir: &TestDir) -> Vec<String> {
    let entries = fs::read_dir(dir.path()).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn only_the_recipient_can_open_a_signed_file() {
    let dir = two_people();
    let plain: Vec<u8> = (0..200_000u32).map(|index| (index / 7) as u8).collect();
    fs::write(dir.path().join("plain"), &plain).unwrap();
    let seal = ["seal", "--keys", "ours", "--sign", "-r", "theirs.pub", "plain", "-o", "sealed"];
    done(&dir, &seal, b"");

    let open = ["open", "--keys", "theirs", "--from", "ours.pub", "sealed"];
    assert_eq!(done(&dir, &open, b""), plain);
    let (code, out, said) = tripod(&dir, &["open", "--keys", "ours", "sealed"], b"");
    assert_eq!((code, out.len()), (Some(2), 0));
    assert!(said.contains("none of these keys can open it"), "{said}");
    let open = ["open", "--keys", "theirs", "--from", "theirs.pub", "sealed", "-o", "plain"];
    let (code, _, said) = tripod(&dir, &open, b"");
    assert_eq!(code, Some(1));
    assert!(said.contains("signed by somebody else"), "{said}");
    assert_eq!(fs::read(dir.path().join("plain")).unwrap(), plain, "what was there stays");
}

#[test]
fn a_damaged_or_truncated_file_leaves_no_output() {
    let dir = two_people();
    let envelope = done(&dir, &["seal", "--keys", "ours"], &[7; 200_000]);
    let before = names(&dir);
    let mut damaged = envelope.clone();
    damaged[100_000] ^= 1;
    let complaints = [
        (&damaged[..], 1, "standard input: the sealed file is damaged in chunk 1"),
        (&envelope[..150_000], 1, "standard input: the sealed file is cut short"),
        (
            b"Dear Sir or Madam",
            2,
            "standard input: this is not a sealed file; only `tripod seal` writes those",
        ),
    ];
    for (input, expected, complaint) in complaints {
        let (code, _, said) = tripod(&dir, &["open", "--keys", "ours", "-o", "out"], input);
        assert_eq!((code, &*said), (Some(expected), &*format!("tripod: {complaint}\n")));
        assert_eq!(names(&dir), before);
    }
}

#[test]
fn a_killed_process_leaves_no_output() {
    let dir = two_people();
    let envelope = done(&dir, &["seal", "--keys", "ours"], &[7; 400_000]);
    let before = names(&dir);
    for (verb, input) in [("seal", &[7; 300_000][..]), ("open", &envelope[..300_000])] {
        let mut command = command(&dir, &[verb, "--keys", "ours", "-o", "out"]);
        let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
        // The input is larger than the pipe, so most of it was processed once it is written.
        child.stdin.as_mut().unwrap().write_all(input).unwrap();
        child.kill().unwrap();
        assert!(!child.wait().unwrap().success());
        assert_eq!(names(&dir), before, "{verb}");
    }
}

#[test]
fn a_replaced_file_keeps_its_mode_and_its_links() {
    let dir = two_people();
    let at = |name: &str| dir.path().join(name);
    let rights = |name: &str| fs::metadata(at(name)).unwrap().permissions().mode() & 0o777;
    fs::create_dir(at("volume")).unwrap();
    for (name, mode) in [("secret", 0o600), ("shared", 0o660)] {
        fs::write(at(name), "old").unwrap();
        fs::set_permissions(at(name), Permissions::from_mode(mode)).unwrap();
        let envelope = done(&dir, &["seal", "--keys", "ours"], b"new");
        done(&dir, &["open", "--keys", "ours", "-o", name], &envelope);
        assert_eq!((fs::read(at(name)).unwrap(), rights(name)), (b"new".to_vec(), mode));
    }
    fs::rename(at("ours"), at("volume/keys")).unwrap();
    symlink("volume/keys", at("ours")).unwrap();
    done(&dir, &["key", "rotate", "--keys", "ours"], b"");
    assert!(fs::symlink_metadata(at("ours")).unwrap().is_symlink());
    assert_eq!(key_count(&dir, "volume/keys"), 2);
    // A link to a missing file works as well.
    symlink("volume/new", at("link")).unwrap();
    done(&dir, &["key", "generate", "--keys", "link"], b"");
    assert_eq!((key_count(&dir, "volume/new"), rights("volume/new")), (1, 0o600));
}

#[test]
fn a_new_decrypted_file_is_private() {
    let dir = two_people();
    let sealed = done(&dir, &["seal", "--keys", "ours"], b"a plan");
    done(&dir, &["open", "--keys", "ours", "-o", "plan"], &sealed);
    let plan = dir.path().join("plan");
    assert_eq!(fs::metadata(&plan).unwrap().permissions().mode() & 0o777, 0o600);
    if can_be_another_user() {
        dir.open_to_others();
        let other = as_other_user("cat").arg(&plan).output().unwrap();
        assert!(stderr(&other).contains("Permission denied"), "{}", stderr(&other));
    }
}

#[test]
fn an_open_descriptor_is_written_at_its_offset() {
    let dir = two_people();
    let sealed = done(&dir, &["seal", "--keys", "ours"], b"a plan\n");
    fs::write(dir.path().join("sealed"), sealed).unwrap();
    for line in [
        "echo before > log; OPEN /dev/stdout >> log; echo after >> log",
        "echo before > log; OPEN /dev/stderr 2>> log; echo after >> log",
        "echo before > log; OPEN /proc/self/fd/1 >> log; echo after >> log",
        "{ echo before; OPEN /dev/stdout; echo after; } > log",
        "{ echo before >&3; OPEN /dev/fd/3; echo after >&3; } 3> log",
    ] {
        let ran = shell(&dir, &line.replace("OPEN", "tripod open --keys ours sealed -o"));
        assert!(ran.status.success(), "{line}: {}", stderr(&ran));
        let log = fs::read_to_string(dir.path().join("log")).unwrap();
        assert_eq!(log, "before\na plan\nafter\n", "{line}");
    }
}

#[test]
fn standard_output_is_written_in_place() {
    let dir = two_people();
    fs::write(dir.path().join("password"), "correct horse").unwrap();
    done(&dir, &["map", "--log", "run", "--quiet", "true", ":::", "1"], b"");
    let with_password = "--keys ours --password-file /dev/fd/3 3< password";
    for (line, check) in [
        ("tripod seal --keys ours -o /dev/stdout < password", "tripod open --keys ours out"),
        (
            &format!("tripod key export /dev/stdout {with_password}"),
            "tripod key show --keys out --password-file /dev/fd/3 3< password",
        ),
        ("tripod report run -o /dev/stdout", "tail -n 1 out | grep -i '^</html>$'"),
    ] {
        let ran = shell(&dir, &format!("umask 077; : > out; ln out same; {line} > out; {check}"));
        assert!(ran.status.success() && !stdout(&ran).is_empty(), "{line}: {}", stderr(&ran));
        let [out, same] = ["out", "same"].map(|name| fs::read(dir.path().join(name)).unwrap());
        assert!(out == same, "{line}: the file was replaced");
        fs::remove_file(dir.path().join("same")).unwrap();
    }
}

#[test]
#[cfg(target_os = "linux")]
fn permissions_of_an_access_control_list_are_not_given_to_the_group() {
    use rustix::fs::{XattrFlags, setxattr};
    use rustix::io::Errno;

    let dir = two_people();
    let secret = dir.path().join("secret");
    fs::write(&secret, "old").unwrap();
    // Version 2 of the format. The entries are: owner, user 1000, group, mask, others.
    let entries =
        [(1, 6, u32::MAX), (2, 6, 1000), (4, 0, u32::MAX), (16, 6, u32::MAX), (32, 0, u32::MAX)];
    let mut list = 2u32.to_le_bytes().to_vec();
    for (kind, rights, user) in entries {
        list.extend([kind, 0, rights, 0]);
        list.extend(user.to_le_bytes());
    }
    let set = setxattr(&secret, "system.posix_acl_access", &list, XattrFlags::empty());
    if let Err(Errno::OPNOTSUPP) = set {
        return tripod_testing::skip("kernel support for access control lists");
    }
    set.unwrap();
    assert_eq!(fs::metadata(&secret).unwrap().permissions().mode() & 0o777, 0o660);
    let envelope = done(&dir, &["seal", "--keys", "ours"], b"new");
    done(&dir, &["open", "--keys", "ours", "-o", "secret"], &envelope);
    assert_eq!(fs::metadata(&secret).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn wrapped_keys_in_a_mail_are_used() {
    let dir = two_people();
    let wrapped = |name: &str| -> String {
        let public = fs::read_to_string(dir.path().join(name)).unwrap();
        let lines = public.lines().flat_map(|key| key.as_bytes().chunks(72));
        lines.map(|line| format!("{}\r\n", str::from_utf8(line).unwrap())).collect()
    };
    let mail =
        format!("My keys:\n\n{}\nregards\n\n> {}", wrapped("ours.pub"), wrapped("theirs.pub"));
    fs::write(dir.path().join("mail"), &mail).unwrap();
    let envelope = done(&dir, &["seal", "--keys", "ours", "--sign", "-r", "mail"], b"a plan");
    for keys in ["ours", "theirs"] {
        let open = ["open", "--keys", keys, "--from", "mail"];
        assert_eq!(done(&dir, &open, &envelope), b"a plan", "{keys}");
    }

    let (code, _, said) = tripod(&dir, &["seal", "-r", "plain"], b"");
    assert_eq!(
        (code, &*said),
        (Some(2), "tripod: cannot read plain: No such file or directory (os error 2)\n")
    );
    let cut = mail.replacen("\r\n", "\n\nSent from\n", 1);
    fs::write(dir.path().join("mail"), cut).unwrap();
    let (code, _, said) = tripod(&dir, &["seal", "-r", "mail"], b"");
    let complaint =
        "tripod: mail, line 3: the key is mistyped or incomplete: its checksum is wrong\n";
    assert_eq!((code, &*said), (Some(2), complaint));
    fs::write(dir.path().join("mail"), "Sorry, no key today").unwrap();
    let (code, _, said) = tripod(&dir, &["seal", "-r", "mail"], b"");
    assert!(code == Some(2) && said.contains("there is no key in mail"), "{said}");
}

#[test]
fn a_commented_out_key_neither_opens_nor_signs() {
    let dir = two_people();
    let made = shell(&dir, "{ cat ours.pub; sed 's/^/# /' theirs.pub; } > team");
    assert!(made.status.success());
    let sealed = done(&dir, &["seal", "--keys", "theirs", "--sign", "-r", "team"], b"a plan");
    let (code, _, said) = tripod(&dir, &["open", "--keys", "theirs"], &sealed);
    assert!(code == Some(2) && said.contains("none of these keys can open it"), "{said}");
    assert_eq!(done(&dir, &["open", "--keys", "ours"], &sealed), b"a plan");
    let (code, _, said) = tripod(&dir, &["open", "--keys", "ours", "--from", "team"], &sealed);
    assert!(code == Some(1) && said.contains("signed by somebody else"), "{said}");
}

#[test]
fn an_unknown_line_in_a_key_list_is_an_error() {
    let dir = two_people();
    let line = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB7sXpTyC2Qn0nq8p4M1nYwUO4JmYkq3Xr7l0dZbFv5T";
    let made = shell(&dir, &format!("{{ cat ours.pub; echo; echo {line}; }} > team"));
    assert!(made.status.success());
    for arguments in [&["seal", "-r", "team"][..], &["open", "--keys", "ours", "--from", "team"]] {
        let (code, out, said) = tripod(&dir, arguments, b"a plan");
        assert_eq!((code, out.len()), (Some(2), 0));
        assert!(said.starts_with("tripod: team, line 4: this is neither a key"), "{said}");
    }
}

#[test]
fn a_key_list_that_every_user_can_change_is_reported() {
    let dir = two_people();
    let team = dir.path().join("ours.pub");
    for (mode, expected) in
        [(0o664, ""), (0o666, "tripod: every user of this machine can add keys to ours.pub\n")]
    {
        fs::set_permissions(&team, Permissions::from_mode(mode)).unwrap();
        let (code, _, said) = tripod(&dir, &["seal", "-r", "ours.pub"], b"a plan");
        assert_eq!((code, &*said), (Some(0), expected));
    }
}

#[test]
fn keys_are_read_from_utf_16_files_and_arguments() {
    let dir = two_people();
    let public = fs::read_to_string(dir.path().join("theirs.pub")).unwrap();
    let units = format!("\u{feff}{}", public.replace('\n', "\r\n"));
    let utf_16: Vec<u8> = units.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(dir.path().join("utf-16"), utf_16).unwrap();
    for keys in ["utf-16", &public] {
        let seal = ["seal", "--keys", "theirs", "--sign", "-r", keys];
        let sealed = done(&dir, &seal, b"a plan");
        let open = ["open", "--keys", "theirs", "--from", keys];
        assert_eq!(done(&dir, &open, &sealed), b"a plan");
    }
}
