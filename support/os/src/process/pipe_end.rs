//! The description of an open pipe that the code for each system returns.

/// A pipe, by its device and inode.
pub type Pipe = (u64, u64);

/// One end of a pipe, as a descriptor of some process.
pub(crate) struct PipeEnd {
    pub(crate) descriptor: i32,
    pub(crate) pipe: Pipe,
    pub(crate) is_named: bool,
    /// A named pipe can be open for both reading and writing.
    pub(crate) is_read: bool,
    pub(crate) is_written: bool,
}
