//! Divides a shell script into words and operators.

use std::mem::take;

use super::{Parsed, Parser, PartKind};
use crate::template::here_document::HereDocument;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Token {
    Word,
    /// An operator such as `2>`, together with its file.
    Redirection,
    /// `((...))`
    Arithmetic,
    Open,
    Close,
    Pipe,
    And,
    Or,
    Ampersand,
    Semicolon,
    EndOfCase,
    Newline,
    End,
}

impl<'a> Parser<'a> {
    /// Reads the next token.
    pub(super) fn advance(&mut self) -> Parsed {
        self.end = self.position;
        self.skip_blanks();
        if self.rest().starts_with(b"#") {
            self.position += self.rest().iter().take_while(|byte| **byte != b'\n').count();
        }
        self.start = self.position;
        let (token, len) = match self.rest() {
            [] => (Token::End, 0),
            [b'\n', ..] => (Token::Newline, 1),
            [b';', b';', b'&', ..] => (Token::EndOfCase, 3),
            [b';', b';' | b'&', ..] => (Token::EndOfCase, 2),
            [b';', ..] => (Token::Semicolon, 1),
            [b'&', b'&', ..] => (Token::And, 2),
            [b'&', b'>', ..] => (Token::Redirection, 1),
            [b'&', ..] => (Token::Ampersand, 1),
            [b'|', b'|', ..] => (Token::Or, 2),
            [b'|', b'&', ..] => (Token::Pipe, 2),
            [b'|', ..] => (Token::Pipe, 1),
            [b'(', b'(', ..] if is_arithmetic(self.rest()) => (Token::Arithmetic, 1),
            [b'(', ..] => (Token::Open, 1),
            [b')', ..] => (Token::Close, 1),
            rest => match &rest[rest.iter().take_while(|byte| byte.is_ascii_digit()).count()..] {
                [b'<' | b'>', b'(', ..] => (Token::Word, 0),
                operator @ [b'<' | b'>', ..] => (Token::Redirection, rest.len() - operator.len()),
                _ => (Token::Word, 0),
            },
        };
        self.position += len;
        match token {
            Token::Word => self.word()?,
            Token::Redirection => {
                let start = self.start;
                self.redirection()?;
                if is_into_file(&self.text[start..self.position]) {
                    self.last_write = Some(start);
                }
            }
            Token::Arithmetic => self.enclosed(b')')?,
            Token::Newline => self.here_document_bodies(),
            _ => {}
        }
        self.token = token;
        Ok(())
    }

    fn rest(&self) -> &'a [u8] {
        &self.text[self.position..]
    }

    fn skip_blanks(&mut self) {
        loop {
            match self.rest() {
                [b' ' | b'\t', ..] => self.position += 1,
                [b'\\', b'\n', ..] => self.position += 2,
                _ => return,
            }
        }
    }

    fn redirection(&mut self) -> Parsed {
        self.position += match self.rest() {
            [b'<', b'<', b'<', ..] => 3,
            [b'<', b'<', rest @ ..] => {
                let dash = usize::from(rest.starts_with(b"-"));
                let (document, len) = HereDocument::parse(&rest[dash..], dash == 1);
                self.here_documents.push(document);
                self.position += 2 + dash + len;
                return Ok(());
            }
            [_, b'>' | b'&', ..] | [b'>', b'|', ..] => 2,
            _ => 1,
        };
        self.skip_blanks();
        self.word()
    }

    fn here_document_bodies(&mut self) {
        for document in take(&mut self.here_documents) {
            let (body_len, len) = document.extent(self.rest());
            let end = self.position + len;
            if !document.quoted {
                self.within(body_len, |parser| {
                    while !parser.rest().is_empty() {
                        parser.expansion()?;
                    }
                    Ok(())
                });
            }
            self.position = end;
        }
    }

    /// Parses the next `len` bytes alone. The shell does that only when it expands them, so an
    /// error in them is no error of the script.
    fn within(&mut self, len: usize, parse: impl FnOnce(&mut Self) -> Parsed) {
        let (first, whole) = (self.position, self.text);
        let outer = (self.start, self.end, self.depth, self.is_in_function);
        let outer_documents = take(&mut self.here_documents);
        self.text = &whole[..first + len];
        if parse(self).is_err() {
            self.outline.parts.retain(|part| part.span.start < first);
        }
        (self.start, self.end, self.depth, self.is_in_function) = outer;
        (self.text, self.position, self.here_documents) = (whole, first + len, outer_documents);
    }

    fn word(&mut self) -> Parsed {
        loop {
            match self.rest() {
                [b'<', b'(', ..] => self.substitution(PartKind::Input)?,
                // Nothing waits for these commands, so their failure may come after the script's
                // end.
                [b'>', b'(', ..] => {
                    self.position += 2;
                    self.commands_in_word(Token::Close)?;
                }
                [b'=', b'(', ..] => self.array()?,
                [b'?' | b'*' | b'+' | b'@' | b'!', b'(', ..] => {
                    self.position += 2;
                    self.enclosed(b')')?;
                }
                []
                | [b' ' | b'\t' | b'\n' | b';' | b'&' | b'|' | b'<' | b'>' | b'(' | b')', ..] => {
                    return Ok(());
                }
                _ => self.quotes_or_expansion()?,
            }
        }
    }

    fn array(&mut self) -> Parsed {
        let outer = (self.start, self.end);
        self.position += 2;
        self.nested(|parser| {
            parser.advance()?;
            parser.skip(&[Token::Word, Token::Newline])?;
            if parser.token == Token::Close { Ok(()) } else { Err(parser.error()) }
        })?;
        (self.start, self.end) = outer;
        Ok(())
    }

    fn quotes_or_expansion(&mut self) -> Parsed {
        let (opener_len, len) = match self.rest() {
            [b'\'', rest @ ..] => (1, rest.iter().position(|byte| *byte == b'\'')),
            [b'$', b'\'', rest @ ..] => (2, unescaped(b'\'', rest)),
            [b'"', ..] => {
                self.position += 1;
                return self.enclosed(b'"');
            }
            _ => return self.expansion(),
        };
        self.position += opener_len + len.ok_or_else(|| self.error())? + 1;
        Ok(())
    }

    /// Reads an expansion, an escaped byte or a plain one.
    fn expansion(&mut self) -> Parsed {
        match self.rest() {
            [b'\\', _, ..] | [b'$', b'$', ..] => self.position += 2,
            [b'$', rest @ ..] if is_arithmetic(rest) => {
                self.position += 2;
                self.enclosed(b')')?;
            }
            [b'$', b'(', ..] => self.substitution(PartKind::Substitution)?,
            [b'$', rest @ ..] => {
                let name = rest.strip_prefix(b"{");
                if matches!(name.unwrap_or(rest), [b'@' | b'*' | b'1'..=b'9', ..]) {
                    self.note_parameter();
                }
                self.position += 1 + usize::from(name.is_some());
                if name.is_some() {
                    self.enclosed(b'}')?;
                }
            }
            [b'`', rest @ ..] => {
                let len = unescaped(b'`', rest).ok_or_else(|| self.error())?;
                self.backquotes(&rest[..len]);
            }
            _ => self.position += 1,
        }
        Ok(())
    }

    fn substitution(&mut self, kind: PartKind) -> Parsed {
        self.position += 2;
        let span = self.commands_in_word(Token::Close)?;
        let last_loop = take(&mut self.last_loop);
        let is_empty = |rest: &[u8]| rest.iter().all(|byte| b" \t\n;".contains(byte));
        if kind == PartKind::Input
            && span.contains(&last_loop.start)
            && self.text.get(last_loop.end..span.end).is_some_and(is_empty)
        {
            self.add(PartKind::WritingLoop, last_loop);
        }
        self.add(kind, span);
        Ok(())
    }

    fn backquotes(&mut self, commands: &[u8]) {
        self.position += 1;
        self.within(commands.len(), |parser| {
            // The shell removes backslashes before it parses these commands.
            if !commands.contains(&b'\\') {
                let span = parser.commands_in_word(Token::End)?;
                parser.add(PartKind::Substitution, span);
            }
            Ok(())
        });
        self.position += 1;
    }

    /// Reads through the byte that closes a quote, a brace or a parenthesis.
    fn enclosed(&mut self, closer: u8) -> Parsed {
        self.nested(|parser| {
            loop {
                match parser.rest() {
                    [] => return Err(parser.error()),
                    [byte, ..] if *byte == closer => break,
                    _ if closer == b'"' => parser.expansion()?,
                    [b'(', ..] if closer == b')' => {
                        parser.position += 1;
                        parser.enclosed(closer)?;
                    }
                    _ => parser.quotes_or_expansion()?,
                }
            }
            parser.position += 1;
            Ok(())
        })
    }
}

/// Whether `text` begins with `((`, and these parentheses also close together. Otherwise they are
/// two subshells.
fn is_arithmetic(text: &[u8]) -> bool {
    let Some(inner) = text.strip_prefix(b"((") else { return false };
    let mut open = 1;
    let closes = |byte: &u8| {
        open += i32::from(*byte == b'(') - i32::from(*byte == b')');
        open == 0
    };
    inner.iter().position(closes).is_none_or(|end| inner[end..].starts_with(b"))"))
}

/// The position of the first `wanted` byte that no backslash escapes.
fn unescaped(wanted: u8, text: &[u8]) -> Option<usize> {
    let mut is_escaped = false;
    text.iter().position(|byte| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && *byte == b'\\';
        *byte == wanted && !was_escaped
    })
}

/// Whether a redirection sends standard output into a file.
fn is_into_file(redirection: &[u8]) -> bool {
    let operator = match redirection {
        [b'1' | b'&', operator @ ..] | operator => operator,
    };
    let Some(rest) = operator.strip_prefix(b">") else { return false };
    let target = rest.strip_prefix(b">").unwrap_or(rest).trim_ascii();
    !(target.starts_with(b"&") || target.starts_with(b"/dev/"))
}
