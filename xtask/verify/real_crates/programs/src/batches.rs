//! The batch jobs. Each prints one line for each input: its name and a digest of its result.

#[cfg(feature = "heavy")]
pub mod heavy;

use std::error::Error;
use std::io::Write;
use std::pin::pin;
use std::time::Duration;

use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use tokio::io::AsyncReadExt;
use tokio::process::Command;
use tripod::{BatchExt, Task, Tripod};

use crate::work::{digest, digest_of_rows, file_bytes, query_database, sorted_rows};
use crate::{Mode, Result};

/// An encoder of this level takes about 45 MiB from C's allocator, whatever the size of its input.
const ZSTD_LEVEL: i32 = 12;

/// The program of the README. Its results are the files that it writes.
pub async fn json(mode: Mode, paths: Vec<String>) -> Result<()> {
    with_input_bytes(mode, paths, |path| async {
        indent(path.clone()).await?;
        Ok(path + " written")
    })
    .await
}

async fn indent(path: String) -> std::io::Result<()> {
    let json: serde_json::Value = serde_json::from_slice(&tokio::fs::read(&path).await?)?;
    tokio::fs::write(path + ".txt", format!("{json:#}")).await
}

/// Computes inside an async item, with memory from C that is gone at the next `await`.
pub async fn zstd(mode: Mode, paths: Vec<String>) -> Result<()> {
    with_input_bytes(mode, paths, |path| async move {
        let log = tokio::fs::read(&path).await?;
        Ok(format!("{path} {}", digest(&zstd::encode_all(&log[..], ZSTD_LEVEL)?)))
    })
    .await
}

/// Holds memory from C across many an `await`, and has almost no heap.
pub async fn zstd_stream(mode: Mode, paths: Vec<String>) -> Result<()> {
    with_input_bytes(mode, paths, |path| async move {
        let mut log = tokio::fs::File::open(&path).await?;
        let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
        let mut chunk = vec![0; 64 << 10];
        while let bytes @ 1.. = log.read(&mut chunk).await? {
            encoder.write_all(&chunk[..bytes])?;
        }
        Ok(format!("{path} {}", digest(&encoder.finish()?)))
    })
    .await
}

/// Runs without `CountingAllocator`. The plain program spawns its items, so that they compute in
/// parallel too.
pub async fn csv(mode: Mode, paths: Vec<String>) -> Result<()> {
    let items = stream::iter(paths).map(sort_table);
    match mode {
        Mode::Plain(at_once) => print(items.map(tokio::spawn).buffer_unordered(at_once)).await,
        Mode::Tripod => print(items.buffer_within(Tripod::new()?.scheduler())).await,
    }
}

async fn sort_table(path: String) -> Result<String> {
    let rows = sorted_rows(&tokio::fs::read(&path).await?)?;
    query_database().await;
    Ok(format!("{path} {}", digest_of_rows(&rows)?))
}

/// Has large results, which must come in the order of the inputs. The first item is slow, so all
/// others could end before it.
pub async fn in_order(mode: Mode, paths: Vec<String>) -> Result<()> {
    let line = |(path, json): (String, Vec<u8>)| format!("{path} {}", digest(&json));
    let paths = stream::iter(paths).enumerate();
    match mode {
        Mode::Plain(at_once) => print_plain(paths.map(export).buffered(at_once).map_ok(line)).await,
        Mode::Tripod => {
            let tripod = Tripod::new()?;
            let tasks = paths.map(|(number, path)| {
                let bytes = file_bytes(&path);
                Task::new(export((number, path))).input_bytes(bytes)
            });
            let results = tasks.buffer_within(tripod.scheduler()).in_order();
            print(results.map_ok(|result| result.map(line))).await
        }
    }
}

/// Converts a CSV table into lines of JSON.
async fn export((number, path): (usize, String)) -> Result<(String, Vec<u8>)> {
    let table = tokio::fs::read(&path).await?;
    if number == 0 {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let mut json = Vec::new();
    for row in csv::Reader::from_reader(&table[..]).records() {
        serde_json::to_writer(&mut json, &Vec::from_iter(&row?))?;
        json.push(b'\n');
    }
    Ok((path, json))
}

/// Only waits. All its memory and work are those of child processes and their children.
pub async fn children(mode: Mode, paths: Vec<String>) -> Result<()> {
    without_sizes(mode, paths, |path| async move {
        let script = r#"sort --parallel=1 -t , -k 2 "$0" | cksum"#;
        let sorted =
            Command::new("bash").args(["-o", "pipefail", "-c", script, &path]).output().await?;
        if !sorted.status.success() {
            return Err(format!("{path}: {}", sorted.status).into());
        }
        Ok(format!("{path} {}", digest(&sorted.stdout)))
    })
    .await
}

/// The form of the README: an async task for each file, with the size of that file.
async fn with_input_bytes<F>(mode: Mode, paths: Vec<String>, work: fn(String) -> F) -> Result<()>
where
    F: Future<Output = Result<String>> + Send + 'static,
{
    let paths = stream::iter(paths);
    match mode {
        Mode::Plain(at_once) => print_plain(paths.map(work).buffer_unordered(at_once)).await,
        Mode::Tripod => {
            let tripod = Tripod::new()?;
            let tasks = paths.map(|path| {
                let bytes = file_bytes(&path);
                Task::new(work(path)).input_bytes(bytes)
            });
            print(tasks.buffer_within(tripod.scheduler())).await
        }
    }
}

/// The shortest form: a plain future for each input.
async fn without_sizes<F>(mode: Mode, inputs: Vec<String>, work: impl Fn(String) -> F) -> Result<()>
where
    F: Future<Output = Result<String>> + Send + 'static,
{
    let items = stream::iter(inputs).map(work);
    match mode {
        Mode::Plain(at_once) => print_plain(items.buffer_unordered(at_once)).await,
        Mode::Tripod => print(items.buffer_within(Tripod::new()?.scheduler())).await,
    }
}

/// Prints the lines of tasks, up to the first that has failed or was stopped.
async fn print<E: Error + Send + Sync + 'static>(
    results: impl Stream<Item = std::result::Result<Result<String>, E>>,
) -> Result<()> {
    print_plain(results.map(|result| result?)).await
}

async fn print_plain(lines: impl Stream<Item = Result<String>>) -> Result<()> {
    let mut lines = pin!(lines);
    while let Some(line) = lines.next().await {
        println!("{}", line?);
    }
    Ok(())
}
