//! Tests the precedence, the origin and the errors of settings.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use insta::assert_snapshot;

use crate::harness::{records, stderr, stdout, transcript};

/// A temporary directory with a project and a home directory, each with a settings file.
struct Project(tempfile::TempDir);

impl Project {
    fn new(settings: &str, user: &str) -> Self {
        let project = Self(tempfile::tempdir().unwrap());
        fs::create_dir_all(project.path().join("project/folder")).unwrap();
        fs::create_dir_all(project.path().join("home/tripod")).unwrap();
        fs::write(project.path().join("project/tripod.toml"), settings).unwrap();
        fs::write(project.path().join("home/tripod/config.toml"), user).unwrap();
        project
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Runs the binary in a subdirectory of the project, with one variable.
    fn run(&self, arguments: &[&str], (variable, value): (&str, &str)) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tripod"));
        command.args(arguments).env("XDG_CONFIG_HOME", self.path().join("home"));
        command.env("XDG_DATA_HOME", self.path()).env("XDG_STATE_HOME", self.path());
        command.env(variable, value).current_dir(self.path().join("project/folder"));
        command.output().unwrap()
    }
}

const NO_VARIABLE: (&str, &str) = ("TRIPOD_JOBS", "");

#[test]
fn the_effective_setting_is_shown_with_its_origin() {
    let project = Project::new("jobs = 3\n\nmem = \"2G\"\n", "mem = \"1G\"\nretries = 2\n");
    assert_snapshot!(transcript(&project.run(&["config", "--show-origin"], ("TRIPOD_JOBS", "4"))));
    let without_variable = stdout(&project.run(&["config"], NO_VARIABLE));
    assert!(without_variable.lines().any(|line| line == "jobs = 3"), "{without_variable}");
}

#[test]
fn flags_override_settings() {
    let project = Project::new("keep-order = true\njobs = 3\n", "quiet = true");
    let jobs = |arguments: &[&str], variable| {
        let arguments = [&["map", "--json"], arguments, &["true", ":::", "a"]].concat();
        let output = project.run(&arguments, variable);
        records(&output).last().unwrap()["jobs"].clone()
    };
    assert_eq!(jobs(&[], NO_VARIABLE), 3);
    assert_eq!(jobs(&[], ("TRIPOD_JOBS", "2")), 2);
    assert_eq!(jobs(&["-j1"], ("TRIPOD_JOBS", "2")), 1);

    let is_quiet = |arguments: &[&str], variable| {
        let arguments = [&["map"], arguments, &["true", ":::", "a"]].concat();
        !stderr(&project.run(&arguments, variable)).contains("1 command: 1 succeeded")
    };
    assert!(is_quiet(&[], NO_VARIABLE));
    assert!(!is_quiet(&["--no-quiet"], NO_VARIABLE));
    assert!(!is_quiet(&[], ("TRIPOD_QUIET", "false")));
    assert!(is_quiet(&["--no-quiet", "-kq"], NO_VARIABLE));
}

#[test]
fn the_output_of_config_is_a_settings_file() {
    let project = Project::new("timeout = 1.5\nquiet = true\nmetrics-addr = '127.0.0.1:0'", "");
    let printed = stdout(&project.run(&["config"], NO_VARIABLE));
    assert!(printed.contains("timeout = \"1.5\"") && printed.contains("quiet = true"), "{printed}");
    let again = Project::new(&printed, "");
    assert_eq!(stdout(&again.run(&["config"], NO_VARIABLE)), printed);

    let output = project.run(&["config", "--json"], ("TRIPOD_JOBS", "4"));
    let record: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let settings = &record["settings"];
    assert_eq!(settings["jobs"], serde_json::json!({"value": "4", "variable": "TRIPOD_JOBS"}));
    assert_eq!(settings["quiet"]["line"], 2);
    assert_eq!(settings["mem"], serde_json::json!({"value": null}));
}

#[test]
fn an_invalid_setting_is_an_error_with_its_line() {
    let refusal = |line: &str| {
        // The setting is in the file with the lowest precedence, and a flag overrides it.
        let project = Project::new("mem = \"1G\"", &format!("# mine\n{line}\n"));
        let said =
            transcript(&project.run(&["map", "--mem", "2G", "true", ":::", "a"], NO_VARIABLE));
        assert_eq!(transcript(&project.run(&["config"], NO_VARIABLE)), said);
        format!("{line}\n--- {said}")
    };
    let lines = [
        "memm = 1",
        "colour = true",
        "dry-run = true",
        "mem = 'lots'",
        "jobs = 'none'",
        "progress = 'loud'",
        "quiet = 'maybe'",
        "mem = [1, 2]",
        "mem =",
    ];
    assert_snapshot!(lines.map(refusal).join("\n"));
}

#[test]
fn an_invalid_setting_does_not_affect_help_and_other_verbs() {
    let project = Project::new("memm = 1", "");
    assert!(project.run(&["map", "--help"], NO_VARIABLE).status.success());
    let output = project.run(&["report"], NO_VARIABLE);
    assert!(stderr(&output).contains("no log of a run"), "{}", stderr(&output));
}

#[test]
fn an_invalid_variable_is_named() {
    let output = Project::new("", "").run(&["config"], ("TRIPOD_METRICS_ADDR", "here"));
    assert_snapshot!(transcript(&output));
}

#[test]
fn a_misspelt_variable_gets_a_suggestion() {
    let project = Project::new("", "");
    let said = stderr(&project.run(&["map", "true", ":::", "a"], ("TRIPOD_MEMORY", "2G")));
    assert!(said.contains("unknown setting TRIPOD_MEMORY; did you mean TRIPOD_MEM?"), "{said}");
    let said = stderr(&project.run(&["map", "true", ":::", "a"], ("TRIPOD_HOME", "/srv")));
    assert!(!said.contains("TRIPOD_HOME"), "{said}");
}
