//! The rows of the list of tasks. They change in place and never move, so a click hits what the
//! user saw.

use tripod_api::{Task, TaskList, is_command_queue};

use crate::json::brief;

#[derive(Debug, Default)]
pub(crate) struct List {
    /// The rows, with the newest task first. `None` until the first answer.
    rows: Option<Vec<Row>>,
    /// Whether the next answer is merged into the rows, instead of replacing them.
    is_pinned: bool,
    has_more: bool,
    /// How many groups of errors there were when the list was made. Later ones must not push the
    /// rows down.
    pub(crate) error_groups: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) task: Task,
    pub(crate) arguments: Option<String>,
    /// Whether the task has stopped matching the filter, so that its current state is unknown.
    pub(crate) is_gone: bool,
}

impl List {
    pub(crate) fn rows(&self) -> Option<&[Row]> {
        self.rows.as_deref()
    }

    pub(crate) fn has_more(&self) -> bool {
        self.has_more
    }

    /// The cursor with which a request returns tasks from the first shown row on. `None` if the
    /// next answer will replace the rows.
    pub(crate) fn cursor(&self) -> Option<u64> {
        self.rows()?.first().filter(|_| self.is_pinned).map(|row| row.task.id + 1)
    }

    /// Lets the next answer replace the rows.
    pub(crate) fn unpin(&mut self) {
        self.is_pinned = false;
    }

    /// Updates the rows from `page`, which holds the tasks from the cursor on. Rows are added at
    /// the end, up to `rows_max` in all.
    pub(crate) fn take(&mut self, mut page: TaskList, rows_max: usize) {
        let mut rows = self.rows.take().filter(|_| self.is_pinned).unwrap_or_default();
        // Mark each row that the answer covers as gone, until its task is found below. Rows beyond
        // the end of the answer stay as they are.
        let end = page.next.unwrap_or(0);
        rows.iter_mut().for_each(|row| row.is_gone |= row.task.id >= end);
        self.has_more = page.next.is_some();
        for task in std::mem::take(&mut page.tasks) {
            let row = Row { arguments: arguments(&page, &task), task, is_gone: false };
            match place(&rows, row.task.id) {
                Ok(place) => rows[place] = row,
                Err(place) if place < rows.len() => {}
                Err(place) if place < rows_max => rows.push(row),
                Err(_) => self.has_more = true,
            }
        }
        (self.is_pinned, self.rows) = (!rows.is_empty(), Some(rows));
    }

    /// How many of the `newest` tasks are missing from the list and would be inserted above an
    /// existing row.
    pub(crate) fn count_new(&self, newest: &[Task]) -> usize {
        let rows = self.rows().unwrap_or_default();
        newest
            .iter()
            .filter(|task| place(rows, task.id).is_err_and(|place| place < rows.len()))
            .count()
    }
}

/// The short form of a task's payload or command line, if the server has sent it.
pub(crate) fn arguments(page: &TaskList, task: &Task) -> Option<String> {
    let given = page.arguments.get(&task.id.to_string())?;
    Some(if is_command_queue(&task.queue) { given.clone() } else { brief(given) })
}

fn place(rows: &[Row], id: u64) -> Result<usize, usize> {
    rows.binary_search_by(|row| id.cmp(&row.task.id))
}
