//! The recipes that a kill has interrupted, which the next run of the command has to repeat.
//!
//! make and ninja may take a half-written target for finished: make keeps a directory and a
//! `.PRECIOUS` file, and ninja trusts an old entry of its log. So a command that has run again
//! succeeds only if each of their recipes was seen again. For any other program, the user has
//! vouched with `--rerun`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tripod_os::process::{open_files, table};

use super::family::ProcessFamily;
use super::program::BuildRole;

/// What tells a recipe from others, in every run of a command.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecipeKey {
    directory: Option<PathBuf>,
    program: String,
    fingerprint: u64,
    /// The file that a job writes, if no shell shows that in its arguments.
    output: Option<PathBuf>,
}

/// Recipes, each with the title of its job.
#[derive(Debug, Default)]
pub(super) struct InterruptedRecipes {
    of_this_run: BTreeMap<RecipeKey, String>,
    /// Those of earlier runs that have not begun again.
    owed: BTreeMap<RecipeKey, String>,
}

impl RecipeKey {
    /// The recipe of the job of `head`; `None` if the job is not one of make or ninja.
    pub(super) fn of(family: &ProcessFamily, head: i32) -> Option<Self> {
        let line = family.line(head);
        let (recipe, tool) =
            line.clone().zip(line.skip(1)).find(|(_, it)| it.trusts_file_times())?;
        let (pid, is_shell) = (recipe.process.pid, recipe.program.role == BuildRole::Shell);
        let output = open_files::target(pid, 1).filter(|it| !is_shell && it.is_absolute());
        Some(Self {
            // The words of a shell say where it goes, which may be a temporary folder.
            directory: table::directory(if is_shell { tool.process.pid } else { pid }),
            program: recipe.program.name.clone(),
            fingerprint: recipe.program.fingerprint(|path| table::file_bytes(pid, path)),
            output,
        })
    }
}

impl InterruptedRecipes {
    pub(super) fn add(&mut self, recipe: RecipeKey, title: &str) {
        self.of_this_run.insert(recipe, title.to_owned());
    }

    /// Returns whether the recipe is one to repeat.
    pub(super) fn note_start(&mut self, recipe: &RecipeKey) -> bool {
        self.owed.remove(recipe).is_some()
    }

    /// What the next run of the command has to repeat.
    pub(super) fn for_next_run(mut self) -> Self {
        self.owed.append(&mut self.of_this_run);
        self
    }

    /// The titles of the jobs that were not repeated. One whose directory is gone has left nothing.
    pub(super) fn owed(&self) -> Vec<&str> {
        let may_have_left = |it: &RecipeKey| it.directory.as_ref().is_none_or(|it| it.exists());
        let owed = self.owed.iter().filter(|(recipe, _)| may_have_left(recipe));
        owed.map(|(_, title)| &**title).collect()
    }
}
