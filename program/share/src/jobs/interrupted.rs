//! The recipes that a kill has interrupted, which the next run of the command has to repeat.
//!
//! A build tool may take a half-written target for finished: make keeps a directory and a
//! `.PRECIOUS` file, and ninja trusts an old entry of its log. So a command that has run again
//! succeeds only if each of these recipes was seen again.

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
    /// The recipe of the job of `head`; `None` if no build tool decides whether it runs again. What
    /// a compiler starts has temporary names, so the outermost compiler stands for it.
    pub(super) fn of(family: &ProcessFamily, head: i32) -> Option<Self> {
        let (recipe, _) = family.recipe_of(head)?;
        let compiler = family.line(head).filter(|it| it.program.role == BuildRole::Compiler).last();
        let named = compiler.unwrap_or(recipe);
        let pid = named.process.pid;
        let is_bare = pid == head && named.program.role != BuildRole::Shell;
        let output = open_files::target(pid, 1).filter(|it| is_bare && it.is_absolute());
        Some(Self {
            directory: table::directory(pid),
            program: named.program.name.clone(),
            fingerprint: named.program.fingerprint(|path| table::file_bytes(pid, path)),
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

    /// The title of a job that was not repeated. One whose directory is gone has left nothing, as
    /// in the temporary folder of pip.
    pub(super) fn first_owed(&self) -> Option<&str> {
        let may_have_left = |it: &RecipeKey| it.directory.as_ref().is_none_or(|it| it.exists());
        self.owed.iter().find(|(recipe, _)| may_have_left(recipe)).map(|(_, title)| &**title)
    }
}
