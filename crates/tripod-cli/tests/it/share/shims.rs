//! `tripod share install`, and what its shims run.

use tripod_testing::is_installed;

use super::Machine;
use crate::harness::assert_shell_session;

/// Runs a script with an empty directory of shims at the front of `PATH`, and a `tool` in each of
/// the next two.
///
/// Those are `new` and `old`. Each tool prints its directory, its arguments, and `shared` if it
/// runs under `tripod share`. `program FILE LINE` writes an executable script. A command that fails
/// ends the test.
fn with_tools(script: &str) -> String {
    let start = r#"
        export HOME=$PWD/"it's home"
        shims=$HOME/.local/shared-bin
        PATH=$shims:$PWD/new:$PWD/old:$PATH
        mkdir new old
        set +h # Searches PATH anew for each command.
        program() { printf '#!/bin/sh\n%s\n' "$2" > "$1"; chmod +x "$1"; }
        for age in new old; do program $age/tool "echo $age \"\$@\" \${TRIPOD_SHARED:+shared}"; done"#;
    Machine::new().shell(&format!("{start}\n{script}"))
}

#[test]
fn a_shim_finds_its_tool_when_it_runs_and_survives_being_written_twice() {
    assert_shell_session!(with_tools, @r#"
    $ $TRIPOD share install --max-wait 1m tool 2> /dev/null
    $ $TRIPOD share install --max-wait 1m tool 2> /dev/null
    $ tool 'a  b'
    new a  b shared

    # When the first tool in PATH goes, the shim runs the next.
    $ rm new/tool
    $ tool
    old shared

    # When none is left, it says so.
    $ mv old/tool kept
    $ tool 2>&1 || echo exit code $?
    tripod: cannot start tool: PATH has only its shim; install it, or run `tripod share uninstall tool`
    exit code 127

    # `uninstall` removes the shim, and leaves the user's own program.
    $ mv kept old/tool
    $ program "$shims/mine" true
    $ share uninstall 2> /dev/null
    $ tool
    old
    $ ls "$shims"
    mine
    "#);
}

#[test]
fn a_shim_follows_an_upgrade_of_tripod_and_outlives_its_removal() {
    assert_shell_session!(with_tools, @r#"
    $ mkdir bin && cp "$TRIPOD-share" bin
    $ bin/tripod-share install tool 2> /dev/null
    $ tool 'a  b'
    new a  b shared
    $ rm -r bin
    $ tool 'a  b'
    new a  b
    $ mkdir bin && program bin/tripod-share 'echo upgraded'
    $ tool
    upgraded
    $ share uninstall 2> /dev/null
    $ rmdir "$shims"

    # The same with a shim for the shell, which `tripod` writes if it has no `tripod-share`.
    $ rm bin/tripod-share && cp "$TRIPOD" bin
    $ bin/tripod share install --max-wait 1m tool 2> /dev/null
    $ tool 'a  b'
    new a  b shared
    $ rm -r bin
    $ tool 'a  b'
    new a  b
    "#);
}

#[test]
fn shims_can_be_moved_and_give_their_tool_the_same_path_without_tripod() {
    assert_shell_session!(with_tools, @r#"
    $ mkdir bin && cp "$TRIPOD-share" bin
    $ program new/tool 'echo "$PATH" ${TRIPOD_SHARED:+shared}'
    # Tripod's own folder is searched for Tripod alone.
    $ program bin/tool 'echo wrong'
    $ bin/tripod-share install --shims first tool 2> /dev/null
    $ mv first moved
    $ PATH=moved:new::/bin moved/tool
    new::/bin shared

    $ mv moved first && rm bin/tripod-share
    $ PATH=first:new::/bin first/tool
    new::/bin
    "#);
}

#[test]
fn a_shim_passes_over_a_program_that_leads_back_to_it() {
    assert_shell_session!(with_tools, @r#"
    $ share install tool 2> /dev/null
    # With another program in it, the directory of shims stays in the PATH of the tool.
    $ program "$shims/mine" true
    $ program new/tool 'exec tool "$@"'
    $ tool a
    old a shared
    "#);
}

#[test]
fn a_script_that_shares_itself_fails() {
    assert_shell_session!(with_tools, @r#"
    $ mkdir -p "$shims"
    $ ln -s $TRIPOD-share new/tripod-share
    $ program "$shims/tool" "exec tripod-share --max-wait 10m -- \"$shims/tool\" \"\$@\""
    $ tool 2> said || echo exit code $?
    exit code 126
    $ grep -o 'calls itself' said
    calls itself
    "#);
}

#[test]
fn no_shim_replaces_a_program_or_pretends_that_there_is_one() {
    assert_shell_session!(with_tools, @r"
    # The shim would take the place of the tool itself.
    $ share install --shims new tool 2> said || echo exit code $?
    exit code 1
    $ grep -oE 'is not a shim|not in PATH' said
    is not a shim

    # There is no such tool.
    $ share install absent 2> said || echo exit code $?
    exit code 2
    $ grep -oE 'is not a shim|not in PATH' said
    not in PATH

    # The tool is as it was, and not shared.
    $ tool
    new
    ");
}

#[test]
fn lines_for_the_program_install_still_run_it() {
    assert_shell_session!(with_tools, @r#"
    $ touch a
    $ share install a b
    $ ls -d b
    b
    $ share install -m 600 a c
    $ ls -d c
    c
    $ share install -d d
    $ share install new/tool d
    $ ls -d d/tool
    d/tool
    $ share --mem 1M install a e
    $ ls -d e
    e

    # None of these lines has written a shim.
    $ test ! -e "$shims"
    "#);
}

#[test]
fn a_shim_passes_on_variables_that_a_shell_would_drop() {
    assert_shell_session!(with_tools, @r#"
    $ ln -sf "$(command -v printenv)" new/show
    $ env 'npm_config_@a:b=value' show 'npm_config_@a:b'
    value

    # The same through a shim.
    $ share install --max-wait 1m show 2> /dev/null
    $ env 'npm_config_@a:b=value' show 'npm_config_@a:b'
    value
    $ env show TRIPOD_SHARED > /dev/null && echo shared
    shared
    "#);
}

#[test]
fn a_program_in_a_directory_with_a_blank_writes_shims_too() {
    assert_shell_session!(with_tools, @r#"
    $ mkdir 'my bin'
    $ cp $TRIPOD-share 'my bin'
    $ 'my bin/tripod-share' install --max-wait 1m tool 2> /dev/null
    $ tool 'a  b'
    new a  b shared

    # `uninstall` knows such a shim, and leaves nothing.
    $ share uninstall 2> /dev/null
    $ ls "$shims"
    "#);
}

#[test]
fn shims_survive_an_upgrade_that_moves_the_program_behind_its_link() {
    assert_shell_session!(with_tools, @r"
    $ mkdir 1.0
    $ cp $TRIPOD-share 1.0
    $ ln -s ../1.0/tripod-share new
    $ tripod-share install tool 2> /dev/null

    # The upgrade.
    $ mv 1.0 1.1
    $ ln -sf ../1.1/tripod-share new
    $ tool a
    new a shared
    ");
}

#[test]
fn a_wrapper_that_starts_the_shim_as_its_child_is_passed_over() {
    assert_shell_session!(with_tools, @r#"
    $ share install tool 2> /dev/null
    # With another program in it, the directory of shims stays in the PATH of the tool.
    $ program "$shims/mine" true
    # DEPTH ends the recursion if the shim does not.
    $ program new/tool '[ ${#DEPTH} -lt 9 ] && DEPTH=x$DEPTH tool "$@"; true'
    $ tool a
    old a shared
    "#);
}

#[test]
fn files_with_the_names_of_tools_and_edited_shims_stay() {
    assert_shell_session!(with_tools, @r#"
    # The program `install` would copy the first of these files over the second.
    $ echo first > tool
    $ echo second > sleep
    $ share install tool sleep 2> /dev/null
    $ share --max-wait 1m install tool sleep 2> /dev/null
    $ cat sleep
    second

    # A shim that the user has edited is not written again.
    $ echo '# mine' >> "$shims/tool"
    $ ln -s tool "$shims/link"
    $ share install tool 2> /dev/null || echo exit code $?
    exit code 1

    # `uninstall` leaves it and the link, and removes only the shim of `sleep`.
    $ share uninstall 2> /dev/null
    $ ls "$shims"
    link
    tool
    "#);
}

#[test]
fn programs_called_uninstall_or_forget_still_run() {
    assert_shell_session!(with_tools, @r#"
    $ program new/uninstall 'echo own uninstall "$@"'
    $ share uninstall
    own uninstall
    $ share uninstall tool
    own uninstall tool

    $ program new/forget 'echo own forget "$@"'
    $ share forget tool
    own forget tool
    "#);
}

#[test]
fn cmake_finds_the_real_tools_and_not_their_shims() {
    if !is_installed("make") {
        return;
    }
    assert_shell_session!(|script| Machine::new().shell(script), @r#"
    # This cmake prints where it finds make.
    $ mkdir tools
    $ printf '#!/bin/sh\ncommand -v make\n' > tools/cmake
    $ chmod +x tools/cmake
    $ PATH=$PWD/tools:$PATH
    $ real_make=$(cmake)

    # It finds the same through its own shim, and below a shared command.
    $ share install --shims shims cmake make 2> /dev/null
    $ PATH=$PWD/shims:$PATH
    $ test "$(cmake)" = "$real_make" && echo same
    same
    $ test "$(share -- sh -c cmake)" = "$real_make" && echo same
    same

    # The shell does find the shim.
    $ command -v make | grep -o shims/make
    shims/make
    "#);
}

#[test]
fn a_wrapper_that_runs_the_first_other_tool_runs_once() {
    assert_shell_session!(with_tools, @r#"
    $ echo '#!/bin/bash' > new/tool
    $ echo 'echo wrapper' >> new/tool
    $ echo 'for next in $(type -ap tool); do [ "$next" -ef "$0" ] || exec flock -n lock "$next"; done' >> new/tool
    $ tool
    wrapper
    old

    # The same with a shim in front, whose directory has another file.
    $ share install --shims shims tool 2> /dev/null
    $ touch shims/README
    $ PATH=$PWD/shims:$PATH tool
    wrapper
    old shared
    "#);
}

#[test]
fn a_tool_has_the_name_and_the_path_that_it_has_without_shims() {
    if !is_installed("make") {
        return;
    }
    assert_shell_session!(with_tools, @r#"
    # make prints the name that it was called by, and its PATH.
    $ printf 'all:\n\t@echo $(MAKE) "$(PATH)"\n' > Makefile
    $ alone=$(make)
    $ share install --shims shims make 2> /dev/null
    $ PATH=$PWD/shims:$PATH
    $ test "$(make)" = "$alone" && echo same
    same

    # It keeps its name when sharing is off, too.
    $ TRIPOD_SHARE_ENABLED=false make | cut -s -d ' ' -f 1
    make
    "#);
}

#[test]
fn no_shim_is_written_for_a_compiler_or_beside_other_programs() {
    assert_shell_session!(with_tools, @r"
    # A directory with another program.
    $ mkdir bin
    $ program bin/mine true
    $ share install --shims bin tool 2> said || echo exit code $?
    exit code 1
    $ grep -oE 'of their own|for the compiler' said
    of their own

    # A compiler.
    $ program new/arm-linux-g++-12 true
    $ share install arm-linux-g++-12 2> said || echo exit code $?
    exit code 2
    $ grep -oE 'of their own|for the compiler' said
    for the compiler

    # Nothing was written beside the other program.
    $ ls bin
    mine
    ");
}

/// Writes the default shims, for tools that say whether they are shared and whether they see the
/// shims.
const RUNNERS: &str = r#"
    for name in bun bunx ctest gradle mvn npx python3 uv; do
        program new/$name 'echo ${TRIPOD_SHARED:+shared} $(command -v mvn | grep -o shared-bin)'
    done
    mkdir -p node_modules/.bin node_modules/@scope/lint src; touch node_modules/.bin/{jest,codex}
    ln -s tool new/agent; share install 2> /dev/null; cd src"#;

#[test]
fn the_default_shims_share_the_work_that_runners_start() {
    let lines = [
        "npx jest",
        "npx -w web --no -- jest a",
        "npx @scope/lint@2",
        "npx -c 'jest a'",
        "bunx jest",
        "bun test",
        "bun run build",
        "bun $PWD/build.ts",
        "uv run python -m pytest -k claude",
        "uv run bash -c pytest",
        "uv sync",
        "mvn test",
        "gradle build",
        "ctest",
        "share -- npx unknown | cut -c -6",
    ];
    assert_eq!(
        with_tools(&format!("{RUNNERS}\n{}", lines.join("\n"))),
        "shared\n".repeat(lines.len())
    );
}

#[test]
fn an_agent_or_shell_that_a_runner_starts_is_not_shared_and_keeps_the_shims() {
    let lines = [
        "npx -y @scope/agent@latest",
        "npx codex",
        "npx",
        "bunx agent",
        "bun x agent",
        "bun $OLDPWD/new/agent",
        "uv -q run --with aider-chat aider",
        "uv run /bin/bash -l",
        "uv tool run agent",
        "python3 agent.py",
    ];
    assert_eq!(
        with_tools(&format!("{RUNNERS}\n{}", lines.join("\n"))),
        "shared-bin\n".repeat(lines.len())
    );
}

/// What `doctor`, a function in the script, says about shims.
fn diagnosis(script: &str) -> String {
    let start = r#"HOME=$PWD; PATH=$PWD/new:/usr/bin:/bin
        doctor() { $TRIPOD doctor | sed -n "/^shims/,\$ { s|$PWD||g; p; }"; }"#;
    with_tools(&format!("{start}\n{script}"))
}

#[test]
fn doctor_says_what_hides_the_shims() {
    assert_shell_session!(diagnosis, @r#"
    # Without shims, it says nothing about them.
    $ doctor

    $ share install tool sleep 2> /dev/null
    $ doctor
    shims     not used for sleep, tool: /.local/shared-bin is not in PATH
              end your profile with: export PATH='/.local/shared-bin':"$PATH"

    $ PATH=$HOME/.local/shared-bin:$PATH
    $ doctor
    shims     first in PATH for sleep, tool

    $ mkdir -p .pyenv/shims
    $ cp new/tool .pyenv/shims
    $ PATH=$PWD/.pyenv/shims:$PATH doctor
    shims     first in PATH for sleep
              hidden for tool: /.pyenv/shims (pyenv) comes first in PATH
              after the lines of pyenv in your profile, add: export PATH='/.local/shared-bin':"$PATH"

    $ mkdir -p env/bin
    $ touch env/pyvenv.cfg
    $ cp new/tool env/bin
    $ PATH=$PWD/env/bin:$PATH doctor
    shims     first in PATH for sleep
              hidden for tool: /env/bin (a virtual environment) comes first in PATH
              after you activate it, run: export PATH='/.local/shared-bin':"$PATH"

    $ PATH=$PWD/old:$PATH doctor
    shims     first in PATH for sleep
              hidden for tool: /old comes first in PATH
              end your profile with: export PATH='/.local/shared-bin':"$PATH"
    "#);
}

#[test]
fn doctor_says_when_a_shim_has_lost_its_program_or_its_tool() {
    assert_shell_session!(diagnosis, @r#"
    $ PATH=$PWD/own:$PATH

    # The program that has written the shim goes.
    $ mkdir bin
    $ cp $TRIPOD-share bin
    $ bin/tripod-share install --shims own tool 2> /dev/null
    $ doctor
    shims     first in PATH for tool
    $ rm -r bin
    $ doctor
    shims     broken for tool: /bin/tripod-share is missing
              write them again: tripod share install --shims '/own' tool

    # The same with a path that needs quotes.
    $ mkdir "it's bin"
    $ cp $TRIPOD-share "it's bin"
    $ "it's bin/tripod-share" install --shims own tool 2> /dev/null
    $ doctor
    shims     first in PATH for tool
    $ rm -r "it's bin"
    $ doctor
    shims     broken for tool: /it's bin/tripod-share is missing
              write them again: tripod share install --shims '/own' tool

    # The tool goes.
    $ share install --shims own tool 2> /dev/null
    $ rm new/tool
    $ doctor
    shims     broken for tool: PATH has only the shim
              install the tool, or run: tripod share uninstall --shims '/own' tool
    "#);
}
