//! One figure for the machine tells whether commands have to be measured.
//!
//! Measuring a command takes several system calls for each of its processes. But no command can
//! grow unless the memory of all programs on the machine grows too. So the commands' last known
//! sizes are subtracted from that figure. While the rest stays level, the known sizes are still
//! right.
//!
//! For example, the machine's programs have 5,000 MiB when the commands are measured at 1,200 MiB,
//! so the rest is 3,800 MiB. If a later look finds a rest of 3,810 MiB, nothing is measured. At
//! 4,100 MiB, all commands are. Another program that grows or shrinks has the same effect, which
//! costs only time.

/// The memory of the machine's programs, and how much of it the commands were last known to use.
#[derive(Debug, Clone, Copy)]
pub struct GaugeReading {
    pub machine_bytes: u64,
    pub own_bytes: u64,
}

#[derive(Debug, Default)]
pub struct Gauge {
    /// The reading from the last time that all commands were measured.
    baseline: Option<GaugeReading>,
    /// Whether the machine's figure has ever changed. A sandbox may show a constant.
    is_live: bool,
}

impl GaugeReading {
    fn rest_bytes(self) -> i128 {
        i128::from(self.machine_bytes) - i128::from(self.own_bytes)
    }
}

impl Gauge {
    /// Whether the known sizes are off by at most `tolerance_bytes`. That is `None` if something
    /// needs close attention.
    pub fn is_level(
        &mut self,
        reading: Option<GaugeReading>,
        tolerance_bytes: Option<u64>,
    ) -> bool {
        reading.zip(self.baseline).is_some_and(|(new, old)| {
            self.is_live |= new.machine_bytes != old.machine_bytes;
            let change_bytes = new.rest_bytes().abs_diff(old.rest_bytes());
            self.is_live && tolerance_bytes.is_some_and(|bytes| change_bytes <= bytes.into())
        })
    }

    /// Records that all commands were measured. The machine's figure has to be from before the
    /// first measurement, so that growth in the meantime shows in the next reading.
    pub fn set_baseline(&mut self, reading: GaugeReading) {
        self.baseline = Some(reading);
    }
}
