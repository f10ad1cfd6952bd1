//! The part of the rule that keeps the processors just busy, and gives each command its share of
//! threads.
//!
//! A running command takes **places**, of which there is one for each processor: the threads that
//! the user has stated for it, or else one. Under `-j auto`, a command with a larger share takes as
//! many places as it really uses. A new command starts if it finds its places. Under `-j auto`, it
//! also starts if the **load** of all commands then exceeds the processors by less than one thread.
//!
//! For example, 16 downloads take all places of 16 processors. But together they keep only one
//! thread runnable, so more commands start. Since each takes only one place, commands that wait for
//! each other finish as they do with `-j 16`.
//!
//! Without `-j`, a command also waits while the **widths** of the running commands fill the
//! processors. The width counts only the threads of one process: those may spin while they wait for
//! each other, which is what makes overcrowding slow. The processes of a pipeline sleep instead.

use std::num::NonZeroU32;

use crate::tuning;

/// The processors of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Processors {
    pub count: u32,
    pub rule: JobsRule,
}

/// How the threads of the commands affect how many of them run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobsRule {
    /// Only stated threads count, as with a number for `-j`.
    Fixed,
    /// Fewer commands run while their threads fill the processors, as without `-j`.
    Uncrowded,
    /// The load decides, and each command gets a share of threads, as under `-j auto`.
    Auto,
}

/// What a command takes of the processors.
#[derive(Debug, Default, Clone, Copy)]
pub struct Threads {
    /// The number that the user has stated.
    pub stated: Option<NonZeroU32>,
    /// The number that a running command was told; `None` if it was told nothing.
    pub share: Option<NonZeroU32>,
    /// The mean number of its runnable threads. Of a waiting command, it is the number expected
    /// with one thread.
    pub load: f32,
    /// The mean number of runnable threads in its widest process: its own recent mean, or that of
    /// its kind if that is more.
    pub width: f32,
    /// How many commands of the run were running or ready when this one was submitted.
    pub ready_commands: usize,
}

/// What the running commands take of the processors.
#[derive(Debug)]
pub(super) struct Occupancy {
    processors: Processors,
    /// The places of a command without stated threads. With `-j 64` on 16 processors, it is a
    /// quarter.
    usual_places: f32,
    has_stated: bool,
    jobs: usize,
    places: f32,
    load: f32,
    width: f32,
}

impl Processors {
    /// For a caller whose commands state no threads, so that only its number of jobs counts.
    pub const IGNORED: Self = Self { count: 1, rule: JobsRule::Fixed };

    pub fn is_auto(self) -> bool {
        self.rule == JobsRule::Auto
    }

    /// How many commands may run at once, if each has this `load`.
    pub fn jobs_for(self, load: f32) -> usize {
        let fitting = ((self.count as f32 + 1.0 - tuning::IDLE_PROCESSORS_MAX) / load) as usize;
        fitting.clamp(self.count as usize, tuning::auto_jobs_max(self.count as usize))
    }
}

impl Occupancy {
    pub(super) fn new(processors: Processors, jobs_max: usize) -> Self {
        let per_job = (processors.count as f32 / jobs_max as f32).min(1.0);
        let usual_places = if processors.is_auto() { 1.0 } else { per_job };
        Self {
            processors,
            usual_places,
            has_stated: false,
            jobs: 0,
            places: 0.0,
            load: 0.0,
            width: 0.0,
        }
    }

    /// The stated threads. No command gets more than there are processors.
    fn stated(&self, threads: Threads) -> Option<u32> {
        threads.stated.map(|stated| stated.get().min(self.processors.count))
    }

    fn places_of(&self, threads: Threads) -> f32 {
        let used = |share: NonZeroU32| threads.load.round().clamp(1.0, share.get() as f32);
        let stated = self.stated(threads).map(|stated| stated as f32);
        stated.or(threads.share.map(used)).unwrap_or(self.usual_places)
    }

    fn width_of(&self, threads: Threads) -> f32 {
        self.stated(threads).map_or(threads.width, |stated| stated as f32)
    }

    pub(super) fn add(&mut self, threads: Threads) {
        self.has_stated |= threads.stated.is_some();
        self.jobs += 1;
        self.places += self.places_of(threads);
        self.load += self.stated(threads).map_or(threads.load, |stated| stated as f32);
        self.width += self.width_of(threads);
    }

    pub(super) fn admits(&self, new: Threads) -> bool {
        let (count, wanted) = (self.processors.count as f32, self.places_of(new));
        // The margin is for the rounding of parts of places.
        let has_places = self.places + wanted <= count + self.usual_places / 2.0;
        let fits_stated = has_places || !(self.has_stated || new.stated.is_some());
        match self.processors.rule {
            JobsRule::Fixed => fits_stated,
            JobsRule::Uncrowded => {
                // Even a command that is far wider than the processors starts beside idle ones.
                let needed = self.width_of(new).min(count) * tuning::FITTING_WIDTH_MIN;
                fits_stated && self.width + needed <= count
            }
            JobsRule::Auto => {
                let load = self.load + if new.stated.is_some() { wanted } else { new.load };
                has_places || load < count + 1.0 - tuning::IDLE_PROCESSORS_MAX
            }
        }
    }

    /// The threads that `new` is told. Besides the running commands, `waiting` commands have been
    /// submitted, and memory has room for `fitting` commands; `new` is one of each.
    pub(super) fn share_for(
        &self,
        new: Threads,
        waiting: usize,
        fitting: usize,
    ) -> Option<NonZeroU32> {
        if new.stated.is_some() || !self.processors.is_auto() {
            return self.stated(new).and_then(NonZeroU32::new);
        }
        let coming = waiting.max(new.ready_commands.saturating_sub(self.jobs)).min(fitting).max(1);
        let count = self.processors.count as usize;
        let free = count.saturating_sub(self.places as usize);
        // A running command that uses less than its share may yet use all of it.
        let share = (free / coming).min(count.div_ceil(self.jobs + coming));
        NonZeroU32::new(share.max(1) as u32)
    }
}

impl Threads {
    /// The threads of this waiting command once it has started with a `share`.
    pub fn started_with(self, share: Option<NonZeroU32>) -> Self {
        Self { share, load: self.load * share.map_or(1, NonZeroU32::get) as f32, ..self }
    }
}
