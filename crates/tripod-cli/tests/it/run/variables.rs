//! The keys for a whole file, and the matrix.

use super::{check_refused, printed, read, run, write};
use crate::harness::{TestDir, run_on, stderr, stdout};

#[test]
fn the_nearest_value_of_an_environment_variable_counts() {
    let dir = TestDir::new();
    write(&dir, ".env", "A=first\nB=first\nC=first\nD=first\nE=first\n");
    write(&dir, ".env.local", "B=local\n");
    let tasks = r#"
        dotenv = [".env", ".env.missing", ".env.local"]
        env = { D = "file ${A} ${D}", E = "file", F = "${F}:more" }
        [task.a]
        command = 'echo "$A,$B,$C,$D,$E,$F"'
        env = { E = "task" }"#;
    let mut command = dir.tripod("run");
    command.arg("-").envs(["C", "D", "E", "F"].map(|name| (name, "outer")));
    let output = run_on(command, tasks.as_bytes());
    let expected = "first,local,outer,file first outer,task,outer:more\n";
    assert_eq!(stdout(&output), expected, "{}", stderr(&output));
}

#[test]
fn a_dotenv_file_is_the_same_however_an_editor_has_saved_it() {
    let dir = TestDir::new();
    let tasks = "dotenv = '.env'\n[task.a]\ncommand = 'printf \"%s|\" \"$A\" \"$B\"'";
    let windows = "\u{feff}A=caf\u{e9} \r\n\r\n# note\r\nexport B=\"one\r\ntwo\"\r\n\r\n";
    let wide: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [windows.as_bytes(), &wide] {
        write(&dir, ".env", saved);
        assert_eq!(printed(&dir, tasks, &[]), "caf\u{e9}|one\ntwo|");
    }
    write(&dir, ".env", "A=1\nB: 2\n");
    let refused = run(&dir, tasks, &[]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(stderr(&refused).contains("-:1: dotenv: .env:2: write NAME=value"));
}

#[test]
fn a_value_of_a_dotenv_file_is_not_shown_and_its_change_is_noticed() {
    let dir = TestDir::new();
    let tasks = "dotenv = '.env'\n[task.a]\ncommand = 'echo ${#TOKEN}'";
    write(&dir, ".env", "TOKEN=hunter2");
    assert_eq!(printed(&dir, tasks, &["--dry-run"]), "a: echo ${#TOKEN}\n");
    assert_eq!(printed(&dir, tasks, &[]), "7\n");
    write(&dir, ".env", "TOKEN=hunter22");
    assert_eq!(printed(&dir, tasks, &["--resume"]), "8\n");
    let log = read(&dir, ".tripod/runs/1/events.jsonl");
    assert!(log.contains("variables_hash") && !log.contains("hunter2"));
}

const WITH_VARS: &str = r#"
[vars]
out = "build/${profile}"
profile = "debug"

[task.make]
command = ["mkdir", "-p", "${out}"]

[task.show]
command = 'echo "${PWD##*/}" "${profile}" "$WHERE"'
directory = "${out}"
env = { WHERE = "in ${out}" }
after = "make"
"#;

#[test]
fn variables_reach_all_fields_and_the_command_line_sets_them() {
    let dir = TestDir::new();
    assert_eq!(printed(&dir, WITH_VARS, &[]), "debug debug in build/debug\n");
    let odd = "a  'b\"; touch ran $(touch ran) ${out} *";
    let shown = printed(&dir, WITH_VARS, &["--var", &format!("profile={odd}")]);
    assert_eq!(shown, format!("{odd} {odd} in build/{odd}\n"));
    check_refused(WITH_VARS, &["--var", "profil=x"], &["no `profil`", "did you mean `profile`?"]);
    let circle = WITH_VARS.replace("debug", "${out}");
    check_refused(&circle, &[], &["-:2: vars: `out` leads to a variable that refers to itself"]);
}

/// The output of `tasks` with `OUTER=outer` in the environment, and a wrong `PWD`.
fn printed_in_environment(dir: &TestDir, tasks: &str) -> String {
    let mut command = dir.tripod("run");
    command.args(["-", "-q"]).envs([("OUTER", "outer"), ("PWD", "/")]);
    let output = run_on(command, tasks.as_bytes());
    stdout(&output) + &stderr(&output)
}

#[test]
fn the_environment_and_defaults_are_replaced_outside_of_scripts() {
    let dir = TestDir::new();
    write(&dir, ".env.dev", "NAME=shop\nURL=db/$NAME\nFOLDER=sub\n");
    write(&dir, "sub/in", "");
    let tasks = r#"
        dotenv = ".env.${STAGE}"
        env = { STAGE = "${STAGE}", MODE = "${MODE:-${OUTER}}" }
        vars = { STAGE = "${STAGE:-dev}", tools = "${PWD}/bin", url = "${URL}?${MODE}" }
        [task.a]
        command = ["echo", "${tools}", "${url}", "<${OUTER}>", "${B}", "${n}", "${NO:-a b}", "${PWD}"]
        env = { OUTER = "a:$OUTER:${OUTER}", A = "${STAGE}", B = "${A}!" }
        matrix.n = "${NAME}"
        directory = "${FOLDER}"
        inputs = "${FILE:-in}"
        retries = "${RETRIES:-1}""#;
    let here = dir.path().canonicalize().unwrap();
    let expected =
        format!("{0}/bin db/shop?outer <a:outer:outer> dev! shop a b {0}\n", here.display());
    assert_eq!(printed_in_environment(&dir, tasks), expected);
}

#[test]
fn program_text_and_doubled_dollars_are_not_replaced() {
    let tasks = r#"[task.a]
        command = ["sh", "-c", 'x=2; echo "$0" "$B" "${A}${x}${x%2}"', "$${A} $A {{A}} ${1}"]
        env = { A = "1", B = "$${HOME} $HOME" }"#;
    assert_eq!(printed(&TestDir::new(), tasks, &[]), "${A} $A {{A}} ${1} ${HOME} $HOME 12\n");
}

#[test]
fn a_variable_of_the_environment_in_a_list_is_one_word_and_is_not_logged() {
    let dir = TestDir::new();
    write(&dir, ".env", "TOKEN='hunter2  $(false) *'");
    let tasks = "dotenv = '.env'\n[task.a]\ncommand = ['printf', '%s|', 'a ${TOKEN} b', '']";
    assert_eq!(printed(&dir, tasks, &[]), "a hunter2  $(false) * b||");
    assert!(!read(&dir, ".tripod/runs/1/events.jsonl").contains("hunter2"));
}

#[test]
fn an_unknown_variable_is_refused_in_every_field() {
    let unset = "NO is not set; write ${NO:-} if it may be empty, or $${NO}";
    let fields =
        "after priority memory use timeout directory env.A matrix.n inputs outputs ready.output";
    for field in fields.split(' ') {
        check_refused(&format!("[task.a]\ncommand = 'true'\n{field} = '${{NO}}'"), &[], &[unset]);
    }
    for text in ["vars.a = '${NO}'", "env.A = '${NO}'", "dotenv = '${NO}'"] {
        check_refused(text, &[], &[unset]);
    }
    let tasks = "[task.a]\ncommand = ['echo', '${NO}']\n[task.b]\ncommand = 'echo b'";
    check_refused(tasks, &[], &["-:2: task `a`: command: NO is not set"]);
    assert_eq!(printed(&TestDir::new(), tasks, &["--only", "b"]), "b\n", "`a` does not run");
}

#[test]
fn a_pipeline_needs_bash_unless_its_failures_may_go_unnoticed() {
    let dir = TestDir::new();
    let tasks = "[task.a]\ncommand = 'false | cat; echo on'";
    let stopped = run(&dir, tasks, &[]);
    assert_eq!((stopped.status.code(), stdout(&stopped).as_str()), (Some(1), ""));
    assert!(stderr(&stopped).contains("program 1 of 2 in a pipeline has failed with exit code 1"));
    check_refused(tasks, &["--shell", "sh"], &["-:1: task `a`: command: only bash can tell"]);
    assert_eq!(
        printed(&dir, &format!("{tasks}\nstop_on_error = false"), &["--shell", "sh"]),
        "on\n"
    );
    check_refused("task.a.command = 'rm x; a |'", &[], &["line 1 of the script is incomplete"]);
}

#[test]
fn a_variable_in_the_program_text_of_an_interpreter_is_refused() {
    let tasks = "vars = { v = 'x' }\n[task.a]\ncommand = ['env', 'sh', '-c', 'echo ${v}']";
    check_refused(tasks, &[], &["-:3: task `a`: command: a variable is inside the program text"]);
}

const MATRIX: &str = r#"
[task.build]
command = 'echo "build $os"'
matrix = { os = ["bsd", "a; echo b"] }

[task.test]
command = ["echo", "test", "${os}", "${python}"]
matrix = [{ python = [3.9, 3.10], os = "bsd" }, { os = "a; echo b", python = 4 }]
after = "build:${os}"

[task.pack]
command = "echo pack"
after = "test"
"#;

#[test]
fn a_matrix_makes_a_task_of_each_combination() {
    let dir = TestDir::new();
    let builds = "build bsd\nbuild a; echo b\n";
    let tests = "test bsd 3.9\ntest bsd 3.10\ntest a; echo b 4\n";
    assert_eq!(printed(&dir, MATRIX, &["-k", "--only", "pack"]), format!("{builds}{tests}pack\n"));
    assert_eq!(printed(&dir, MATRIX, &["-k", "--only", "build"]), builds);
    assert_eq!(
        printed(&dir, MATRIX, &["--dry-run", "--only", "test:bsd:3.10"]),
        "build:bsd: export os=bsd; echo \"build $os\"\n\
         test:bsd:3.10: export os=bsd; export python=3.10; echo test bsd 3.10\n"
    );
}

#[test]
fn mistakes_in_a_matrix_and_in_the_keys_of_the_file_are_named() {
    let wide: String = ('a'..='q').map(|name| format!("matrix.{name} = [1, 2]\n")).collect();
    for (fields, part) in [
        ("matrix = { os = [] }", "-:3: task `a`: matrix: os has no values"),
        ("matrix = ['x']", "matrix: write it as { name = ["),
        ("matrix = { os = ['x', 'x'] }", "task `a:x` already exists"),
        (&wide, "more than 100000 combinations"),
        ("dotenv = '.env'", "dotenv: it is for the whole file; move it above the first task"),
    ] {
        check_refused(&format!("[task.a]\ncommand = 'true'\n{fields}"), &[], &[part]);
    }
    check_refused("stop_on_error = 'yes'", &[], &["-:1: stop_on_error: write true or false"]);
}

#[test]
fn a_script_ends_at_a_failed_line_unless_the_file_says_otherwise() {
    let dir = TestDir::new();
    let tasks = "[task.a]\ncommand = '''\necho one\nfalse\necho two\n'''";
    assert_eq!(printed(&dir, &format!("stop_on_error = false\n{tasks}"), &[]), "one\ntwo\n");
    let stopped = run(&dir, tasks, &[]);
    assert_eq!((stopped.status.code(), stdout(&stopped).as_str()), (Some(1), "one\n"));
}

#[test]
fn in_json_an_object_without_a_name_has_the_keys_of_the_file() {
    let keys = r#"{"env": {"A": "1"}, "vars": {"b": "2"}}"#;
    let task = r#"{"name": "a", "command": "echo $A $b $c", "matrix": {"c": [3, 4]}}"#;
    assert_eq!(printed(&TestDir::new(), &format!("{keys}\n{task}"), &["-k"]), "1 2 3\n1 2 4\n");
    check_refused(&format!("{keys}\n{keys}"), &[], &["-:2: line 1 already has the keys"]);
}

#[test]
fn a_value_that_vars_takes_from_the_environment_is_never_shown_or_stored() {
    let dir = TestDir::new();
    let file = r#"
        [vars]
        header = "Bearer ${TOKEN}"
        option = "-H${header}"
        OWN = "own ${OWN}"
        [task.script]
        command = 'echo "$option" > script.out; false'
        [task.list]
        command = ["sh", "-c", 'echo "$@" > list.out', "sh", "${header}!", "${OWN}"]
        outputs = "list.out"
        [task.shadowed]
        env = { TOKEN = "other" }
        command = 'echo "$header $TOKEN" > shadowed.out'
    "#;
    super::write(&dir, "tasks.toml", file);
    let script = r#"
        export TOKEN="it's hush" OWN=hush
        { tripod run tasks.toml -j 1; tripod run tasks.toml --dry-run; tripod report -o page.html; } > said 2>&1
        cat *.out; rm script.out; grep -rl hush . "$XDG_DATA_HOME" | grep -v '[.]out$'
        tripod run --dry-run script | sed 's/^script: //' | sh; cat script.out
        TOKEN=new tripod run tasks.toml -q -j 1 --resume 2> /dev/null; cat list.out shadowed.out"#;
    assert_eq!(
        crate::harness::stdout(&crate::seal::shell(&dir, script)),
        "Bearer it's hush! own hush\n-HBearer it's hush\nBearer it's hush other\n\
         -HBearer it's hush\nBearer new! own hush\nBearer new other\n"
    );
}

#[test]
fn a_renewed_token_in_vars_can_be_ignored_by_resume() {
    let dir = TestDir::new();
    write(
        &dir,
        "t.toml",
        "vars.header = 'Bearer ${TOKEN}'\ntask.get.command = 'echo $header >> ran'",
    );
    let script = "TOKEN=a tripod run t.toml; TOKEN=b tripod run t.toml --resume
                  TOKEN=c tripod run t.toml --resume --ignore-env TOKEN";
    crate::seal::shell(&dir, script);
    assert_eq!(read(&dir, "ran"), "Bearer a\nBearer b\n");
}
