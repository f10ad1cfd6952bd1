//! Advice for options of GNU parallel and xargs that `tripod map` lacks.

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Unsupported options, and what to use instead.
const ADVICE: [(&[&str], &str); 24] = [
    (&["-S", "--sshlogin", "--sshloginfile", "--slf"], "write --on ssh://HOST,HOST"),
    (
        &["--transfer", "--transferfile", "--tf", "--cleanup", "--trc"],
        "with --on, write --send {} and --return FILE; nothing is left there",
    ),
    (&["--basefile", "--bf"], "with --on, write --send-all FILE"),
    (&["--workdir"], "write --wd DIR"),
    (&["--bar", "--eta"], "a terminal shows the progress anyway"),
    (&["--onall", "--nonall"], "write ssh into COMMAND: tripod map 'ssh {} uptime' ::: HOST HOST"),
    (
        &["--semaphore", "--sem", "--id", "--semaphorename", "--fg", "--wait", "--st"],
        "there are no named semaphores; `flock FILE COMMAND` runs one command at a time, and a queue \
         of `tripod serve` limits many",
    ),
    (
        &["--memfree", "--noswap", "--memsuspend"],
        "the free memory is watched anyway; --mem sets the budget for all commands",
    ),
    (
        &["--load"],
        "there is no limit by load; --jobs limits the commands, and --nice yields to others",
    ),
    (
        &["--plus", "--rpl", "--parens"],
        "placeholders cannot be defined; let the shell change the argument: 'f={}; echo \"${f%.gz}\"'",
    ),
    (
        &["--trim"],
        "arguments are taken as they are; for columns, -C ' *, *' takes the blanks as well",
    ),
    (&["-E", "--eof"], "there is no end marker; `sed '/^END$/Q'` before it ends the list"),
    (&["-i", "--replace"], "{} is replaced anyway; -I MARK replaces another text"),
    (&["--process-slot-var"], "PARALLEL_JOBSLOT has the number of the job slot, and so has {%}"),
    (&["--arg-sep", "--arg-file-sep"], "lists begin with ::: or ::::"),
    (&["-o", "--open-tty"], "--tty lets commands use the terminal"),
    (&["-x", "--exit"], "a command that is too long fails, and the others run"),
    (
        &["--tmpdir", "--tempdir"],
        "output is kept in memory, and what is too long for that in $TMPDIR",
    ),
    (&["--rrs", "--remove-rec-sep", "--regexp"], "records keep their ends, which are plain text"),
    (&["--retry-failed"], "--resume-failed runs again what has failed"),
    (&["-p", "--interactive"], "nothing is asked; --dry-run shows the commands first"),
    (
        &["-s", "--max-chars"],
        "the length of a command is kept within its limit; -n sets the number of arguments",
    ),
    (
        &["--cat", "--fifo"],
        "--pipe gives the data on standard input; `cat > FILE` in COMMAND makes a file of them",
    ),
    (
        &["--round-robin", "--roundrobin", "--tee", "--shard", "--bin"],
        "each command of --pipe gets one block",
    ),
];

/// Advice on what to type instead of the option that `error` complains about.
pub(crate) fn advice(error: &clap::Error) -> Option<String> {
    let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    if error.kind() == ErrorKind::InvalidValue && option.starts_with("--progress") {
        let Some(ContextValue::Strings(values)) = error.get(ContextKind::ValidValue) else {
            return None;
        };
        return Some(format!(
            "--progress must be followed by one of: {}; leave it out to get a bar on a terminal",
            values.join(", ")
        ));
    }
    let name = option.split('=').next().unwrap_or_default();
    let (_, advice) = ADVICE
        .iter()
        .find(|(names, _)| error.kind() == ErrorKind::UnknownArgument && names.contains(&name))?;
    Some(format!("there is no {name}: {advice}"))
}
