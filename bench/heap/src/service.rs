//! Loads the [server](crate::server) in a control group that has a fifth of the memory that the
//! load wants.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use crate::group::Group;
use crate::series::{Series, until_decided};
use crate::target::Target;
use crate::{Result, orders};

const CLIENTS: usize = 256;
const REQUESTS: usize = 512;
const TRIES: usize = 5;
/// The sizes of the uploads in KiB, and how many of a hundred have each.
const UPLOADS: [(usize, usize); 4] = [(4, 45), (64, 30), (512, 20), (4096, 5)];

struct Lab {
    group: Group,
    /// Requests, each with its answer.
    uploads: Vec<(Vec<u8>, String)>,
}

/// The requests per second and the peak in MiB; `None` if the kernel has killed the server.
pub type Outcome = Option<(f64, f64)>;

pub fn compare(inner: usize, rounds: u32) -> Result<()> {
    Lab {
        group: Group::new(inner)?,
        uploads: UPLOADS.iter().map(|(kib, _)| upload(kib << 10)).collect(),
    }
    .compare(rounds)
}

fn upload(bytes: usize) -> (Vec<u8>, String) {
    let body = orders(bytes);
    let head = format!(
        "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    ((head + &body).into_bytes(), format!("\r\n{}", body.matches("\"id\"").count()))
}

/// Compares the rounds that both have survived, which favours a rival that is sometimes killed.
pub fn target(name: &str, tripod: &[Outcome], rival: &[Outcome]) -> Option<Target> {
    let both = tripod.iter().zip(rival).filter_map(|(own, other)| own.zip(*other));
    let ratios = Vec::from_iter(both.map(|(own, other)| own.0 / other.0));
    (!ratios.is_empty()).then(|| Target::at_least(name.to_owned(), Series::new(ratios), 1.0))
}

impl Lab {
    fn compare(&self, rounds: u32) -> Result<()> {
        let wanted = (0..3)
            .map(|_| Ok(self.run("none", 0)?.ok_or("the load does not fit into the machine")?.1));
        let budget_mib =
            self.group.limit_for(Series::new(wanted.collect::<Result<Vec<_>>>()?).median())?;
        self.run("none", 0)?;
        let competitors = [
            ("weighted", self.largest("weighted", 5120)?),
            ("tripod", budget_mib),
            ("weighted-32-workers", self.largest("weighted-32-workers", 2560)?),
            ("tripod-32-workers", budget_mib),
        ];
        let measure = |index: usize| self.run(competitors[index].0, competitors[index].1);
        let judge = |taken: &[Vec<Outcome>]| {
            let targets = [
                target("requests/s, tripod / weighted", &taken[1], &taken[0]),
                target("requests/s with 32 workers, tripod / weighted", &taken[3], &taken[2]),
            ];
            targets.into_iter().flatten().collect()
        };
        let (taken, targets) = until_decided(competitors.len(), rounds, measure, judge)?;
        for target in targets {
            println!("{}", target.cells().join("  "));
        }
        for ((limit, number), outcomes) in competitors.into_iter().zip(taken) {
            let (rates, peaks): (Vec<_>, Vec<_>) = outcomes.iter().flatten().copied().unzip();
            let killed = outcomes.len() - rates.len();
            println!("{limit} {number}: killed in {killed} of {}", outcomes.len());
            if !rates.is_empty() {
                let rate = Series::new(rates).median();
                let peak = Series::new(peaks).max();
                println!("{limit} {number}: a median of {rate:.0} requests/s, peak {peak:.0} MiB");
            }
            if limit.starts_with("tripod") && killed > 0 {
                return Err("the kernel has killed the server with Tripod".into());
            }
        }
        Ok(())
    }

    fn largest(&self, limit: &str, guess: u32) -> Result<u32> {
        largest_surviving(guess, |number| Ok(self.run(limit, number)?.is_some()))
    }

    fn run(&self, limit: &str, number: u32) -> Result<Outcome> {
        let server = self.group.start(limit, number)?;
        let address = server.address.to_string();
        let next = AtomicUsize::new(0);
        let begun = Instant::now();
        let loaded: Result<()> = std::thread::scope(|threads| {
            let clients = Vec::from_iter(
                (0..CLIENTS).map(|_| threads.spawn(|| self.client(&address, &next))),
            );
            clients
                .into_iter()
                .try_for_each(|client| client.join().map_err(|_| "a client has panicked")?)
        });
        let outcome =
            server.peak_mib().map(|peak| (REQUESTS as f64 / begun.elapsed().as_secs_f64(), peak));

        match outcome {
            Some((rate, peak)) => loaded.map(|()| {
                println!("  {limit} {number}: {rate:.0} requests/s, peak {peak:.0} MiB")
            })?,
            None => println!("  {limit} {number}: killed"),
        }
        Ok(outcome)
    }

    fn client(&self, address: &str, next: &AtomicUsize) -> Result<()> {
        while let number @ ..REQUESTS = next.fetch_add(1, Ordering::Relaxed) {
            // The same irregular order in every run.
            let percent = ((number as u64)
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                .swap_bytes()
                .wrapping_mul(0xbf58_476d_1ce4_e5b9)
                >> 32)
                % 100;
            let mut sizes = UPLOADS
                .iter()
                .zip(&self.uploads)
                .flat_map(|((_, count), upload)| std::iter::repeat_n(upload, *count));
            let (request, expected) =
                sizes.nth(percent as usize).ok_or("the shares are less than a hundred")?;
            let answer = ask(address, request)?;
            if !answer.starts_with("HTTP/1.1 200") || !answer.ends_with(expected) {
                return Err(format!("a wrong answer: {answer}").into());
            }
        }
        Ok(())
    }
}

/// Repeats a refused request, so that only good answers count.
fn ask(address: &str, request: &[u8]) -> Result<String> {
    for _ in 0..TRIES {
        let mut stream = TcpStream::connect(address)?;
        let mut answer = String::new();
        // A server that refuses need not read the body.
        let exchanged = stream.write_all(request).and_then(|()| stream.read_to_string(&mut answer));
        if exchanged.is_ok() && !answer.starts_with("HTTP/1.1 503") {
            return Ok(answer);
        }
    }
    Err("a request is refused each time".into())
}

/// Searches from `guess`, in steps of about a quarter. Returns 1 if no limit survives.
pub fn largest_surviving(guess: u32, survives: impl Fn(u32) -> Result<bool>) -> Result<u32> {
    let step = |number: u32| (number / 4).max(1);
    let mut number = guess;
    while survives(number + step(number))? {
        number += step(number);
    }
    while (2..=guess).contains(&number) && !survives(number)? {
        number -= step(number);
    }
    Ok(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rival_gets_a_limit_that_survives_also_below_the_guess() {
        for (most, found) in [(0, 1), (1, 1), (3, 3), (4, 4), (5, 5), (11, 10)] {
            assert_eq!(largest_surviving(4, |number| Ok(number <= most)).unwrap(), found);
        }
    }
}
