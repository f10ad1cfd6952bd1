//! Machines that the user's own `ssh` reaches, written as for GNU parallel.

use std::collections::HashSet;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use tripod_text::printable::one_line;
use tripod_text::text_file;

use super::arguments::ArgumentEngine;
use super::{Carrier, CarrierKind, Engine, EngineOptions, PlanError, by_shell};

/// `[PROCESSORS/][COMMAND ][USER@]HOST[:PORT]`, or `:` for this machine.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Login {
    processors: Option<NonZeroUsize>,
    /// The command that replaces `ssh` for this login.
    command: Option<String>,
    destination: String,
}

/// The hosts of `--sshlogin` and `--sshloginfile`.
#[derive(Debug, Default, Clone)]
pub struct HostList {
    /// The hosts that stay for the whole run.
    pub fixed: Vec<Login>,
    /// The host files that are read again during the run.
    pub files: Vec<PathBuf>,
    /// A command for the shell that replaces `ssh`.
    pub ssh: Option<String>,
}

impl HostList {
    pub const FILE_BYTES_MAX: u64 = 1 << 20;

    /// Reads the current list of hosts. As in GNU parallel, a login counts once however often it is
    /// named.
    pub fn read(&self) -> Result<Vec<Login>, PlanError> {
        let mut logins = self.fixed.clone();
        for path in &self.files {
            let text = text_file::read(path, Self::FILE_BYTES_MAX).map_err(|error| {
                PlanError::HostFile(format!(
                    "{}: {}",
                    one_line(path),
                    error.with_remedy("name a readable file")
                ))
            })?;
            logins.extend(Login::parse_file(&text)?);
        }
        let mut seen = HashSet::new();
        logins.retain(|login| seen.insert(login.clone()));
        Ok(logins)
    }

    pub(crate) fn engine(&self, login: &Login) -> Engine {
        Engine::Fixed(
            login.carrier(&EngineOptions { ssh: self.ssh.clone(), ..EngineOptions::default() }),
        )
    }
}

impl Login {
    /// Parses a file of `--sshloginfile`, which may have comments and blank lines.
    pub fn parse_file(text: &str) -> Result<Vec<Self>, PlanError> {
        let lines = text
            .split(['\n', '\r'])
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        Ok(lines.map(Self::parse_list).collect::<Result<Vec<_>, _>>()?.concat())
    }

    /// Parses logins that are separated by commas or line ends. A doubled or escaped comma is a
    /// literal comma within a login.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, PlanError> {
        let escaped = text.replace(",,", "\0").replace("\\,", "\0");
        let logins = escaped.split([',', '\n']).map(str::trim).filter(|login| !login.is_empty());
        let logins = logins
            .map(|login| Self::parse(&login.replace('\0', ",")))
            .collect::<Result<Vec<_>, _>>()?;
        if logins.is_empty() { Err(PlanError::Login(text.to_owned())) } else { Ok(logins) }
    }

    pub fn parse(text: &str) -> Result<Self, PlanError> {
        let counted =
            text.split_once('/').and_then(|(count, rest)| Some((count.parse().ok()?, rest)));
        let (processors, rest) = counted.map_or((None, text), |(count, rest)| (Some(count), rest));
        let (command, destination) = match rest.trim().rsplit_once(char::is_whitespace) {
            Some((command, destination)) => (Some(command.to_owned()), destination),
            None => (None, rest.trim()),
        };
        let destination = destination.trim_prefix("ssh://");
        let is_odd = |c: char| c.is_control() || "/'\"`$;&|<>(){}\\".contains(c);
        if destination.is_empty()
            || destination.starts_with(['-', '@'])
            || destination.contains(is_odd)
        {
            return Err(PlanError::Login(text.to_owned()));
        }
        Ok(Self { processors, command, destination: destination.to_owned() })
    }

    pub(super) fn carrier(&self, options: &EngineOptions) -> Carrier {
        let name = Some(self.destination.clone());
        let processors = self.processors.map(NonZeroUsize::get);
        if self.destination == ":" {
            return Carrier {
                name,
                processors,
                words: Vec::new(),
                kind: CarrierKind::Local,
                login: Some(self.clone()),
            };
        }
        let command = self.command.as_ref().or(options.ssh.as_ref());
        let mut words = command.map_or_else(|| vec!["ssh".into()], |command| by_shell(command));
        // The user's options come first, because ssh uses the first value of an option that is
        // given twice.
        words.extend(options.arguments_for(ArgumentEngine::Ssh));
        if command.is_none() {
            // Start no ssh control master: it would end with this run, and take the sessions of
            // other programs with it.
            let own = [
                "-T",
                "-oBatchMode=yes",
                "-oControlMaster=no",
                "-oRemoteCommand=none",
                "-oClearAllForwardings=yes",
            ];
            words.extend(own.map(OsString::from));
        }
        // An IPv6 address with a port is written in brackets.
        let has_port = |(host, port): &(&str, &str)| {
            port.parse::<u16>().is_ok() && (!host.contains(':') || host.ends_with(']'))
        };
        let (host, port) = self.destination.rsplit_once(':').filter(has_port).unzip();
        words.extend(port.into_iter().flat_map(|port| ["-p", port]).map(OsString::from));
        words.push(host.unwrap_or(&self.destination).replace(['[', ']'], "").into());
        Carrier { name, processors, words, kind: CarrierKind::Login, login: Some(self.clone()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_has_processors_a_command_a_user_and_a_port() {
        let carriers = Login::parse_list("a, 4/me@b:22\n[::1]:7,::1,2/:,lsh -c x,,y d").unwrap();
        let shown = carriers.iter().map(|login| {
            let Carrier { words, processors, .. } = login.carrier(&EngineOptions::default());
            let words =
                words.iter().map(|word| word.to_str().unwrap()).filter(|it| !it.starts_with("-o"));
            format!("{}: {}", processors.unwrap_or(0), Vec::from_iter(words).join("|"))
        });
        let expected = [
            "0: ssh|-T|a",
            "4: ssh|-T|-p|22|me@b",
            "0: ssh|-T|-p|7|::1",
            "0: ssh|-T|::1",
            "2: ",
            "0: sh|-c|lsh -c x,y \"$@\"|sh|d",
        ];
        assert_eq!(Vec::from_iter(shown), expected);
    }

    #[test]
    fn a_host_is_never_an_option_or_code() {
        for text in ["", ",", "-oProxyCommand=x", "a;b", "$(x)", "0/a", "@group/a"] {
            assert!(Login::parse_list(text).is_err(), "{text}");
        }
    }
}
