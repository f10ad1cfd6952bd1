//! The public items, sorted by topic. These modules contain only documentation and re-exports.

pub mod maintenance {
    //! Keeps a store within its limits, and reports what went wrong with it.
    //!
    //! A [`Store`](crate::Store) keeps each series at several resolutions, one for each [`Tier`].
    //! By default it keeps a point per second for 15 minutes, a point per 15 seconds for a day, and
    //! a point per 5 minutes for 30 days.
    //!
    //! Call [`Store::maintain`](crate::Store::maintain) regularly with the current time, since the
    //! store reads no clock. The call returns [`MaintenanceStats`]. A damaged file is ignored, and
    //! reported as a [`Finding`].

    #[allow(deprecated, reason = "the previous name of `MaintenanceStats`")]
    pub use crate::store::Maintained;
    pub use crate::store::{
        AppendError, ConfigError, Finding, FlushError, MaintenanceStats, OpenError, StoreStats,
        Tier,
    };
}

pub mod series_selection {
    //! Selects series by their labels, and recognises the end of a series.
    //!
    //! [`Source::select`](crate::Source::select) returns the series that satisfy every
    //! [`Matcher`](crate::Matcher). A matcher compares one label with a text by a [`MatchOp`]. As
    //! in Prometheus, the name of a metric is a label too: [`NAME_LABEL`].
    //!
    //! The value [`STALE_NAN`] marks the end of a series. Test for it with [`is_stale`], since a
    //! NaN is not equal to itself.

    pub use crate::labels::NAME_LABEL;
    pub use crate::matcher::{MatchOp, MatcherError};
    pub use crate::source::{STALE_NAN, SelectError, is_stale};
}
