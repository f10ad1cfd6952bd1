//! The file with the user's keys: private, and never half-written.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use tripod::memory::sealed::{KdfParams, KeyFileError, Keyring, Password};
use tripod_os::output_file::Output;
use tripod_os::private::FILE_MODE;
use tripod_os::secret;
use tripod_text::console::say;

use super::{KeyError, prompt};
use tripod_text::no_effect;

/// The content of a key file, with its password.
pub(super) struct KeyFile {
    path: PathBuf,
    /// The open file. It is locked if the keys will be changed.
    _file: File,
    pub(super) password: Option<Password>,
    pub(super) keyring: Keyring,
}

impl KeyFile {
    /// Reads the keys. If they are encrypted and no password is `given`, asks for it.
    pub(super) fn read(path: &Path, given: Option<&Password>) -> Result<Self, KeyError> {
        Self::parse(path, File::open(path), given)
    }

    /// Like [`read`](Self::read), but locks the file until [`replace`](Self::replace) has written
    /// the new keys.
    pub(super) fn lock(path: &Path, given: Option<&Password>) -> Result<Self, KeyError> {
        Self::parse(path, open_locked(path), given)
    }

    fn parse(
        path: &Path,
        file: io::Result<File>,
        given: Option<&Password>,
    ) -> Result<Self, KeyError> {
        let path = path.to_owned();
        let file = file
            .and_then(|file| secret::check(&file, &path, say).map(|()| file))
            .map_err(|error| KeyError::Read { path: path.clone(), error: error.into() })?;
        let mut password = None;
        let keyring = Keyring::read_from(&file, || {
            let known = match given {
                Some(given) => given.clone(),
                None => prompt::ask(&format!("Password of {}", path.display()))?,
            };
            password = Some(known.clone());
            Ok(known)
        });
        match keyring {
            Ok(keyring) => Ok(Self { path, _file: file, password, keyring }),
            Err(KeyFileError::NoKeys) if has_public_keys(&file) => {
                Err(KeyError::PublicKeys { path })
            }
            Err(KeyFileError::Wrong) if given.is_some() => {
                Err(KeyError::WrongPasswordFile { path })
            }
            Err(error) => Err(KeyError::Read { path, error }),
        }
    }

    /// Warns that `option` has no effect if the keys are not protected by a password.
    pub(super) fn warn_if_plain(&self, option: &str) {
        if self.password.is_none() {
            let path = self.path.display();
            no_effect::warn(
                option,
                format_args!("here: it only unlocks keys, and those in {path} have no password"),
            );
        }
    }

    /// Replaces the keys in the file with the current ones.
    pub(super) fn replace(self) -> Result<(), KeyError> {
        // Resolve paths such as `/dev/fd/3`, because keys are never overwritten in place.
        let output = self.path.canonicalize().and_then(|path| Output::create(&path, FILE_MODE));
        let output = output.map_err(|error| KeyError::write(&self.path, error))?;
        NewKeyFile { path: self.path, output }.write(&self.keyring, self.password.as_ref())
    }
}

/// Whether a file begins like the output of `tripod key show`, with or without `--json`. False for
/// a pipe, which cannot be read twice.
fn has_public_keys(file: &File) -> bool {
    let mut start = [0; 1024];
    let len = file.read_at(&mut start, 0).unwrap_or_default();
    let start = String::from_utf8_lossy(&start[..len]);
    start.contains("tripod_recipient") || start.contains("tripod_verifier")
}

/// Opens a file, and waits for its lock.
fn open_locked(path: &Path) -> io::Result<File> {
    loop {
        let file = File::options().read(true).write(true).open(path)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::Error(error)) => return Err(error),
            Err(TryLockError::WouldBlock) => {
                say(format_args!("waiting for another command that changes {}", path.display()));
                file.lock()?;
            }
        }
        // The process that had the lock may have replaced the file.
        let locked = file.metadata()?;
        let current = fs::metadata(path)?;
        if (locked.dev(), locked.ino()) == (current.dev(), current.ino()) {
            return Ok(file);
        }
    }
}

/// A key file that is being written: a new one, or the replacement for an existing one.
pub(super) struct NewKeyFile {
    path: PathBuf,
    output: Output,
}

impl NewKeyFile {
    /// Prepares the file. If the file already exists, this fails at once, before the user has to
    /// choose a password.
    pub(super) fn create(path: &Path) -> Result<Self, KeyError> {
        let output =
            Output::create_new(path, FILE_MODE).map_err(|error| KeyError::write(path, error))?;
        Ok(Self { path: path.to_owned(), output })
    }

    /// Asks for a password twice, so that a typo does not make the keys unusable.
    pub(super) fn new_password(&self) -> Result<Password, KeyError> {
        let ask =
            |what: &str| prompt::ask(what).map_err(|error| KeyError::write(&self.path, error));
        let first = ask(&format!("New password for {}", self.path.display()))?;
        if first == ask("Repeat the password")? {
            Ok(first)
        } else {
            Err(KeyError::PasswordMismatch)
        }
    }

    /// Writes the keys, and only then gives the file its name. For a file from `create`, this fails
    /// if the name is in use by then.
    pub(super) fn write(
        mut self,
        keyring: &Keyring,
        password: Option<&Password>,
    ) -> Result<(), KeyError> {
        let protection = password.map(|password| (password, KdfParams::default()));
        let written = keyring.write_to(&mut self.output, protection);
        let kept = written.and_then(|()| Ok(self.output.keep()?));
        kept.map_err(|error| KeyError::write(&self.path, error))
    }
}
