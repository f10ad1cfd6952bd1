//! Determines which words of a simple command are program text for a second interpreter.
//!
//! If in doubt, a word counts as program text: a refused command can be rewritten, but a command
//! that executes a file name cannot be undone. Quotes are already removed from the words.

use super::TemplateError;
use super::guard::{Guard, Language};
use super::here_document::HereDocument;
use super::interpreters::{InterpreterArgs, WordRole};
use super::placeholder::Placeholder;

/// Commands that never run their arguments: `grep -w sed "{}.txt"`.
const RUN_NOTHING: [&str; 16] = [
    "[", "ag", "cat", "cp", "echo", "egrep", "fgrep", "for", "grep", "ls", "mv", "printf", "rg",
    "rm", "tee", "test",
];

/// Reserved words that can come before the name of a command.
const RESERVED: [&str; 10] =
    ["!", "{", "if", "then", "elif", "else", "while", "until", "do", "time"];

/// A word while it is being read.
#[derive(Debug, Default, Clone)]
pub(super) struct Word {
    /// The text without quotes, with placeholders as written.
    pub(super) text: Vec<u8>,
    pub(super) slots: Vec<Placeholder>,
    /// Where each of the `slots` begins in `text`.
    pub(super) slot_offsets: Vec<usize>,
    /// Whether a word has begun: `''` is an empty word.
    pub(super) started: bool,
    /// The error for a name in braces that no column has. It applies unless the word turns out to
    /// be program text.
    pub(super) missing_column: Option<TemplateError>,
}

impl Word {
    pub(super) fn push_slot(&mut self, placeholder: Placeholder) {
        self.slot_offsets.push(self.text.len());
        self.text.extend_from_slice(placeholder.to_string().as_bytes());
        self.slots.push(placeholder);
        self.started = true;
    }

    /// Adds another word after a blank, as `echo` and `ssh` join their arguments.
    fn append(&mut self, other: &Self) {
        self.text.extend((!self.text.is_empty()).then_some(b' '));
        self.slot_offsets.extend(other.slot_offsets.iter().map(|offset| self.text.len() + offset));
        self.slots.extend(&other.slots);
        self.text.extend(&other.text);
    }

    /// # Errors
    /// If the word has a name in braces that no column has.
    pub(super) fn check_columns(&self) -> Result<(), TemplateError> {
        self.missing_column.clone().map_or(Ok(()), Err)
    }

    /// The first placeholder in the word that stands for an argument, and so for untrusted text.
    /// `{#}` and `{%}` are harmless numbers, and do not count.
    pub(super) fn slot(&self) -> Option<Placeholder> {
        self.slots.iter().copied().find(|placeholder| !placeholder.is_number())
    }

    /// The first placeholder for an argument, as from [`slot`](Self::slot), but `None` if the word
    /// is that placeholder alone: `sh -c {}` is meant to run the argument.
    pub(super) fn slot_within_text(&self) -> Option<Placeholder> {
        let slot = self.slot()?;
        (self.text.trim_ascii() != slot.to_string().as_bytes()).then_some(slot)
    }
}

/// The interpreter that would run one of the marked `words` of a command as program text.
pub(crate) fn interpreter_of<'a>(
    mut words: impl Iterator<Item = (&'a str, bool)>,
) -> Option<&'static str> {
    let mut command = CommandWords::default();
    words.find_map(|(text, is_marked)| {
        let slots = Vec::from_iter(is_marked.then_some(Placeholder::ALL));
        let slot_offsets = vec![0; slots.len()];
        let word =
            Word { text: text.into(), slots, slot_offsets, started: true, missing_column: None };
        match command.push(&word) {
            Err(TemplateError::InsideProgramText { interpreter, .. }) => Some(interpreter),
            _ => None,
        }
    })
}

/// Where a word is in a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WordPosition {
    Argument,
    Assignment,
    /// After `>` or `<`.
    File,
    /// A here-string, or the body of a here-document.
    Input,
}

/// Commands whose arguments are assignments.
const DECLARING: [&str; 5] = ["declare", "export", "local", "readonly", "typeset"];

/// An interpreter that runs its standard input.
#[derive(Debug, Clone, Copy)]
pub(super) struct StdinRunner {
    pub(super) name: &'static str,
    language: &'static Language,
    /// Whether a placeholder in a here-string or a here-document is refused, instead of guarded.
    pub(super) is_strict: bool,
}

impl StdinRunner {
    fn of(arguments: &InterpreterArgs, is_strict: bool) -> Self {
        Self { name: arguments.name, language: arguments.language(), is_strict }
    }

    /// The guards for a `program` that is written into the command as the interpreter's input.
    ///
    /// # Errors
    /// [`TemplateError::InsideProgramText`] for `bash <<< "text {}"`.
    pub(super) fn guards(self, program: &Word) -> Result<Vec<Guard>, TemplateError> {
        match program.slot_within_text().filter(|_| self.is_strict) {
            Some(placeholder) => {
                Err(TemplateError::InsideProgramText { placeholder, interpreter: self.name })
            }
            None => Ok(Guard::all_in(program, self.name, self.language)),
        }
    }
}

/// A simple command that has ended.
pub(super) struct EndedCommand {
    /// The here-documents, which now know their interpreter.
    pub(super) here_documents: Vec<HereDocument>,
    pub(super) guards: Vec<Guard>,
    /// The text that the command prints, if it is `echo` or `printf`.
    pub(super) printed: Option<Word>,
}

/// The words of the simple command being read.
#[derive(Debug, Default)]
pub(super) struct CommandWords {
    /// The position of the next word, if it follows a redirection operator.
    pub(super) redirection: Option<WordPosition>,
    /// Whether the name of the command has been read.
    named: bool,
    runs_nothing: bool,
    declares: bool,
    /// Whether the command runs a program such as `jq`, whose arguments often contain braces.
    has_filter: bool,
    /// Whether the next word is the `$0` of the program text, which is not executed.
    dollar_zero_next: bool,
    arguments: Option<InterpreterArgs>,
    /// An interpreter that runs its standard input.
    stdin_runner: Option<StdinRunner>,
    /// The text of a here-string.
    here_string: Word,
    /// The interpreter whose program text needs guards, and the programs that it has got so far.
    guarded: Option<InterpreterArgs>,
    programs: Vec<Word>,
    /// The text that the command prints, if it is `echo` or `printf`.
    printed: Option<Word>,
    /// The text that the command before a `|` prints.
    pub(super) piped: Option<Word>,
    pub(super) here_documents: Vec<HereDocument>,
}

impl CommandWords {
    /// The position that `word` would have if it came next.
    pub(super) fn position_of(&self, word: &Word) -> WordPosition {
        let may_assign = !self.named || self.declares;
        match self.redirection {
            Some(position) => position,
            None if may_assign && is_assignment(&String::from_utf8_lossy(&word.text)) => {
                WordPosition::Assignment
            }
            None => WordPosition::Argument,
        }
    }

    /// Adds a finished word.
    ///
    /// # Errors
    /// [`TemplateError::InsideProgramText`] if a placeholder is part of program text.
    pub(super) fn push(&mut self, word: &Word) -> Result<(), TemplateError> {
        if let Some(position) = self.redirection.take() {
            if position == WordPosition::Input {
                self.here_string = word.clone();
            }
            return word.check_columns();
        }
        let text = String::from_utf8_lossy(&word.text);
        self.printed.iter_mut().for_each(|printed| printed.append(word));
        self.read_guarded(word, &text);
        let Some(arguments) = &mut self.arguments else {
            self.look_for_interpreter(&text);
            self.has_filter |= matches!(&*text, "jq" | "yq");
            return if self.has_filter { Ok(()) } else { word.check_columns() };
        };
        let name = arguments.name;
        let role = arguments.role_of(&text);
        let refused = match role {
            WordRole::Text => word.slot_within_text(),
            WordRole::MoreText => word.slot(),
            WordRole::Plain | WordRole::Operand => word.check_columns().map(|()| None)?,
        };
        if let Some(placeholder) = refused {
            return Err(TemplateError::InsideProgramText { placeholder, interpreter: name });
        }
        if arguments.runs_stdin {
            self.stdin_runner = Some(StdinRunner::of(arguments, true));
        }
        let over = arguments.over;
        self.dollar_zero_next = over && role == WordRole::Text && arguments.has_dollar_zero();
        if over {
            self.arguments = None;
        }
        if role == WordRole::Operand {
            // In `docker run --name bash alpine sh -c TEXT`, a word that looks like an interpreter
            // may be data.
            self.look_for_interpreter(&text);
        }
        Ok(())
    }

    /// Passes a word to the guarded interpreter, if the command has one. A strict interpreter can
    /// still follow, as in `ssh HOST sh -c TEXT`.
    fn read_guarded(&mut self, word: &Word, text: &str) {
        let Some(arguments) = self.guarded.as_mut().filter(|it| !it.over) else { return };
        match (arguments.role_of(text), self.programs.last_mut()) {
            (WordRole::MoreText, Some(program)) => program.append(word),
            (WordRole::Text | WordRole::MoreText, _) => self.programs.push(word.clone()),
            (WordRole::Plain | WordRole::Operand, _) => {}
        }
    }

    /// Checks whether the word `text` names an interpreter. Every word is checked, not only the
    /// first, because of commands such as `env FOO=1 bash -c` and `sudo sh -c`.
    fn look_for_interpreter(&mut self, text: &str) {
        if std::mem::take(&mut self.dollar_zero_next) {
            return;
        }
        if !self.named {
            if RESERVED.contains(&text) || is_assignment(text) {
                return;
            }
            self.named = true;
            self.declares = DECLARING.contains(&text);
            let name = text.rsplit('/').next().unwrap_or_default();
            self.runs_nothing = RUN_NOTHING.contains(&name);
            self.printed = matches!(name, "echo" | "printf").then(Word::default);
        }
        if self.runs_nothing {
            return;
        }
        if let Some(arguments) = InterpreterArgs::of_strict(text) {
            self.arguments = Some(arguments);
        } else if self.programs.is_empty()
            && let Some(arguments) = InterpreterArgs::of_guarded(text)
        {
            self.guarded = Some(arguments);
        }
    }

    /// Ends the command.
    ///
    /// # Errors
    /// [`TemplateError::InsideProgramText`] for `bash <<< "text {}"`.
    pub(super) fn finish(mut self) -> Result<EndedCommand, TemplateError> {
        let strict = self.arguments.as_ref().filter(|it| it.awaits_program());
        let guarded =
            self.guarded.as_ref().filter(|it| it.runs_stdin || !it.over && it.awaits_program());
        let runner = self.stdin_runner.or(strict.map(|it| StdinRunner::of(it, true)));
        let runner = runner.or(guarded.map(|it| StdinRunner::of(it, false)));
        let mut guards = Vec::new();
        if let Some(it) = &self.guarded {
            guards.extend(
                self.programs.iter().flat_map(|text| Guard::all_in(text, it.name, it.language())),
            );
        }
        if let Some(runner) = runner {
            guards.extend(runner.guards(&self.here_string)?);
            guards.extend(
                self.piped
                    .iter()
                    .flat_map(|text| Guard::all_in(text, runner.name, runner.language)),
            );
        }
        for document in &mut self.here_documents {
            document.interpreter = runner;
        }
        Ok(EndedCommand { here_documents: self.here_documents, guards, printed: self.printed })
    }
}

fn is_assignment(word: &str) -> bool {
    let name = word.split_once('=').map_or("", |(name, _)| name);
    !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}
