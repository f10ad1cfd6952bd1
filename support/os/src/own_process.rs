//! The figures that the system reports about this process, for its metrics.

use std::io;

#[cfg(all(target_os = "linux", not(miri)))]
mod linux;

/// The resource use of this process. A field is `None` if the system does not report it. A limit is
/// also `None` if it is unlimited.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Figures {
    pub processor_seconds: Option<f64>,
    pub open_files: Option<u64>,
    pub open_files_max: Option<u64>,
    pub virtual_bytes: Option<u64>,
    pub virtual_bytes_max: Option<u64>,
    pub resident_bytes: Option<u64>,
    pub threads: Option<u64>,
    pub minor_faults: Option<u64>,
    pub major_faults: Option<u64>,
}

/// When this process was started, in seconds since 1970. It fails if the system reports nothing of
/// the process.
pub fn start_seconds() -> io::Result<Option<f64>> {
    on_linux!(return linux::start_seconds());
    Ok(Some(by_sysinfo()?.0))
}

pub fn figures() -> Figures {
    on_linux!(return with_limits_and_faults(linux::figures()));
    with_limits_and_faults(by_sysinfo().unwrap_or_default().1)
}

/// The start time of this process in seconds since 1970, and its figures, both from `sysinfo`.
fn by_sysinfo() -> io::Result<(f64, Figures)> {
    use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};

    let unsupported =
        |error: sysinfo::Error| io::Error::new(io::ErrorKind::Unsupported, error.to_string());
    let pid = sysinfo::get_current_pid().map_err(unsupported)?;
    let mut system = System::new().map_err(unsupported)?;
    let wanted = ProcessRefreshKind::nothing().with_cpu().with_memory().without_tasks();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), true, wanted);
    let process = system.process(pid).ok_or(io::ErrorKind::NotFound)?;
    let figures = Figures {
        processor_seconds: Some(process.accumulated_cpu_time() as f64 / 1e3),
        // Wine reports no handles at all.
        open_files: process.open_files().filter(|count| *count > 0).map(|count| count as u64),
        virtual_bytes: Some(process.virtual_memory()),
        resident_bytes: Some(process.memory()),
        ..Figures::default()
    };
    Ok((process.start_time() as f64, figures))
}

#[cfg(unix)]
#[allow(unsafe_code, reason = "getrusage is not offered by a safe crate")]
fn with_limits_and_faults(figures: Figures) -> Figures {
    use rustix::process::{Resource, getrlimit};

    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid for writing for the length of the call.
    let is_read = unsafe { libc::getrusage(libc::RUSAGE_SELF, &raw mut usage) } == 0;
    Figures {
        open_files_max: getrlimit(Resource::Nofile).current,
        virtual_bytes_max: getrlimit(Resource::As).current,
        minor_faults: is_read.then_some(usage.ru_minflt as u64),
        major_faults: is_read.then_some(usage.ru_majflt as u64),
        ..figures
    }
}

#[cfg(not(unix))]
fn with_limits_and_faults(figures: Figures) -> Figures {
    figures
}
