//! `tripod share install`, and what its shims run.

use super::Machine;

/// Runs a script with an empty directory of shims at the front of `PATH`, and a `tool` in each of the next two.
fn with_tools(script: &str) -> String {
    let start = r#"
        export HOME=$PWD/"it's home"; shims=$HOME/.local/shared-bin; PATH=$shims:$PWD/new:$PWD/old:$PATH
        mkdir new old; set +h
        program() { printf '#!/bin/sh\n%s\n' "$2" > "$1"; chmod +x "$1"; }
        for age in new old; do program $age/tool "echo $age \"\$@\" \${TRIPOD_SHARED:+shared}"; done"#;
    Machine::new().shell(&format!("{start}\n{script}"))
}

#[test]
fn a_shim_finds_its_tool_when_it_runs_and_survives_being_written_twice() {
    let script = r#"
        for _ in 1 2; do $TRIPOD share install --max-wait 1m tool 2> /dev/null; done
        tool 'a  b'; rm new/tool; tool; mv old/tool kept; tool 2>&1 || echo $?
        mv kept old/tool; program "$shims/mine" true; share uninstall 2> /dev/null; tool; ls "$shims""#;
    let only_shim = "tripod: cannot start tool: PATH has only its shim; install it, or run `tripod share uninstall tool`";
    assert_eq!(
        with_tools(script),
        format!("new a  b shared\nold shared\n{only_shim}\n127\nold\nmine\n")
    );
}

#[test]
fn a_shim_passes_over_a_program_that_leads_back_to_it() {
    let script = r#"share install tool 2> /dev/null; program "$shims/mine" true
        program new/tool 'exec tool "$@"'; tool a"#;
    assert_eq!(with_tools(script), "old a shared\n");
}

#[test]
fn an_earlier_shim_that_calls_itself_fails_and_can_be_replaced() {
    let script = r#"
        mkdir -p "$shims"; ln -s $TRIPOD-share new/tripod-share
        program "$shims/tool" "exec tripod-share --max-wait 10m -- \"$shims/tool\" \"\$@\""
        tool 2> said || echo $?; grep -o 'calls itself' said
        share install tool 2> /dev/null; tool"#;
    assert_eq!(with_tools(script), "126\ncalls itself\nnew shared\n");
}

#[test]
fn no_shim_replaces_a_program_or_pretends_that_there_is_one() {
    let script = "share install --shims new tool 2> said || echo $?; share install absent 2>> said || echo $?
        grep -oE 'is not a shim|not in PATH' said; tool";
    assert_eq!(with_tools(script), "1\n2\nis not a shim\nnot in PATH\nnew\n");
}

#[test]
fn lines_for_the_program_install_still_run_it() {
    let script = "touch a; share install a b; share install -m 600 a c; share install -d d; share install new/tool d
        share --mem 1M install a e; ls -d b c d/tool e; test ! -e \"$shims\"";
    assert_eq!(with_tools(script), "b\nc\nd/tool\ne\n");
}

#[test]
fn a_shim_passes_on_variables_that_a_shell_would_drop() {
    let script = r#"ln -sf "$(command -v printenv)" new/show; show() { env 'npm_config_@a:b=c' show 'npm_config_@a:b'; }
        show; share install --max-wait 1m show 2> /dev/null; show; env show TRIPOD_SHARED > /dev/null"#;
    assert_eq!(with_tools(script), "c\nc\n");
}

#[test]
fn a_program_in_a_directory_with_a_blank_writes_shims_too() {
    let script = r#"mkdir 'my bin'; cp $TRIPOD-share 'my bin'; 'my bin/tripod-share' install --max-wait 1m tool 2> /dev/null
        tool 'a  b'; share uninstall 2> /dev/null; ls "$shims""#;
    assert_eq!(with_tools(script), "new a  b shared\n");
}

#[test]
fn shims_survive_an_upgrade_that_moves_the_program_behind_its_link() {
    let script = "mkdir 1.0; cp $TRIPOD-share 1.0; ln -s ../1.0/tripod-share new; tripod-share install tool 2> /dev/null
        mv 1.0 1.1; ln -sf ../1.1/tripod-share new; tool a";
    assert_eq!(with_tools(script), "new a shared\n");
}

#[test]
fn a_wrapper_that_starts_the_shim_as_its_child_is_passed_over() {
    let script = r#"share install tool 2> /dev/null; program "$shims/mine" true
        program new/tool '[ ${#DEPTH} -lt 9 ] && DEPTH=x$DEPTH tool "$@"; true'; tool a"#;
    assert_eq!(with_tools(script), "old a shared\n");
}

#[test]
fn files_with_the_names_of_tools_and_edited_shims_stay() {
    let script = r#"echo A > tool; echo B > sleep
        { share install tool sleep; share --max-wait 1m install tool sleep; } 2> /dev/null; cat sleep
        echo '# mine' >> "$shims/tool"; ln -s tool "$shims/link"
        { share install tool || echo $?; share uninstall; } 2> /dev/null; ls "$shims""#;
    assert_eq!(with_tools(script), "B\n1\nlink\ntool\n");
}

#[test]
fn programs_called_uninstall_or_forget_still_run() {
    let script = r#"for name in uninstall forget; do program new/$name "echo own $name \"\$@\""; done
        share uninstall; share uninstall tool; share forget tool"#;
    assert_eq!(with_tools(script), "own uninstall\nown uninstall tool\nown forget tool\n");
}

#[test]
fn cmake_finds_the_real_tools_and_not_their_shims() {
    let script = r#"mkdir tools; printf '#!/bin/sh\ncommand -v make\n' > tools/cmake; chmod +x tools/cmake
        PATH=$PWD/tools:$PATH; alone=$(cmake)
        share install --shims shims cmake make 2> /dev/null; PATH=$PWD/shims:$PATH
        [ "$(cmake)" = "$alone" ] && [ "$(share -- sh -c cmake)" = "$alone" ] && command -v make | grep -o shims/make"#;
    assert_eq!(Machine::new().shell(script), "shims/make\n");
}

#[test]
fn a_wrapper_that_runs_the_first_other_tool_runs_once() {
    let script = r#"printf '#!/bin/bash\necho wrapper\n%s\n' \
            'for next in $(type -ap tool); do [ "$next" -ef "$0" ] || exec flock -n lock "$next"; done' > new/tool
        tool; share install --shims shims tool 2> /dev/null; touch shims/README; PATH=$PWD/shims:$PATH tool"#;
    assert_eq!(with_tools(script), "wrapper\nold\nwrapper\nold shared\n");
}

#[test]
fn a_tool_has_the_name_and_the_path_that_it_has_without_shims() {
    let script = r#"printf 'all:\n\t@echo $(MAKE) "$(PATH)"\n' > Makefile; alone=$(make)
        share install --shims shims make 2> /dev/null; PATH=$PWD/shims:$PATH
        [ "$(make)" = "$alone" ] && TRIPOD_SHARE_ENABLED=false make | cut -c -5"#;
    assert_eq!(with_tools(script), "make \n");
}

#[test]
fn no_shim_is_written_for_a_compiler_or_beside_other_programs() {
    let script = "mkdir bin; program bin/mine true; program new/arm-linux-g++-12 true
        { share install --shims bin tool || echo $?; share install arm-linux-g++-12 || echo $?; } 2> said
        grep -oE 'of their own|for the compiler' said; ls bin";
    assert_eq!(with_tools(script), "1\n2\nof their own\nfor the compiler\nmine\n");
}

/// Writes the default shims, for tools that say whether they are shared and whether they see the shims.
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
    let script = "doctor; share install tool sleep 2> /dev/null; doctor; PATH=$HOME/.local/shared-bin:$PATH; doctor
        mkdir -p .pyenv/shims env/bin; touch env/pyvenv.cfg; cp new/tool .pyenv/shims; cp new/tool env/bin
        for first in .pyenv/shims env/bin old; do PATH=$PWD/$first:$PATH doctor; done";
    insta::assert_snapshot!(diagnosis(script), @r#"
    shims     not used for sleep, tool: /.local/shared-bin is not in PATH
              end your profile with: export PATH='/.local/shared-bin':"$PATH"
    shims     first in PATH for sleep, tool
    shims     first in PATH for sleep
              hidden for tool: /.pyenv/shims (pyenv) comes first in PATH
              after the lines of pyenv in your profile, add: export PATH='/.local/shared-bin':"$PATH"
    shims     first in PATH for sleep
              hidden for tool: /env/bin (a virtual environment) comes first in PATH
              after you activate it, run: export PATH='/.local/shared-bin':"$PATH"
    shims     first in PATH for sleep
              hidden for tool: /old comes first in PATH
              end your profile with: export PATH='/.local/shared-bin':"$PATH"
    "#);
}

#[test]
fn doctor_says_when_a_shim_has_lost_its_program_or_its_tool() {
    let script = r#"PATH=$PWD/own:$PATH
        for bin in bin "it's bin"; do
            mkdir "$bin"; cp $TRIPOD-share "$bin"; "$bin/tripod-share" install --shims own tool 2> /dev/null
            doctor; rm -r "$bin"; doctor
        done
        share install --shims own tool 2> /dev/null; rm new/tool; doctor"#;
    insta::assert_snapshot!(diagnosis(script), @r"
    shims     first in PATH for tool
    shims     broken for tool: /bin/tripod-share is missing
              write them again: tripod share install --shims '/own' tool
    shims     first in PATH for tool
    shims     broken for tool: /it's bin/tripod-share is missing
              write them again: tripod share install --shims '/own' tool
    shims     broken for tool: PATH has only the shim
              install the tool, or run: tripod share uninstall --shims '/own' tool
    ");
}
