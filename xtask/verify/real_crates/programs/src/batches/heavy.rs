//! The batch jobs whose crates take too long to build for CI.

use futures_util::{StreamExt, stream};
use image::imageops;
use rayon::prelude::*;
use rusqlite::{Connection, params_from_iter};
use serde_json::Value;
use tripod::{BatchExt, Container, ParallelExt, Task, Tripod};

use super::{print, without_sizes};
use crate::work::{digest, file_bytes};
use crate::{Mode, Result, on_tokio};

/// Blocking tasks, whose input sizes say nothing about their memory. The plain program uses rayon.
pub fn image(mode: Mode, paths: Vec<String>) -> Result<()> {
    match mode {
        Mode::Plain(threads) => rotate_on_rayon(threads, &paths),
        Mode::Tripod => on_tokio(async {
            let tripod = Tripod::new()?;
            let tasks = stream::iter(paths).map(|path| {
                let bytes = file_bytes(&path);
                Task::blocking(move |_| rotate(&path)).input_bytes(bytes)
            });
            print(tasks.buffer_within(tripod.scheduler())).await
        }),
    }
}

/// The same work without tokio, and without sizes.
pub fn image_threads(mode: Mode, paths: &[String]) -> Result<()> {
    match mode {
        Mode::Plain(threads) => rotate_on_rayon(threads, paths),
        Mode::Tripod => {
            let lines: Result<Vec<_>> = paths.iter().map_within(Container, |path| rotate(path));
            println!("{}", lines?.join("\n"));
            Ok(())
        }
    }
}

fn rotate_on_rayon(threads: usize, paths: &[String]) -> Result<()> {
    rayon::ThreadPoolBuilder::new().num_threads(threads).build_global()?;
    let lines: Result<Vec<_>> = paths.par_iter().map(|path| rotate(path)).collect();
    println!("{}", lines?.join("\n"));
    Ok(())
}

fn rotate(path: &str) -> Result<String> {
    let picture = image::open(path)?.into_rgb8();
    Ok(format!("{path} {}", digest(&imageops::rotate90(&picture))))
}

/// Awaits `spawn_blocking` inside an item. All its memory is SQLite's, and no item names a size.
pub async fn sqlite(mode: Mode, paths: Vec<String>) -> Result<()> {
    without_sizes(mode, paths, |path| async {
        tokio::task::spawn_blocking(move || import_and_query(&path)).await?
    })
    .await
}

fn import_and_query(path: &str) -> Result<String> {
    let database = Connection::open_in_memory()?;
    database.execute_batch(
        "PRAGMA temp_store = MEMORY; BEGIN; CREATE TABLE orders (id, customer, cents INTEGER, note)",
    )?;
    let mut insert = database.prepare("INSERT INTO orders VALUES (?, ?, ?, ?)")?;
    for row in csv::Reader::from_path(path)?.records() {
        insert.execute(params_from_iter(&row?))?;
    }
    database.execute_batch("CREATE INDEX notes ON orders (note, cents); COMMIT")?;
    let query =
        "SELECT group_concat(total) FROM (SELECT sum(cents) AS total FROM orders GROUP BY note)";
    let totals: String = database.query_row(query, [], |row| row.get(0))?;
    Ok(format!("{path} {}", digest(totals.as_bytes())))
}

/// Mostly waits. Each item downloads a document of unknown size, and holds it during a second
/// request.
pub async fn http_client(mode: Mode, names: Vec<String>) -> Result<()> {
    let origin = std::env::var("REAL_CRATES_ORIGIN")?;
    let client = reqwest::Client::builder().no_proxy().build()?;
    without_sizes(mode, names, |name| download(client.clone(), format!("{origin}/{name}"), name))
        .await
}

async fn download(client: reqwest::Client, url: String, name: String) -> Result<String> {
    let response = client.get(&url).send().await?.error_for_status()?;
    let document: Value = serde_json::from_slice(&response.bytes().await?)?;
    client.head(&url).send().await?.error_for_status()?;
    Ok(format!("{name} {}", digest(&serde_json::to_vec(&document)?)))
}
