//! The public items, sorted by topic. These modules contain only documentation and re-exports.

pub mod recording {
    //! More ways to record a value, and the defaults of histograms and summaries.
    //!
    //! A [`Counter`](crate::Counter) counts whole events. For fractional amounts, such as seconds,
    //! use a [`FloatCounter`]. A [`Timer`](crate::Timer) measures a scope with a [`TimerGuard`],
    //! and a future with [`Timed`].
    //!
    //! # Limits
    //! - Recording in a signal handler or a global allocator may lose the value or deadlock.
    //! - Each thread takes 4 KiB for each group of 512 cells that it writes to. It frees the cells
    //!   of a dropped collector when it next needs new ones, or ends.
    //! - The first value in a page of 32 exponential buckets takes a short lock, and an exemplar
    //!   takes a lock of its family.
    //! - The sum of a histogram is a sum of `f64` values, with its rounding.

    pub use crate::counter::FloatCounter;
    pub use crate::definition::BUCKETS_MAX;
    pub use crate::exemplars::ExemplarError;
    pub use crate::histogram::DEFAULT_BUCKETS;
    pub use crate::summary::{DEFAULT_QUANTILES, DEFAULT_WINDOWS};
    pub use crate::timer::{Timed, TimerGuard};
}

pub mod registration {
    //! Configures a collector, and limits what can be registered with it.
    //!
    //! [`MetricsCollector::new`](crate::MetricsCollector::new) is enough for most programs. A
    //! [`MetricsCollectorBuilder`] has the settings, and can
    //! [resume](MetricsCollectorBuilder::build_resumed) the counters of an earlier process.
    //!
    //! A family has at most [`DEFAULT_SERIES_MAX`] series unless you set another limit, so that a
    //! label with unexpected values cannot use up the memory. [`OVERFLOW_LABEL`] marks the series
    //! that takes the overflow. If two families conflict, the error has a [`ConflictKind`] that
    //! says how.

    pub use crate::collector::MetricsCollectorBuilder;
    pub use crate::definition::OVERFLOW_LABEL;
    #[allow(deprecated, reason = "the previous name of `ConflictKind`")]
    pub use crate::error::Clash;
    pub use crate::error::ConflictKind;
    pub use crate::family::DEFAULT_SERIES_MAX;
    pub use crate::metric::Metric;
    pub use crate::resume::{ResumeError, Resumed, Start};
}

pub mod sampling {
    //! Follows the metrics over time, within the process.
    //!
    //! A [`Sampler`] is a thread that reads a collector at a fixed interval. Each reading is a
    //! *tick*. [`Rates`] has the increase of each counter between two ticks, and a [`Subscriber`]
    //! receives the changes of each tick as a frame of the live [`stream`](crate::stream).
    //!
    //! While a client follows the live stream, each tick copies the names and labels of all series.

    pub use crate::live::Subscriber;
    pub use crate::rates::{Rates, SeriesRate};
    pub use crate::sampler::{Sampler, SamplerBuilder};
}

pub mod typed_labels {
    //! Declares labels as types, so that the compiler checks them.
    //!
    //! A [`Family`](crate::Family) finds a series by the texts of its label values. If the number
    //! of values is fixed, a [`TypedFamily`] finds the series by an index instead:
    //!
    //! 1. Declare the values of each label with [`label_enum!`](crate::label_enum) or
    //!    [`label_strings!`](crate::label_strings). The type is then a [`LabelValue`].
    //! 2. Join the labels in a struct with [`label_set!`](crate::label_set). The struct is then a
    //!    [`LabelSet`].
    //! 3. Register a [`TypedFamily`] for that struct.

    pub use crate::family::TypedFamilyBuilder;
    pub use crate::typed::{LABEL_SETS_MAX, LabelSet, LabelValue, TypedFamily};
}
