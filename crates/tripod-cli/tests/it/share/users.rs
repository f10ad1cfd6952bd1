//! Several users of one machine.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use super::{Caller, Machine, finish};
use crate::harness::{OTHER_USER, as_other_user, can_be_another_user, records, stdout};

#[test]
fn users_share_the_budget_and_do_not_see_each_others_commands() {
    if !can_be_another_user() {
        return;
    }
    let machine = Machine::new();
    machine.dir.open_to_others();
    fs::set_permissions(machine.dir.home(), Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(machine.dir.ledger()).unwrap();
    fs::set_permissions(machine.dir.ledger(), Permissions::from_mode(0o777)).unwrap();
    // The build directory may be closed to others.
    let program = env!("CARGO_BIN_EXE_tripod");
    let copy = machine.dir.path().join("tripod");
    if fs::hard_link(program, &copy).is_err() {
        assert!(
            std::process::Command::new("cp").arg(program).arg(&copy).status().unwrap().success()
        );
    }
    let other = |arguments: &[&str]| {
        let mut command = as_other_user(&copy);
        command
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| name == "TRIPOD_PORTABLE"))
            .env("TRIPOD_SHARE_DIR", machine.dir.ledger())
            .env("TRIPOD_SHARE_MEM", "400M");
        command.current_dir(machine.dir.path()).arg("share").args(arguments);
        command
    };
    let mut own = machine.start("--mem 300M", "read line # secret");
    own.expect("started");
    let mut theirs = Caller::start(other(&["--mem", "300M", "--", "/bin/cat"]));
    assert_eq!(
        theirs.message(),
        "tripod: waits for 300 MiB (100 MiB free), behind a command of user 0"
    );
    let seen = records(&finish(other(&["ls", "--json"])));
    assert_eq!((&seen[1]["command"], &seen[1]["directory"]), (&Value::Null, &Value::Null));
    assert_eq!((&seen[2]["command"], &seen[2]["user"]), (&"/bin/cat".into(), &OTHER_USER.into()));
    let mut search = as_other_user("grep");
    search.args(["-rls", "secret"]).arg(machine.dir.ledger());
    assert_eq!(stdout(&finish(search)), "");
    own.end();
    theirs.type_in("running");
    assert_eq!(theirs.line(), "running");
    assert!(theirs.end().success());
    machine.assert_nothing_is_left();
}
