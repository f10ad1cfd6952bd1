//! Runs the programs of the scenarios. A list is an operation with its arguments; any other value
//! stands for itself.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tripod::queue::{Attempt, Children, Failure};

/// The scheduler's state is the directory of the test.
pub(super) async fn run(attempt: Attempt, payload: Value) -> Result<Value, Failure> {
    note(&attempt, "run");
    evaluate(&attempt, "", &payload["program"]).await
}

#[derive(Serialize, Deserialize)]
struct Lossy {
    #[serde(skip)]
    is_original: bool,
}

fn evaluate<'a>(
    attempt: &'a Attempt,
    key: &'a str,
    program: &'a Value,
) -> BoxFuture<'a, Result<Value, Failure>> {
    let inner = move |program| evaluate(attempt, key, program);
    Box::pin(async move {
        let Some(list) = program.as_array() else { return Ok(program.clone()) };
        Ok(match (text(&list[0]), &list[1..]) {
            ("all", parts) => {
                let mut values = Vec::new();
                for part in parts {
                    values.push(inner(part).await?);
                }
                values.into()
            }
            ("step", [name, code]) => {
                attempt.step(text(name), async |key| evaluate(attempt, &key, code).await).await?
            }
            ("sleep", [name, ms]) => {
                attempt.sleep(text(name), Duration::from_millis(number(ms) as u64)).await?.into()
            }
            ("map", [name, children @ ..]) => map(attempt, name, children).await?.into(),
            // So many children with the value of `child` as their program.
            ("many", [name, count, child]) => {
                map(attempt, name, &vec![inner(child).await?; number(count)]).await?.into()
            }
            ("outcomes", [name, children @ ..]) => {
                map(attempt, name, children).outcomes().await?.into_iter().map(or_failed).collect()
            }
            ("catch", [code]) => or_failed(inner(code).await),
            // Does what the language allows to go on in spite of a wait.
            ("swallow", [code]) => {
                inner(code).now_or_never().and_then(Result::ok).unwrap_or(json!("swallowed"))
            }
            // Only in the first run of the task.
            ("first", [code]) => match fs::read_to_string(notes(attempt))?.matches("run").count() {
                1 => inner(code).await?,
                _ => Value::Null,
            },
            // Whether a step loses what JSON cannot hold.
            ("lossy", []) => {
                let kept = attempt.step("lossy", async |_| Ok(Lossy { is_original: true })).await?;
                json!(!kept.is_original)
            }
            ("note", [word]) => note(attempt, text(word)),
            ("text", [length]) => "x".repeat(number(length)).into(),
            ("lengths", [texts]) => {
                inner(texts).await?.as_array().unwrap().iter().map(|it| text(it).len()).collect()
            }
            ("key", []) => key.into(),
            ("attempt", []) => attempt.task().attempts.into(),
            ("inputs", []) => attempt.inputs::<Value>()?.into(),
            ("fail", []) => return Err(Failure::new("out of paper")),
            ("fatal", []) => return Err(Failure::new("no such page").never_retry()),
            // Tells the test that this task is running.
            ("ring", []) => {
                let id = attempt.task().id.get().to_be_bytes();
                UnixDatagram::unbound()?.send_to(&id, path(attempt, "bell"))?.into()
            }
            ("hang", []) => std::future::pending().await,
            _ => panic!("unknown operation: {program}"),
        })
    })
}

fn map(attempt: &Attempt, name: &Value, programs: &[Value]) -> Children<Value> {
    let payloads = programs.iter().map(|program| json!({ "program": program }));
    attempt.map(text(name), "run", payloads).each(|child| child.attempts(1))
}

fn or_failed(outcome: Result<Value, Failure>) -> Value {
    outcome.unwrap_or(json!("failed"))
}

fn note(attempt: &Attempt, word: &str) -> Value {
    let mut file = File::options().create(true).append(true).open(notes(attempt)).unwrap();
    write!(file, "{word} ").unwrap();
    word.into()
}

fn notes(attempt: &Attempt) -> PathBuf {
    path(attempt, &format!("notes-{}", attempt.task().id))
}

fn path(attempt: &Attempt, name: &str) -> PathBuf {
    attempt.context().state::<PathBuf>().unwrap().join(name)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn number(value: &Value) -> usize {
    value.as_u64().unwrap() as usize
}
