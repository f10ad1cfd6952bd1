//! The stored peaks of the jobs of builds.
//!
//! `NN.peaks` lies beside [`NN.runs`](super::runs), and has [the format of
//! `learned-peaks`](peaks_file). The upper half of a kind comes from the hash of the project, and
//! the lower half from the hash of the program's name.
//!
//! A project is stored under its path. In another folder, as in a second clone or under a cache in
//! CI, it is recognised by its jobs, and takes over their peaks.

use std::collections::{HashMap, HashSet};
use std::io;

use tripod_machine::estimates::{Features, Peak, Peaks, hash, peaks_file};

use super::runs::{self, RunFile};

const PROJECT_BITS: u64 = u64::MAX << 32;
/// Two projects are the same once they have so many jobs in common. One may be mere chance.
const COMMON_JOBS_MIN: usize = 2;
/// Only the files that were written last are searched, since new jobs run on meanwhile.
const SEARCHED_FILES: usize = 8;

/// The peaks of one project.
#[derive(Debug)]
pub(crate) struct JobPeaks {
    file: Option<RunFile>,
    project: u64,
    is_loaded: bool,
    /// Whether nothing has run in the project yet, and no other has been recognised as the same.
    is_new: bool,
    /// The peaks of other projects, while this one is new.
    others: Option<Vec<Peak>>,
    /// The jobs that this project has in common with each of them.
    common: HashMap<u64, HashSet<Features>>,
}

impl JobPeaks {
    pub(super) fn new(file: Option<RunFile>, project: u64, is_new: bool) -> Self {
        let (project, common) = (project & PROJECT_BITS, HashMap::new());
        Self { file, project, is_loaded: false, is_new, others: None, common }
    }

    pub(crate) fn features(&self, program: &str, arguments: u64) -> Features {
        let kind = self.project | hash(program.as_bytes()) & !PROJECT_BITS;
        Features { kind, arguments, input_bytes: 0 }
    }

    /// Reads the file into `peaks` at the first call. A command that has no jobs to coordinate is
    /// spared that work.
    pub(crate) fn load_once(&mut self, peaks: &mut Peaks) {
        if !std::mem::replace(&mut self.is_loaded, true)
            && let Some(file) = &self.file
        {
            *peaks = Peaks::of(peaks_file::read(&file.peaks_path()));
        }
    }

    /// Notes a job of a new project. Adds the peaks of another project to `peaks` once that one has
    /// proved to be the same.
    pub(crate) fn recognise(&mut self, job: Features, peaks: &mut Peaks) {
        if !(self.is_new && self.is_loaded && self.file.is_some()) {
            return;
        }
        let as_own = |features: Features| Features {
            kind: self.project | features.kind & !PROJECT_BITS,
            ..features
        };
        let project_of = |peak: &Peak| peak.features.kind & PROJECT_BITS;
        let others = self.others.get_or_insert_with(latest_peaks);
        let mut matches = others.iter().filter(|peak| as_own(peak.features) == job).map(project_of);
        let same = matches.find(|project| {
            let common = self.common.entry(*project).or_default();
            common.insert(job);
            common.len() >= COMMON_JOBS_MIN
        });
        let Some(same) = same else { return };
        for peak in others.iter().filter(|peak| project_of(peak) == same) {
            peaks.add(Peak { features: as_own(peak.features), ..*peak });
        }
        (self.is_new, self.others) = (false, None);
    }

    pub(crate) fn is_loaded(&self) -> bool {
        self.is_loaded
    }

    pub(crate) fn save(&self, peaks: &mut Peaks) {
        let new = peaks.take_unsaved();
        if self.is_loaded
            && !new.is_empty()
            && let Err(error) = self.update(|all| all.extend(new))
        {
            tracing::warn!(%error, "cannot save the peaks of the jobs");
        }
    }

    pub(super) fn forget(&self) -> io::Result<()> {
        self.update(|all| all.retain(|peak| peak.features.kind & PROJECT_BITS != self.project))
    }

    fn update(&self, change: impl FnOnce(&mut Vec<Peak>)) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let _lock = file.lock()?;
        peaks_file::update(&file.peaks_path(), change)
    }
}

/// The peaks in the files that were written last, beginning with the latest file.
fn latest_peaks() -> Vec<Peak> {
    let entries = runs::folder().and_then(|folder| folder.read_dir().ok()).into_iter().flatten();
    let paths = entries.flatten().map(|entry| entry.path());
    let mut paths =
        Vec::from_iter(paths.filter(|it| it.extension().is_some_and(|it| it == "peaks")));
    paths.sort_by_cached_key(|path| path.metadata().and_then(|it| it.modified()).ok());
    paths.iter().rev().take(SEARCHED_FILES).flat_map(|path| peaks_file::read(path)).collect()
}
