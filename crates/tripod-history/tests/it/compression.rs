//! The compressed size per point, for typical series. The results are deterministic, so they can be
//! tested.
#![allow(clippy::print_stdout, reason = "figures are for whoever runs this")]

use fastrand::Rng;
use tripod_history::codec::{decode_column, encode_column};

mod gorilla;

/// Returns the next value, given the previous one.
type Shape = fn(&mut Rng, f64) -> f64;

const SHAPES: [(&str, Shape); 7] = [
    ("busy counter", |random, before| before + 900.0 + random.u64(..200) as f64),
    ("sparse counter", |random, before| before + f64::from(u8::from(random.u64(..60) == 0))),
    ("constant gauge", |_, _| 5.0),
    ("bytes gauge", |random, before| match random.u64(..3) {
        0 => before + (random.u64(..64) as f64 - 32.0) * 4096.0,
        _ => before,
    }),
    ("random float gauge", |random, _| random.f64()),
    ("2-decimal gauge", |random, _| random.u64(..10_000) as f64 / 100.0),
    ("histogram sum", |random, before| (0..10).fold(before, |sum, _| sum + random.f64() / 10.0)),
];

fn series(random: &mut Rng, shape: Shape, ticks: usize) -> Vec<f64> {
    let mut value = 0.0;
    let step = |_| {
        value = shape(random, value);
        value
    };
    (0..ticks).map(step).collect()
}

/// The times of ticks in milliseconds, each late by up to `jitter_ms`, as with a real timer.
fn times(random: &mut Rng, ticks: usize, jitter_ms: u64) -> Vec<i64> {
    (0..ticks as i64).map(|tick| tick * 1000 + random.u64(..=jitter_ms) as i64).collect()
}

/// The bytes per point of ours and of Gorilla. Our columns share the times, which are omitted here:
/// with 10,000 series they take less than a thousandth of a byte per point.
fn measure(random: &mut Rng, shape: Shape, times: &[i64]) -> (f64, f64) {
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
    let mut random = Rng::with_seed(20_261_124);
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
