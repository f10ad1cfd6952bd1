//! How placeholders are written, and which texts only look like them.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use super::TemplateError;
use super::batch::Bundling;
use super::placeholder::{Part, Placeholder, ValueSelector};

/// The spelling of placeholders, and the values that there are to refer to.
#[derive(Debug, Clone)]
pub struct Syntax {
    /// The text that is replaced by the argument: `{}`, or the text that `-I` names.
    pub mark: Vec<u8>,
    /// The number of values of each command, if it is known. If it is zero, only `{#}` and `{%}`
    /// are placeholders.
    pub count: Option<usize>,
    /// The names of the values, if they have any: `{name}` stands for the first value with that
    /// name.
    pub names: Vec<Vec<u8>>,
    /// Whether `{sample_id}` also stands for a column such as `Sample ID`, if there is only one
    /// like it.
    pub has_loose_names: bool,
    /// Whether a template without a placeholder gets the argument at its end.
    pub appends: bool,
    /// How a command gets several arguments, if it does.
    pub batch: Option<Bundling>,
    /// Whether `{1}` means the same as `{}`. This is the case if a command gets any number of
    /// arguments that have only one column.
    pub is_first_all: bool,
    /// Whether placeholders for values are replaced by nothing, as for `-N0`.
    pub withholds: bool,
    /// Whether `{threads}` is a placeholder. Without `--threads`, it is text.
    pub has_threads: bool,
}

impl Default for Syntax {
    /// The syntax for a single list of arguments.
    fn default() -> Self {
        Self {
            mark: b"{}".to_vec(),
            count: Some(1),
            names: Vec::new(),
            has_loose_names: false,
            appends: true,
            batch: None,
            is_first_all: false,
            withholds: false,
            has_threads: false,
        }
    }
}

impl Syntax {
    /// The placeholder at `position` in `text`, and its length in bytes.
    ///
    /// # Errors
    /// [`TemplateError::Unsupported`] if GNU parallel would replace the text there, and Tripod does
    /// not.
    pub(super) fn at(
        &self,
        text: &[u8],
        position: usize,
    ) -> Result<Option<(Placeholder, usize)>, TemplateError> {
        // All placeholders begin with one of two characters.
        if text[position] != b'{' && self.mark.first() != Some(&text[position]) {
            return Ok(None);
        }
        let found = self.as_written(text, position)?;
        Ok(found.map(|(placeholder, len)| (self.meaning(placeholder), len)))
    }

    /// The meaning that the `written` placeholder has with these options.
    fn meaning(&self, written: Placeholder) -> Placeholder {
        match written {
            Placeholder::Value { part, .. } if self.withholds => {
                Placeholder::Value { which: ValueSelector::None, part }
            }
            Placeholder::Value { which: ValueSelector::At(1), part } if self.is_first_all => {
                Placeholder::Value { which: ValueSelector::All, part }
            }
            _ => written,
        }
    }

    fn as_written(
        &self,
        text: &[u8],
        position: usize,
    ) -> Result<Option<(Placeholder, usize)>, TemplateError> {
        let rest = &text[position..];
        let has_values = self.count != Some(0);
        let is_threads = self.has_threads && rest.starts_with(b"{threads}");
        if is_threads && name_at(text, position).is_some() && self.named(rest).is_none() {
            return Ok(Some((Placeholder::Threads, "{threads}".len())));
        }
        if !has_values && !rest.starts_with(b"{#}") && !rest.starts_with(b"{%}") {
            return Ok(None);
        }
        if rest.starts_with(&self.mark) {
            return Ok(Some((Placeholder::ALL, self.mark.len())));
        }
        if let Some(found) = self.named(rest).or_else(|| self.loosely_named(text, position)) {
            return Ok(Some(found));
        }
        let Some(inner) = inner(rest) else { return refuse_expression(rest) };
        let found = |placeholder| Ok(Some((placeholder, inner.len() + 2)));
        match inner {
            b"" => return Ok(None),
            b"#" => return found(Placeholder::Number),
            b"%" => return found(Placeholder::JobSlot),
            b"##" => return Err(self.unsupported(inner)),
            _ => {}
        }
        let before = position.checked_sub(1).map(|index| text[index]);
        let (name, part) = split_part(inner);
        match name {
            b"" => found(Placeholder::Value { which: ValueSelector::All, part }),
            b"+" if part != Part::Path(0) => Err(self.unsupported(inner)),
            _ => match position_of(name) {
                None => Ok(None),
                // `${1}` belongs to the shell, and `[0-9]{4}` to a regular expression.
                Some(_) if before == Some(b'$') => Ok(None),
                Some(at) if part == Part::Path(0) && self.is_repetition(at, before) => Ok(None),
                Some(at) if self.has(at) => {
                    found(Placeholder::Value { which: ValueSelector::At(at), part })
                }
                Some(_) => Err(self.unsupported(inner)),
            },
        }
    }

    /// The named placeholder at the start of `rest`, such as `{name}` or `{name.}`, and its length.
    fn named(&self, rest: &[u8]) -> Option<(Placeholder, usize)> {
        let rest = rest.strip_prefix(b"{")?;
        (1..).zip(&self.names).filter(|(_, name)| !name.is_empty()).find_map(|(position, name)| {
            let tail = rest.strip_prefix(&name[..])?;
            let len = tail.iter().position(|b| *b == b'}')?;
            let (b"", part) = split_part(&tail[..len]) else { return None };
            let which = ValueSelector::At(position);
            Some((Placeholder::Value { which, part }, name.len() + len + 2))
        })
    }

    /// Like [`named`](Self::named), for a name at `position` that has only the letters and digits
    /// of one column's name.
    fn loosely_named(&self, text: &[u8], position: usize) -> Option<(Placeholder, usize)> {
        let letters = |name: &str| name.to_lowercase().replace([' ', '\u{a0}', '_', '-', '.'], "");
        let name = name_at(text, position).filter(|_| self.has_loose_names)?;
        let is_like = |column: &[u8]| letters(&String::from_utf8_lossy(column)) == letters(name);
        let like = Vec::from_iter((1..).zip(&self.names).filter(|(_, column)| is_like(column)));
        let [(at, _)] = like[..] else { return None };
        let len = text[position..].iter().position(|byte| *byte == b'}')?;
        let part = split_part(&text[position + 1..position + len]).1;
        Some((Placeholder::Value { which: ValueSelector::At(at), part }, len + 1))
    }

    /// The error for text at `position` that is not a placeholder, but looks like the name of a
    /// column. The caller ignores it within a program, such as `{print}` for awk.
    ///
    /// # Errors
    /// If the header has that name in another form, which is an error even within a program.
    pub(super) fn missing_column(
        &self,
        text: &[u8],
        position: usize,
    ) -> Result<Option<TemplateError>, TemplateError> {
        let Some(name) = name_at(text, position).filter(|_| !self.names.is_empty()) else {
            return Ok(None);
        };
        let columns: Vec<String> =
            self.names.iter().map(|name| String::from_utf8_lossy(name).into()).collect();
        let mut fields = columns.iter().flat_map(|column| column.split([';', ',', '\t', '|']));
        let is_meant = fields
            .any(|field| field.trim_matches([' ', '"']).to_lowercase() == name.to_lowercase());
        let error = TemplateError::NoColumn { name: name.to_owned(), columns };
        if is_meant { Err(error) } else { Ok(Some(error)) }
    }

    /// Whether commands have a value at this position.
    fn has(&self, position: i32) -> bool {
        self.count.is_none_or(|count| position.unsigned_abs() as usize <= count)
    }

    /// Whether `{position}` is a repetition count of a regular expression, as in `[0-9]{4}`.
    /// `before` is the byte before the brace.
    fn is_repetition(&self, position: i32, before: Option<u8>) -> bool {
        let ends_group = matches!(before, Some(b']' | b')' | b'\\'));
        let ends_atom = before.is_some_and(|b| b.is_ascii_alphanumeric() || b == b'.');
        position > 0 && (ends_group || (ends_atom && !self.has(position)))
    }

    fn unsupported(&self, inner: &[u8]) -> TemplateError {
        let text = format!("{{{}}}", String::from_utf8_lossy(inner));
        TemplateError::Unsupported { text, count: self.count }
    }
}

/// The name in `{name}` or `{name/.}` at `position`, unless the braces belong to the character
/// before them, as in `${HOME}`, `%{http_code}`, `@{upstream}`, `^{commit}` and `{{Name}}`.
fn name_at(text: &[u8], position: usize) -> Option<&str> {
    let rest = text[position..].strip_prefix(b"{")?;
    let inner = &rest[..rest.iter().position(|byte| *byte == b'}')?];
    let name = std::str::from_utf8(split_part(inner).0).ok()?;
    let is_name = name.starts_with(|c: char| c.is_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_alphanumeric() || "_-. ".contains(c))
        && !name.contains("..");
    let is_taken = matches!(
        text[..position],
        [.., b'$' | b'%' | b'@' | b'^' | b'{' | b'\\'] | [.., b'\\', b'p' | b'P' | b'x']
    );
    (is_name && !is_taken).then_some(name)
}

/// Refuses `{= ... =}` and `{2= ... =}`.
fn refuse_expression<T>(rest: &[u8]) -> Result<Option<T>, TemplateError> {
    let Some(inner) = rest.strip_prefix(b"{") else { return Ok(None) };
    let digits = inner.iter().take_while(|b| b.is_ascii_digit() || **b == b'-').count();
    let is_expression =
        inner[digits..].starts_with(b"=") && inner[digits + 1..].windows(2).any(|b| b == b"=}");
    if is_expression { Err(TemplateError::PerlExpression) } else { Ok(None) }
}

/// Refuses an expression whose parts are words of their own: `{= s/a/b/ =}`.
pub(super) fn refuse_expression_in_words(words: &[OsString]) -> Result<(), TemplateError> {
    let starts = |word: &OsString| word.as_bytes().ends_with(b"{=");
    let ends = |word: &OsString| word.as_bytes().starts_with(b"=}");
    match words.iter().position(starts) {
        Some(start) if words[start..].iter().any(ends) => Err(TemplateError::PerlExpression),
        _ => Ok(()),
    }
}

/// The text between `{` and `}`, if it is short and has no blanks, quotes or braces.
fn inner(rest: &[u8]) -> Option<&[u8]> {
    let rest = rest.strip_prefix(b"{")?;
    let len = rest.iter().position(|b| b" \t\n{}'\"$`;,=".contains(b))?;
    (rest[len] == b'}').then(|| &rest[..len])
}

/// Splits `2/.` into the name or position and the part of the value.
fn split_part(inner: &[u8]) -> (&[u8], Part) {
    let name_len = inner.iter().rposition(|b| !b"./".contains(b)).map_or(0, |last| last + 1);
    let is_dots = |dots: &[u8]| dots.len() <= 3 && !dots.contains(&b'/');
    let part = match &inner[name_len..] {
        b"//" => Part::Directory,
        [b'/', dots @ ..] if is_dots(dots) => Part::Name(dots.len() as u8),
        dots if is_dots(dots) => Part::Path(dots.len() as u8),
        // Not a placeholder: no name ends like that.
        _ => return (inner, Part::Path(0)),
    };
    (&inner[..name_len], part)
}

/// Parses a position such as `2` or `-1`. `0` is not a position.
fn position_of(name: &[u8]) -> Option<i32> {
    let digits = name.trim_prefix(b"-");
    let is_number = !digits.is_empty() && digits.iter().all(u8::is_ascii_digit);
    let position = std::str::from_utf8(name).ok().filter(|_| is_number)?.parse().ok()?;
    (position != 0).then_some(position)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::super::PLACEHOLDERS;
    use super::*;

    fn found(syntax: &Syntax, text: &str) -> Result<Option<String>, TemplateError> {
        let position = text.find('{').unwrap();
        let found = syntax.at(text.as_bytes(), position)?;
        Ok(found.map(|(placeholder, len)| {
            assert_eq!(placeholder.to_string().len().min(len), placeholder.to_string().len());
            placeholder.to_string()
        }))
    }

    #[test]
    fn placeholders_of_gnu_parallel_and_those_in_the_help_are_known() {
        let syntax = Syntax { count: Some(2), ..Syntax::default() };
        let known = [
            "{}", "{.}", "{/}", "{//}", "{/.}", "{..}", "{/..}", "{#}", "{%}", "{1}", "{2.}",
            "{2/}", "{1//}", "{2/.}", "{-1}", "{-2.}",
        ];
        for text in known.into_iter().chain(PLACEHOLDERS.map(|(text, _)| text)) {
            assert_eq!(found(&syntax, text).as_ref().map(Option::as_deref), Ok(Some(text)));
        }
    }

    #[test]
    fn text_that_only_looks_like_one_is_left_alone() {
        for text in [
            "{a,b}",
            "{1..5}",
            "{print}",
            "{print $1}",
            "{ ls; }",
            "${1}",
            "[0-9]{4}",
            "x{2}",
            "a.{12}",
            "(ab){1}",
            "\\{1}",
            "{0}",
            "{",
            "{x",
            "{/./d}",
            "{%f}",
            "{///}",
            "{'print}",
        ] {
            assert_eq!(found(&Syntax::default(), text), Ok(None), "{text}");
        }
    }

    #[test]
    fn what_gnu_parallel_would_replace_is_refused() {
        for text in ["{2}", " {3}", "/{2.}", "{-2}", "{##}", "{+/}", "{+.}", "x{2/}"] {
            let refused = found(&Syntax::default(), text);
            assert_matches!(refused, Err(TemplateError::Unsupported { .. }), "{text}: {refused:?}");
        }
        for text in ["{= s/a/b/ =}", "{2=uc=}", "{=$_++=}"] {
            assert_eq!(found(&Syntax::default(), text), Err(TemplateError::PerlExpression));
        }
        let words = ["echo", "{=", "s/a/b/", "=}"].map(OsString::from);
        assert_eq!(refuse_expression_in_words(&words), Err(TemplateError::PerlExpression));
        assert_eq!(refuse_expression_in_words(&words[..3]), Ok(()));
    }

    #[test]
    fn columns_have_names_and_positions() {
        let names = ["id", "file name", "path.x"].map(|name| name.as_bytes().to_vec()).to_vec();
        let syntax = Syntax { names, count: None, ..Syntax::default() };
        for (text, expected) in
            [("{id}", "{1}"), ("{id/.}", "{1/.}"), ("{file name}", "{2}"), ("{9}", "{9}")]
        {
            assert_eq!(found(&syntax, text).unwrap().as_deref(), Some(expected));
        }
        assert_eq!(found(&syntax, "{other}"), Ok(None));
    }

    #[test]
    fn without_values_only_numbers_are_replaced() {
        let syntax = Syntax { count: Some(0), ..Syntax::default() };
        assert_eq!(["{}", "{1}", "{.}"].map(|text| found(&syntax, text)), [const { Ok(None) }; 3]);
        assert_eq!(found(&syntax, "{#}"), Ok(Some("{#}".to_owned())));
    }

    #[test]
    fn another_mark_stands_for_the_argument() {
        let syntax = Syntax { mark: b"%".to_vec(), ..Syntax::default() };
        assert_eq!(syntax.at(b"a%", 1), Ok(Some((Placeholder::ALL, 1))));
        assert_eq!(syntax.at(b"{}", 0), Ok(None));
        assert_eq!(syntax.at(b"{.}", 0).unwrap().unwrap().1, 3);
    }
}
