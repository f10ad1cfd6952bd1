//! Renders `tripod top`, for terminals of at least 80 columns and 24 lines.

use ratatui::Frame;
use ratatui::layout::Constraint::{self, Fill, Length, Min};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Color, Style, Stylize};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Row, Sparkline, Table, TableState};
use tripod::queue::headline;
use tripod_api::{Incident, Queue, Task, TaskState, Time};
use tripod_share::Listing;
use tripod_text::printable::one_line;

use super::state::{Pane, TopState};
use crate::verbs::remote::display::{between, command_line, progress_text, queue_note};

/// The most rows in each of the lists of incidents, queues and dead tasks; the remaining height is
/// for running tasks.
const LINES_MAX: usize = 5;

/// The height of the plot, its title included.
const PLOT_LINES: u16 = 4;

/// The lines above the commands of this machine: the totals, and the head of the table.
const COMMANDS_HEAD_LINES: usize = 2;

/// The maximum width of each column to the left of the command.
const COLUMN_WIDTH_MAX: usize = 20;

const KEYS: &str = "Tab list  \u{2191}\u{2193} line  c cancel  r retry  p pause  q quit";

/// Draws everything; ages are computed from `now`, the time of this machine.
pub(super) fn draw(frame: &mut Frame<'_>, top: &TopState, now: Time) {
    let [title, body, status] =
        Layout::vertical([Length(1), Fill(1), Length(1)]).areas(frame.area());
    let absence = if top.has_server { "" } else { "no server at " };
    frame.render_widget(
        Line::from(vec!["tripod top  ".bold(), absence.into(), one_line(&top.address).into()]),
        title,
    );
    let commands_height = match top.commands.rows.len() {
        _ if !top.has_server => body.height,
        0 => 0,
        count => (count + COMMANDS_HEAD_LINES).min(usize::from(frame.area().height / 3)) as u16,
    };
    let [server, commands] = Layout::vertical([Fill(1), Length(commands_height)]).areas(body);
    draw_server(frame, server, top, now);
    draw_commands(frame, commands, &top.commands);
    frame.render_widget(status_line(top), status);
}

fn draw_commands(frame: &mut Frame<'_>, area: Rect, commands: &Listing) {
    let room = usize::from(area.height).saturating_sub(COMMANDS_HEAD_LINES);
    let is_cut = commands.rows.len() > room;
    let shown = if is_cut { &commands.rows[..room.saturating_sub(1)] } else { &commands.rows };
    let [totals, table, more] =
        Layout::vertical([Length(1), Fill(1), Length(is_cut.into())]).areas(area);
    frame.render_widget(
        Line::from(vec!["this machine  ".bold(), one_line(&commands.totals).into()]),
        totals,
    );
    let width_of = |column: usize| {
        let cells = shown.iter().map(|row| row[column].chars().count());
        Length(cells.fold(Listing::HEAD[column].len(), usize::max).min(COLUMN_WIDTH_MAX) as u16)
    };
    let widths = (0..Listing::HEAD.len() - 1).map(width_of).chain([Fill(1)]);
    let rows = shown.iter().map(|row| Row::new(row.iter().map(one_line)));
    frame.render_widget(Table::new(rows, widths).header(Row::new(Listing::HEAD).bold()), table);
    let left = commands.rows.len() - shown.len();
    frame.render_widget(
        Line::from(format!("and {left} more; `tripod share ls` lists all")).dim(),
        more,
    );
}

fn draw_server(frame: &mut Frame<'_>, area: Rect, top: &TopState, now: Time) {
    let lines = |len: usize| Length(len.clamp(1, LINES_MAX) as u16 + 1);
    let [incidents, queues, plot, running, dead] = Layout::vertical([
        Length(top.incidents.len().min(LINES_MAX) as u16),
        lines(top.snapshot.queues.len()),
        Length(PLOT_LINES),
        Min(3),
        lines(top.snapshot.dead.len()),
    ])
    .areas(area);
    draw_incidents(frame, incidents, &top.incidents);
    draw_queues(frame, queues, top, now);
    draw_plot(frame, plot, top);
    draw_running(frame, running, top, now);
    draw_dead(frame, dead, top, now);
}

fn status_line(top: &TopState) -> Line<'_> {
    match top.to_cancel {
        Some(id) => {
            Line::from(format!("cancel task {id}? Press y to confirm, any other key to keep it"))
                .bold()
        }
        None if let Some(outage) = &top.outage => Line::from(one_line(outage)).yellow(),
        None if top.note.is_empty() => {
            Line::from(if top.has_server { KEYS } else { "q quit" }).dim()
        }
        None => Line::from(one_line(&top.note)).yellow(),
    }
}

fn draw_incidents(frame: &mut Frame<'_>, area: Rect, incidents: &[Incident]) {
    let mut lines: Vec<_> =
        incidents.iter().map(|incident| format!("! {}", one_line(incident.to_string()))).collect();
    if lines.len() > LINES_MAX {
        lines[LINES_MAX - 1] = format!("! and {} more", lines.len() - LINES_MAX + 1);
    }
    frame.render_widget(Text::from_iter(lines).red(), area);
}

fn draw_queues(frame: &mut Frame<'_>, area: Rect, top: &TopState, now: Time) {
    let row = |queue: &Queue| {
        let counts = &queue.counts;
        let speed = top.per_second(Some(&queue.name));
        Row::new([
            Span::raw(one_line(&queue.name)),
            number(counts.queued + counts.blocked, Style::new()),
            number(counts.running + counts.stopping, Style::new().fg(Color::Cyan)),
            number(counts.dead, Style::new().fg(Color::Red)),
            Span::raw(format!("{speed:>8.1}")),
            Span::raw(queue_note(now, queue, None)),
        ])
    };
    let widths = [Fill(2), Length(8), Length(8), Length(8), Length(8), Fill(3)];
    let head = ["QUEUE", "  QUEUED", " RUNNING", "    DEAD", " ENDED/S", ""];
    let rows = top.snapshot.queues.iter().map(row);
    draw_list(frame, area, top, Pane::Queues, head, widths, rows.collect());
}

fn number(count: u32, style: Style) -> Span<'static> {
    let style = if count == 0 { Style::new().dim() } else { style };
    Span::styled(format!("{count:>8}"), style)
}

fn draw_plot(frame: &mut Frame<'_>, area: Rect, top: &TopState) {
    let [title, plot] = Layout::vertical([Length(1), Fill(1)]).areas(area);
    let width = usize::from(plot.width);
    let mut ended: Vec<u64> = top.ended().rev().take(width).collect();
    let most = ended.iter().copied().max().unwrap_or(0);
    // The newest value is at the right edge, even while there are only a few.
    ended.resize(width, 0);
    ended.reverse();
    let speed = top.per_second(None);
    let text = format!("{speed:.1} tasks/s finished; peak {most}/s in the last {width} s");
    frame.render_widget(Line::from(text).dim(), title);
    frame.render_widget(Sparkline::default().data(ended).fg(Color::Green), plot);
}

fn draw_running(frame: &mut Frame<'_>, area: Rect, top: &TopState, now: Time) {
    let row = |task: &Task| {
        let lease = task.lease.as_ref();
        let elapsed = lease.map(|lease| between(lease.started_at, now).to_string());
        let progress = lease.and_then(|lease| lease.progress.as_ref());
        let progress = match task.state {
            TaskState::Stopping => "stopping".to_owned(),
            _ => progress.map(|progress| progress_text(progress)).unwrap_or_default(),
        };
        Row::new([
            task.id.to_string(),
            description(task),
            lease.map(|lease| one_line(&lease.worker)).unwrap_or_default(),
            elapsed.unwrap_or_default(),
            progress,
        ])
    };
    let widths = [Length(8), Fill(3), Fill(2), Length(8), Fill(2)];
    let head = ["RUNNING", "WHAT", "WORKER", "FOR", "PROGRESS"];
    let rows = top.snapshot.running.iter().map(row);
    draw_list(frame, area, top, Pane::Running, head, widths, rows.collect());
}

fn draw_dead(frame: &mut Frame<'_>, area: Rect, top: &TopState, now: Time) {
    let row = |task: &Task| {
        let end = task.end.as_ref();
        let ago = end.map(|end| between(end.at, now).to_string()).unwrap_or_default();
        let error =
            one_line(&*headline(end.and_then(|end| end.error.as_deref()).unwrap_or_default()));
        Row::new([task.id.to_string(), description(task), ago, error])
    };
    let widths = [Length(8), Fill(1), Length(8), Fill(2)];
    let rows = top.snapshot.dead.iter().map(row).collect();
    draw_list(frame, area, top, Pane::Dead, ["DEAD", "WHAT", "SINCE", "ERROR"], widths, rows);
}

fn description(task: &Task) -> String {
    task.command.as_ref().map_or_else(|| one_line(&task.kind), command_line)
}

/// Draws a list, with its selected line if it is active.
fn draw_list<const N: usize>(
    frame: &mut Frame<'_>,
    area: Rect,
    top: &TopState,
    pane: Pane,
    head: [&str; N],
    widths: [Constraint; N],
    rows: Vec<Row<'_>>,
) {
    let is_active = top.pane == pane;
    let head = Row::new(head).bold();
    let head = if is_active { head.underlined() } else { head };
    let mut state = TableState::new().with_selected(is_active.then(|| top.selected(pane)));
    let table = Table::new(rows, widths).header(head).row_highlight_style(Style::new().reversed());
    frame.render_stateful_widget(table, area, &mut state);
}
