//! The limits for starting a program, and what a running process was started with.

use std::ffi::{CStr, OsStr, OsString};
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::{env, fs, io};

use rustix::process::{Resource, getpriority_process, getrlimit};

use crate::process::table::snapshot;

/// The length from which the kernel refuses a single argument: 32 pages with its NUL byte
/// (`MAX_ARG_STRLEN` in execve(2)), which is 128 KiB on most machines.
pub fn argument_bytes_max() -> usize {
    32 * rustix::param::page_size()
}

/// The room for all arguments and variables of a program. On Linux it is a quarter of the stack,
/// within the bounds of execve(2).
pub fn arguments_bytes_max() -> usize {
    if crate::portable::is_selected() {
        #[allow(unsafe_code, reason = "`rustix` does not offer this limit")]
        // SAFETY: it takes and returns a number.
        return usize::try_from(unsafe { libc::sysconf(libc::_SC_ARG_MAX) }).unwrap_or(128 << 10);
    }
    let stack_bytes = getrlimit(Resource::Stack).current.unwrap_or(u64::MAX);
    usize::try_from(stack_bytes / 4).unwrap_or(usize::MAX).clamp(128 << 10, 6 << 20)
}

/// How much of the `#!` line of a script the system reads. macOS reads 512 bytes with the line
/// feed, and FreeBSD a page. Linux has read 255 bytes since version 5.1.
pub fn interpreter_line_bytes_max() -> usize {
    if cfg!(any(target_os = "macos", target_os = "freebsd")) {
        return 511;
    }
    // The portable code runs on this kernel too, so it needs the same answer.
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let numbers =
        release.split(|c: char| !c.is_ascii_digit()).map_while(|it| it.parse::<u32>().ok());
    if numbers.take(2).ge([5, 1]) { 255 } else { 127 }
}

/// Sets or removes the `PATH` of this process. The call must be made while the process has a single
/// thread.
#[allow(unsafe_code, reason = "other threads could read the environment meanwhile")]
pub fn set_own_path(path: Option<&OsStr>) {
    match path {
        // SAFETY: there is no other thread (the caller's promise).
        Some(path) => unsafe { env::set_var("PATH", path) },
        // SAFETY: as above.
        None => unsafe { env::remove_var("PATH") },
    }
}

/// Whether a program could not start because it is neither a binary nor a script with a `#!` line.
pub fn is_unknown_format(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ENOEXEC)
}

/// Whether a file that begins with these bytes is a binary for this system.
pub fn is_binary(start: [u8; 4]) -> bool {
    if cfg!(target_os = "macos") {
        // Mach-O with 64 bits, or with code for several processors.
        matches!(start, [0xcf, 0xfa, 0xed, 0xfe] | [0xca, 0xfe, 0xba, 0xbe])
    } else {
        start == *b"\x7fELF"
    }
}

/// The niceness of this process, which the programs that it starts inherit.
pub fn niceness() -> i32 {
    getpriority_process(None).unwrap_or(0)
}

/// Sets the name and the arguments by which `ps` shows this process and `pkill` finds it. The title
/// is cut to the length of the real arguments, and overwrites them, so the process cannot read them
/// afterwards. Must be called while the process has a single thread.
#[allow(unsafe_code, reason = "`rustix` has prctl only with another feature")]
pub fn set_own_title(name: &CStr, words: &[OsString]) {
    on_linux! {
        // SAFETY: the call reads at most 16 bytes of a C string.
        unsafe { libc::prctl(libc::PR_SET_NAME, name.as_ptr()) }
    }
    let title =
        [name.to_bytes_with_nul(), words.join(OsStr::new("\0")).as_encoded_bytes()].concat();
    cfg_select! {
        target_os = "freebsd" => crate::process::freebsd::set_title(&title),
        _ => overwrite_arguments(title),
    }
}

#[cfg(not(target_os = "freebsd"))]
#[allow(unsafe_code, reason = "the kernel reads the arguments from the stack of the process")]
fn overwrite_arguments(mut new: Vec<u8>) {
    #[cfg(target_os = "linux")]
    unsafe extern "C" {
        /// `argv[0]`, in glibc and musl.
        static program_invocation_name: *mut u8;
    }
    let old = Vec::from_iter(env::args_os()).join(OsStr::new("\0")).into_vec();
    new.resize(old.len(), 0);
    // SAFETY: the kernel has put the arguments one after the other on the stack, with other strings
    // behind them. The comparison stops at the first byte where a loader has rearranged them. The
    // last NUL stays, and no thread reads.
    unsafe {
        let start: *mut u8 = cfg_select! {
            target_os = "macos" => (**libc::_NSGetArgv()).cast(),
            _ => program_invocation_name,
        };
        if old.iter().enumerate().all(|(index, byte)| start.add(index).read() == *byte) {
            start.copy_from_nonoverlapping(new.as_ptr(), new.len());
        }
    }
}

/// The name by which a process was started: its `argv[0]`.
pub fn first_argument(pid: i32) -> Option<OsString> {
    if crate::portable::is_selected() {
        return snapshot::detail(pid, |process| process.cmd().first().cloned());
    }
    let line = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    Some(OsString::from_vec(line.into_iter().take_while(|byte| *byte != 0).collect()))
}

/// The file that a process runs.
pub fn executable(pid: i32) -> Option<PathBuf> {
    if crate::portable::is_selected() {
        return snapshot::detail(pid, |process| Some(process.exe()?.to_owned()));
    }
    fs::read_link(format!("/proc/{pid}/exe")).ok()
}

/// Opens the executable of this process. On Linux, this works even if the file at its path has been
/// replaced.
pub fn open_own_program() -> io::Result<std::fs::File> {
    if crate::portable::is_selected() {
        return fs::File::open(env::current_exe()?);
    }
    std::fs::File::open("/proc/self/exe")
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn the_programs_of_this_system_are_binaries() {
        for path in [env::current_exe().unwrap(), "/bin/sh".into()] {
            let mut start = [0; 4];
            fs::File::open(path).unwrap().read_exact(&mut start).unwrap();
            assert!(is_binary(start));
        }
        assert!(!is_binary(*b"echo"));
    }
}
