//! The Azure LLM inference trace of 2023 (CC-BY-4.0): the times of requests, and their numbers of
//! tokens.

use std::time::Duration;

use tripod_replay::{Log, LoggedTask};
use tripod_scheduler::Priority;
use tripod_scheduler::adaptive::TaskProfile;

/// The approximate time for a token of the prompt and of the response.
const PROMPT_TOKEN: Duration = Duration::from_micros(200);
const ANSWER_TOKEN: Duration = Duration::from_millis(30);

/// Reads `TIMESTAMP,ContextTokens,GeneratedTokens`; other lines are ignored.
pub(super) fn parse(text: &str) -> Log {
    Log::new(text.lines().filter_map(request).collect())
}

fn request(line: &str) -> Option<LoggedTask> {
    let mut fields = line.trim().split(',');
    let time = fields.next()?;
    let prompt = fields.next()?;
    let answer = fields.next()?;
    let ran = PROMPT_TOKEN * prompt.parse().ok()? + ANSWER_TOKEN * answer.parse().ok()?;
    // All requests are from the same day, so the time of day is enough.
    let mut time = time.split_once(' ')?.1.split(':').map(|part| part.parse::<f64>().ok());
    let hours = time.next()??;
    let minutes = time.next()??;
    let seconds = time.next()??;
    let arrived = Duration::from_secs_f64(3600.0 * hours + 60.0 * minutes + seconds);
    Some(LoggedTask { arrived, ran, priority: Priority::Normal, profile: TaskProfile::default() })
}
