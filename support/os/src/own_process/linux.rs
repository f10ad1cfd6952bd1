//! Reads the figures of this process from `/proc`. The formats are documented in proc(5).
//!
//! The parsers return `None` for invalid input.

use std::io;

use super::Figures;
use crate::kernel_file;

/// The relevant values of `/proc/self/stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stat {
    user_ticks: u64,
    system_ticks: u64,
    threads: u64,
    /// The start time of the process, in clock ticks since the system booted.
    start_ticks: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

pub(super) fn start_seconds() -> io::Result<Option<f64>> {
    let since_boot = seconds(own_stat()?.start_ticks);
    Ok(crate::host::boot_seconds().map(|boot| boot as f64 + since_boot))
}

pub(super) fn figures() -> Figures {
    let stat = own_stat().ok();
    Figures {
        processor_seconds: stat.map(|stat| seconds(stat.user_ticks + stat.system_ticks)),
        open_files: open_fds().ok(),
        virtual_bytes: stat.map(|stat| stat.virtual_bytes),
        resident_bytes: stat.map(|stat| stat.resident_pages * rustix::param::page_size() as u64),
        threads: stat.map(|stat| stat.threads),
        ..Figures::default()
    }
}

fn seconds(ticks: u64) -> f64 {
    ticks as f64 / rustix::param::clock_ticks_per_second() as f64
}

fn own_stat() -> io::Result<Stat> {
    let failed =
        |error: io::Error| io::Error::new(error.kind(), format!("/proc/self/stat: {error}"));
    let text = kernel_file::read("/proc/self/stat").map_err(failed)?;
    stat(&text).ok_or_else(|| failed(io::ErrorKind::InvalidData.into()))
}

/// Parses `/proc/self/stat`.
///
/// The second field is the program name in parentheses, which may itself contain blanks and
/// parentheses.
fn stat(text: &str) -> Option<Stat> {
    let (_, fields) = text.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_ascii_whitespace().collect();
    // The field numbers are those of proc(5), which counts from 1; `fields` begins with the third.
    let field = |number: usize| fields.get(number - 3)?.parse().ok();
    Some(Stat {
        user_ticks: field(14)?,
        system_ticks: field(15)?,
        threads: field(20)?,
        start_ticks: field(22)?,
        virtual_bytes: field(23)?,
        resident_pages: field(24)?,
    })
}

/// Counts the open file descriptors.
fn open_fds() -> io::Result<u64> {
    // Since Linux 6.2 the size is the number of descriptors; earlier it is 0.
    let count = std::fs::metadata("/proc/self/fd")?.len();
    if count > 0 {
        return Ok(count);
    }
    let listed = std::fs::read_dir("/proc/self/fd")?.count() as u64;
    // One of the descriptors belongs to the directory listing itself.
    Ok(listed.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_stat_is_read_behind_the_last_bracket() {
        let text = "26231 (a) (b) 1 2) S 5392 7446 5392 34835 7446 4218880 32533 309516 26 82 \
                    1677 44 158 99 20 0 3 0 82375 56274944 1981 18446744073709551615 4194304 \
                    6294284 140736914091744 0\n";
        let expected = Stat {
            user_ticks: 1677,
            system_ticks: 44,
            threads: 3,
            start_ticks: 82375,
            virtual_bytes: 56_274_944,
            resident_pages: 1981,
        };
        assert_eq!(stat(text), Some(expected));
        assert_eq!(stat("26231 (vim) S 5392 7446"), None);
        assert_eq!(stat(""), None);
        assert_eq!(stat(&text.replace("1677", "-1")), None);
    }

    proptest! {
        #[test]
        fn no_text_is_too_odd(text in "[0-9a-z() .\\n-]{0,80}|.{0,40}") {
            let _ = stat(&text);
        }
    }
}
