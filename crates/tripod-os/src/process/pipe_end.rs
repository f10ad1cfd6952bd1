//! What each system reports of an open pipe.

/// A pipe, by its device and inode.
pub type Pipe = (u64, u64);

/// A descriptor of some process.
pub(crate) struct PipeEnd {
    pub(crate) descriptor: i32,
    pub(crate) pipe: Pipe,
    pub(crate) is_named: bool,
    pub(crate) is_written: bool,
}
