//! The description of an open pipe that the code for each system returns.

/// A pipe, by its device and inode.
pub(crate) type Pipe = (u64, u64);

/// One end of a pipe, as a descriptor of some process.
pub(crate) struct PipeEnd {
    pub(crate) descriptor: i32,
    pub(crate) pipe: Pipe,
}
