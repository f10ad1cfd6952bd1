//! Connects the tasks that write files with the tasks that read them.

use std::collections::HashMap;
use std::sync::Arc;

use super::error::Problem;
use super::link::{Bond, Reading};
use super::task::FileTask;
use crate::tasks::freshness::{Overlap, Place, Producer, Producers};

/// Indexes the outputs of `tasks`, and sets the `reads` of each.
///
/// # Errors
/// The outputs that two tasks have.
pub(super) fn connect(tasks: &mut [FileTask]) -> Result<Producers, Vec<Problem>> {
    let producers = index(tasks)?;
    // The tasks of a matrix often share an input.
    let mut known = HashMap::<(Place, bool), Vec<Reading>>::new();
    for position in 0..tasks.len() {
        let (task, mut reads) = (&tasks[position], Vec::new());
        for input in task.files.input_places() {
            let is_wide = input.is_all_over(&task.files.directory);
            let found = known.entry((input, is_wide));
            reads.extend(
                &*found.or_insert_with_key(|(input, _)| readings(&producers, input, is_wide)),
            );
        }
        let is_sibling = |other: usize| task.family.is_some() && tasks[other].family == task.family;
        reads.retain(|it: &Reading| {
            it.position != position && (it.bond == Bond::Certain || !is_sibling(it.position))
        });
        reads.sort_by_key(|it| (it.position, std::cmp::Reverse(it.strength())));
        reads.dedup_by_key(|it| it.position);
        tasks[position].reads = reads;
    }
    Ok(producers)
}

fn index(tasks: &[FileTask]) -> Result<Producers, Vec<Problem>> {
    let (mut producers, mut problems) = (Producers::default(), Vec::new());
    let mut first_writers = HashMap::new();
    for (position, task) in tasks.iter().enumerate() {
        let (inputs, name) = (task.files.input_places(), Arc::<str>::from(&*task.name));
        for output in task.files.output_places() {
            let rewrites = inputs.iter().any(|it| it.overlap(&output) == Some(Overlap::Same));
            let (first, first_rewrites) =
                *first_writers.entry(output.clone()).or_insert((position, rewrites));
            if first != position && !(rewrites && first_rewrites) {
                let (other, name) = (&tasks[first].name, &task.name);
                let text = format!(
                    "task `{name}`: outputs: `{other}` has the output {output} too; give each task its own"
                );
                problems.push(Problem { line: task.line, text });
                continue;
            }
            let is_temporary = task.is_temporary;
            producers.add(
                output,
                Producer { task: Arc::clone(&name), position, is_temporary, rewrites },
            );
        }
    }
    if problems.is_empty() { Ok(producers) } else { Err(problems) }
}

fn readings(producers: &Producers, input: &Place, is_wide: bool) -> Vec<Reading> {
    let reading = |(_, producer, overlap): (_, &Producer, _)| {
        let bond = match overlap {
            _ if producer.rewrites => Bond::Loose,
            Overlap::Same if input.is_literal() => Bond::Certain,
            Overlap::Same => Bond::Firm,
            Overlap::Likely if !is_wide => Bond::Firm,
            Overlap::Likely | Overlap::Possible => Bond::Loose,
        };
        Reading { position: producer.position, bond, narrowness: input.narrowness() }
    };
    producers.around(input).into_iter().map(reading).collect()
}
