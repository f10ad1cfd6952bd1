//! Finds the line of an error that tells what went wrong, in the tracebacks of Python, Node, Java,
//! Go and Rust.
//!
//! The server groups failed tasks by their [`headline`], and the dashboard shows the same line
//! beside each task. The dashboard runs in the browser, so this crate uses nothing but `std`. Other
//! programs call `tripod_queue::headline`.

use std::borrow::Cow;

/// The separator between an error and its root cause in a headline.
pub const CAUSED_BY: &str = "; caused by ";

/// The line that replaces the middle of an error that is too long.
pub const LEFT_OUT: &str = "[...]";

/// An error, and the cause at the root of its chain.
type Found<'a> = (&'a str, Option<&'a str>);

/// Sums up an error in one line: the exception of a traceback with its root cause, or else the
/// first line.
#[must_use]
pub fn headline(error: &str) -> Cow<'_, str> {
    match with_cause(error) {
        (line, None) => line.into(),
        (line, Some(cause)) => format!("{line}{CAUSED_BY}{cause}").into(),
    }
}

/// Returns the two parts of the [`headline`]: the error, and its root cause if it has one.
#[must_use]
pub fn with_cause(error: &str) -> (&str, Option<&str>) {
    let error = error.trim_start_matches('\u{feff}');
    if !error.trim().contains('\n') {
        return (error.trim(), None);
    }
    let lines: Vec<_> = error.lines().map(str::trim_end).filter(|line| !line.is_empty()).collect();
    let found = [python, rust, go, node_or_java].iter().find_map(|find| find(&lines));
    let (line, cause) = found.unwrap_or((lines[0], None));
    // Leave out a cause that the error's own line already contains, as wrapping errors often do.
    (line.trim(), cause.map(str::trim).filter(|cause| !line.contains(cause)))
}

fn is_indented(line: &str) -> bool {
    line.starts_with([' ', '\t'])
}

/// Finds the error in a Python traceback. Each exception follows its frames, and causes come first.
/// An exception group comes before its members, and all its lines begin with `|`. An exception
/// whose message is another traceback, as that of a failed child task, comes before its cause too.
fn python<'a>(lines: &[&'a str]) -> Option<Found<'a>> {
    let mut frame = None;
    let mut cause = None;
    let mut last = None;
    let mut quoting = None;
    for line in lines.iter().filter(|line| **line != LEFT_OUT && !line.starts_with("[cut: ")) {
        let in_group = line.trim_start().strip_prefix("| ");
        let line = in_group.unwrap_or(line);
        if is_indented(line) {
            frame = Some(line).filter(|line| line.trim_start().starts_with("File \"")).or(frame);
        } else if frame.take().is_some() {
            quoting = quoting.or(line.strip_suffix(": Traceback (most recent call last):"));
            let is_member = in_group.is_some() && last.is_some_and(|(_, is_group)| is_group);
            if !is_member {
                cause = cause.or(last.map(|(earlier, _)| earlier));
                last = Some((line, in_group.is_some()));
            } else if cause.is_none() {
                cause = Some(line);
            }
        }
    }
    if let Some(outer) = quoting {
        return Some((outer, last.map(|(line, _)| line).filter(|line| !line.starts_with(outer))));
    }
    // If the traceback has lost its end, use its last frame, which at least shows where the error
    // was. The stack of a crash has no exception at all, and follows the line that says why.
    let frame = frame.filter(|_| lines.iter().any(|line| line.contains("most recent call last")));
    Some((last.map(|(line, _)| line).or(frame)?, cause))
}

/// Finds the error in the output of a Rust program. The message of a panic follows the line with
/// its location. The crates `anyhow` and `eyre` list causes below a heading.
fn rust<'a>(lines: &[&'a str]) -> Option<Found<'a>> {
    let is_panic = |line: &&str| line.contains("panicked at ") && line.ends_with(':');
    let message = lines.iter().position(is_panic).and_then(|place| lines.get(place + 1));
    let Some(heading) = lines.iter().position(|line| *line == "Caused by:") else {
        return Some((message?, None));
    };
    let root = lines[heading + 1..].iter().take_while(|line| is_indented(line)).last();
    let root = root.map(|line| match line.trim_start().split_once(": ") {
        Some((number, cause)) if number.parse::<u32>().is_ok() => cause,
        _ => line,
    });
    let first = || lines[..heading].iter().rfind(|line| line.starts_with("Error: "));
    Some((message.or_else(first).unwrap_or(&lines[0]), root))
}

/// Finds the error in a Go panic. A second panic that happens during the first is indented below
/// it.
fn go<'a>(lines: &[&'a str]) -> Option<Found<'a>> {
    let is_end = |line: &&str| line.starts_with("panic: ") || line.starts_with("fatal error: ");
    let rest = &lines[lines.iter().position(is_end)?..];
    let first = rest[0].split(" [recovered").next()?;
    Some(match rest.iter().rfind(|line| line.starts_with("\tpanic: ")) {
        Some(last) => (last, Some(first)),
        None => (first, None),
    })
}

/// Finds the error in a Node or Java stack trace. The exception comes before its frames, and causes
/// come after them. Node begins with a line of source code and a caret below it.
fn node_or_java<'a>(lines: &[&'a str]) -> Option<Found<'a>> {
    let is_frame = |line: &&str| is_indented(line) && line.trim_start().starts_with("at ");
    let frames = lines.iter().position(is_frame);
    let is_node = frames.is_some() || lines.last()?.starts_with("Node.js v");
    let (head, rest) = lines.split_at(frames.unwrap_or(lines.len()));
    let is_caret = |line: &&str| is_node && line.trim_start().bytes().all(|byte| byte == b'^');
    let line = match head.iter().position(is_caret) {
        Some(caret) => head.get(caret + 1)?,
        None => {
            let mut head = frames.map(|_| head.iter().map(|line| without_thread(line)))?;
            head.clone().rfind(|line| is_exception(line)).or_else(|| head.next())?
        }
    };
    let cause = rest.iter().rev().find_map(|line| {
        line.strip_prefix("Caused by: ").or_else(|| line.trim_start().strip_prefix("[cause]: "))
    });
    Some((line, cause))
}

/// Removes Java's prefix `Exception in thread "NAME"`, since the thread says nothing about the
/// error.
fn without_thread(line: &str) -> &str {
    let named = line.strip_prefix("Exception in thread \"");
    named.and_then(|rest| rest.split_once("\" ")).map_or(line, |(_, rest)| rest)
}

/// Whether a line begins like `TypeError: ` or `java.io.IOException`.
fn is_exception(line: &str) -> bool {
    let name = line.split([':', ' ']).next().unwrap_or_default();
    name.ends_with("Error") || name.ends_with("Exception")
}
