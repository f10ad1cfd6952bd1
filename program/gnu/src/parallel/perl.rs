//! Evaluates `{= ... =}`, `--rpl` and `--filter` with the machine's `perl`. One perl process serves
//! the whole run.
//!
//! A message in either direction begins with the number of its texts. Each text follows, preceded
//! by its length. All numbers have 32 bits and are big-endian. `perl.pl` is the other end.

use std::io::{self, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::error::ParallelError;
use super::transform::{PartialCommand, Value};

#[derive(Debug)]
pub(super) struct Perl {
    channel: BufReader<UnixStream>,
}

impl Perl {
    /// Starts the interpreter. Call this before the runner process is forked, so that perl is not
    /// among the children that the runner reaps and kills.
    pub(super) fn start() -> Result<Self, ParallelError> {
        let start = || {
            let (ours, theirs) = UnixStream::pair()?;
            let mut perl = Command::new("perl");
            // Ctrl-C must not end perl before the run. It exits when its channel closes.
            perl.args(["-e", include_str!("perl.pl")]).process_group(0);
            perl.stdin(OwnedFd::from(theirs)).spawn()?;
            Ok(Self { channel: BufReader::new(ours) })
        };
        start().map_err(ParallelError::NoPerl)
    }

    /// Runs `code` with `text` in `$_`, and returns the value that the code leaves in `$_`.
    ///
    /// # Errors
    /// If the code is invalid or dies.
    pub(super) fn evaluate(
        &mut self,
        code: &[u8],
        text: &[u8],
        command: &mut PartialCommand,
        total: u64,
    ) -> io::Result<Value> {
        let numbers = [command.number, command.slot.into(), total].map(|number| number.to_string());
        let mut request = vec![code, text];
        request.extend(numbers.iter().map(String::as_bytes));
        // Sending the whole row for each of its values is slow, so do it only for code that may
        // read `@arg`.
        let may_read_args =
            memchr::memmem::find(code, b"arg").is_some() || code.starts_with(b"$_ = eval");
        request.extend(command.values.iter().map(Vec::as_slice).filter(|_| may_read_args));
        let failed = |reason: &str| {
            let code = String::from_utf8_lossy(code).into_owned();
            io::Error::from(ParallelError::Perl { code, reason: reason.to_owned() })
        };
        let [error, skipped, unquoted, value] =
            self.exchange(&request).map_err(|_| failed("perl has ended"))?;
        if !error.is_empty() {
            return Err(failed(&String::from_utf8_lossy(&error)));
        }
        command.is_skipped |= !skipped.is_empty();
        Ok(if unquoted.is_empty() { Value::Data(value) } else { Value::Code(value) })
    }

    fn exchange(&mut self, request: &[&[u8]]) -> io::Result<[Vec<u8>; 4]> {
        let number =
            |len: usize| u32::try_from(len).map(u32::to_be_bytes).map_err(io::Error::other);
        let mut message = number(request.len())?.to_vec();
        for text in request {
            message.extend(number(text.len())?);
            message.extend(*text);
        }
        self.channel.get_mut().write_all(&message)?;
        self.read_number()?;
        Ok([self.read_text()?, self.read_text()?, self.read_text()?, self.read_text()?])
    }

    fn read_number(&mut self) -> io::Result<usize> {
        let mut bytes = [0; 4];
        self.channel.read_exact(&mut bytes)?;
        Ok(u32::from_be_bytes(bytes) as usize)
    }

    fn read_text(&mut self) -> io::Result<Vec<u8>> {
        let mut text = vec![0; self.read_number()?];
        self.channel.read_exact(&mut text)?;
        Ok(text)
    }
}
