//! The frames between a client and a worker.
//!
//! A frame is the length of its payload, a blank, a line of JSON, the payload, and a line feed. The
//! final line feed makes `srun` pass the frame on at once. Both sides are the same program or have
//! the same [`PROTOCOL`].
//!
//! The client trusts no frame: see [`FrameLimits::OF_WORKER`], and `client::link` for the values.

use std::ffi::{OsStr, OsString};
use std::num::NonZeroU32;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_runner::RemoteNeed;
use tripod_runner::command::Paused;
use tripod_runner::command::Program;

pub(crate) use backlog::Backlog;
pub use decoder::{Decoder, FrameError, FrameLimits};
pub(crate) use outbox::Outbox;

mod backlog;
mod decoder;
mod outbox;

/// The version of the protocol. It rises whenever a frame changes.
pub const PROTOCOL: u32 = 2;
pub(crate) const PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// A side confirms the frames that it has read with each ping, and whenever the unconfirmed frames
/// exceed this size.
pub(crate) const CONFIRM_EVERY_BYTES: u64 = 1 << 20;
/// The last bytes to a worker whose client has ended or was killed. Without them, the worker waits
/// for a new connection.
pub(crate) const FAREWELL: &str = "\n@tripod farewell\n";
/// The variables that commands get from the client, and never from the worker.
pub const LOCALE: [&str; 10] = [
    "LANG",
    "LANGUAGE",
    "LC_ALL",
    "LC_COLLATE",
    "LC_CTYPE",
    "LC_MESSAGES",
    "LC_MONETARY",
    "LC_NUMERIC",
    "LC_TIME",
    "TZ",
];

/// Identifies one delivery of a command to a worker, so that a late frame is never attributed to
/// another delivery.
pub type DeliveryId = u64;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FromWorker {
    Hello {
        protocol: u32,
        name: String,
        identity: WorkerIdentity,
    },
    Ready {
        jobs: usize,
        budget_bytes: u64,
        round_trip: Duration,
        /// Whether the worker outlives its connection, and accepts a new one through
        /// [`Attach`](FromClient::Attach).
        is_attachable: bool,
        /// The most that [`Jobs`](Self::Jobs) can say.
        jobs_max: usize,
    },
    /// Under `-j auto`: this many commands now keep the worker's processors busy.
    Jobs(usize),
    /// Answers [`Attach`](FromClient::Attach). The worker has read the client's frames up to this
    /// position.
    Attached {
        position: u64,
    },
    /// The client need not keep its frames before this position.
    Received {
        position: u64,
    },
    /// The worker cannot run commands with the client's setup, for example because it lacks the
    /// client's directory. As the answer to `Attach`, it means that the existing worker cannot be
    /// reached.
    Unfit {
        reason: String,
        lacks_directory: bool,
    },
    /// Asks to renew the lease. `usage` has the used and the reserved bytes of the largest
    /// commands.
    Ping {
        sent: Duration,
        usage: Vec<(DeliveryId, u64, u64)>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        paused: Vec<(DeliveryId, Bound)>,
        used_bytes: u64,
    },
    /// A command that must not start twice has its job slot and its memory, and waits for
    /// [`Permit`](FromClient::Permit).
    MayStart {
        ticket: DeliveryId,
    },
    Started {
        ticket: DeliveryId,
        reserved_bytes: u64,
        waited: Duration,
    },
    /// The number of the job slot of a command that has started.
    Slot {
        ticket: DeliveryId,
        number: u32,
    },
    Output {
        ticket: DeliveryId,
        is_error: bool,
    },
    File {
        ticket: DeliveryId,
        piece: TransferPiece,
        /// Whether the command has failed, so that the file is only a leftover and not a result.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_left_over: bool,
    },
    Ended(EndedFrame),
    /// The worker gives the command back. It has not started there, and never will.
    Returned {
        ticket: DeliveryId,
    },
    /// A message for the user.
    Note(String),
    /// The worker with this identity has ended, and so have its commands.
    Gone(WorkerIdentity),
    /// All commands have ended, and the worker ends.
    Bye {
        reason: String,
    },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FromClient {
    Setup(Box<Setup>),
    /// Sent instead of `Setup`: asks the new process to connect the client with an existing
    /// `worker` on its machine. The client has read that worker's frames up to `position`, which is
    /// a count of bytes.
    Attach {
        worker: WorkerIdentity,
        position: u64,
    },
    /// The worker need not keep its frames before this position.
    Received {
        position: u64,
    },
    Pong {
        sent: Duration,
    },
    /// The job slots of the worker begin after this number.
    Slots {
        after: u32,
    },
    /// The worker may send this many more bytes of output and returned files.
    Credit {
        bytes: u64,
    },
    /// A piece of a file. It comes before the [`Run`](Self::Run) of its ticket. A file without a
    /// ticket is for all commands. `root` is the directory of the command, if the file belongs
    /// there.
    File {
        ticket: Option<DeliveryId>,
        root: Option<Bytes>,
        piece: TransferPiece,
    },
    /// The command will not come, so its files and its input are not needed.
    Discard {
        ticket: DeliveryId,
    },
    /// The payload is a part of the standard input of a command.
    Input {
        ticket: DeliveryId,
    },
    Run {
        ticket: DeliveryId,
        command: Arc<CommandFrame>,
    },
    /// Answers [`MayStart`](FromWorker::MayStart).
    Permit {
        ticket: DeliveryId,
    },
    /// Asks the worker to give back a command that has not started.
    Withdraw {
        ticket: DeliveryId,
    },
    /// Terminates a command, and ends the transfer of its files. A command that has not started is
    /// given back.
    Cancel {
        ticket: DeliveryId,
    },
    /// Asks whether a lost worker on the same machine, or one of an earlier run, is
    /// [gone](FromWorker::Gone). The receiver also tells that worker to end, and kills any commands
    /// that have outlived it.
    Ask(WorkerIdentity),
    Suspend,
    Resume,
    Stop,
}

/// Identifies a worker by its two processes, the supervisor and the runner process.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerIdentity {
    /// The boot, the namespace and the user for which the process IDs are valid.
    pub space: String,
    pub pids: [i32; 2],
}

/// The settings that the client sends to a worker first.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Setup {
    pub silence: Duration,
    /// The text of `--jobs`. It is sent unparsed, like `--mem` and `--use` in the next fields,
    /// because its meaning depends on the machine.
    pub jobs: Option<String>,
    pub memory: Option<String>,
    pub uses: Vec<String>,
    /// The processors that the engine has given to the worker, if the client has requested a
    /// number. `memory_bytes` is the same for memory.
    pub processors: Option<usize>,
    pub memory_bytes: Option<u64>,
    /// Environment variables for all commands. They include the client's locale, which replaces the
    /// worker's.
    pub variables: Vec<(Bytes, Bytes)>,
    /// The client's variables that all commands read. A worker that lacks one is unfit.
    pub read_variables: Vec<String>,
    pub directory: Option<Directory>,
    pub files: FilePlace,
    pub starts_in_order: bool,
    /// The client's umask, if commands create files in the client's directory.
    pub umask: Option<u32>,
    /// Whether the client tries to attach again when the connection is lost.
    #[serde(default)]
    pub attaches_again: bool,
    /// Whether the client needs the frame [`Slot`](FromWorker::Slot).
    #[serde(default)]
    pub wants_slots: bool,
    /// The value of `--worker-tmp`.
    #[serde(default)]
    pub temporary_directory: Option<Bytes>,
    /// The value of `--threads`.
    #[serde(default)]
    pub threads: Option<NonZeroU32>,
}

/// The directory in which a worker runs commands, instead of the one in which it has started.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Directory {
    /// The client's directory, if the worker's machine shares it. If it does not and `is_required`
    /// is set, the worker is unfit.
    Shared {
        path: Bytes,
        /// The proof that the directory is shared: a file with a random name in it, or the
        /// directory's inode number if the client cannot write there.
        marker: Result<Bytes, u64>,
        is_required: bool,
        /// Whether commands have a directory that is relative to this one.
        #[serde(default)]
        is_expected: bool,
    },
    Created(Bytes),
}

/// Where a worker puts the files of commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FilePlace {
    /// Each attempt runs in a new directory, which has only the files that were sent. After a
    /// success, all files to return must be there.
    Private,
    /// In the working directory, as for GNU parallel. The requested files that exist are returned,
    /// whatever the exit code.
    InPlace { cleans_up: bool },
    /// For `parallel --wd ...`: in a new directory as with `Private`, but files return as with
    /// `InPlace`.
    Temporary,
}

impl FilePlace {
    /// Whether each attempt has a directory of its own.
    pub(crate) fn is_private(self) -> bool {
        !matches!(self, Self::InPlace { .. })
    }
}

/// A command, as a worker needs to know it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CommandFrame {
    /// The command's number in the run. `attempt` is the number of this attempt.
    #[serde(default)]
    pub number: u64,
    #[serde(default)]
    pub attempt: u32,
    pub call: ProgramCall,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub niceness: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<Bytes>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creates_directory: bool,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub variables: Vec<(Bytes, Bytes)>,
    /// The client's variables that this command reads, beyond those of the [`Setup`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub read_variables: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancel_grace: Option<Duration>,
    /// An index into [`Priority::ALL`](tripod_scheduler::Priority::ALL).
    pub priority: usize,
    pub demand: RemoteNeed,
    /// The files to send back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub returns: Vec<Bytes>,
}

/// A [`Program`], without the path that the client has found for it on its own machine.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgramCall {
    /// `for_sh` is set if Tripod has chosen the shell, and `sh` could run the text from that index
    /// on.
    Script {
        shell: Bytes,
        text: Bytes,
        parameters: Vec<Bytes>,
        for_sh: Option<usize>,
    },
    Words {
        name: Bytes,
        arguments: Vec<Bytes>,
    },
}

/// A part of the transfer of files.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransferPiece {
    Directory {
        name: Bytes,
        mode: u32,
    },
    Begin {
        name: Bytes,
        bytes: u64,
        mode: u32,
        modified: Duration,
        /// Whether the command has left the file as it was sent. Such a file replaces no existing
        /// file, which may be newer by now.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_unchanged: bool,
        /// The inode of a file that stays on the worker. The client uses it to recognise its own
        /// file on a shared file system.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        inode: Option<u64>,
    },
    /// The payload continues the last file.
    Data,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EndedFrame {
    pub ticket: DeliveryId,
    pub end: ExitFrame,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peak_bytes: Option<u64>,
    pub reserved_bytes: u64,
    /// The elapsed, user and system time in microseconds.
    pub times_us: [u64; 3],
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Paused>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heap_advice: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExitFrame {
    Code(u8),
    Signal(i32),
    TimedOut,
    /// `evicted_at_bytes` is set if the command was killed because the machine was short of memory,
    /// and not because of the worker's budget.
    OutOfMemory {
        by_system: bool,
        evicted_at_bytes: Option<u64>,
    },
    Killed,
    /// The machine lacks processes or descriptors for now.
    Starved(String),
    /// The command could not start on this machine, which may lack its program or room for its
    /// files.
    Refused(String),
    Error(String),
}

/// A name or an argument. It is text in JSON if that is possible, and otherwise a list of bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bytes(pub OsString);

impl Bytes {
    pub fn path(&self) -> &Path {
        self.0.as_ref()
    }
}

impl<T: AsRef<OsStr>> From<T> for Bytes {
    fn from(text: T) -> Self {
        Self(text.as_ref().to_owned())
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.to_str() {
            Some(text) => serializer.serialize_str(text),
            None => serializer.serialize_bytes(self.0.as_bytes()),
        }
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Form {
            Text(String),
            List(Vec<u8>),
        }
        Ok(Self(match Form::deserialize(deserializer)? {
            Form::Text(text) => text.into(),
            Form::List(bytes) => OsString::from_vec(bytes),
        }))
    }
}

impl ProgramCall {
    pub fn new(program: Program, for_sh: Option<usize>) -> Self {
        let all = |texts: Vec<OsString>| texts.into_iter().map(Bytes).collect();
        match program {
            Program::Script { shell, text, parameters } => Self::Script {
                shell: (&*shell).into(),
                text: Bytes(text),
                parameters: all(parameters),
                for_sh,
            },
            Program::Words { name, arguments, .. } => {
                Self::Words { name: Bytes(name), arguments: all(arguments) }
            }
        }
    }
}

/// A frame without a payload.
pub(crate) fn encoded(frame: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut bytes, frame, &[]);
    bytes
}

/// Appends a frame to `out`.
pub fn encode(out: &mut Vec<u8>, frame: &impl Serialize, payload: &[u8]) {
    out.extend(format!("{} ", payload.len()).as_bytes());
    serde_json::to_writer(&mut *out, frame).expect("frames have no maps, and memory takes all");
    out.push(b'\n');
    out.extend_from_slice(payload);
    out.push(b'\n');
}
