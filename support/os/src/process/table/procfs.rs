//! Reads a process from /proc.

use std::cell::RefCell;
use std::fs;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::{Footprint, Proportion, Stat, Usage, hash_of_name, is_own_namespace, marks};
use crate::kernel_file;
use crate::process::{is_shortage, own_id};

// Flags of a process, from the kernel's `sched.h`.
const PF_EXITING: u64 = 0x4;
const PF_FORKNOEXEC: u64 = 0x40;

/// Whether two processes have one address space, as from `vfork` until the child executes a
/// program. Both then report all of it as their own.
pub(super) fn have_same_memory(parent: i32, child: i32) -> bool {
    compare_memory(parent, child).unwrap_or_else(|| {
        // A real fork begins without the pages of its program and libraries, and loads only those
        // that it uses.
        let [of_parent, of_child] = [parent, child].map(|pid| {
            let status = kernel_file::read(format!("/proc/{pid}/status")).ok()?;
            kernel_file::kibibytes(&status, "RssFile:").filter(|bytes| *bytes > 0)
        });
        of_parent.is_some() && of_parent == of_child
    })
}

/// `None` if the kernel lacks the call, or refuses it, as in a container of Docker.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "kcmp is not offered by a safe crate")]
fn compare_memory(one: i32, other: i32) -> Option<bool> {
    const KCMP_VM: libc::c_long = 1;
    let [one, other, unused] = [one, other, 0].map(libc::c_long::from);
    // SAFETY: with this type of comparison, the call takes and returns numbers.
    let order = unsafe { libc::syscall(libc::SYS_kcmp, one, other, KCMP_VM, unused, unused) };
    (order >= 0).then_some(order == 0)
}

#[cfg(not(target_os = "linux"))]
fn compare_memory(_: i32, _: i32) -> Option<bool> {
    None
}

/// Whether `pid` is a fork under gVisor, which does not mark forks. An exec gives a process new,
/// random addresses.
pub(super) fn is_unmarked_fork(pid: i32, stat: Stat) -> bool {
    let addresses =
        |pid: i32| fs::read(format!("/proc/{pid}/auxv")).ok().filter(|it| it.len() > 16);
    crate::host::is_gvisor()
        && addresses(pid).is_some_and(|own| Some(own) == addresses(stat.parent))
}

/// What a sleeping thread waits for.
#[derive(PartialEq, Eq)]
pub(super) enum Sleep {
    Lock,
    StopOfChild,
    Write,
    Timer,
}

/// What the first thread of `pid` waits for (proc_pid_syscall(5)).
#[cfg(target_os = "linux")]
pub(super) fn sleep_of(pid: i32) -> Option<Sleep> {
    let call = kernel_file::read(format!("/proc/{pid}/syscall")).ok()?;
    let mut words = call.split(' ');
    let number = words.next()?.parse().ok()?;
    let mut by_options = |position| {
        let options = u64::from_str_radix(words.nth(position)?.strip_prefix("0x")?, 16).ok()?;
        (options & libc::WUNTRACED as u64 != 0).then_some(Sleep::StopOfChild)
    };
    match number {
        // A process that sleeps in `fcntl` waits for a lock, since no other use of that call
        // sleeps.
        libc::SYS_flock | libc::SYS_fcntl => Some(Sleep::Lock),
        libc::SYS_write | libc::SYS_writev => Some(Sleep::Write),
        libc::SYS_nanosleep | libc::SYS_clock_nanosleep => Some(Sleep::Timer),
        libc::SYS_wait4 => by_options(2),
        libc::SYS_waitid => by_options(3),
        _ => None,
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn sleep_of(_: i32) -> Option<Sleep> {
    None
}

pub(super) fn append_children(pid: i32, threads: u64, children: &mut Vec<i32>) -> io::Result<()> {
    if threads == 1 {
        return append_children_of_thread(pid, &pid.to_string(), children);
    }
    let Some(entries) = unless_shortage(fs::read_dir(format!("/proc/{pid}/task")))? else {
        return Ok(());
    };
    for entry in entries.flatten() {
        if let Some(thread) = entry.file_name().to_str() {
            append_children_of_thread(pid, thread, children)?;
        }
    }
    Ok(())
}

pub(super) fn append_children_of_thread(
    pid: i32,
    thread: &str,
    children: &mut Vec<i32>,
) -> io::Result<()> {
    let list = unless_shortage(kernel_file::read(format!("/proc/{pid}/task/{thread}/children")))?;
    let list = list.unwrap_or_default();
    children.extend(list.split_ascii_whitespace().filter_map(|id| id.parse::<i32>().ok()));
    Ok(())
}

/// Whether the first thread of this process has children. The file in /proc stays open, since this
/// is called after every command.
pub(super) fn main_thread_has_children() -> io::Result<bool> {
    thread_local! {
        /// One for each thread, because the monitor's thread has its own table of descriptors.
        static LIST: RefCell<Option<(i32, File)>> = const { RefCell::new(None) };
    }
    let pid = crate::process::own_id();
    LIST.with_borrow_mut(|list| {
        if list.as_ref().is_none_or(|(of, _)| *of != pid) {
            let opened = unless_shortage(File::open(format!("/proc/{pid}/task/{pid}/children")))?;
            *list = opened.map(|file| (pid, file));
        }
        list.as_ref().map_or(Ok(false), |(_, file)| Ok(file.read_at(&mut [0], 0)? > 0))
    })
}

/// The result of a read in /proc; `None` if the process or the file is gone, or access is denied
/// for good.
///
/// # Errors
/// If the system lacks a resource, which says nothing about the process.
pub(super) fn unless_shortage<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if is_shortage(&error) => Err(error),
        read => Ok(read.ok()),
    }
}

pub(super) fn read_stat(pid: i32) -> io::Result<Option<Stat>> {
    if !is_own_namespace() {
        return Ok(None);
    }
    let mut line = [0; 1024];
    let read = fs::File::open(format!("/proc/{pid}/stat")).and_then(|mut f| f.read(&mut line));
    let stat = unless_shortage(read)?.and_then(|len| parse_stat(&line[..len]));
    // An orphan that this process could not adopt is shown as its child all the same.
    let is_own = |stat: &Stat| stat.parent == 1 && pid != own_id() && marks::is_marked_orphan(pid);
    Ok(stat.map(|stat| if is_own(&stat) { Stat { parent: own_id(), ..stat } } else { stat }))
}

pub(super) fn read_start_tick(pid: i32) -> Option<u64> {
    stat_fields(&fs::read(format!("/proc/{pid}/stat")).ok()?)?.nth(22 - 3)?.parse().ok()
}

/// The fields of proc_pid_stat(5), from the third on. The name in parentheses may hold anything, so
/// they are counted from the last closing one.
fn stat_fields(line: &[u8]) -> Option<impl Iterator<Item = &str>> {
    let name_end = line.iter().rposition(|byte| *byte == b')')?;
    Some(std::str::from_utf8(&line[name_end + 1..]).ok()?.split_ascii_whitespace())
}

fn parse_stat(line: &[u8]) -> Option<Stat> {
    let mut fields = stat_fields(line)?;
    let state = fields.next()?;
    let parent = fields.next()?.parse().ok()?;
    let flags: u64 = fields.nth(4)?.parse().ok()?;
    let number = |field: &str| field.parse::<u64>().ok();
    // Each count of faults is followed by that of the reaped children.
    let faults = fields.by_ref().take(4).step_by(2).filter_map(number).sum();
    let ticks: u64 = fields.by_ref().take(4).filter_map(number).sum();
    let threads = fields.nth(2)?.parse().ok()?;
    let [mapped_bytes, resident_pages] =
        [fields.nth(2), fields.next()].map(|field| field.and_then(number).unwrap_or(0));
    // gVisor counts no faults, and a process whose first thread has ended shows no pages.
    let footprint = (faults > 0 && resident_pages > 0).then_some(Footprint {
        faults,
        mapped_bytes,
        resident_pages,
    });
    // A process whose first thread has ended looks like a zombie while its other threads run.
    let is_zombie = matches!(state, "Z" | "X") && threads <= 1;
    let is_stopped = state == "T";
    let is_busy = matches!(state, "R" | "D");
    Some(Stat {
        name_hash: hash_of_name(line.rsplitn(2, |byte| *byte == b')').last()?),
        parent,
        is_zombie,
        is_exiting: flags & PF_EXITING != 0,
        is_stopped,
        is_busy,
        processor_time: Duration::from_millis(
            ticks * 1000 / rustix::param::clock_ticks_per_second(),
        ),
        threads,
        is_fork: flags & PF_FORKNOEXEC != 0,
        footprint,
    })
}

/// The environment of `pid`, which is empty if it is hidden; `None` in the middle of an exec.
pub(super) fn read_environment(pid: i32) -> Option<Vec<u8>> {
    let process = PathBuf::from(format!("/proc/{pid}"));
    match read_at_once(&process.join("environ")) {
        Ok(environment) if !environment.is_empty() => return Some(environment),
        Ok(_) if fs::read(process.join("stat")).is_ok_and(|line| expects_environment(&line)) => {
            return None;
        }
        _ => {}
    }
    let mut of_other_thread = None;
    if matches!(read_stat(pid), Ok(Some(Stat { is_exiting: true, threads: 2.., .. }))) {
        let threads = fs::read_dir(process.join("task")).into_iter().flatten().flatten();
        let mut all = threads.flat_map(|thread| read_at_once(&thread.path().join("environ")));
        of_other_thread = all.find(|environment| !environment.is_empty());
    }
    Some(of_other_thread.unwrap_or_default())
}

/// Reads an environment in one call, since an exec between two calls would cut it short.
fn read_at_once(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    let mut bytes = vec![0; 16 << 10];
    loop {
        let len = file.read_at(&mut bytes, 0)?;
        if len < bytes.len() {
            bytes.truncate(len);
            return Ok(bytes);
        }
        bytes.resize(4 * len, 0);
    }
}

/// Whether an empty environment was read only because of an exec: by this line of proc_pid_stat(5),
/// the process is still loading its program, or has an environment by now.
fn expects_environment(line: &[u8]) -> bool {
    let [size, code_start, environment_start, environment_end] =
        [23, 26, 50, 51].map(|number| stat_fields(line)?.nth(number - 3));
    size != Some("0") && (code_start == Some("0") || environment_start != environment_end)
}

pub(super) fn read_usage(pid: i32, stat: Stat) -> io::Result<Usage> {
    let read = |file: PathBuf| {
        Ok::<_, io::Error>(
            unless_shortage(kernel_file::read(file))?.as_deref().and_then(parse_usage),
        )
    };
    let mut usage = read(format!("/proc/{pid}/status").into())?;
    if usage.is_none() && stat.threads > 1 {
        // The first thread has ended, and only the others still show the memory.
        let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
        usage = threads
            .filter_map(|thread| read(thread.path().join("status")).transpose())
            .next()
            .transpose()?;
    }
    Ok(usage.unwrap_or_default())
}

/// Parses proc_pid_status(5); `None` for a process without memory.
fn parse_usage(status: &str) -> Option<Usage> {
    let rows = kernel_file::Rows::of(status);
    let field = |key| rows.kibibytes(key);
    // gVisor and Linux before 4.5 report only the sum.
    let anonymous_bytes = field("RssAnon:").or_else(|| field("VmRSS:"))?;
    let [shared_memory_bytes, swap_bytes, huge_bytes, file_bytes] =
        ["RssShmem:", "VmSwap:", "HugetlbPages:", "RssFile:"].map(|key| field(key).unwrap_or(0));
    let needed_bytes = anonymous_bytes + shared_memory_bytes + swap_bytes + huge_bytes;
    let includes_files = field("RssAnon:").is_none();
    let tracer = rows.value("TracerPid:").and_then(|id| id.parse().ok()).unwrap_or(0);
    Some(Usage { needed_bytes, shared_memory_bytes, file_bytes, includes_files, tracer })
}

/// `shared_memory_bytes` is the shared memory of `pid` without named files.
pub(super) fn read_proportion(pid: i32, shared_memory_bytes: u64) -> Option<Proportion> {
    let status = kernel_file::read(format!("/proc/{pid}/status")).ok()?;
    let with_files_bytes = kernel_file::kibibytes(&status, "RssShmem:")?;
    let rollup = kernel_file::read(format!("/proc/{pid}/smaps_rollup")).ok()?;
    parse_proportion(&rollup, shared_memory_bytes as f64 / with_files_bytes.max(1) as f64)
}

/// Of the process's shared memory, the fraction `unnamed` is in no named file.
fn parse_proportion(rollup: &str, unnamed: f64) -> Option<Proportion> {
    let rows = kernel_file::Rows::of(rollup);
    let field = |key| rows.kibibytes(key);
    let others = |whole, part| Some(field(whole)?.saturating_sub(field(part)?));
    // Linux before 5.3 divides only the sum of all pages.
    let resident_bytes = others("Anonymous:", "Pss_Anon:").or_else(|| others("Rss:", "Pss:"))?;
    Some(Proportion::Counted {
        others_anonymous_bytes: resident_bytes + others("Swap:", "SwapPss:").unwrap_or(0),
        own_shared_memory_bytes: (field("Pss_Shmem:").unwrap_or(0) as f64 * unnamed.min(1.0))
            as u64,
        unshared_bytes: field("Private_Dirty:").unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_spaces_and_parentheses_does_not_shift_the_fields() {
        let line =
            b"42 (a) b ) R (x) S 7 42 42 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 3 0 99 1000 555 18";
        let stat = parse_stat(line).expect("a good line");
        let is_zombie = false;
        let is_stopped = false;
        let is_busy = false;
        assert_eq!(
            stat,
            Stat {
                name_hash: hash_of_name(b"42 (a) b ) R (x"),
                parent: 7,
                is_zombie,
                is_exiting: false,
                is_stopped,
                is_busy,
                processor_time: Duration::from_millis(260),
                threads: 3,
                is_fork: false,
                footprint: Some(Footprint {
                    faults: 1 + 3,
                    mapped_bytes: 1000,
                    resident_pages: 555
                }),
            }
        );
        for (real, hidden) in [(" 1 2 3 4 ", " 0 0 0 0 "), (" 1000 555 ", " 0 0 ")] {
            let line = String::from_utf8_lossy(line).replace(real, hidden);
            assert_eq!(parse_stat(line.as_bytes()).expect("a good line").footprint, None);
        }
        let stopped = String::from_utf8_lossy(line).replace(" S ", " T ");
        assert!(parse_stat(stopped.as_bytes()).expect("a good line").is_stopped);
        let exiting = String::from_utf8_lossy(line).replace("4194560", "4194564");
        assert!(parse_stat(exiting.as_bytes()).expect("a good line").is_exiting);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn an_empty_environment_is_not_taken_for_an_exec() {
        use std::process::{Command, Stdio};
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", "echo; read line"]).env_clear();
        let mut child = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        assert_eq!(read_environment(child.id().cast_signed()), Some(Vec::new()));
        child.wait().unwrap();
    }

    #[test]
    fn a_truncated_line_is_refused() {
        assert_eq!(parse_stat(b"42 (sh) S 7 42"), None);
        assert_eq!(parse_stat(b""), None);
    }

    #[test]
    fn swap_and_shared_memory_count_and_mapped_files_do_not() {
        let rollup = "00400000-7fff [rollup]\nRss:  900 kB\nPss:   123 kB\nPss_Dirty: 5 kB\n";
        let counted = |anonymous_kib: u64, shared_kib: u64| {
            let (others_anonymous_bytes, own_shared_memory_bytes) =
                (anonymous_kib << 10, shared_kib << 10);
            Some(Proportion::Counted {
                others_anonymous_bytes,
                own_shared_memory_bytes,
                unshared_bytes: 0,
            })
        };
        assert_eq!(parse_proportion(rollup, 1.0), counted(777, 0), "before Linux 5.3");
        let parts =
            "Pss_Anon: 10 kB\nPss_Shmem: 2 kB\nAnonymous: 30 kB\nSwap: 80 kB\nSwapPss: 40 kB\n";
        assert_eq!(parse_proportion(&format!("{rollup}{parts}"), 0.5), counted(60, 1));
        assert_eq!(parse_proportion("Rss: 1 kB\n", 1.0), None);
        let status =
            "VmRSS:\t123 kB\nRssAnon:\t10 kB\nRssFile:\t111 kB\nRssShmem:\t2 kB\nVmSwap:\t40 kB\n";
        let usage = Usage {
            needed_bytes: 52 << 10,
            shared_memory_bytes: 2 << 10,
            file_bytes: 111 << 10,
            includes_files: false,
            tracer: 0,
        };
        assert_eq!((parse_usage(status), parse_usage("State:\tZ (zombie)\n")), (Some(usage), None));
    }

    #[test]
    fn a_lack_of_resources_does_not_mean_that_a_process_has_ended() {
        let read = |number| unless_shortage::<()>(Err(io::Error::from_raw_os_error(number)));
        for shortage in [libc::EMFILE, libc::ENFILE, libc::ENOMEM] {
            assert_eq!(
                read(shortage).expect_err("nothing is known").raw_os_error(),
                Some(shortage)
            );
        }
        for absence in [libc::ENOENT, libc::ESRCH, libc::EACCES] {
            assert_eq!(read(absence).expect("it is known"), None);
        }
    }
}
