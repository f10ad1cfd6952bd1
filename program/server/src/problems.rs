//! Builds the errors of the HTTP API, which are problem documents (RFC 9457).

use std::fmt::Display;

use tripod::queue::{QueueError, Refusal};
use tripod_api::{Problem, ProblemKind};

const WITHOUT_MAJORITY: &str = "\
All acknowledged tasks are safe as long as a majority has its disks, and work goes on when that is back.
Old data can be read with --stale, or ?stale=true. If those members or their disks are lost: tripod cluster recover --help";

/// 400: the request cannot be parsed.
pub(crate) fn malformed(detail: impl Display) -> Problem {
    Problem::new(ProblemKind::Malformed, detail)
}

/// 403: the caller may not do this.
pub(crate) fn forbidden(detail: impl Display) -> Problem {
    Problem::new(ProblemKind::Forbidden, detail)
}

/// 422: the request can be parsed, but has a wrong value.
pub(crate) fn invalid(detail: impl Display) -> Problem {
    Problem::new(ProblemKind::Invalid, detail)
}

/// 503: a later attempt may succeed.
pub(crate) fn unavailable(detail: impl Display) -> Problem {
    Problem::new(ProblemKind::Unavailable, detail)
}

pub(crate) fn of_queue(error: QueueError) -> Problem {
    let kind = match &error {
        QueueError::Refused(refusal) => return of_refusal(refusal),
        QueueError::DiskFull(_) => ProblemKind::DiskFull,
        QueueError::NoMajority(outage) => {
            return Problem::new(ProblemKind::NoMajority, format!("{outage}\n{WITHOUT_MAJORITY}"));
        }
        QueueError::Unconfirmed => ProblemKind::Unconfirmed,
        QueueError::TooLarge { .. } => ProblemKind::TooLarge,
        QueueError::MemoryFull { .. } => ProblemKind::MemoryFull,
        QueueError::BadName { .. } | QueueError::Recurrence(_) => ProblemKind::Invalid,
        _ => ProblemKind::Unavailable,
    };
    Problem::new(kind, error)
}

pub(crate) fn of_refusal(refusal: &Refusal) -> Problem {
    let kind = match refusal {
        Refusal::UnknownQueue { .. } => ProblemKind::UnknownQueue,
        Refusal::QueueClosed { .. } => ProblemKind::QueueClosed,
        Refusal::QueueFull { .. } => ProblemKind::QueueFull,
        Refusal::QueueInUse { .. } => ProblemKind::QueueInUse,
        Refusal::UnknownTask { .. } => ProblemKind::UnknownTask,
        Refusal::LeaseLost { .. } => ProblemKind::LeaseLost,
        Refusal::NeedsCancelled { .. }
        | Refusal::NeedsLost { .. }
        | Refusal::StillNeeded { .. }
        | Refusal::ChildStops { .. }
        | Refusal::ChildLost { .. }
        | Refusal::ParentRuns { .. }
        | Refusal::ParentNeeds { .. }
        | Refusal::WrongState { .. } => ProblemKind::WrongState,
        Refusal::StepTooLarge { .. } => ProblemKind::TooLarge,
        Refusal::Cluster { .. } => ProblemKind::Membership,
        Refusal::UnknownSchedule { .. } => ProblemKind::UnknownSchedule,
        _ => ProblemKind::Invalid,
    };
    Problem::new(kind, refusal)
}
