//! Finds the placeholders of a shell program, and the quoting of each.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use super::TemplateError;
use super::guard::Guard;
use super::here_document::HereDocument;
use super::placeholder::Placeholder;
use super::program_text::{CommandWords, Word, WordPosition};
use super::segment::{QuoteContext, Segment};
use super::syntax::{self, Syntax};

/// Scans a shell program. Without a placeholder the argument is appended, unless `syntax` says
/// otherwise. Adds the `guards` that the program needs.
pub(super) fn program(
    source: &[u8],
    syntax: &Syntax,
    guards: &mut Vec<Guard>,
) -> Result<Vec<Segment>, TemplateError> {
    if source.contains(&0) {
        return Err(TemplateError::NulByte);
    }
    Scanner::new(source, syntax, Frame::Program).run(guards)
}

/// Scans words that are passed on unchanged, each into its segments. Without a placeholder the
/// argument is appended as another word.
pub(super) fn words(
    words: &[OsString],
    syntax: &Syntax,
    guards: &mut Vec<Guard>,
) -> Result<Vec<Vec<Segment>>, TemplateError> {
    syntax::refuse_expression_in_words(words)?;
    let mut templates = Vec::new();
    let mut command = CommandWords::default();
    for word in words {
        let word = word.as_bytes();
        if word.contains(&0) {
            return Err(TemplateError::NulByte);
        }
        let (text, segments) = scan_literal_word(word, syntax)?;
        command.push(&text)?;
        templates.push(match syntax.batch {
            Some(batch) if batch.lists_in(&text) => segments.into_iter().map(as_one_text).collect(),
            Some(batch) => batch.arrange(&text, WordPosition::Argument, segments)?,
            None => segments,
        });
    }
    if syntax.appends && !templates.iter().any(|word| has_slot(word)) {
        let mut word = Word::default();
        word.push_slot(Placeholder::ALL);
        command.push(&word)?;
        templates.push(vec![argument()]);
    }
    guards.extend(command.finish()?.guards);
    Ok(templates)
}

/// Keeps all values of a placeholder within its word.
fn as_one_text(segment: Segment) -> Segment {
    match segment {
        Segment::Slot { placeholder, .. } => {
            Segment::Slot { placeholder, context: QuoteContext::DoubleQuoted }
        }
        other => other,
    }
}

/// Scans text in which only placeholders have a meaning.
pub(super) fn literal_word(text: &[u8], syntax: &Syntax) -> Result<Vec<Segment>, TemplateError> {
    let (word, segments) = scan_literal_word(text, syntax)?;
    word.check_columns().map(|()| segments)
}

fn scan_literal_word(text: &[u8], syntax: &Syntax) -> Result<(Word, Vec<Segment>), TemplateError> {
    let mut scanner = Scanner::new(text, syntax, Frame::Literal(QuoteContext::Bare));
    scanner.scan()?;
    Ok((scanner.word, scanner.segments))
}

fn has_slot(segments: &[Segment]) -> bool {
    segments.iter().any(Segment::is_slot)
}

/// `{}` outside of quotes.
fn argument() -> Segment {
    Segment::Slot { placeholder: Placeholder::ALL, context: QuoteContext::Bare }
}

/// A nested context of the scanner. The bottom of the stack is the program itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Frame {
    /// Program text: the top level, `$(...)` or `(...)`.
    Program,
    /// `"..."`.
    Double,
    /// `${...}`.
    Expansion,
    /// `$((...))`; the number counts parentheses still open inside.
    Arithmetic(u32),
    /// Backquotes.
    Backquotes,
    /// The body of a here-document, where quotes are ordinary characters.
    HereDocument,
    /// Text in which only placeholders are special, such as a here-document with a quoted
    /// delimiter.
    Literal(QuoteContext),
}

/// The state outside of `(...)` or `$(...)`, to be restored at its end.
struct Outer {
    word: Word,
    word_start: usize,
    command: CommandWords,
    here_documents: Vec<HereDocument>,
}

struct Scanner<'a> {
    source: &'a [u8],
    syntax: &'a Syntax,
    position: usize,
    frames: Vec<Frame>,
    segments: Vec<Segment>,
    text: Vec<u8>,
    word: Word,
    /// The index of the word's first segment, if commands have several arguments.
    word_start: usize,
    command: CommandWords,
    /// The here-documents of the commands already scanned on this line. Their bodies begin after
    /// the next newline.
    here_documents: Vec<HereDocument>,
    outer: Vec<Outer>,
    guards: Vec<Guard>,
}

impl<'a> Scanner<'a> {
    fn new(source: &'a [u8], syntax: &'a Syntax, bottom: Frame) -> Self {
        Self {
            source,
            syntax,
            position: 0,
            frames: vec![bottom],
            segments: Vec::new(),
            text: Vec::new(),
            word: Word::default(),
            word_start: 0,
            command: CommandWords::default(),
            here_documents: Vec::new(),
            outer: Vec::new(),
            guards: Vec::new(),
        }
    }

    fn run(mut self, guards: &mut Vec<Guard>) -> Result<Vec<Segment>, TemplateError> {
        self.scan()?;
        self.end_word()?;
        if self.syntax.appends && !has_slot(&self.segments) {
            self.segments.extend([Segment::Text(b" ".to_vec()), argument()]);
            self.word_start = self.segments.len() - 1;
            self.word.push_slot(Placeholder::ALL);
        }
        self.end_command()?;
        guards.append(&mut self.guards);
        Ok(self.segments)
    }

    /// Scans up to the end of the source, where a word may still be open.
    fn scan(&mut self) -> Result<(), TemplateError> {
        while let Some(&byte) = self.source.get(self.position) {
            match (*self.frames.last().expect("the bottom frame is never popped"), byte) {
                (Frame::Program, _) => self.step_program(byte)?,
                (Frame::Literal(context), _) => self.step_literal(context)?,
                (Frame::Double, b'"') | (Frame::Expansion, b'}') | (Frame::Backquotes, b'`') => {
                    self.close(1)
                }
                (Frame::Expansion, b'"') => self.open(Frame::Double, 1),
                (Frame::Arithmetic(open), b'(') => self.set_arithmetic(open + 1),
                (Frame::Arithmetic(open @ 1..), b')') => self.set_arithmetic(open - 1),
                (Frame::Arithmetic(0), b')') => {
                    self.close(1 + usize::from(self.rest().starts_with(b"))")))
                }
                (Frame::Double | Frame::Arithmetic(_), _) => {
                    self.step_common(byte, QuoteContext::DoubleQuoted)?
                }
                (Frame::Expansion, _) if self.is_quoted() => {
                    self.step_common(byte, QuoteContext::QuotedExpansion)?
                }
                (Frame::Expansion | Frame::Backquotes, _) => {
                    self.step_common(byte, QuoteContext::Bare)?
                }
                (Frame::HereDocument, _) => self.step_common(byte, QuoteContext::HereDocument)?,
            }
        }
        self.flush_text();
        Ok(())
    }

    fn rest(&self) -> &'a [u8] {
        &self.source[self.position..]
    }

    fn step_program(&mut self, byte: u8) -> Result<(), TemplateError> {
        if self.syntax.batch.is_some() && !self.word.started {
            self.flush_text();
            self.word_start = self.segments.len();
        }
        match byte {
            b'\'' => self.single_quoted()?,
            b'"' => self.open(Frame::Double, 1),
            b'#' if !self.word.started => self.comment(),
            b' ' | b'\t' => {
                self.end_word()?;
                self.skip(1);
            }
            b'<' | b'>' => self.redirection()?,
            b'&' if self.rest().starts_with(b"&>") => self.redirection()?,
            b'\n' | b';' | b'&' | b'|' => {
                self.end_command()?;
                self.skip(1);
                if byte == b'\n' {
                    self.here_document_bodies()?;
                }
            }
            b'(' => {
                self.end_command()?;
                let here_documents = std::mem::take(&mut self.here_documents);
                self.open_program(1);
                // A subshell shares the next newline with its parent.
                self.here_documents = here_documents;
            }
            b')' => {
                self.end_command()?;
                match self.frames.len() {
                    // This parenthesis ends a pattern of `case`.
                    1 => self.skip(1),
                    _ => self.close_program(),
                }
            }
            _ => self.step_common(byte, QuoteContext::Bare)?,
        }
        Ok(())
    }

    /// Handles the syntax that all frames except `Literal` share: escapes, expansions and
    /// placeholders.
    fn step_common(&mut self, byte: u8, context: QuoteContext) -> Result<(), TemplateError> {
        let rest = self.rest();
        match byte {
            b'\\' if rest.starts_with(b"\\\n") => self.skip(2),
            b'\\' => {
                self.skip(1);
                self.take(1);
            }
            b'`' => self.open(Frame::Backquotes, 1),
            b'$' if rest.starts_with(b"$((") => self.open(Frame::Arithmetic(0), 3),
            b'$' if rest.starts_with(b"$(") => self.open_program(2),
            b'$' if rest.starts_with(b"${") => self.open(Frame::Expansion, 2),
            _ => match self.syntax.at(self.source, self.position)? {
                Some((placeholder, len)) => self.slot(placeholder, len, context)?,
                None => self.take_other()?,
            },
        }
        Ok(())
    }

    fn slot(
        &mut self,
        placeholder: Placeholder,
        len: usize,
        context: QuoteContext,
    ) -> Result<(), TemplateError> {
        // `{#}` and `{%}` stand for numbers, which are safe anywhere.
        if !placeholder.is_number() {
            if self.frames.contains(&Frame::Backquotes) {
                return Err(TemplateError::InsideBackquotes { placeholder });
            }
            if self.frames.iter().any(|frame| matches!(frame, Frame::Arithmetic(_))) {
                return Err(TemplateError::InsideArithmetic { placeholder });
            }
        }
        self.push_slot(placeholder, len, context);
        Ok(())
    }

    fn push_slot(&mut self, placeholder: Placeholder, len: usize, context: QuoteContext) {
        self.flush_text();
        self.segments.push(Segment::Slot { placeholder, context });
        self.word.push_slot(placeholder);
        self.position += len;
    }

    /// Whether `${...}` is in double quotes or a here-document, but not in a `$(...)` inside them.
    fn is_quoted(&self) -> bool {
        let mut inner = self.frames.iter().rev().take_while(|frame| **frame != Frame::Program);
        inner.any(|frame| matches!(frame, Frame::Double | Frame::HereDocument))
    }

    fn single_quoted(&mut self) -> Result<(), TemplateError> {
        let body_start = self.position + 1;
        let body = self.source[body_start..].iter().position(|b| *b == b'\'');
        let end = body.map_or(self.source.len(), |len| body_start + len);
        self.skip(1);
        self.word.started = true;
        while self.position < end {
            self.step_literal(QuoteContext::SingleQuoted)?;
        }
        self.skip(1);
        Ok(())
    }

    /// Scans text in which only placeholders are special. A placeholder cannot extend beyond the
    /// end of the quoted text, since it contains neither quotes nor newlines.
    fn step_literal(&mut self, context: QuoteContext) -> Result<(), TemplateError> {
        match self.syntax.at(self.source, self.position)? {
            Some((placeholder, len)) => self.push_slot(placeholder, len, context),
            None => self.take_other()?,
        }
        Ok(())
    }

    /// Copies a byte that does not begin a placeholder.
    fn take_other(&mut self) -> Result<(), TemplateError> {
        let missing = self.syntax.missing_column(self.source, self.position)?;
        self.word.missing_column = self.word.missing_column.take().or(missing);
        self.take(1);
        Ok(())
    }

    fn comment(&mut self) {
        let rest = self.rest();
        self.skip(rest.iter().position(|b| *b == b'\n').unwrap_or(rest.len()));
    }

    /// Copies `len` bytes that are part of a word.
    fn take(&mut self, len: usize) {
        let end = (self.position + len).min(self.source.len());
        self.word.text.extend_from_slice(&self.source[self.position..end]);
        self.word.started = true;
        self.skip(len);
    }

    /// Copies `len` bytes to the script, without adding them to the text of the current word.
    fn skip(&mut self, len: usize) {
        let end = (self.position + len).min(self.source.len());
        self.text.extend_from_slice(&self.source[self.position..end]);
        self.position = end;
    }

    fn open(&mut self, frame: Frame, len: usize) {
        self.skip(len);
        self.frames.push(frame);
        self.word.started = true;
    }

    fn close(&mut self, len: usize) {
        self.skip(len);
        self.frames.pop();
    }

    /// Opens `(...)` or `$(...)`, which contains separate commands.
    fn open_program(&mut self, len: usize) {
        self.open(Frame::Program, len);
        self.outer.push(Outer {
            word: std::mem::take(&mut self.word),
            word_start: self.word_start,
            command: std::mem::take(&mut self.command),
            here_documents: std::mem::take(&mut self.here_documents),
        });
    }

    /// Closes `(...)` or `$(...)`, and continues the word around it. The output of the inner
    /// commands becomes part of that word.
    fn close_program(&mut self) {
        self.close(1);
        if let Some(outer) = self.outer.pop() {
            (self.word, self.word_start, self.command) =
                (outer.word, outer.word_start, outer.command);
            self.here_documents.splice(..0, outer.here_documents);
            self.word.text.extend_from_slice(b"$()");
        }
    }

    fn set_arithmetic(&mut self, open: u32) {
        self.take(1);
        *self.frames.last_mut().expect("the frame is an arithmetic one") = Frame::Arithmetic(open);
    }

    /// Ends the word that is being read. This is never called for a space inside quotes.
    fn end_word(&mut self) -> Result<(), TemplateError> {
        let word = std::mem::take(&mut self.word);
        if !word.started {
            return Ok(());
        }
        let position = self.command.position_of(&word);
        self.command.push(&word)?;
        if let Some(batch) = self.syntax.batch {
            self.flush_text();
            let segments = self.segments.split_off(self.word_start);
            self.segments.extend(batch.arrange(&word, position, segments)?);
        }
        Ok(())
    }

    fn end_command(&mut self) -> Result<(), TemplateError> {
        self.end_word()?;
        let command = std::mem::take(&mut self.command);
        let ended = command.finish()?;
        self.here_documents.extend(ended.here_documents);
        self.guards.extend(ended.guards);
        let is_pipe = self.rest().starts_with(b"|") && !self.rest().starts_with(b"||");
        self.command.piped = ended.printed.filter(|_| is_pipe);
        Ok(())
    }

    /// Reads an operator that begins with `<` or `>`, or `&>`. The command continues after it, so
    /// that `bash 2>&1 -c TEXT` is recognized.
    fn redirection(&mut self) -> Result<(), TemplateError> {
        let rest = self.rest();
        if rest.starts_with(b"<(") || rest.starts_with(b">(") {
            self.open_program(2);
            return Ok(());
        }
        if self.word.text.iter().all(u8::is_ascii_digit) {
            // The number of a file descriptor is not a word of the command.
            self.word = Word::default();
        }
        self.end_word()?;
        let starts_with = |operator: &&&[u8]| rest.starts_with(operator);
        if rest.starts_with(b"<<<") {
            self.skip(3);
            self.command.redirection = Some(WordPosition::Input);
        } else if rest.starts_with(b"<<") {
            let strips_tabs = rest.starts_with(b"<<-");
            self.skip(2 + usize::from(strips_tabs));
            let (document, len) = HereDocument::parse(self.rest(), strips_tabs);
            self.skip(len);
            self.command.here_documents.push(document);
        } else {
            let operators: [&[u8]; 7] = [b"&>>", b"&>", b">>", b">&", b">|", b"<&", b"<>"];
            self.skip(operators.iter().find(starts_with).map_or(1, |operator| operator.len()));
            self.command.redirection = Some(WordPosition::File);
        }
        Ok(())
    }

    /// Reads the bodies of the here-documents of the line that has just ended.
    fn here_document_bodies(&mut self) -> Result<(), TemplateError> {
        for document in std::mem::take(&mut self.here_documents) {
            let rest = self.rest();
            let (body_len, len) = document.extent(rest);
            self.flush_text();
            let body = &rest[..body_len];
            self.segments.extend(here_document_body(
                &document,
                body,
                self.syntax,
                &mut self.guards,
            )?);
            self.position += body_len;
            self.skip(len - body_len);
        }
        Ok(())
    }

    fn flush_text(&mut self) {
        if !self.text.is_empty() {
            self.segments.push(Segment::Text(std::mem::take(&mut self.text)));
        }
    }
}

fn here_document_body(
    document: &HereDocument,
    body: &[u8],
    syntax: &Syntax,
    guards: &mut Vec<Guard>,
) -> Result<Vec<Segment>, TemplateError> {
    let bottom = if document.quoted {
        Frame::Literal(QuoteContext::HereDocument)
    } else {
        Frame::HereDocument
    };
    let mut scanner = Scanner::new(body, syntax, bottom);
    scanner.scan()?;
    guards.append(&mut scanner.guards);
    if let Some(interpreter) = document.interpreter {
        guards.extend(interpreter.guards(&scanner.word)?);
    }
    if !document.interpreter.is_some_and(|it| it.is_strict) {
        scanner.word.check_columns()?;
    }
    let needs_expansion = |placeholder: &Placeholder| *placeholder != Placeholder::Number;
    if document.quoted
        && let Some(placeholder) = scanner.word.slots.iter().copied().find(needs_expansion)
    {
        let delimiter = String::from_utf8_lossy(&document.delimiter).into_owned();
        return Err(TemplateError::InsideQuotedHereDocument { placeholder, delimiter });
    }
    match syntax.batch {
        Some(batch) => batch.arrange(&scanner.word, WordPosition::Input, scanner.segments),
        None => Ok(scanner.segments),
    }
}
