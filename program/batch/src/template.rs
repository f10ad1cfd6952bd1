//! The COMMAND of `tripod map`: a shell program with placeholders.
//!
//! An argument never becomes part of the text of COMMAND. Each placeholder is replaced by a
//! reference to a positional parameter (`${1}`, `${2}` ...) with the quoting that its context
//! needs, and the values are passed to `sh -c` as parameters. A shell does not evaluate the result
//! of an expansion again, so any file name (with quotes, `$(...)` or newlines) stays data. Even if
//! the scanner misjudges the context, the worst result is a wrongly split word.
//!
//! Placeholders that cannot be made safe are refused: inside the program text of a second
//! interpreter (`bash -c "... {}"`, `eval`, `awk`), inside backquotes, inside `$((...))`, and in a
//! here-document without expansion. For other interpreters, such as `Rscript -e`, a [`guard`]
//! checks each value.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::sync::Arc;

use tripod_os::exec::argument_bytes_max;
use tripod_runner::command::{Program, SLOT_MARK};
use tripod_text::console::say;

pub use batch::Bundling;
pub(crate) use dialect::may_change_parameters;
use guard::Guard;
pub(crate) use outline::{Outline, PartKind, ScriptPart, SyntaxError};
pub use placeholder::{PLACEHOLDERS, Placeholder, UsedValues, dirname};
pub(crate) use program_text::interpreter_of;
pub use segment::quote;
use segment::{QuoteContext, Segment};
pub use shell::{Shell, find_executable};
pub use syntax::Syntax;
pub use values::{Values, index_of_position};

mod batch;
mod dialect;
mod guard;
mod here_document;
mod interpreters;
mod outline;
mod placeholder;
mod program_text;
mod scan;
mod segment;
mod shell;
mod syntax;
mod values;

/// The prefix of the variables that hold copies of a script's parameters. The copies are used if
/// the script may change its parameters.
const COPY: &str = "tripod_value_";

/// A parsed COMMAND.
#[derive(Debug, Clone)]
pub struct Template {
    body: Body,
    shell: Shell,
    /// Whether each command has one value, so that this value alone identifies the command.
    is_single: bool,
    guards: Vec<Guard>,
}

#[derive(Debug, Clone)]
enum Body {
    /// A program for a shell.
    Script(Script),
    /// A program and its arguments, each with its placeholders. It is started without a shell, from
    /// the path `found` if that is known.
    Words { found: Option<Arc<Path>>, words: Vec<Vec<Segment>> },
    /// The arguments themselves are programs for the shell.
    Lines,
}

#[derive(Debug, Clone)]
struct Script {
    segments: Vec<Segment>,
    /// The placeholders whose values are passed as `$1`, `$2` ...
    parameters: Vec<Placeholder>,
    /// The finished text of the script, if it is the same for all commands that have one value.
    fixed: Option<OsString>,
}

/// Why a template was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("no COMMAND given; for example: tripod map 'gzip -9 {{}}'")]
    Empty,
    #[error(
        "{{%}} is known only when a command starts, so it cannot name a file that travels; use {{#}}"
    )]
    SlotInName,
    #[error(
        "{placeholder} is inside the program text of `{interpreter}`, which would run the \
         argument as code; pass it as a parameter instead, for example: {}",
        remedy(.interpreter, *.placeholder)
    )]
    InsideProgramText { placeholder: Placeholder, interpreter: &'static str },
    #[error("{placeholder} is inside backquotes; write $(...) instead of `...`")]
    InsideBackquotes { placeholder: Placeholder },
    #[error(
        "{placeholder} is inside $((...)), where a shell may run the argument as code; assign it \
         to a variable and check it first"
    )]
    InsideArithmetic { placeholder: Placeholder },
    #[error(
        "{placeholder} is in a here-document with a quoted delimiter, where a shell expands \
         nothing; write <<{delimiter} without quotes, and \\$ for each literal $"
    )]
    InsideQuotedHereDocument { placeholder: Placeholder, delimiter: String },
    #[error(
        "{placeholder} stands for several arguments, but is in {place}, which cannot be repeated for each; \
         write a loop: for a in {placeholder}; do ... \"$a\" ...; done"
    )]
    SeveralArguments { placeholder: Placeholder, place: &'static str },
    #[error("{}", no_column(.name, .columns))]
    NoColumn { name: String, columns: Vec<String> },
    #[error("{}", unsupported(.text, *.count))]
    Unsupported { text: String, count: Option<usize> },
    #[error(
        "{{= ... =}} is Perl, which tripod does not run; let the shell do it, \
         for example: tripod map 'f={{}}; mv \"$f\" \"${{f%.txt}}.md\"'"
    )]
    PerlExpression,
    #[error("COMMAND contains a NUL byte, which cannot be passed to a program")]
    NulByte,
}

/// The message that explains why `text` is not replaced. `count` is the number of values that each
/// command has.
fn unsupported(text: &str, count: Option<usize>) -> String {
    let is_numbered = text.trim_start_matches(['{', '-']).starts_with(|c: char| c.is_ascii_digit());
    match count.filter(|_| is_numbered) {
        Some(1) => format!(
            "there is nothing for {text}: each command has one value; add a list with `:::`, or columns \
             with --colsep"
        ),
        Some(count) => format!("there is nothing for {text}: each command has {count} values"),
        None => format!(
            "{text} is a placeholder of GNU parallel that tripod does not have; there are {}",
            PLACEHOLDERS.map(|(text, _)| text).join(", ")
        ),
    }
}

/// The message that explains why `{name}` is not replaced, with the likely cause.
fn no_column(name: &str, columns: &[String]) -> String {
    let separators = [(";", ";"), ("\t", "\\t"), (",", ","), ("|", "|")];
    let has = |text: &str| columns.iter().any(|column| column.contains(text));
    let remedy = match separators.iter().find(|(separator, _)| has(separator)) {
        Some((_, written)) => format!("to divide the lines there, add --colsep '{written}'"),
        None if has("\u{fffd}") => "the table is not UTF-8; save it as \"CSV UTF-8\"".to_owned(),
        None if columns.iter().any(|column| column.trim() == name) => {
            "--colsep ' *, *' without --csv takes the blanks beside a comma away".to_owned()
        }
        None if columns.iter().any(|column| column.eq_ignore_ascii_case(name)) => {
            "the letter case counts".to_owned()
        }
        None => format!("check the spelling of all names; in a script \\{{{name}}} is plain text"),
    };
    let columns: Vec<_> = columns.iter().map(|column| format!("{column:.80?}")).collect();
    format!(
        "there is no column for {{{name}}}: the first line names {}; {remedy}",
        columns.join(", ")
    )
}

/// An example that passes `placeholder` to `interpreter` as data.
fn remedy(interpreter: &str, placeholder: Placeholder) -> String {
    match interpreter {
        "trap" => format!("f={placeholder}; trap 'rm \"$f\"' EXIT"),
        "sed" | "gsed" => format!("to={placeholder} perl -pe 's/from/$ENV{{to}}/'"),
        awk if awk.ends_with("awk") => {
            format!("name={placeholder} {awk} '{{ print ENVIRON[\"name\"] }}'")
        }
        "python" | "pypy" => format!("python3 -c 'import sys; print(sys.argv[1])' {placeholder}"),
        "R" | "Rscript" => format!("Rscript -e 'print(commandArgs(TRUE)[1])' {placeholder}"),
        "sqlite3" | "spatialite" => {
            format!(
                "sqlite3 DB '.import /dev/stdin t' < {placeholder}, or for the name itself: \
                 printf %s {placeholder} | sqlite3 DB \"select cast(readfile('/dev/stdin') as text)\""
            )
        }
        "duckdb" => format!("name={placeholder} duckdb -c \"select getenv('name')\""),
        "psql" => format!("echo \"select :'name'\" | psql -v name={placeholder}"),
        "mysql" | "mariadb" => {
            format!(
                "mysql -e \"select unhex('$(printf %s {placeholder} | od -An -v -tx1 | tr -d ' \\n')')\""
            )
        }
        "clickhouse" | "clickhouse-client" | "clickhouse-local" => {
            format!("clickhouse-client --param_name={placeholder} -q 'select {{name:String}}'")
        }
        "ssh" => format!("printf '%s\\0' {placeholder} | ssh HOST xargs -0 gzip"),
        guarded if interpreters::InterpreterArgs::of_guarded(guarded).is_some() => {
            format!(
                "name={placeholder} {guarded} ..., with a program that reads the environment variable `name`"
            )
        }
        _ => format!("sh -c 'gzip \"$1\"' sh {placeholder}"),
    }
}

/// Text with placeholders that is not a command, such as the name of a directory.
#[derive(Debug, Clone)]
pub struct NameTemplate(Vec<Segment>);

impl NameTemplate {
    pub fn parse(text: &OsStr, syntax: &Syntax) -> Result<Self, TemplateError> {
        Ok(Self(scan::literal_word(text.as_bytes(), syntax)?))
    }

    /// Like `parse`, for the name of a file that is needed before the command has a job slot. `{%}`
    /// is therefore refused.
    pub fn parse_name(text: &OsStr, syntax: &Syntax) -> Result<Self, TemplateError> {
        let name = Self::parse(text, syntax)?;
        if name.has_job_slot() { Err(TemplateError::SlotInName) } else { Ok(name) }
    }

    pub(crate) fn has_job_slot(&self) -> bool {
        self.0.iter().any(|segment| segment.is(Placeholder::JobSlot))
    }

    pub fn used_values(&self) -> UsedValues {
        UsedValues::of(self.0.iter().flat_map(Segment::placeholders))
    }

    pub fn has_placeholder(&self) -> bool {
        self.0.iter().any(Segment::is_slot)
    }

    /// Fills in the placeholders. `{%}` becomes a [`SLOT_MARK`], because the slot is known only
    /// when the command starts.
    pub fn fill(&self, values: &Values, number: u64) -> OsString {
        expand(&self.0, values, number, None).join(OsStr::new(" "))
    }

    /// Fills in the placeholders. Returns one text for each value if a placeholder stands for all
    /// values, and otherwise a single text.
    pub fn fill_each(&self, values: &Values, number: u64) -> Vec<OsString> {
        let is_repeated =
            self.0.iter().flat_map(Segment::placeholders).any(Placeholder::stands_for_all_values);
        let count = if is_repeated { values.len() } else { 1 };
        let each = |index| expand(&self.0, values, number, is_repeated.then_some(index));
        (0..count).flat_map(each).collect()
    }
}

impl Template {
    /// Parses COMMAND.
    ///
    /// One word is a shell program, unless it is just the name of a program. Several words are a
    /// program and its arguments, each passed on unchanged, as by `xargs`. Without a placeholder
    /// the argument is appended.
    ///
    /// # Errors
    /// If the template is empty, or a placeholder in it is unknown or unsafe.
    pub fn parse(words: &[OsString], syntax: &Syntax, shell: Shell) -> Result<Self, TemplateError> {
        let mut guards = Vec::new();
        let (body, shell) = Body::of(words, syntax, shell, &mut guards)?;
        if matches!(body, Body::Script(_)) && shell.lacks_bash_for(words[0].as_bytes()) {
            say("the command seems to be written for bash, which is not installed; it runs in sh");
        }
        Ok(Self { body, shell, is_single: syntax.count == Some(1), guards })
    }

    /// Like [`parse`](Self::parse), but only returns the error, and prints no warning.
    pub fn check(words: &[OsString], syntax: &Syntax, shell: Shell) -> Result<(), TemplateError> {
        Body::of(words, syntax, shell, &mut Vec::new()).map(drop)
    }

    /// Why the command must not run with these `values`, if one of them would become code.
    pub fn refusal(&self, values: &Values) -> Option<String> {
        self.guards.iter().find_map(|guard| {
            let (placeholder, interpreter) = (guard.refuses(values)?, guard.interpreter);
            Some(format!(
                "refused, because `{interpreter}` would run a part of the argument as code; pass it as \
                 data instead, for example: {}",
                remedy(interpreter, placeholder)
            ))
        })
    }

    pub fn used_values(&self) -> UsedValues {
        match &self.body {
            Body::Script(script) => UsedValues::of(script.parameters.iter().copied()),
            Body::Words { words, .. } => {
                UsedValues::of(words.iter().flatten().flat_map(Segment::placeholders))
            }
            Body::Lines => UsedValues { count_min: 0, has_all: true },
        }
    }

    /// The template of a run whose arguments are programs for the shell.
    pub fn of_lines(shell: Shell) -> Self {
        Self { body: Body::Lines, shell, is_single: true, guards: Vec::new() }
    }

    /// The program of command `number`, which has these `values`.
    pub fn program(&self, values: &Values, number: u64) -> Program {
        match &self.body {
            Body::Script(script) => {
                let text = match &script.fixed {
                    Some(fixed) if values.len() == 1 => fixed.clone(),
                    _ => script.text(values.len(), number),
                };
                let texts = script.parameters.iter().flat_map(|slot| slot.texts(values, None));
                let mut program = self.shell.program(text, texts.collect());
                if values.len() > 1 {
                    divide_long_script(&mut program);
                }
                program
            }
            Body::Words { found, words } => {
                let mut words = words.iter().flat_map(|word| expand(word, values, number, None));
                let name = words.next().unwrap_or_default();
                Program::Words { name, found: found.clone(), arguments: words.collect() }
            }
            Body::Lines => self.shell.program(values.text().into_owned(), Vec::new()),
        }
    }

    /// The offset in the script of `program` from which `sh` can run it on a machine without bash;
    /// `None` if the script needs its own shell.
    pub(crate) fn start_for_sh(&self, program: &Program) -> Option<usize> {
        self.shell.start_for_sh(program)
    }

    /// The command as a person would type it: the output of `--dry-run`.
    pub fn display(&self, values: &Values, number: u64) -> OsString {
        match &self.body {
            Body::Script(script) => {
                let write = |placeholder: Placeholder, index, context: QuoteContext| {
                    context.literal(&placeholder.texts(values, index))
                };
                OsString::from_vec(render(&script.segments, (values.len(), number), None, &write))
            }
            Body::Words { words, .. } => {
                let words = words.iter().flat_map(|word| expand(word, values, number, None));
                let words: Vec<_> = words.map(|word| quote(word.as_bytes())).collect();
                OsString::from_vec(words.join(&b' '))
            }
            Body::Lines => values.text().into_owned(),
        }
    }

    /// The text of `program`, if the arguments are the commands.
    pub(crate) fn line_of<'a>(&self, program: &'a Program) -> Option<&'a OsStr> {
        match (&self.body, program) {
            (Body::Lines, Program::Script { text, .. }) => Some(text),
            _ => None,
        }
    }

    /// Whether a run that resumes an old log without a `context` must compare the text of a
    /// command, and not only its arguments. It must if the text contains the number of the command,
    /// or if several arguments can be divided in several ways. A command with a repeated word is an
    /// exception, because the run logs of version 0.1.0 show it without the repetition.
    pub(crate) fn is_known_by_text(&self) -> bool {
        let is_number = |segment: &Segment| segment.is(Placeholder::Number);
        let is_repeated = |segment: &Segment| matches!(segment, Segment::Each(_));
        let has = |test: &dyn Fn(&Segment) -> bool| match &self.body {
            Body::Script(script) => script.segments.iter().any(test),
            Body::Words { words, .. } => words.iter().flatten().any(test),
            Body::Lines => false,
        };
        has(&is_number) || !(self.is_single || has(&is_repeated))
    }
}

impl Body {
    fn of(
        words: &[OsString],
        syntax: &Syntax,
        shell: Shell,
        guards: &mut Vec<Guard>,
    ) -> Result<(Self, Shell), TemplateError> {
        match words {
            [] => Err(TemplateError::Empty),
            [program] if program.as_bytes().trim_ascii().is_empty() => Err(TemplateError::Empty),
            [program] if !shell.is_unneeded_for(program) => {
                Ok((Self::script(scan::program(program.as_bytes(), syntax, guards)?), shell))
            }
            words => Self::of_words(words, syntax, shell, guards),
        }
    }

    fn of_words(
        words: &[OsString],
        syntax: &Syntax,
        shell: Shell,
        guards: &mut Vec<Guard>,
    ) -> Result<(Self, Shell), TemplateError> {
        let without_appending = Syntax { appends: false, ..syntax.clone() };
        // Treat `sh -c TEXT` like a template of the single word TEXT, in which a placeholder is
        // safe.
        if let [program, option, text] = words
            && option == "-c"
            && let Some(shell) = Shell::named(program)
        {
            let segments = scan::program(text.as_bytes(), &without_appending, guards)?;
            if !matches!(segments[..], [Segment::Slot { .. }])
                && segments.iter().any(Segment::is_slot)
            {
                return Ok((Self::script(segments), shell));
            }
        }
        // GNU parallel joins the words into one script, so `"gzip -9" {}` runs gzip there. Do the
        // same.
        if shell::has_blank(&words[0]) && shell::find_program(&words[0]).is_none() {
            let mut segments = scan::program(words[0].as_bytes(), &without_appending, guards)?;
            let appends = syntax.appends && !segments.iter().any(Segment::is_slot);
            let rest =
                scan::words(&words[1..], &Syntax { appends, ..syntax.clone() }, &mut Vec::new())?;
            // The interpreter may be in the first word, and its program in a later one.
            let first =
                words[0].as_bytes().split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
            let all = first
                .map(|word| OsStr::from_bytes(word).to_owned())
                .chain(words[1..].iter().cloned());
            let _ = scan::words(&Vec::from_iter(all), syntax, guards);
            segments.push(Segment::Text(b" ".to_vec()));
            segments.extend(joined(&rest));
            return Ok((Self::script(segments), shell));
        }
        let words = scan::words(words, syntax, guards)?;
        let program = match &words[0][..] {
            [Segment::Text(name)] => shell::find_program(OsStr::from_bytes(name)),
            _ => None,
        };
        let has_slot = |it: &Segment| it.is(Placeholder::JobSlot) || it.is(Placeholder::Threads);
        // Use a shell if the program is not found, since it may be a builtin or a function. A shell
        // is also needed to fill in the job slot or the threads.
        let body = match program.filter(|_| !words.iter().flatten().any(has_slot)) {
            Some(path) => {
                // Keep only an absolute path: a relative path would name another file in another
                // working directory.
                let found = Some(path).filter(|path| path.is_absolute()).map(Arc::from);
                Self::Words { found, words }
            }
            None => Self::script(joined(&words)),
        };
        Ok((body, shell))
    }

    fn script(segments: Vec<Segment>) -> Self {
        let mut parameters = Vec::new();
        for placeholder in segments.iter().flat_map(Segment::placeholders) {
            if !placeholder.is_number() && !parameters.contains(&placeholder) {
                parameters.push(placeholder);
            }
        }
        let mut script = Script { segments, parameters, fixed: None };
        if !script.segments.iter().any(|segment| segment.is(Placeholder::Number)) {
            script.fixed = Some(script.text(1, 0));
        }
        Self::Script(script)
    }
}

impl Script {
    /// The program for a command with `count` values.
    fn text(&self, count: usize, number: u64) -> OsString {
        let text = self.text_with("", count, number);
        let total: usize = self.parameters.iter().map(|slot| slot.indexes(count, None).len()).sum();
        if total == 0 || !dialect::may_change_parameters(text.as_bytes()) {
            return text;
        }
        // An exported function needs the copies of the parameters in another shell, so export them
        // too.
        let export =
            if text.as_bytes().windows(9).any(|at| at == b"export -f") { "export " } else { "" };
        let copies = (1..=total).map(|position| format!("{COPY}{position}=\"${{{position}}}\" "));
        let mut whole = OsString::from(format!("{export}{}; ", copies.collect::<String>()));
        whole.push(self.text_with(COPY, count, number));
        whole
    }

    fn text_with(&self, prefix: &str, count: usize, number: u64) -> OsString {
        let write = |placeholder: Placeholder, index: Option<usize>, context: QuoteContext| {
            let earlier = self.parameters.iter().take_while(|other| **other != placeholder);
            let first = 1 + earlier.map(|other| other.indexes(count, None).len()).sum::<usize>();
            let first = first + index.filter(|_| placeholder.stands_for_all_values()).unwrap_or(0);
            context.references(prefix, first..first + placeholder.indexes(count, index).len())
        };
        OsString::from_vec(render(&self.segments, (count, number), None, &write))
    }
}

/// If repeated words have made a script too long for one argument, passes the script in several
/// arguments, which come before the values.
fn divide_long_script(program: &mut Program) {
    let Program::Script { text, parameters, .. } = program else { return };
    if text.len() < argument_bytes_max() {
        return;
    }
    let pieces = text.as_bytes().chunks(argument_bytes_max() - 1);
    let count = pieces.len();
    parameters.splice(..0, pieces.map(|piece| OsStr::from_bytes(piece).to_owned()));
    let references: String = (1..=count).map(|position| format!("${{{position}}}")).collect();
    *text = format!("eval \"shift {count}; {references}\"").into();
}

/// Makes the text of a script for command `number`, which has `count` values.
///
/// `write` returns the text for a placeholder that stands for values. Within a repeated word,
/// `index` is the index of the current value.
fn render(
    segments: &[Segment],
    (count, number): (usize, u64),
    index: Option<usize>,
    write: &impl Fn(Placeholder, Option<usize>, QuoteContext) -> Vec<u8>,
) -> Vec<u8> {
    let repetition = |word: &[Segment], index| render(word, (count, number), Some(index), write);
    let text = |segment: &Segment| match segment {
        Segment::Text(text) => text.clone(),
        Segment::Slot { placeholder: Placeholder::Number, .. } => number.to_string().into(),
        Segment::Slot { placeholder, context } => match placeholder.variable() {
            Some(name) => context.number_in(name),
            None => write(*placeholder, index, *context),
        },
        Segment::Each(word) => match index {
            // This word is inside `$(...)` in a word that is already being repeated.
            Some(index) => repetition(word, index),
            None => Vec::from_iter((0..count).map(|index| repetition(word, index))).join(&b' '),
        },
    };
    Vec::from_iter(segments.iter().map(text)).concat()
}

/// Joins and quotes `words`, so that a shell passes each of them on unchanged.
fn joined(words: &[Vec<Segment>]) -> Vec<Segment> {
    let mut segments = Vec::new();
    for (index, word) in words.iter().enumerate() {
        if index > 0 {
            segments.push(Segment::Text(b" ".to_vec()));
        }
        if word.is_empty() {
            segments.push(Segment::Text(quote(b"")));
        }
        segments.extend(word.iter().flat_map(quoted));
    }
    segments
}

fn quoted(segment: &Segment) -> Vec<Segment> {
    match segment {
        Segment::Text(text) => vec![Segment::Text(quote(text))],
        Segment::Slot { context: QuoteContext::Bare, .. } => vec![segment.clone()],
        Segment::Slot { .. } => {
            vec![Segment::Text(b"\"".to_vec()), segment.clone(), Segment::Text(b"\"".to_vec())]
        }
        Segment::Each(word) => vec![Segment::Each(word.iter().flat_map(quoted).collect())],
    }
}

/// Expands `word` into the words that it stands for. Within a repeated word, `index` is the index
/// of the current value.
///
/// An unquoted placeholder for several values makes one word for each value. Text before it joins
/// the first word, and text after it joins the last.
fn expand(word: &[Segment], values: &Values, number: u64, index: Option<usize>) -> Vec<OsString> {
    let mut words: Vec<OsString> = word.is_empty().then(OsString::new).into_iter().collect();
    for segment in word {
        let texts = match segment {
            Segment::Text(text) => vec![OsString::from_vec(text.clone())],
            Segment::Slot { placeholder: Placeholder::Number, .. } => {
                vec![number.to_string().into()]
            }
            Segment::Slot { placeholder: Placeholder::JobSlot, .. } => vec![SLOT_MARK.into()],
            Segment::Slot { placeholder, context: QuoteContext::Bare } => {
                placeholder.texts(values, index)
            }
            Segment::Slot { placeholder, .. } => {
                vec![placeholder.texts(values, None).join(OsStr::new(" "))]
            }
            Segment::Each(word) => (0..values.len())
                .flat_map(|index| expand(word, values, number, Some(index)))
                .collect(),
        };
        let mut texts = texts.into_iter();
        if let Some(last) = words.last_mut()
            && let Some(first) = texts.next()
        {
            last.push(first);
        }
        words.extend(texts);
    }
    words
}

#[cfg(test)]
mod tests;
