//! Finds the address of the server and the access token: on the command line, in the environment,
//! or by default the socket of the user's own server.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{env, thread};

use clap::Args;
use tripod_client::{Address, Client};
use tripod_os::process::starting::may_server_come;
use tripod_os::{secret, socket};
use tripod_text::console::say;
use tripod_text::failure::Failure;
use tripod_text::text_file::{self, TextFileError};

use super::client_failure;
use tripod_batch::overwrite::ProtectedFiles;
use tripod_text::no_effect;

const TOKEN_FILE_BYTES_MAX: u64 = 1 << 20;

/// How long a verb waits for the user's own server to start. Then the verb reports that there is no
/// server.
const START_TIMEOUT: Duration = Duration::from_secs(3);
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);

const HEADING: &str = "Server";

/// The options that select a server, for all client verbs.
#[derive(Debug, Args)]
pub(crate) struct ServerArgs {
    /// Server to use: http://HOST:PORT, https://HOST or unix:PATH; comma-separated for members of a
    /// cluster [default: $TRIPOD_URL, or the socket of your own server]
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    server: Option<String>,

    /// File with the access token [default: the token in $TRIPOD_TOKEN]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    token_file: Option<PathBuf>,

    /// In a cluster: read the copy of this member, which may be old, even without a majority
    #[arg(long, help_heading = HEADING)]
    stale: bool,
}

/// Why the token cannot be used.
#[derive(Debug, thiserror::Error)]
enum TokenFileError {
    #[error("cannot read the token from {path}: {error}")]
    Read { path: PathBuf, error: TextFileError },
    #[error(
        "the token has several lines; TRIPOD_TOKEN or the token file must contain nothing else"
    )]
    SeveralLines,
}

impl ServerArgs {
    /// Returns a client. Without a named server, this first gives the user's own server time to
    /// start, so that a script can continue right after `tripod serve DIR &`.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        if self.named().is_none() {
            wait_for_own_server();
        }
        self.client_without_waiting()
    }

    /// Like [`client`](Self::client), for a verb that only shows something. It does not wait unless
    /// a server may be on its way.
    pub(crate) fn viewer(&self) -> Result<Client, Failure> {
        let is_hopeless =
            self.named().is_none() && socket::is_server_absent() && !may_server_come(START_TIMEOUT);
        if is_hopeless { self.client_without_waiting() } else { self.client() }
    }

    /// Returns a client at once, for a verb that also works without a server.
    pub(crate) fn client_without_waiting(&self) -> Result<Client, Failure> {
        Ok(self.client_and_variables()?.0)
    }

    /// Returns a client, and the environment variables that lead another program to the same
    /// server.
    pub(crate) fn client_and_variables(
        &self,
    ) -> Result<(Client, Vec<(OsString, OsString)>), Failure> {
        self.files().check_stdout()?;
        let addresses = match self.named() {
            Some(text) => Address::parse_list(&text).map_err(Failure::usage)?,
            None => vec![Address::Socket(socket::client_path())],
        };
        let token = self.token().map_err(Failure::usage)?;
        let client =
            Client::new(addresses, token.as_deref(), self.stale).map_err(client_failure)?;
        let variables = [("TRIPOD_URL", self.server.clone()), ("TRIPOD_TOKEN", token)].into_iter();
        Ok((
            client,
            variables.filter_map(|(name, value)| Some((name.into(), value?.into()))).collect(),
        ))
    }

    /// The files that these options read.
    pub(crate) fn files(&self) -> ProtectedFiles {
        let mut files = ProtectedFiles::default();
        files.add_all("the token file", &self.token_file);
        files
    }

    /// Warns that the given server options have no effect, for a verb that contacts no server.
    /// `when` ends the message.
    pub(crate) fn warn_of_all(&self, when: &str) {
        let Self { server, token_file, stale } = self;
        let options = [
            ("--server", server.is_some()),
            ("--token-file", token_file.is_some()),
            ("--stale", *stale),
        ];
        for (option, _) in options.into_iter().filter(|(_, is_given)| *is_given) {
            no_effect::warn(option, when);
        }
    }

    /// The server that the user has asked for, if any.
    pub(crate) fn named(&self) -> Option<String> {
        self.server.clone().or_else(|| variable("TRIPOD_URL"))
    }

    fn token(&self) -> Result<Option<String>, TokenFileError> {
        let text = match &self.token_file {
            None => variable("TRIPOD_TOKEN"),
            Some(path) => Some(
                secret::open(path, say)
                    .map_err(TextFileError::from)
                    .and_then(|file| text_file::read_from(file, TOKEN_FILE_BYTES_MAX))
                    .map_err(|error| TokenFileError::Read { path: path.clone(), error })?,
            ),
        };
        // If a shell has read the variable from a file, the value can contain a byte-order mark.
        let text = text.map(|text| text.trim_start_matches('\u{feff}').trim().to_owned());
        match text.filter(|text| !text.is_empty()) {
            Some(text) if text.contains(char::is_control) => Err(TokenFileError::SeveralLines),
            None if self.token_file.is_some() => {
                no_effect::warn("--token-file", "here: the file is empty");
                Ok(None)
            }
            token => Ok(token),
        }
    }
}

fn wait_for_own_server() {
    if !socket::is_server_absent() {
        return;
    }
    if io::stderr().is_terminal() {
        say(format_args!("waiting up to {} s for a server to start", START_TIMEOUT.as_secs()));
    }
    let deadline = Instant::now() + START_TIMEOUT;
    while socket::is_server_absent() && Instant::now() < deadline {
        thread::sleep(START_POLL_INTERVAL);
    }
}

fn variable(name: &str) -> Option<String> {
    let value = env::var_os(name).filter(|value| !value.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}
