//! The compressed size per point, for typical series. The results are deterministic, so they can be
//! tested.
#![allow(clippy::print_stdout, reason = "figures are for whoever runs this")]

use tripod_history::codec::{decode_column, encode_column};

mod gorilla;

/// Deterministic random numbers (xorshift64).
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, limit: u64) -> f64 {
        (self.next() % limit) as f64
    }

    /// From 0 to 1.
    fn unit(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

/// Returns the next value, given the previous one.
type Shape = fn(&mut Random, f64) -> f64;

const SHAPES: [(&str, Shape); 7] = [
    ("busy counter", |random, before| before + 900.0 + random.below(200)),
    ("sparse counter", |random, before| before + f64::from(u8::from(random.below(60) == 0.0))),
    ("constant gauge", |_, _| 5.0),
    ("bytes gauge", |random, before| match random.next() % 3 {
        0 => before + (random.below(64) - 32.0) * 4096.0,
        _ => before,
    }),
    ("random float gauge", |random, _| random.unit()),
    ("2-decimal gauge", |random, _| random.below(10_000) / 100.0),
    ("histogram sum", |random, before| (0..10).fold(before, |sum, _| sum + random.unit() / 10.0)),
];

fn series(random: &mut Random, shape: Shape, ticks: usize) -> Vec<f64> {
    let mut value = 0.0;
    let step = |_| {
        value = shape(random, value);
        value
    };
    (0..ticks).map(step).collect()
}

/// The times of ticks in milliseconds, each late by up to `jitter_ms`, as with a real timer.
fn times(random: &mut Random, ticks: usize, jitter_ms: u64) -> Vec<i64> {
    (0..ticks as i64).map(|tick| tick * 1000 + random.below(jitter_ms + 1) as i64).collect()
}

/// The bytes per point of ours and of Gorilla. Our columns share the times, which are omitted here:
/// with 10,000 series they take less than a thousandth of a byte per point.
fn measure(random: &mut Random, shape: Shape, times: &[i64]) -> (f64, f64) {
    let mut ours = 0;
    let mut gorillas = 0;
    for _ in 0..20 {
        let values = series(random, shape, times.len());
        let bytes = encode_column(&values);
        assert_eq!(decode_column(&bytes, times.len()).expect("own bytes"), values);
        // Each column also has a length, a checksum and a byte for its presence.
        ours += bytes.len() as u64 * 8 + 7 * 8;
        let points: Vec<_> = times.iter().copied().zip(values).collect();
        gorillas += gorilla::bits(&points);
    }
    let per_point = |bits: u64| bits as f64 / 8.0 / 20.0 / times.len() as f64;
    (per_point(ours), per_point(gorillas))
}

/// Checks the busy counter, and returns our total size for all shapes relative to Gorilla's.
fn ratio(ticks: usize, jitter_ms: u64) -> f64 {
    let mut random = Random(20_261_124);
    let times = times(&mut random, ticks, jitter_ms);
    let mut ours = 0.0;
    let mut gorillas = 0.0;
    for (name, shape) in SHAPES {
        let (our, gorilla) = measure(&mut random, shape, &times);
        println!("{ticks} points, {name}: {our:.2} bytes a point, Gorilla {gorilla:.2}");
        assert!(name != "busy counter" || our <= 2.0, "{our}");
        ours += our;
        gorillas += gorilla;
    }
    println!("{ticks} points, {jitter_ms} ms jitter, all: {:.3} of Gorilla", ours / gorillas);
    ours / gorillas
}

#[test]
fn a_busy_counter_takes_two_bytes_a_point_and_a_mix_six_tenths_of_gorilla() {
    for ticks in [240, 480, 900] {
        assert!(ratio(ticks, 3) <= 0.6);
    }
    // Times at exact intervals cost Gorilla almost nothing. And random floats and their sums, which
    // are hardly compressible, make up three quarters of our size.
    assert!(ratio(480, 0) <= 0.61);
}
