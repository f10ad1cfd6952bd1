//! `tripod key`: manages the user's keys for `tripod seal` and `tripod open`.

use std::env;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tripod::memory::sealed::{Key, KeyFileError, Keyring, Password, PasswordError};
use tripod_os::descriptor::Descriptor;
use tripod_os::secret;
use tripod_text::console::say;
use tripod_text::failure::{Failure, VerbResult};

use self::file::{KeyFile, NewKeyFile};
use super::output::{print, write_record};
use tripod_batch::overwrite::ProtectedFiles;
use tripod_text::no_effect;

mod file;
mod prompt;

const AFTER_HELP: &str = "\
Others need your public key to encrypt files for you: `tripod key show > me.pub`.

Exit codes: 0 done, 2 failed.

Examples:
  tripod key generate --password
  tripod key export spare.keys      # on this machine
  tripod key import spare.keys      # on another one";

/// Create, show, rotate, export and import your keys.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    verb: KeyVerb,
    #[command(flatten)]
    own: KeyFileArgs,
}

/// The user's own keys, and their password.
#[derive(Debug, Args)]
pub(crate) struct KeyFileArgs {
    /// File with your secret keys [default: $TRIPOD_KEYS, or ~/.config/tripod/keys]
    #[arg(long, value_name = "FILE", global = true)]
    keys: Option<PathBuf>,
    /// Read the password of your keys from the first line of FILE, such as /dev/fd/3, instead of
    /// asking
    #[arg(long, value_name = "FILE", global = true)]
    password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum KeyVerb {
    /// Create your first key
    Generate {
        /// Encrypt the key file with a password, which is then asked for at each use
        #[arg(long)]
        password: bool,
    },
    /// Print the public part of your newest key, to give to others
    Show {
        /// Print a JSON object with the public parts of all keys
        #[arg(long)]
        json: bool,
    },
    /// Add a new default key; old keys still decrypt existing files
    Rotate,
    /// Write all your keys to a new file, encrypted with a password
    Export(ExportArgs),
    /// Add the keys from an exported file to yours
    Import(ExportArgs),
}

/// The options for a file with exported keys.
#[derive(Debug, Args)]
struct ExportArgs {
    /// File with the exported keys
    file: PathBuf,
    /// Read the password of the exported file from the first line of FILE [default: the password of
    /// your keys]
    #[arg(long, value_name = "FILE")]
    export_password_file: Option<PathBuf>,
}

/// Why the keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error("cannot read {path}: {error}")]
    Read { path: PathBuf, error: KeyFileError },
    #[error(
        "{path} contains public keys; use a file with secret keys, such as `tripod key export` writes"
    )]
    PublicKeys { path: PathBuf },
    #[error(
        "cannot read {path}: {}; blanks around the password in its file count too",
        KeyFileError::Wrong
    )]
    WrongPasswordFile { path: PathBuf },
    #[error("cannot write {path}: {error}")]
    Write { path: PathBuf, error: KeyFileError },
    #[error("{path}: {error}")]
    PasswordFile { path: PathBuf, error: PasswordError },
    #[error(
        "no keys in {path}; create one with `tripod key generate`, or restore yours with `tripod key import`"
    )]
    Missing { path: PathBuf },
    #[error("{path} already contains keys; `tripod key rotate` adds a new one")]
    KeysExist { path: PathBuf },
    #[error(
        "{path} already exists; choose a new file for `tripod key export`, or add its keys to yours \
         with `tripod key import`"
    )]
    FileExists { path: PathBuf },
    #[error("no home directory to store keys in; choose a file with --keys")]
    NoHome,
    #[error("the passwords do not match; nothing was written")]
    PasswordMismatch,
    #[error(transparent)]
    Keys(#[from] KeyFileError),
}

impl KeyError {
    fn write(path: &Path, error: impl Into<KeyFileError>) -> Self {
        let path = path.to_owned();
        match error.into() {
            KeyFileError::Io(error) if error.kind() == ErrorKind::AlreadyExists => {
                Self::FileExists { path }
            }
            error => Self::Write { path, error },
        }
    }
}

pub(super) fn run(KeyArgs { verb, own }: &KeyArgs) -> VerbResult {
    match verb {
        KeyVerb::Show { .. } => own.files().check_stdout()?,
        // Only an export to an open descriptor needs this check. Any other existing file is refused
        // when the export is created.
        KeyVerb::Export(to) if Descriptor::at(&to.file).is_some() => own
            .files()
            .add_all("the password file", &to.export_password_file)
            .check_output("the export to", Some(&to.file))?,
        _ => {}
    }
    let changed = match verb {
        KeyVerb::Show { json } => return show(&own.keyring().map_err(Failure::usage)?, *json),
        KeyVerb::Generate { password } => generate(own, *password),
        KeyVerb::Rotate => rotate(own),
        KeyVerb::Export(to) => export(own, to),
        KeyVerb::Import(from) => import(own, from),
    };
    changed.map(|()| ExitCode::SUCCESS).map_err(Failure::usage)
}

fn rotate(own: &KeyFileArgs) -> Result<(), KeyError> {
    let mut file = own.lock(own.password()?.as_ref())?;
    own.warn_of_unused_password(&file);
    file.keyring.rotate(now_s())?;
    file.replace()
}

fn generate(own: &KeyFileArgs, has_password: bool) -> Result<(), KeyError> {
    let make = || {
        let file = own.create()?;
        let password = match own.password()? {
            None if has_password => Some(file.new_password()?),
            given => given,
        };
        file.write(&Keyring::generate(now_s()).map_err(KeyFileError::from)?, password.as_ref())
    };
    make().map_err(|error| match error {
        KeyError::FileExists { path } => KeyError::KeysExist { path },
        error => error,
    })
}

fn export(own: &KeyFileArgs, to: &ExportArgs) -> Result<(), KeyError> {
    let file = NewKeyFile::create(&to.file)?;
    let given = own.password()?;
    let keys = own.read(given.as_ref())?;
    if to.export_password_file.is_some() {
        own.warn_of_unused_password(&keys);
    }
    let password = match to.password()?.or(given) {
        Some(password) => password,
        None => file.new_password()?,
    };
    file.write(&keys.keyring, Some(&password))
}

fn import(own: &KeyFileArgs, from: &ExportArgs) -> Result<(), KeyError> {
    let given = own.password()?;
    let new = KeyFile::read(&from.file, from.password()?.or_else(|| given.clone()).as_ref())?;
    if from.export_password_file.is_some() {
        new.warn_if_plain("--export-password-file");
    }
    match own.lock(given.as_ref()) {
        // Create the first key file, with the password of `--password-file`, or else that of the
        // imported file.
        Err(KeyError::Missing { .. }) => {
            own.create()?.write(&new.keyring, given.or(new.password).as_ref())
        }
        file => {
            let mut file = file?;
            if from.export_password_file.is_some() || new.password.is_none() {
                own.warn_of_unused_password(&file);
            }
            file.keyring.merge(&new.keyring)?;
            file.replace()
        }
    }
}

fn show(keyring: &Keyring, is_json: bool) -> VerbResult {
    let printed = print(|out| {
        if is_json {
            let keys: Vec<_> = keyring.keys().iter().map(key_record).collect();
            return write_record(out, "keys", json!({ "keys": keys }));
        }
        let Key { identity, signer, .. } = keyring.newest();
        writeln!(out, "{}\n{}", identity.recipient(), signer.verifier())
    });
    printed.map(|()| ExitCode::SUCCESS).map_err(Failure::usage)
}

fn key_record(key: &Key) -> Value {
    let created = SystemTime::UNIX_EPOCH + Duration::from_secs(key.created_s.min(1 << 37));
    json!({
        "created": humantime::format_rfc3339_seconds(created).to_string(),
        "id": key.identity.recipient().id().to_string(),
        "recipient": key.identity.recipient().to_string(),
        "verifier": key.signer.verifier().to_string(),
    })
}

fn now_s() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().as_ref().map_or(0, Duration::as_secs)
}

impl KeyFileArgs {
    /// The files to protect from being overwritten: the password file, and all key files of the
    /// user, even if the verb does not need them.
    pub(crate) fn files(&self) -> ProtectedFiles {
        // Leave out empty files. The shell has just created such a file, for example to receive
        // restored keys.
        let has_keys = |path: &PathBuf| path.metadata().is_ok_and(|file| file.len() > 0);
        let mut files = ProtectedFiles::default();
        files.add_all("the key file", self.paths().filter(has_keys));
        files.add_all("the password file", &self.password_file);
        files
    }

    /// Warns that the given key options have no effect, for a verb that does not read the keys.
    /// `when` ends the message.
    pub(crate) fn warn_of_all(&self, when: &str) {
        for (option, path) in [("--keys", &self.keys), ("--password-file", &self.password_file)] {
            if path.is_some() {
                no_effect::warn(option, when);
            }
        }
    }

    fn warn_of_unused_password(&self, keys: &KeyFile) {
        if self.password_file.is_some() {
            keys.warn_if_plain("--password-file");
        }
    }

    fn path(&self) -> Result<PathBuf, KeyError> {
        self.paths().next().ok_or(KeyError::NoHome)
    }

    /// The places of the key file, in descending precedence.
    fn paths(&self) -> impl Iterator<Item = PathBuf> {
        let set = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let folder = set("XDG_CONFIG_HOME").or_else(|| Some(set("HOME")?.join(".config")));
        let default = folder.map(|folder| folder.join("tripod/keys"));
        [self.keys.clone(), set("TRIPOD_KEYS"), default].into_iter().flatten()
    }

    /// The password from `--password-file`, if that is given. Callers that need it twice must keep
    /// it, since a pipe can be read only once.
    fn password(&self) -> Result<Option<Password>, KeyError> {
        self.password_file.as_deref().map(read_password).transpose()
    }

    /// Reads the keys; asks for the password if they are encrypted.
    pub(crate) fn keyring(&self) -> Result<Keyring, KeyError> {
        let keys = self.read(self.password()?.as_ref())?;
        self.warn_of_unused_password(&keys);
        Ok(keys.keyring)
    }

    fn read(&self, given: Option<&Password>) -> Result<KeyFile, KeyError> {
        KeyFile::read(&self.path()?, given).map_err(or_missing)
    }

    fn lock(&self, given: Option<&Password>) -> Result<KeyFile, KeyError> {
        KeyFile::lock(&self.path()?, given).map_err(or_missing)
    }

    fn create(&self) -> Result<NewKeyFile, KeyError> {
        let path = self.path()?;
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder).map_err(|error| KeyError::Write {
                path: folder.to_owned(),
                error: error.into(),
            })?;
        }
        // With `--keys /dev/stdout > FILE`, the shell has created the file, and other users may be
        // able to read it.
        match path.metadata() {
            Ok(existing) if existing.is_file() => Err(KeyError::FileExists { path }),
            _ => NewKeyFile::create(&path),
        }
    }
}

impl ExportArgs {
    fn password(&self) -> Result<Option<Password>, KeyError> {
        self.export_password_file.as_deref().map(read_password).transpose()
    }
}

fn read_password(path: &Path) -> Result<Password, KeyError> {
    let read = secret::open(path, say).map_err(PasswordError::from).and_then(Password::read);
    read.map_err(|error| KeyError::PasswordFile { path: path.to_owned(), error })
}

/// If the user's key file does not exist, suggests `tripod key generate`.
fn or_missing(error: KeyError) -> KeyError {
    match error {
        KeyError::Read { path, error: KeyFileError::Io(error) }
            if error.kind() == ErrorKind::NotFound =>
        {
            KeyError::Missing { path }
        }
        error => error,
    }
}
