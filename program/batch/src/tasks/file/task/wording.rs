//! The script and the variables of a task, as its command gets them and as they are stored.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use super::FileTask;
use crate::log::change::GATHERED;
use crate::tasks::file::command::{TaskCommand, export};
use crate::tasks::file::preamble::Preamble;
use crate::tasks::freshness::{TaskSpec, Tracking};
use crate::tasks::positions::Positions;
use crate::tasks::work::Wording;
use crate::template::Shell;

type Variables = Vec<(OsString, OsString)>;

impl FileTask {
    /// Converts this task into the spec for its up-to-date check, which stores only hashes. The
    /// fingerprints of the tasks in `after` count. `gathered` stands for the order of `"$@"`.
    pub(in crate::tasks::file) fn into_spec(
        self,
        preamble: &Preamble,
        shell: &Shell,
        after: Positions,
        gathered: Option<OsString>,
    ) -> TaskSpec {
        let script = self.script(&self.plain_command, export_name, "");
        let variables = self.variables(preamble);
        let is_own = |name: &OsString| variables.iter().any(|(own, _)| own == name);
        let inherited = self.plain_command.inherited(&script).filter(|(name, _)| !is_own(name));
        let gathered = gathered.map(|order| (GATHERED.into(), order));
        // A script that may have gone on after a failure does not count for one that stops.
        let is_lax = !self.rules.stops_on_error && !self.command.is_list();
        let lax = is_lax.then(|| ("stop_on_error".into(), "false".into()));
        let earlier_script =
            self.earlier_options().map(|it| self.script(&self.plain_command, export_name, it));
        // A task without a record cannot tell how the records of its dependents have it.
        let is_earlier =
            self.tracking() == Tracking::Transparent && preamble.stops_on_error == Some(true);
        TaskSpec {
            tracking: self.tracking(),
            shell: shell.name(),
            inherited: inherited.collect(),
            columns: self.passed_columns().chain(gathered).chain(lax).collect(),
            script: earlier_script.clone().filter(|_| is_earlier).unwrap_or(script),
            earlier_script,
            variables,
            after,
            reads: self.reads.iter().map(|reading| reading.position).collect(),
            is_temporary: self.is_temporary,
            is_incremental: self.is_incremental,
            may_fail: self.may_fail,
            has_matrix: self.family.is_some(),
            name: self.name,
            files: self.files,
        }
    }

    /// The program for `sh -c`, and the variables that are added to its environment.
    ///
    /// The values of `env`, and those that `vars` takes from the environment, are not in the
    /// script: every user can read the arguments of a process, and the script is shown and logged.
    pub(in crate::tasks::file) fn wording(&self, preamble: &Preamble) -> Wording {
        let mut wording = self.wording_without_columns(preamble, "");
        override_with(&mut wording.variables, self.passed_columns());
        wording
    }

    /// How the run logs of earlier releases may have this task.
    pub(in crate::tasks::file) fn earlier_wordings(&self, preamble: &Preamble) -> Vec<Wording> {
        let of = |options| {
            let plain = |export, variables| Wording {
                script: self.script(&self.plain_command, export, options),
                variables,
            };
            let with_env = (!self.env.is_empty()).then(|| plain(export, Vec::new()));
            [
                self.wording_without_columns(preamble, options),
                plain(export_name, self.variables(preamble)),
            ]
            .into_iter()
            .chain(with_env)
        };
        [""].into_iter().chain(self.earlier_options()).flat_map(of).collect()
    }

    /// The words by which the task is like others, for the learned estimates. The tasks of a matrix
    /// are alike, as the commands of one template are.
    pub(in crate::tasks::file) fn kind_words(&self, preamble: &Preamble) -> [OsString; 2] {
        let Some(family) = &self.family else {
            return [self.name.clone().into(), self.script(&self.command, export_name, "")];
        };
        let (scope, written) = (preamble.scope(), self.command.written());
        let vars =
            scope.for_script(written).into_iter().filter(|(it, _)| scope.borrowed(it).is_none());
        let exports = String::from_iter(vars.map(|(name, value)| export(&name, &value)));
        [family.into(), (exports + written).into()]
    }

    /// The size of the files that the task's values and columns name.
    pub(in crate::tasks::file) fn named_bytes(&self) -> Option<u64> {
        let values = self.values.iter().chain(&self.columns).map(|(_, value)| value);
        let paths = BTreeSet::from_iter(values).into_iter();
        let files = paths.flat_map(|path| self.files.directory.join(path).metadata());
        files.filter(|file| file.is_file()).map(|file| file.len()).reduce(u64::saturating_add)
    }

    /// What stood before a script with `stop_on_error = true` in earlier logs and records.
    fn earlier_options(&self) -> Option<&'static str> {
        let has_pipe = self.command.text().replace("||", "").contains('|');
        let with_pipefail = "(set -o pipefail) 2>/dev/null && set -o pipefail; set -e; ";
        self.rules.stops_on_error.then_some(if has_pipe { with_pipefail } else { "set -e; " })
    }

    fn wording_without_columns(&self, preamble: &Preamble, options: &str) -> Wording {
        let mut variables = self.variables(preamble);
        override_with(
            &mut variables,
            self.borrowed.iter().map(|(name, value)| (name.into(), value.into())),
        );
        Wording { script: self.script(&self.command, export_name, options), variables }
    }

    /// The columns that the script does not set itself.
    fn passed_columns(&self) -> impl Iterator<Item = (OsString, OsString)> {
        let passed = self.columns.iter().filter(|(name, _)| !self.command.sets(name));
        BTreeMap::from_iter(passed.map(|(name, value)| (name.into(), value.into()))).into_iter()
    }

    /// The variables of the whole file, and the task's own.
    fn variables(&self, preamble: &Preamble) -> Variables {
        let is_own = |name: &String| self.env.iter().any(|(own, _)| own == name);
        let shared = preamble.env.iter().filter(|(name, _)| !is_own(name));
        let all = shared.chain(self.env.iter().map(|(name, value)| (name, value)));
        all.map(|(name, value)| (name.into(), value.into())).collect()
    }

    fn script(
        &self,
        command: &TaskCommand,
        export: fn(&str, &str) -> String,
        options: &str,
    ) -> OsString {
        let exports: String = self.env.iter().map(|(name, value)| export(name, value)).collect();
        command.script(self.directory.as_deref(), &exports, options).into()
    }
}

fn override_with(variables: &mut Variables, others: impl Iterator<Item = (OsString, OsString)>) {
    let others = BTreeMap::from_iter(others);
    variables.retain(|(name, _)| !others.contains_key(name));
    variables.extend(others);
}

fn export_name(name: &str, _value: &str) -> String {
    format!("export {name}; ")
}
