//! `tripod add`: adds a command for the server to run, or a task for a worker.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::hash::{BuildHasher, RandomState};
use std::os::unix::ffi::OsStrExt;
use std::path::{self, Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{env, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use tripod_api::limits::BODY_BYTES_MAX;
use tripod_api::{
    ANY_MEMBER, Access, Added, AddedTasks, COMMAND_QUEUE, Cluster, Command, GivenSchedule,
    GivenTask, NewTask, Priority, ProblemKind, Queues, RawValue, ScheduleState, Time, Unique, Word,
    command_queue_of,
};
use tripod_client::{Address, Client, ClientError, path_segment};
use tripod_text::console::say;
use tripod_text::failure::{Failure, OutputError, VerbResult};
use tripod_text::text_file::{self, TextFileError};
use tripod_text::units::{parse_duration, parse_size, whole_ms};

use super::remote::filter::parse_label;
use super::remote::time::{parse_start, warn_if_long_past};
use super::remote::{ServerArgs, print_as};
use super::unread_input::UnreadInput;
use super::wait;
use crate::settings::{self, SettingsError};
use tripod_batch::overwrite::ProtectedFiles;

const AFTER_HELP: &str = "\
The server runs COMMAND on its own machine, within its memory budget. A COMMAND of one word is run by `sh -c`; \
several words are a program and its arguments.

Exit codes: 0 done, 1 a task failed or was not found, 2 bad usage, 3 server unreachable.

Examples:
  tripod add -- ffmpeg -i in.mov out.mp4
  tripod add --wait --timeout 1h -- 'zcat big.gz | sort | uniq -c > counts.txt'
  tripod add --after 17 --priority high -- ./publish.sh
  tripod add --schedule backup --cron '30 2 * * *' -- make backup
  tripod add --queue mail --json-payload '{\"to\": \"a@example.org\"}'";

/// For this long, a cluster recognizes a task that is sent again, and does not add it a second
/// time.
const RESEND_WINDOW_MS: u64 = 3_600_000;

const COMMANDS: &str = "Options for a command";
const SCHEDULES: &str = "Options for a schedule";
const WORKERS: &str = "Options for a worker's task";

/// Add a task for the server or a worker to run, and print its ID.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct AddArgs {
    /// Command for the server to run, after all options
    #[arg(
        value_name = "COMMAND",
        trailing_var_arg = true,
        required_unless_present_any = ["json_payload", "kind", "queue"]
    )]
    command: Vec<OsString>,

    /// Working directory [default: the current one, if the server is reached by its socket]
    #[arg(long, value_name = "DIR", help_heading = COMMANDS)]
    directory: Option<PathBuf>,

    /// Set an environment variable, or pass on your own; repeatable. The others are those of the
    /// server
    #[arg(long = "env", value_name = "NAME[=VALUE]", help_heading = COMMANDS)]
    environment: Vec<OsString>,

    /// Memory to reserve, such as 2G [default: estimated from earlier commands]
    #[arg(long = "mem", visible_alias = "memory", value_name = "SIZE", value_parser = parse_size, help_heading = COMMANDS)]
    memory: Option<u64>,

    /// The command is safe to repeat: start it again if it is killed for memory, or if the server
    /// stops while it runs [default: the setting `rerun`]
    #[arg(long, conflicts_with = "json_payload", help_heading = COMMANDS)]
    rerun: bool,

    /// Let the command fail in these cases, whatever the setting says
    #[arg(long, overrides_with = "rerun", conflicts_with_all = ["attempts", "json_payload"], help_heading = COMMANDS)]
    no_rerun: bool,

    /// Store standard error separately from standard output
    #[arg(long, help_heading = COMMANDS)]
    split_output: bool,

    /// In a cluster: the member to run it on, or `any` [default: the one that is asked]
    #[arg(long, value_name = "MEMBER", help_heading = COMMANDS)]
    on: Option<String>,

    /// Add a task for a worker, with this JSON payload; @FILE reads a file, - standard input
    #[arg(long, value_name = "JSON", help_heading = WORKERS)]
    #[arg(conflicts_with_all = ["command", "directory", "environment", "memory", "split_output", "on"])]
    json_payload: Option<String>,

    /// Queue to add the task to [default: default]
    #[arg(long, value_name = "QUEUE", help_heading = WORKERS)]
    queue: Option<String>,

    /// Group of similar tasks, for estimates, limits and filters [default: the name of the program
    /// or queue]
    #[arg(long, value_name = "KIND")]
    kind: Option<String>,

    /// Priority of the task [default: that of its function, or normal]
    #[arg(long, value_name = "PRIORITY", value_parser = priorities())]
    priority: Option<Priority>,

    /// Start the task no earlier than this long from now
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "at")]
    delay: Option<Duration>,

    /// Start the task no earlier than this local time, such as 23:00 or 2026-12-17T09:30
    #[arg(long, value_name = "TIME", value_parser = parse_start)]
    at: Option<Time>,

    /// Maximum number of attempts; more than one implies --rerun [default: 1 for a command; for a
    /// worker's task that of its function, or 10]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    attempts: Option<u32>,

    /// Time limit per attempt
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    timeout: Option<Duration>,

    /// Start the task after these tasks have succeeded; comma-separated for several
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    after: Vec<u64>,

    /// Concurrency key, such as a customer ID; queues can limit tasks per key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,

    /// Unique name: if an unfinished task in the queue has it, print that task's ID and add nothing
    #[arg(long, value_name = "NAME")]
    unique: Option<String>,

    /// Label to filter tasks by; repeatable
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,

    /// Add the task at each time of this cron expression instead, such as '30 2 * * *'
    #[arg(long, value_name = "CRON", requires = "schedule", help_heading = SCHEDULES)]
    #[arg(conflicts_with_all = ["wait", "at", "after"])]
    cron: Option<String>,

    /// Name of the schedule; it replaces one of the same name
    #[arg(long, value_name = "NAME", requires = "cron", help_heading = SCHEDULES)]
    schedule: Option<String>,

    /// Time zone of the cron expression, such as Europe/Berlin
    #[arg(long, value_name = "ZONE", default_value = "UTC", requires = "cron", help_heading = SCHEDULES)]
    zone: String,

    /// Wait until the task has ended; exit with 1 if it failed
    #[arg(long)]
    wait: bool,

    /// Print JSON objects instead: the ID, and with --wait the finished task
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

/// Why the options do not describe a valid task.
#[derive(Debug, thiserror::Error)]
enum AddError {
    #[error("there is no member {0:?}; `tripod cluster` lists them")]
    UnknownMember(String),
    #[error(
        "a task for a worker needs a payload, as in --json-payload '{{}}'; or give a command after --"
    )]
    NoPayload,
    #[error(
        "--queue is for the tasks of workers, and commands are always in the queue `commands`; to run \
         some commands one at a time, add them with the same --key after `tripod queues --set commands \
         --key-concurrency 1`"
    )]
    CommandInQueue,
    #[error("cannot find the working directory: {0}")]
    Directory(io::Error),
    #[error("invalid --env {0:?}; write NAME=VALUE")]
    InvalidVariable(OsString),
    #[error("the environment has no variable {0}; write {0}=VALUE")]
    UnsetVariable(String),
    #[error("cannot read the payload: {0}")]
    UnreadablePayload(#[from] TextFileError),
    #[error("the payload is not valid JSON: {0}")]
    InvalidPayload(serde_json::Error),
    #[error("the payload is not valid JSON: {0}; a string needs quotes, as in '\"text\"'")]
    UnquotedPayload(serde_json::Error),
}

fn priorities() -> impl TypedValueParser<Value = Priority> {
    let parser = PossibleValuesParser::new(Priority::ALL.map(Priority::as_str));
    parser.map(|name| Priority::from_name(&name).expect("clap accepts only these names"))
}

pub(super) async fn run(args: &AddArgs) -> VerbResult {
    let payload = args.json_payload.as_deref();
    if payload.is_none() && args.command.is_empty() {
        return Err(Failure::usage(AddError::NoPayload));
    }
    if args.queue.is_some() && !args.command.is_empty() {
        return Err(Failure::usage(AddError::CommandInQueue));
    }
    warn_if_long_past(args.at);
    if let Some(file) =
        payload.and_then(|text| text.strip_prefix('@').or((text == "-").then_some(text)))
    {
        ProtectedFiles::default().add_input("the payload", file).check_stdout()?;
    }
    let _input = payload.is_none().then(|| UnreadInput::watch("let the command read a file"));
    let client = args.server.client()?;
    // The task depends on which member receives it, so first find a member that has a majority.
    if client.has_failover() {
        client.get::<Queues>("/v1/queues").await?;
    }
    let mut task = GivenTask::from(new_task(args, client.address()).map_err(Failure::usage)?);
    if let Some(command) = task.task.command.as_mut().filter(|_| !args.rerun && !args.no_rerun) {
        command.rerun = rerun_setting().map_err(Failure::usage)?;
    }
    (task.has_priority, task.has_delay) = (args.priority.is_some(), args.delay.is_some());
    if let Some(name) = &args.on {
        let Cluster { members, .. } = client.get("/v1/cluster").await?;
        if name != ANY_MEMBER && members.iter().all(|member| member.name != *name) {
            return Err(Failure::usage(AddError::UnknownMember(name.clone())));
        }
    }
    if let (Some(name), Some(cron)) = (&args.schedule, &args.cron) {
        let new = GivenSchedule { cron: cron.clone(), zone: args.zone.clone(), task };
        let schedule: ScheduleState =
            client.put(&format!("/v1/schedules/{}", path_segment(name)), &new).await?;
        print_as(args.json, &schedule, |out| {
            writeln!(out, "the first task is added at {}", schedule.next)
        })?;
        return Ok(ExitCode::SUCCESS);
    }
    let AddedTasks { tasks } = submit(&client, task).await?;
    for added in &tasks {
        print_as(args.json, added, |out| writeln!(out, "{}", added.id))
            .or_else(OutputError::unless_closed)?;
    }
    let ids: Vec<_> = tasks.iter().map(|Added { id, .. }| *id).collect();
    if args.wait { wait::wait(&client, &ids, args.json).await } else { Ok(ExitCode::SUCCESS) }
}

/// Whether the setting `rerun`, which `add` shares with `map`, is on.
fn rerun_setting() -> Result<bool, SettingsError> {
    let options = super::settable_options();
    let mut loaded = settings::load(&options)?;
    loaded.retain(|setting| setting.name == "rerun");
    Ok(settings::flags(&options, &loaded)?.last().is_some_and(|flag| flag == "--rerun"))
}

/// Adds a task. A cluster may fail to confirm a change that it has made. In a cluster the task
/// therefore gets a unique name, which makes the request safe to repeat.
async fn submit(client: &Client, mut given: GivenTask) -> Result<AddedTasks, ClientError> {
    let access = async || client.get::<Access>("/v1/access").await.ok()?.member;
    let Some(member) = (if given.task.unique.is_some() { None } else { access().await }) else {
        return client.post("/v1/tasks", &given).await;
    };
    // Names are unique within a queue, and `commands` means a different queue on each member. So
    // name the queue of this member in full.
    let task = &mut given.task;
    let mut on_member = String::new();
    if task.queue == COMMAND_QUEUE {
        (task.queue, on_member) = (command_queue_of(&member), format!("--on {member} "));
    }
    let key = format!("add-{:016x}", RandomState::new().hash_one(()));
    task.unique = Some(Unique { key: key.clone(), window_ms: RESEND_WINDOW_MS });
    match client.post("/v1/tasks", &given).await {
        Err(ClientError::Unreachable { .. } | ClientError::OutcomeUnknown(_)) => {}
        Err(ClientError::Refused(problem)) if problem.kind == ProblemKind::Unconfirmed => {}
        answer => return answer,
    }
    let warn = |_: &_| {
        say(format_args!(
            "the task may have been added; within an hour, `{on_member}--unique {key}` adds it only if not"
        ))
    };
    client.post("/v1/tasks", &given).await.inspect_err(warn)
}

/// Builds the request from the options.
fn new_task(args: &AddArgs, address: &Address) -> Result<NewTask, AddError> {
    let payload = args.json_payload.as_deref().map(payload).transpose()?;
    let command = if payload.is_none() { Some(command(args, address)?) } else { None };
    Ok(NewTask {
        queue: if command.is_some() {
            args.on.as_deref().map_or_else(|| COMMAND_QUEUE.to_owned(), command_queue_of)
        } else {
            args.queue.as_deref().unwrap_or("default").to_owned()
        },
        kind: args.kind.clone(),
        payload: payload.unwrap_or_else(|| RawValue::NULL.to_owned()),
        command,
        priority: args.priority.unwrap_or_default(),
        run_at: args.at,
        delay_ms: args.delay.map_or(0, whole_ms),
        attempts: args.attempts,
        timeout_ms: args.timeout.map(whole_ms),
        key: args.key.clone(),
        unique: args.unique.clone().map(|key| Unique { key, window_ms: 0 }),
        after: args.after.clone(),
        labels: args.labels.iter().cloned().collect(),
        ..NewTask::default()
    })
}

fn command(args: &AddArgs, address: &Address) -> Result<Command, AddError> {
    let mut argv: Vec<_> = args.command.iter().map(|word| encode(word)).collect();
    let script = if argv.len() == 1 { argv.pop() } else { None };
    let directory = match &args.directory {
        // The local working directory means nothing on another machine.
        given if !address.is_local() || args.on.is_some() => given.clone(),
        given => {
            let directory = path::absolute(given.as_deref().unwrap_or(".".as_ref()));
            Some(directory.map_err(AddError::Directory)?)
        }
    };
    Ok(Command {
        argv,
        script,
        directory: directory.map(|directory| encode(directory.as_os_str())),
        environment: environment(&args.environment)?,
        memory_bytes: args.memory,
        splits_output: args.split_output,
        rerun: args.rerun,
    })
}

/// Parses `NAME=VALUE`; a `NAME` without a value is looked up in the environment.
fn environment(variables: &[OsString]) -> Result<BTreeMap<String, Word>, AddError> {
    let parse = |variable: &OsString| {
        let mut parts = variable.as_bytes().splitn(2, |byte| *byte == b'=');
        let name = parts.next().and_then(|name| std::str::from_utf8(name).ok());
        let name = name.filter(|name| !name.is_empty());
        let name = name.ok_or_else(|| AddError::InvalidVariable(variable.clone()))?;
        let value = match parts.next() {
            Some(value) => encode(OsStr::from_bytes(value)),
            None => {
                encode(&env::var_os(name).ok_or_else(|| AddError::UnsetVariable(name.to_owned()))?)
            }
        };
        Ok((name.to_owned(), value))
    };
    variables.iter().map(parse).collect()
}

fn encode(text: &OsStr) -> Word {
    match text.to_str() {
        Some(text) => Word::Text(text.to_owned()),
        None => Word::Bytes { base64: STANDARD.encode(text.as_bytes()) },
    }
}

fn payload(text: &str) -> Result<Box<RawValue>, AddError> {
    // The server refuses larger bodies.
    let bytes_max = BODY_BYTES_MAX as u64;
    let read = match (text, text.strip_prefix('@')) {
        ("-", _) => text_file::read_from(io::stdin(), bytes_max),
        (_, Some(path)) => text_file::read(Path::new(path), bytes_max),
        _ => Ok(text.to_owned()),
    }?;
    let read = read.trim();
    RawValue::from_string(read.to_owned()).map_err(|error| {
        if read.starts_with(['{', '[']) {
            AddError::InvalidPayload(error)
        } else {
            AddError::UnquotedPayload(error)
        }
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        add: AddArgs,
    }

    fn parse(words: &[&[u8]]) -> Result<NewTask, String> {
        let words = std::iter::once(&b"add"[..]).chain(words.iter().copied());
        let words = words.map(|word| OsString::from_vec(word.to_vec()));
        let line = CommandLine::try_parse_from(words).map_err(|error| error.to_string())?;
        new_task(&line.add, &Address::Socket("/x".into())).map_err(|error| error.to_string())
    }

    #[test]
    fn words_are_passed_unchanged() {
        let task = parse(&[b"--", b"--wait", b"a  'b'\n$c", b"", b"\xff"]).unwrap();
        let command = task.command.unwrap();
        let expected = ["--wait".into(), "a  'b'\n$c".into(), "".into()];
        assert_eq!(command.argv[..3], expected);
        assert_eq!(command.argv[3], Word::Bytes { base64: "/w==".into() });
        assert_eq!((task.queue.as_str(), command.script), (COMMAND_QUEUE, None));
        let here = env::current_dir().unwrap();
        assert_eq!(command.directory, Some(encode(here.as_os_str())));
    }

    #[test]
    fn a_payload_is_json_and_excludes_a_command() {
        let task = parse(&[b"--queue", b"mail", b"--json-payload", b" {\"a\": 1.0} "]).unwrap();
        assert_eq!((task.payload.get(), task.command), ("{\"a\": 1.0}", None));
        assert!(parse(&[b"--json-payload", b"hello"]).unwrap_err().contains("is not valid JSON"));
        assert!(
            parse(&[b"--json-payload", b"1", b"--", b"ls"]).unwrap_err().contains("cannot be used")
        );
        assert!(parse(&[]).unwrap_err().contains("required"));
    }
}
