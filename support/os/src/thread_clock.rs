//! The processor time of one thread, which other threads can read. Only Linux is asked for it.
#![allow(unsafe_code, reason = "the standard library has no clocks for threads")]

use std::time::Duration;

/// The clock of a thread of this process.
#[derive(Clone, Copy, Debug)]
pub struct ThreadClock(i32);

impl ThreadClock {
    /// The clock of the calling thread; `None` if the system has none.
    pub fn of_this_thread() -> Option<Self> {
        #[cfg(all(target_os = "linux", not(miri)))]
        if !crate::portable::is_selected() {
            let mut id = 0;
            // SAFETY: the calling thread is alive, and the call only writes `id`.
            let error = unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut id) };
            return (error == 0).then_some(Self(id));
        }
        None
    }

    /// How long the thread has run; `None` once it has ended. It takes one system call.
    pub fn read(self) -> Option<Duration> {
        cfg_select! {
            all(target_os = "linux", not(miri)) => {
                // SAFETY: zeroes are a valid time.
                let mut time: libc::timespec = unsafe { std::mem::zeroed() };
                // SAFETY: the kernel checks the ID, and only writes `time`.
                let is_read = unsafe { libc::clock_gettime(self.0, &raw mut time) } == 0;
                is_read.then(|| Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
            }
            _ => {
                _ = self.0;
                None
            }
        }
    }
}

#[cfg(all(test, target_os = "linux", not(miri)))]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn the_clock_of_another_thread_stands_while_that_thread_sleeps() {
        let ((clocks, clock), (wake, woken)) = (channel(), channel());
        let thread = std::thread::spawn(move || {
            clocks.send(ThreadClock::of_this_thread()).unwrap();
            woken.iter().for_each(|()| {});
        });
        let Some(clock) = clock.recv().unwrap() else { return };
        let stands = || {
            let before = clock.read().unwrap();
            (0..100).for_each(|_| std::thread::yield_now());
            clock.read() == Some(before)
        };
        while !stands() {}
        let before = clock.read();
        wake.send(()).unwrap();
        while clock.read() == before {
            std::thread::yield_now();
        }
        drop(wake);
        thread.join().unwrap();
    }
}
