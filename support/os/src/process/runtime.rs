//! Recognises the runtimes that collect garbage. They let their heaps grow according to the memory
//! that they see, and they cannot see a budget of Tripod.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::kernel_file;

/// The note by which Go's linker marks a program. It follows the headers at the beginning of the
/// file.
const GO_NOTE: &[u8] = b"\x04\0\0\0Go\0\0";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runtime {
    Jvm,
    Node,
    Go,
    DotNet,
}

impl Runtime {
    /// The runtime of the process `pid`; `None` if it has none of these, or outside Linux.
    pub(super) fn of(pid: i32) -> Option<Self> {
        let maps = kernel_file::read(format!("/proc/{pid}/maps")).ok()?;
        let of_name = |line: &str| match Path::new(line).file_name()?.to_str()?.split('.').next()? {
            "libjvm" => Some(Self::Jvm),
            "libcoreclr" => Some(Self::DotNet),
            "libnode" | "node" | "nodejs" => Some(Self::Node),
            _ => None,
        };
        maps.lines().find_map(of_name).or_else(|| {
            let mut head = Vec::new();
            File::open(format!("/proc/{pid}/exe")).ok()?.take(4096).read_to_end(&mut head).ok()?;
            head.windows(GO_NOTE.len()).any(|bytes| bytes == GO_NOTE).then_some(Self::Go)
        })
    }

    /// What the user can do after a kill for memory at `bytes`. The example leaves a quarter for
    /// what is not heap.
    pub fn advice(self, bytes: u64) -> String {
        let mib = (bytes / 4 * 3) >> 20;
        let (name, setting) = match self {
            Self::Jvm => ("a JVM", format!("-Xmx{mib}m")),
            Self::Node => ("Node", format!("--max-old-space-size={mib}")),
            Self::Go => ("a Go program", format!("GOMEMLIMIT={mib}MiB")),
            Self::DotNet => (".NET", format!("DOTNET_GCHeapHardLimit={:#x}", mib << 20)),
        };
        format!("{name} needs a limit of its own for its heap, such as {setting}")
    }
}
