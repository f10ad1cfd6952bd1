//! Finds the places in a shell script where a failure would go unnoticed under `set -e`: inside a
//! pipeline, inside a substitution, and before `&&`.
//!
//! The grammar is that of bash. *Questions* are left out, since a failure there is an answer. A
//! condition is a question, unless the script gives up when it is false, as after `|| exit 1`.

use std::collections::HashSet;
use std::mem::{replace, take};
use std::ops::Range;

use super::here_document::HereDocument;
use lexer::Token;

mod lexer;

/// A script that is nested more deeply is refused.
const DEPTH_MAX: usize = 100;
const CLOSERS: [&str; 8] = ["then", "elif", "else", "fi", "do", "done", "esac", "}"];

#[derive(Debug, Default)]
pub(crate) struct Outline {
    /// Each part comes after the parts within it.
    pub(crate) parts: Vec<ScriptPart>,
    /// Whether the script reads `$@`, `$1` or the like outside of its functions.
    pub(crate) reads_parameters: bool,
}

#[derive(Debug)]
pub(crate) struct ScriptPart {
    pub(crate) kind: PartKind,
    pub(crate) span: Range<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartKind {
    /// Several commands with `|` between them.
    Pipeline,
    /// Such a pipeline in a function that is also called in a question.
    AskedPipeline,
    /// Commands with `&&` between them that end a list, and of which all but the last write files.
    Chain,
    /// A loop that writes into a pipeline, or ends a `<(...)`.
    WritingLoop,
    /// The commands in `$(...)` or backquotes.
    Substitution,
    /// The commands in `<(...)`.
    Input,
}

/// A script that does not follow the grammar.
#[derive(Debug, thiserror::Error)]
#[error("line {line} of the script is incomplete or has a syntax error")]
pub(crate) struct SyntaxError {
    line: usize,
}

type Parsed<T = ()> = Result<T, SyntaxError>;

struct Parser<'a> {
    text: &'a [u8],
    /// The first byte that the lexer has not read.
    position: usize,
    /// The next token, and where it begins.
    token: Token,
    start: usize,
    /// The end of the token before that one.
    end: usize,
    /// The here-documents whose lines begin after the next newline.
    here_documents: Vec<HereDocument>,
    depth: usize,
    is_in_function: bool,
    /// The loop that has ended last.
    last_loop: Range<usize>,
    /// Where the last redirection of standard output into a file begins.
    last_write: Option<usize>,
    /// The name and the body of each function so far.
    functions: Vec<(&'a [u8], Range<usize>)>,
    /// The words in questions.
    asked: HashSet<&'a [u8]>,
    outline: Outline,
}

impl Outline {
    pub(crate) fn of(text: &[u8]) -> Parsed<Self> {
        let mut parser = Parser {
            text,
            position: 0,
            token: Token::End,
            start: 0,
            end: 0,
            here_documents: Vec::new(),
            depth: 0,
            is_in_function: false,
            last_loop: 0..0,
            last_write: None,
            functions: Vec::new(),
            asked: HashSet::new(),
            outline: Self::default(),
        };
        parser.list_until(Token::End)?;
        for (_, body) in parser.functions.iter().filter(|(name, _)| parser.asked.contains(name)) {
            let parts = parser.outline.parts.iter_mut();
            for part in parts.filter(|part| body.contains(&part.span.start)) {
                part.kind = match part.kind {
                    PartKind::Pipeline => PartKind::AskedPipeline,
                    PartKind::Input => PartKind::Substitution,
                    other => other,
                };
            }
        }
        Ok(parser.outline)
    }
}

impl<'a> Parser<'a> {
    /// Reads commands from the present position, up to and including the `last` token.
    fn list_until(&mut self, last: Token) -> Parsed {
        self.advance()?;
        self.list()?;
        if self.token == last { Ok(()) } else { Err(self.error()) }
    }

    fn list(&mut self) -> Parsed {
        loop {
            self.skip(&[Token::Newline, Token::Semicolon])?;
            if matches!(self.token, Token::End | Token::Close | Token::EndOfCase)
                || CLOSERS.iter().any(|word| self.is(word))
            {
                return Ok(());
            }
            let start = self.start;
            self.and_or()?;
            if self.token == Token::Ampersand {
                // A pipeline in the background stays as it is, so that `$!` names its last program.
                self.outline.parts.pop_if(|part| part.span == (start..self.end));
                self.advance()?;
            }
        }
    }

    fn and_or(&mut self) -> Parsed {
        let (start, mut is_after_or, mut chain) = (self.start, false, None);
        loop {
            let own_start = self.start;
            self.pipeline()?;
            if is_after_or && !self.gives_up(own_start..self.end) {
                self.note_question(start..own_start);
            }
            if !matches!(self.token, Token::And | Token::Or) {
                // What leaves a loop or a function after a success expects failures too.
                let leaves = words(&self.text[own_start..self.end])
                    .any(|it| matches!(it, b"break" | b"continue" | b"return" | b"exit"));
                if let Some(start) = chain.filter(|_| !leaves) {
                    self.add(PartKind::Chain, start..self.end);
                }
                return Ok(());
            }
            let is_step =
                self.token == Token::And && !is_after_or && self.writes_files(own_start..self.end);
            chain = chain.or(Some(own_start)).filter(|_| is_step);
            if is_test(&self.text[own_start..self.end]) {
                self.note_question(own_start..self.end);
            }
            is_after_or = self.token == Token::Or;
            self.advance()?;
            self.skip(&[Token::Newline])?;
        }
    }

    fn pipeline(&mut self) -> Parsed {
        while self.is("!") {
            self.advance()?;
        }
        let (start, mut has_pipe) = (self.start, false);
        while self.is("time") || self.is("-p") {
            self.advance()?;
        }
        loop {
            let is_loop = ["for", "while", "until"].iter().any(|word| self.is(word));
            let command_start = self.start;
            self.nested(Self::command)?;
            if is_loop {
                self.last_loop = command_start..self.end;
            }
            if self.token != Token::Pipe {
                break;
            }
            has_pipe = true;
            if is_loop {
                self.add(PartKind::WritingLoop, command_start..self.end);
            }
            self.advance()?;
            self.skip(&[Token::Newline])?;
        }
        if has_pipe {
            self.add(PartKind::Pipeline, start..self.end);
        }
        Ok(())
    }

    fn command(&mut self) -> Parsed {
        match self.token {
            Token::Open => self.subshell()?,
            Token::Arithmetic => self.advance()?,
            _ if self.is("{") => self.block("{", "}")?,
            _ if self.is("if") => self.branches()?,
            _ if self.is("while") || self.is("until") => {
                let condition = self.commands_after_keyword()?;
                self.note_question(condition);
                self.block("do", "done")?;
            }
            _ if self.is("for") || self.is("select") => self.for_loop()?,
            _ if self.is("case") => self.cases()?,
            _ if self.is("[[") => self.test()?,
            _ if self.is("function") => {
                self.advance()?;
                let name = &self.text[self.start..self.position];
                self.expect(Token::Word)?;
                return self.function(name);
            }
            Token::Word | Token::Redirection => {
                let name = &self.text[self.start..self.position];
                self.skip(&[Token::Word, Token::Redirection])?;
                return if self.token == Token::Open { self.function(name) } else { Ok(()) };
            }
            _ => return Err(self.error()),
        }
        self.skip(&[Token::Redirection])
    }

    fn subshell(&mut self) -> Parsed {
        self.list_until(Token::Close)?;
        self.advance()
    }

    fn block(&mut self, first: &str, last: &str) -> Parsed {
        self.expect_word(first)?;
        self.list()?;
        self.expect_word(last)
    }

    /// Reads a keyword such as `if`, and the commands after it. Returns where these are.
    fn commands_after_keyword(&mut self) -> Parsed<Range<usize>> {
        self.advance()?;
        let start = self.start;
        self.list()?;
        Ok(start..self.start)
    }

    /// Reads from `if` or `elif` through `fi`.
    fn branches(&mut self) -> Parsed {
        loop {
            let condition = self.commands_after_keyword()?;
            let then =
                if self.is("then") { self.commands_after_keyword()? } else { Err(self.error())? };
            let has_else = self.is("else");
            let otherwise = if has_else { self.commands_after_keyword()? } else { 0..0 };
            let text = &self.text[condition.clone()];
            if is_test(text)
                || !self.gives_up(if text.starts_with(b"!") { then } else { otherwise })
            {
                self.note_question(condition);
            }
            if has_else || !self.is("elif") {
                return self.expect_word("fi");
            }
        }
    }

    fn for_loop(&mut self) -> Parsed {
        self.advance()?;
        let has_variable = self.token == Token::Word;
        self.advance()?;
        self.skip(&[Token::Newline])?;
        if self.is("in") {
            self.skip(&[Token::Word])?;
        } else if has_variable {
            self.note_parameter();
        }
        self.skip(&[Token::Newline, Token::Semicolon])?;
        if self.is("{") { self.block("{", "}") } else { self.block("do", "done") }
    }

    fn cases(&mut self) -> Parsed {
        self.advance()?;
        self.expect(Token::Word)?;
        self.skip(&[Token::Newline])?;
        self.expect_word("in")?;
        loop {
            self.skip(&[Token::Newline, Token::EndOfCase])?;
            if self.is("esac") {
                return self.advance();
            }
            self.skip(&[Token::Open, Token::Word, Token::Pipe])?;
            self.expect(Token::Close)?;
            self.list()?;
        }
    }

    fn test(&mut self) -> Parsed {
        while !self.is("]]") && self.token != Token::End {
            self.advance()?;
        }
        self.expect_word("]]")
    }

    /// Reads the definition of a function after its name.
    fn function(&mut self, name: &'a [u8]) -> Parsed {
        if self.token == Token::Open && self.text[self.position..].trim_ascii().starts_with(b")") {
            self.advance()?;
            self.expect(Token::Close)?;
        }
        self.skip(&[Token::Newline])?;
        let was_in_function = replace(&mut self.is_in_function, true);
        let start = self.start;
        self.nested(Self::command)?;
        self.functions.push((name, start..self.end));
        self.is_in_function = was_in_function;
        Ok(())
    }

    /// Reads the commands of a substitution in the middle of a word, through its `last` token.
    /// Returns where they are.
    fn commands_in_word(&mut self, last: Token) -> Parsed<Range<usize>> {
        let (first, outer) = (self.position, (self.start, self.end));
        let outer_documents = take(&mut self.here_documents);
        self.nested(|parser| parser.list_until(last))?;
        let span = first..self.start;
        (self.start, self.end) = outer;
        self.here_documents.splice(..0, outer_documents);
        Ok(span)
    }

    fn nested(&mut self, parse: impl FnOnce(&mut Self) -> Parsed) -> Parsed {
        if self.depth == DEPTH_MAX {
            return Err(self.error());
        }
        self.depth += 1;
        parse(self)?;
        self.depth -= 1;
        Ok(())
    }

    fn note_parameter(&mut self) {
        self.outline.reads_parameters |= !self.is_in_function;
    }

    fn add(&mut self, kind: PartKind, span: Range<usize>) {
        self.outline.parts.push(ScriptPart { kind, span });
    }

    /// Whether the commands in `span` may end the script or a function with a failure, now or with
    /// a status that they save.
    fn gives_up(&self, span: Range<usize>) -> bool {
        let has_exit = |span: Range<usize>| {
            let words = Vec::from_iter(words(&self.text[span]).chain([&b""[..]]));
            let ends = |[word, next]: &[&[u8]; 2]| {
                matches!(*word, b"exit" | b"return" | b"false" | b"?") && *next != b"0"
            };
            words.array_windows().any(ends)
        };
        let is_called = |name: &[u8]| words(&self.text[span.clone()]).any(|word| word == name);
        let mut called = self.functions.iter().filter(|(name, _)| is_called(name));
        has_exit(span.clone()) || called.any(|(_, body)| has_exit(body.clone()))
    }

    /// Whether the commands in `span`, which were read last, are there to write files, and not to
    /// ask something.
    fn writes_files(&self, span: Range<usize>) -> bool {
        let commands = &self.text[span.clone()];
        let mut names = words(commands).filter_map(|word| word.rsplit(|it| *it == b'/').next());
        let is_copy = names.next().is_some_and(|it| matches!(it, b"cp" | b"mv" | b"rsync"));
        let is_asking = |word: &[u8]| {
            word.ends_with(b"grep")
                || matches!(word, b"cmp" | b"diff" | b"rg" | b"command" | b"which")
        };
        let asks =
            commands.starts_with(b"!") || is_test(commands) || words(commands).any(is_asking);
        (is_copy || self.last_write.is_some_and(|at| span.contains(&at))) && !asks
    }

    fn note_question(&mut self, span: Range<usize>) {
        self.outline.parts.retain(|part| !span.contains(&part.span.start));
        self.asked.extend(words(&self.text[span]));
    }

    fn is(&self, word: &str) -> bool {
        self.token == Token::Word && &self.text[self.start..self.position] == word.as_bytes()
    }

    fn skip(&mut self, tokens: &[Token]) -> Parsed {
        while tokens.contains(&self.token) {
            self.advance()?;
        }
        Ok(())
    }

    fn expect(&mut self, token: Token) -> Parsed {
        if self.token == token { self.advance() } else { Err(self.error()) }
    }

    fn expect_word(&mut self, word: &str) -> Parsed {
        if self.is(word) { self.advance() } else { Err(self.error()) }
    }

    fn error(&self) -> SyntaxError {
        let before = self.text[..self.start].trim_ascii_end();
        let before = if self.token == Token::End { before } else { &self.text[..self.start] };
        SyntaxError { line: before.split(|byte| *byte == b'\n').count() }
    }
}

/// Whether a condition does nothing but ask: it is a test, or ends in `grep -q`.
fn is_test(condition: &[u8]) -> bool {
    let last =
        condition.rsplit(|byte| *byte == b'|').find(|it| words(it).any(|word| word == b"grep"));
    let is_quiet = |word: &[u8]| {
        word == b"--quiet"
            || matches!(word, [b'-', flags @ ..] if flags.contains(&b'q') && flags[0] != b'-')
    };
    condition.starts_with(b"((")
        || words(condition).next().is_some_and(|word| matches!(word, b"[" | b"[[" | b"test"))
        || last.is_some_and(|grep| words(grep).any(is_quiet))
}

/// Splits commands roughly into words.
fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|byte| b" \t\n;&|(){}!`$\"".contains(byte)).filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(script: &str, expected: &[&str]) {
        let parts = Outline::of(script.as_bytes()).unwrap().parts;
        assert_eq!(Vec::from_iter(parts.into_iter().map(|part| &script[part.span])), expected);
    }

    #[test]
    fn pipelines_are_found_wherever_commands_stand() {
        check("a | b 2>&1 > c # d | e\nf |& g; h", &["a | b 2>&1 > c", "f |& g"]);
        check("x && time a |\n b && y", &["time a |\n b"]);
        check("if x; then a | b; elif y; then c | d; else e | f; fi", &["a | b", "c | d", "e | f"]);
        check("case $x in (a|b) c | d;; *) (e | f) esac", &["c | d", "e | f"]);
        check("f() { a | b; }; function g { c | d; } > x", &["a | b", "c | d"]);
        let written = "for ((i=0; i<2||j; i++)) do a; done 2> x";
        check(&format!("{written} | b"), &[written, &format!("{written} | b")]);
        check("cat <<E | b\nc | d\nE\ne | f", &["cat <<E | b", "e | f"]);
    }

    #[test]
    fn so_are_substitutions() {
        check(
            r#"echo "a $(b ")" | c)" `d` <(e) >(f)"#,
            &[r#"b ")" | c"#, r#"b ")" | c"#, "d", "e"],
        );
        check("x=(a $(b)) y=$(( $(c) | (1) )) z=${a:-$(d)}", &["b", "c", "d"]);
        check("echo $(case a in a) b;; esac)", &["case a in a) b;; esac"]);
        check("cat <<A <<'B'\nit's $(a)\nA\n$(b)\nB", &["a"]);
    }

    #[test]
    fn conditions_and_plain_text_are_left_out() {
        for script in [
            "if a | b; then c; fi; while a | b; do c; done; until [ $(a) ]; do c; done",
            "a | b || c; a | b && c || d; [ $(a | b) ] && c; { a | b; } || exit 0; a | b &",
            r#"echo 'a | $(b)' "c | \$(d)" e\|f $'\'|' ${a//|/} @(a|b) >| c"#,
            "[[ a || $x =~ ^(a|b)$ ]]; (( a | b ))",
        ] {
            check(script, &[]);
        }
    }

    #[test]
    fn only_the_parameters_of_the_script_count() {
        let reads = |script: &str| Outline::of(script.as_bytes()).unwrap().reads_parameters;
        assert!(["a \"$@\"", "a ${1%.x}", "a $(b $*)", "for x; do a; done"].into_iter().all(reads));
        assert!(!["awk '{print $1}'", "f() { a \"$@\"; }", "a $0 ${#b}"].into_iter().any(reads));
    }

    #[test]
    fn an_incomplete_script_is_refused_with_its_line() {
        for script in ["a\nb |", "a\nb 'c", "a\nb $(c", "a\nif b; then c\n", "a\n)"] {
            assert_eq!(Outline::of(script.as_bytes()).unwrap_err().line, 2, "{script}");
        }
        assert!(
            ["$(", "${", "(", "{ "]
                .iter()
                .all(|it| Outline::of(it.repeat(9999).as_bytes()).is_err())
        );
    }

    proptest::proptest! {
        #[test]
        fn any_text_has_an_outline_or_an_error(script in r#"(if |then |fi|for |do |done|case |in |esac|<<|[a\n ;&|(){}<>$`'"\\#=]){0,40}"#) {
            for part in Outline::of(script.as_bytes()).unwrap_or_default().parts {
                proptest::prop_assert!(script.get(part.span).is_some());
            }
        }
    }
}
