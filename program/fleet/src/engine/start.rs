//! Gets a worker running on a machine that has only `sh`.
//!
//! The carrier runs the single word `sh`, which every login shell understands, and `sh` reads
//! `start.sh` from the client. The script looks for the client's own program on that machine. If it
//! is missing, the script asks the client for it and keeps it in the user's cache. Text before the
//! greeting, as from login scripts, is skipped.

use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use tokio::net::unix::pipe;
use tripod_os::{exec, process};

use super::tool::in_one_line;
use crate::frame::{Decoder, Outbox, PAYLOAD_BYTES_MAX, PROTOCOL};

/// The last line before the frames of a worker.
pub(crate) const GREETING: &str = "@tripod worker";
/// With this option, a worker runs the commands of `tripod parallel`.
pub(crate) const FOLLOWS_GNU: &str = "--gnu";
const SCRIPT: &str = include_str!("start.sh");
/// The most text that a machine may print before the worker's greeting. A machine that prints more
/// is not used.
const NOISE_BYTES_MAX: usize = 1 << 20;
/// How often the start script may ask for a copy of this program: once for each directory in which
/// it tries to store it. Further requests are ignored.
const COPIES_MAX: usize = 3;

#[derive(Debug)]
pub(crate) struct OwnProgram {
    path: PathBuf,
    id: String,
    bytes: u64,
}

/// Why there is no worker.
#[derive(Debug)]
pub(crate) enum NoWorker {
    /// The carrier process, such as `ssh`, has ended, and its last messages on standard error say
    /// why.
    Closed,
    Failed(String),
    /// The engine has refused a size that Tripod chose for the worker, or has no room for it. The
    /// next request is smaller.
    TooLarge(String),
    /// Another try would not help.
    Unfit {
        reason: String,
        lacks_directory: bool,
    },
}

/// A sign of life of a worker that is starting.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sign<'a> {
    Progress,
    /// The line that the Slurm prelude has printed about its job.
    Job(&'a str),
}

/// An ID for this build, from its version, path, size and modification time. Hashing the whole file
/// would take longer than a short run.
pub(crate) fn own_id() -> io::Result<String> {
    let file = exec::open_own_program()?.metadata()?;
    let mut hasher = DefaultHasher::new();
    (env!("CARGO_PKG_VERSION"), std::env::current_exe()?, file.len(), file.modified()?)
        .hash(&mut hasher);
    Ok(format!("worker-{:016x}", hasher.finish()))
}

/// Ten random hexadecimal digits, which are valid in the name of any file, job or pod.
pub(crate) fn random_tag() -> io::Result<String> {
    let mut bytes = [0; 5];
    tripod_os::random::fill(&mut bytes)?;
    Ok(bytes.map(|byte| format!("{byte:02x}")).concat())
}

impl OwnProgram {
    pub(super) fn find() -> io::Result<Self> {
        let bytes = exec::open_own_program()?.metadata()?.len();
        Ok(Self { path: std::env::current_exe()?, id: own_id()?, bytes })
    }

    /// The start script with its variables. It is one compound command, so that the shell reads all
    /// of it before it runs any part.
    fn script(&self, prelude: &str) -> Vec<u8> {
        let Self { path, id, bytes } = self;
        let options = if process::follows_gnu() { FOLLOWS_GNU } else { "" };
        let own = Vec::from_iter(path.as_os_str().as_bytes().split(|byte| *byte == b'\''))
            .join(&b"'\\''"[..]);
        let system = tripod_os::host::system();
        let values = format!(
            "{{ {prelude}\nid={id} protocol={PROTOCOL} system='{system}' bytes={bytes} options={options} own='"
        );
        [values.as_bytes(), &own, b"'\n", SCRIPT.as_bytes(), b"}\n"].concat()
    }

    /// Talks to the shell until a worker greets. Calls `on_sign` with each sign of life.
    pub(crate) async fn start(
        &self,
        prelude: &str,
        (input, decoder, outbox): (&pipe::Receiver, &mut Decoder, &Outbox),
        on_sign: impl Fn(Sign<'_>),
    ) -> Result<(), NoWorker> {
        outbox.send_raw(&self.script(prelude));
        let mut noise_bytes = 0;
        let mut copies = 0;
        while noise_bytes < NOISE_BYTES_MAX {
            let Some(line) = decoder.line() else {
                decoder.read(input).await.ok_or(NoWorker::Closed)?;
                continue;
            };
            noise_bytes += line.len() + 1;
            match &*String::from_utf8_lossy(line) {
                GREETING => return Ok(()),
                "@tripod shell" => on_sign(Sign::Progress),
                line if let Some(job) = line.strip_prefix("@tripod job ") => {
                    on_sign(Sign::Job(job))
                }
                "@tripod shell\r" => {
                    return Err(unfit(
                        "the carrier is a terminal, which changes data; leave out -t",
                    ));
                }
                "@tripod send" if copies < COPIES_MAX => {
                    copies += 1;
                    let sent = async {
                        send(exec::open_own_program()?, outbox, || on_sign(Sign::Progress)).await
                    }
                    .await;
                    sent.map_err(|error| {
                        NoWorker::Failed(format!("cannot read this program: {error}"))
                    })?;
                }
                line => line
                    .strip_prefix("@tripod unfit ")
                    .map_or(Ok(()), |reason| Err(unfit(reason)))?,
            }
        }
        Err(unfit("it prints much, and no greeting"))
    }
}

pub(crate) fn unfit(reason: &str) -> NoWorker {
    NoWorker::Unfit { reason: in_one_line(reason.lines()), lacks_directory: false }
}

async fn send(mut program: File, outbox: &Outbox, mut progress: impl FnMut()) -> io::Result<()> {
    let mut piece = vec![0; PAYLOAD_BYTES_MAX];
    while let len @ 1.. = program.read(&mut piece)? {
        outbox.room().await;
        outbox.send_raw(&piece[..len]);
        progress();
    }
    Ok(())
}
