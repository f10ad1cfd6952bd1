use std::assert_matches;

use super::*;

#[test]
fn the_words_say_what_runs_and_how_long() {
    let usual =
        Request { fuzz_seconds: FUZZ_SECONDS, is_again: false, is_list: false, names: Vec::new() };
    assert_eq!(Request::of(&[]), Some(usual));
    let request = Request::of(&["--again", "miri", "5", "--list", "fuzz"]).unwrap();
    assert_eq!((request.fuzz_seconds, &request.names[..]), (5, &["miri", "fuzz"][..]));
    assert!(request.is_again && request.is_list);
    assert_eq!(Request::of(&["--short"]).unwrap().fuzz_seconds, FUZZ_SECONDS_SHORT);
    for words in [&["0"][..], &["-1"], &["--long"]] {
        assert_eq!(Request::of(words), None, "{words:?}");
    }
}

/// A check that runs a line of shell.
fn check(name: &str, load: Load, line: &str) -> Check {
    Check::new(name, load, ["sh", "-c", line].map(str::to_owned).to_vec())
}

#[test]
fn a_part_of_a_name_chooses_checks_and_a_wrong_one_is_refused() {
    let names = |words: &[&str]| {
        let checks = ["fuzz-a", "fuzz-b", "arm"].map(|name| check(name, Load::Machine, "true"));
        let chosen = Request::of(words).unwrap().choose(checks.into())?;
        Ok::<_, TaskError>(chosen.into_iter().map(|check| check.name).collect::<Vec<_>>())
    };
    assert_eq!(names(&[]).unwrap().len(), 3);
    assert_eq!(names(&["arm", "z-a"]).unwrap(), ["fuzz-a", "arm"]);
    assert!(names(&["arm", "miri"]).unwrap_err().to_string().contains("`miri`"));
}

/// A folder under git with one committed file, which is removed at the end.
struct Checkout(std::path::PathBuf);

impl Checkout {
    /// `None` without git.
    fn new(name: &str) -> Option<Self> {
        if !tripod_testing::is_installed("git") {
            return None;
        }
        let root = std::env::temp_dir().join(format!("xtask-{name}-{}", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        let made = Self(root);
        made.shell(
            "git init -q && echo target >.gitignore && git add . && git \
                    -c user.name=a -c user.email=a@example.org commit -qm a",
        );
        Some(made)
    }

    fn shell(&self, line: &str) {
        assert!(succeeds(Command::new("sh").args(["-c", line]).current_dir(&self.0)), "{line}");
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        // What is left lies among temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

#[test]
fn what_has_held_is_remembered_until_the_tree_or_the_command_changes() {
    let Some(checkout) = Checkout::new("held") else { return };
    let records = Records::open(checkout.0.join("target")).unwrap();
    let holds = |line| {
        records.has_held(&check("a", Load::Machine, line), git::clean_tree(&checkout.0).as_deref())
    };
    let perform = |line| perform(&checkout.0, &records, &check("a", Load::Machine, line));
    assert!(!holds("true"));
    assert_eq!(perform("true"), Outcome::Holds);
    assert!(holds("true") && !holds("true longer"));
    checkout.shell("touch new");
    assert!(!holds("true"));
    assert_eq!(perform("rm new"), Outcome::Holds);
    assert!(!holds("rm new"), "the tree changed while it ran");
    assert_eq!(perform("true"), Outcome::Holds);
    assert!(holds("true"));
    assert_matches!(perform("exit 3"), Outcome::Failed { .. });
    assert!(!holds("true"));
}

#[test]
fn a_check_without_its_tool_is_skipped_and_a_failed_one_shows_its_end() {
    let Some(checkout) = Checkout::new("outcomes") else { return };
    let records = Records::open(checkout.0.join("target")).unwrap();
    let tool = Tool { probe: vec!["no-such-program-anywhere".to_owned()], remedy: "none" };
    let checks = vec![
        check("fails", Load::Processor, "seq 100; echo bad >&2; exit 1"),
        Check { tool: Some(tool), ..check("skipped", Load::Machine, "true") },
        check("holds", Load::Copy, "true"),
        Check::new("lost", Load::Machine, vec!["no-such-program-anywhere".to_owned()]),
    ];
    let mut outcomes = run_all(&checkout.0, &records, checks, 2);
    outcomes.sort_by(|(one, _), (other, _)| one.cmp(other));
    let [(_, Outcome::Failed { why }), (_, Outcome::Holds), (_, lost), (_, skipped)] =
        &outcomes[..]
    else {
        panic!("{outcomes:?}")
    };
    assert!(why.ends_with("\n99\n100\nbad\n") && !why.contains("\n61\n"), "{why}");
    assert!(matches!(lost, Outcome::Failed { .. }) && matches!(skipped, Outcome::Skipped { .. }));
    let last = summary(1, &outcomes);
    assert_eq!(last, "verify: 2 checks hold, 2 failed (fails, lost), 1 skipped");
}

#[test]
fn a_check_that_has_not_checked_does_not_hold() {
    let Some(checkout) = Checkout::new("unchecked") else { return };
    let records = Records::open(checkout.0.join("target")).unwrap();
    let perform = |check| perform(&checkout.0, &records, &check);
    let lacking = |what| check("a", Load::Machine, &format!("echo a lacks {what} >>$TRIPOD_SKIPS"));
    let why = "some of its tests\nSKIPPED: a lacks mandoc\n".to_owned();
    assert_eq!(perform(lacking("mandoc")), Outcome::Skipped { why });
    assert_eq!(perform(lacking("root")), Outcome::Holds);
    let filtered = |filter: &str| {
        let mut check = check("a", Load::Machine, "echo test engine::local::one ... ok");
        check.command.extend(["test".to_owned(), filter.to_owned()]);
        check
    };
    assert_eq!(perform(filtered("engine::local::")), Outcome::Holds);
    let why = "the filter `engine::header::` selects no test".to_owned();
    assert_eq!(perform(filtered("engine::header::")), Outcome::Failed { why });
}
