//! The name of a task on its output.

use std::fs::File;

use super::{printed, read, run, write};
use crate::harness::{TestDir, stderr};

const TASKS: &str = "
[task.one]
command = 'echo a; printf b'
[task.silent]
command = 'true'
after = 'one'
[task.two]
command = 'echo c >&2'
after = 'silent'
";

#[test]
fn the_name_stands_above_the_output_on_standard_error() {
    let dir = TestDir::new();
    write(&dir, "tasks.toml", TASKS);
    for options in [&[][..], &["--line-buffer"]] {
        let both = File::create(dir.path().join("both")).unwrap();
        let mut command = dir.tripod("run");
        command.arg("tasks.toml").args(options).stdout(both.try_clone().unwrap()).stderr(both);
        assert!(command.status().unwrap().success());
        let both = read(&dir, "both");
        assert!(both.starts_with("==> one <==\na\nb\n==> two <==\nc\n"), "{both}");
    }
    assert_eq!(printed(&dir, TASKS, &[]), "a\nb");
    assert_eq!(stderr(&run(&dir, TASKS, &["-q"])), "c\n");
}

#[test]
fn a_tag_puts_it_on_each_line_instead() {
    let output = run(&TestDir::new(), TASKS, &["--tag"]);
    assert_eq!(output.stdout, b"one\ta\none\tb");
    assert!(stderr(&output).starts_with("two\tc\n"));
}
