//! Drives an encoder from snapshots.

use std::collections::HashMap;

use tripod_frames::{Encoder, FamilyInfo, Frame, Number};

use crate::samples::{self, Sample, SamplePart};
use crate::snapshot::{FamilySnapshot, SeriesSnapshot, Snapshot};
use crate::wire::unix_ms;

/// An [`Encoder`] for whole snapshots, which detects added, changed and removed series itself.
///
/// A histogram becomes the same series as in the text format. The buckets of an exponential
/// histogram are merged to powers of two.
///
/// # Examples
/// ```
/// use tripod_metrics::MetricsCollector;
/// use tripod_metrics::stream::{Decoder, Feed};
///
/// let metrics = MetricsCollector::new();
/// let started_unix_ms = 1_764_000_000_000;
/// let mut feed = Feed::new(started_unix_ms);
/// let frame = feed.tick(&metrics.snapshot()); // every second, one for all subscribers
/// let first = feed.key_frame(); // for a new subscriber
///
/// let mut decoder = Decoder::new();
/// decoder.apply(&first.bytes)?;
/// assert_eq!(decoder.series().count(), 1);
/// # Ok::<(), tripod_metrics::stream::DecodeError>(())
/// ```
#[derive(Debug)]
pub struct Feed {
    encoder: Encoder,
    known: HashMap<Box<[u8]>, Known>,
    round: u64,
    refused_count: u64,
    // Reused for their capacity.
    key: Vec<u8>,
    values: Vec<(u32, Number)>,
}

#[derive(Debug)]
struct Known {
    id: u32,
    /// The last tick that included the series.
    round: u64,
}

impl Feed {
    /// Creates a feed without series; `epoch` as for [`Encoder::new`].
    #[must_use]
    pub fn new(epoch: u64) -> Self {
        Self {
            encoder: Encoder::new(epoch),
            known: HashMap::new(),
            round: 0,
            refused_count: 0,
            key: Vec::new(),
            values: Vec::new(),
        }
    }

    /// Creates the frame that leads from the previous snapshot to this one.
    pub fn tick(&mut self, snapshot: &Snapshot) -> Frame {
        self.round += 1;
        self.values.clear();
        let mut seen = 0;
        for family in &snapshot.families {
            samples::for_each_of_family(family, |series, sample| {
                seen += usize::from(self.take_sample(family, series, sample));
            });
        }
        if seen < self.known.len() {
            self.known.retain(|_, known| {
                let is_there = known.round == self.round;
                if !is_there {
                    self.encoder.retire(known.id);
                }
                is_there
            });
        }
        self.encoder.tick(unix_ms(snapshot.time), &self.values)
    }

    /// Creates a frame with the whole state as of the last tick.
    #[must_use]
    pub fn key_frame(&self) -> Frame {
        self.encoder.key_frame()
    }

    /// The encoder, for inspection.
    #[must_use]
    pub fn encoder(&self) -> &Encoder {
        &self.encoder
    }

    /// How often a series was omitted from a tick because of a limit of the stream.
    #[must_use]
    pub fn refused_count(&self) -> u64 {
        self.refused_count
    }

    /// Records one number; returns false if a limit of the stream is exceeded.
    fn take_sample(
        &mut self,
        family: &FamilySnapshot,
        series: &SeriesSnapshot,
        Sample { part, number }: Sample,
    ) -> bool {
        let labels = series.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        self.key.clear();
        write_key(&mut self.key, &family.name, part, labels.clone());
        if let Some(known) = self.known.get_mut(&*self.key) {
            // A snapshot should not contain two equal series; if it does, the last one applies.
            let is_first = known.round != self.round;
            known.round = self.round;
            self.values.push((known.id, number));
            return is_first;
        }
        let name = format!("{}{}", family.name, part.suffix());
        let info = FamilyInfo {
            name: &name,
            help: &family.help,
            unit: family.unit.as_deref(),
            kind: family.kind,
        };
        let mut text = String::new();
        match self.encoder.add(info, labels.chain(part.label_text(&mut text)), number) {
            Ok(id) => {
                let known = Known { id, round: self.round };
                self.known.insert(self.key.as_slice().into(), known);
                true
            }
            Err(_) => {
                self.refused_count += 1;
                false
            }
        }
    }
}

/// Joins name and labels with their lengths, so that two keys are equal only if the name and all
/// labels are equal.
fn write_key<'a>(
    key: &mut Vec<u8>,
    name: &str,
    part: SamplePart,
    labels: impl Iterator<Item = (&'a str, &'a str)>,
) {
    key.extend_from_slice(&part.label().map_or(0, |(_, value)| value.to_bits()).to_le_bytes());
    let mut put_text = |text: &str| {
        key.extend_from_slice(&text.len().to_le_bytes());
        key.extend_from_slice(text.as_bytes());
    };
    put_text(name);
    put_text(part.suffix());
    for (name, value) in labels {
        put_text(name);
        put_text(value);
    }
}
