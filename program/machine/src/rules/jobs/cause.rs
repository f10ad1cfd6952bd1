//! The reasons that the rule gives for its decisions on jobs.

use crate::rules::bankers_algorithm::StartObstacle;

/// Why a job runs or is paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    HasRoom,
    BuildIsSmall,
    RecipeHasBegun,
    MayTimeOut,
    HoldsLock,
    /// The job has no room, but no other job is expected to free any.
    NoOtherEnds,
    ProcessorsAreBusy,
    NoRoomToBegin,
    NoRoomToGrow,
}

impl Cause {
    pub fn pauses(self) -> bool {
        matches!(self, Self::ProcessorsAreBusy | Self::NoRoomToBegin | Self::NoRoomToGrow)
    }

    /// The cause in words, to follow "because".
    pub fn text(self) -> &'static str {
        match self {
            Self::HasRoom => "it has room",
            Self::BuildIsSmall => "the build is small",
            Self::RecipeHasBegun => "it is a small step of a recipe that has begun",
            Self::MayTimeOut => "a pause may make it fail",
            Self::HoldsLock => "it holds a lock that others want",
            Self::NoOtherEnds => "no other job is expected to free memory",
            Self::ProcessorsAreBusy => "memory is scarce, and all processors are busy",
            Self::NoRoomToBegin => "there is no room to finish it beside the jobs that have begun",
            Self::NoRoomToGrow => "the jobs that will end first need the room",
        }
    }
}

impl From<Result<(), StartObstacle>> for Cause {
    fn from(start: Result<(), StartObstacle>) -> Self {
        match start {
            Ok(()) => Self::HasRoom,
            Err(StartObstacle::Jobs | StartObstacle::Processors) => Self::ProcessorsAreBusy,
            Err(StartObstacle::Memory(_)) => Self::NoRoomToBegin,
        }
    }
}
