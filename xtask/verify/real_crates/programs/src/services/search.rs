//! A service that searches an index while it adds to it. tantivy indexes and merges on threads of
//! its own.

use std::sync::{Arc, Mutex, PoisonError};

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use tantivy::collector::Count;
use tantivy::query::{BooleanQuery, Query, TermQuery};
use tantivy::schema::{Field, IndexRecordOption, STRING, Schema, TEXT};
use tantivy::{Index, IndexReader, IndexWriter, ReloadPolicy, Term, doc};

use super::{Answer, ROUTE, failure};
use crate::Result;

/// The least that tantivy accepts.
const WRITER_BYTES: usize = 15_000_000;

struct Logs {
    writer: Mutex<IndexWriter>,
    reader: IndexReader,
    name: Field,
    line: Field,
}

/// Indexes the lines of an uploaded log, and answers how many of them have its last word.
pub fn routes() -> Result<Router> {
    let mut schema = Schema::builder();
    let name = schema.add_text_field("name", STRING);
    let line = schema.add_text_field("line", TEXT);
    std::fs::create_dir("index")?;
    let index = Index::create_in_dir("index", schema.build())?;
    let writer = Mutex::new(index.writer_with_num_threads(1, WRITER_BYTES)?);
    let reader = index.reader_builder().reload_policy(ReloadPolicy::Manual).try_into()?;
    let logs = Arc::new(Logs { writer, reader, name, line });
    Ok(Router::new().route(ROUTE, post(upload)).with_state(logs))
}

async fn upload(
    State(logs): State<Arc<Logs>>,
    Path(name): Path<String>,
    log: String,
) -> Answer<String> {
    let word = log.split_whitespace().next_back().unwrap_or_default().to_owned();
    let indexing = tokio::task::spawn_blocking({
        let (logs, name) = (Arc::clone(&logs), name.clone());
        move || logs.replace(&name, &log)
    });
    indexing.await.map_err(failure)?.map_err(failure)?;
    Ok(logs.count(&name, &word).map_err(failure)?.to_string())
}

impl Logs {
    fn replace(&self, name: &str, log: &str) -> Result<()> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.delete_term(Term::from_field_text(self.name, name));
        for line in log.lines() {
            writer.add_document(doc!(self.name => name, self.line => line))?;
        }
        writer.commit()?;
        Ok(self.reader.reload()?)
    }

    fn count(&self, name: &str, word: &str) -> Result<usize> {
        let has = |field, text| -> Box<dyn Query> {
            Box::new(TermQuery::new(Term::from_field_text(field, text), IndexRecordOption::Basic))
        };
        let query = BooleanQuery::intersection(vec![has(self.name, name), has(self.line, word)]);
        Ok(self.reader.searcher().search(&query, &Count)?)
    }
}
