//! Reads a settings file, which has one option per line, by the name of its flag.

use std::path::Path;

use toml::de::DeTable;
use tripod_machine::ledger::settings::{TABLE, text_of};
use tripod_text::text_file::{self, Lines, lookalike};

use super::{Setting, SettingOrigin, SettingProblem, SettingsError};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// Reads the settings in a file; their names are checked later. The table `[share]` is left to the
/// ledger, and allowed only in the user's file.
///
/// # Errors
/// [`SettingsError`] if the file cannot be read, is not valid TOML, or has a list or table as a
/// value.
pub(super) fn read(path: &Path, is_user_file: bool) -> Result<Vec<Setting>, SettingsError> {
    let text = text_file::read(path, FILE_BYTES_MAX)
        .map_err(|error| SettingsError::Read { path: path.to_owned(), error })?;
    let lines = Lines::of(&text);
    let origin =
        |start: usize| SettingOrigin::File { file: path.to_owned(), line: lines.at(start) };
    let table = DeTable::parse(&text).map_err(|error| {
        let start = error.span().map_or(0, |span| span.start);
        let lookalike = lookalike(&text, lines.at(start));
        let problem = SettingProblem::Toml(format!("{}{lookalike}", error.message()));
        SettingsError::Bad { origin: origin(start), problem }
    })?;
    let mut settings = Vec::new();
    for (name, value) in table.get_ref() {
        let origin = origin(name.span().start);
        let name = name.get_ref().to_string();
        let problem = match text_of(value.get_ref()) {
            Some(value) => {
                settings.push(Setting { name, value: value.into(), origin });
                continue;
            }
            None if name == TABLE && is_user_file => continue,
            None if name == TABLE => SettingProblem::MachineTable,
            None => SettingProblem::NotSingle(name),
        };
        return Err(SettingsError::Bad { origin, problem });
    }
    Ok(settings)
}
