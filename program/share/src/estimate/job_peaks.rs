//! The stored peaks of the jobs of builds.
//!
//! `NN.peaks` lies beside [`NN.runs`](super::runs), and has [the format of
//! `learned-peaks`](peaks_file). The upper half of a kind comes from the hash of the project, and
//! the lower half from the hash of the program's name.

use std::io;

use tripod_machine::estimates::{Features, Peak, Peaks, hash, peaks_file};

use super::runs::RunFile;

const PROJECT_BITS: u64 = u64::MAX << 32;

/// The peaks of one project.
#[derive(Debug)]
pub(crate) struct JobPeaks {
    file: Option<RunFile>,
    project: u64,
    is_loaded: bool,
}

impl JobPeaks {
    pub(super) fn new(file: Option<RunFile>, project: u64) -> Self {
        Self { file, project: project & PROJECT_BITS, is_loaded: false }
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
