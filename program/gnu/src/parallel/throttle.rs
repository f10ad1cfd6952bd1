//! `--load`, `--memfree` and `--noswap` of `tripod parallel`: hold the next command back while the
//! machine is busy.

use std::time::Duration;

use tripod_os::{capacity, load};
use tripod_text::console::say;

use super::error::ParallelError;
use super::notation::{jobs, size};
use crate::getopt::GivenOptions;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct LoadThrottle {
    busy_max: Option<f64>,
    free_bytes_min: Option<f64>,
    /// With `--noswap`, the pages swapped in and out at the last check.
    swapped: Option<[u64; 2]>,
    has_warned: bool,
}

impl LoadThrottle {
    /// `None` if nothing holds commands back.
    pub(super) fn from_options(given: &GivenOptions) -> Result<Option<Self>, ParallelError> {
        let busy_max =
            |text: &str| jobs(text, capacity::processors().get()).map(|n| n as f64).or(size(text));
        let [free, suspend] =
            ["memfree", "memsuspend"].map(|name| given.read(name, "a size such as 1G", size));
        let throttle = Self {
            busy_max: given.read("load", "a number, or a share such as 80%", busy_max)?,
            free_bytes_min: free?.or(suspend?),
            swapped: given.has("noswap").then(load::swapped_pages),
            has_warned: false,
        };
        let is_wanted =
            throttle.busy_max.or(throttle.free_bytes_min).is_some() || throttle.swapped.is_some();
        Ok(is_wanted.then_some(throttle))
    }

    pub(super) fn wait(&mut self) {
        for polls in 0.. {
            let Some(option) = self.obstacle() else { return };
            if polls == 50 && !std::mem::replace(&mut self.has_warned, true) {
                say(format_args!("the next command waits because of {option}"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn obstacle(&mut self) -> Option<&'static str> {
        let free_bytes =
            || capacity::available_memory_bytes().map_or(f64::MAX, |bytes| bytes as f64);
        // Subtract this thread, which is one of the busy threads.
        let busy = || load::busy_threads() as f64 - 1.0;
        let swaps = self.swapped.as_mut().is_some_and(|last| {
            let [pages_in, pages_out] = std::mem::replace(last, load::swapped_pages());
            last[0] > pages_in && last[1] > pages_out
        });
        if swaps {
            Some("--noswap")
        } else if self.free_bytes_min.is_some_and(|min| free_bytes() < min) {
            Some("--memfree")
        } else {
            self.busy_max.is_some_and(|max| busy() >= max.max(0.01)).then_some("--load")
        }
    }
}
