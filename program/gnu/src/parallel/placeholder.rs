//! Finds the placeholders of `tripod parallel` in a text: the standard ones, the ones that `--plus`
//! and `--rpl` add, and Perl expressions.

use memchr::memmem;

use super::error::ParallelError;
use super::notation::{is_space, regex};
use super::rows::Names;
use super::transform::{Replacement, Substitution, Transform};
use crate::getopt::GivenOptions;
use crate::replace_all;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum TemplatePiece {
    Text(Vec<u8>),
    Placeholder(Placeholder),
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Placeholder {
    /// The position of the value: from 1, or from -1 at the end. 0 stands for all values.
    pub(super) position: i64,
    pub(super) transform: Transform,
}

/// Parses texts with the placeholders that the options define.
#[derive(Debug)]
pub(super) struct PlaceholderParser {
    /// The texts before and after Perl code.
    parens: (Vec<u8>, Vec<u8>),
    /// The spellings of the placeholders, in the order in which they are looked for.
    tags: Vec<Spelling>,
    names: Names,
}

/// The spelling of a placeholder, such as `{.}`. This file also calls it a *tag*, as `--rpl` does.
/// The part from the first `(` to the last `)` is a regular expression.
#[derive(Debug)]
struct Spelling {
    text: Vec<u8>,
    meaning: Meaning,
}

#[derive(Debug)]
enum Meaning {
    Fixed(Transform),
    /// A function that makes the transform from the groups that the tag has matched.
    Made(fn(&[&[u8]]) -> Result<Transform, ParallelError>),
    /// Perl code, in which `$$1` is the first group that the tag has matched.
    Perl(Vec<u8>),
}

/// The usual placeholders, and the options that rename them.
const STANDARD: [(&str, &str, Transform); 7] = [
    ("{}", "I", Transform::Path(0)),
    ("{.}", "extensionreplace", Transform::Path(1)),
    ("{/}", "basenamereplace", Transform::Base(0)),
    ("{/.}", "basenameextensionreplace", Transform::Base(1)),
    ("{//}", "dirnamereplace", Transform::Directory),
    ("{#}", "seqreplace", Transform::Number { is_padded: false }),
    ("{%}", "slotreplace", Transform::Slot { is_padded: false }),
];

const PLUS: [(&str, Meaning); 30] = {
    use Meaning::{Fixed, Made};
    use Replacement::{Lower, To, Upper};
    [
        ("{..}", Fixed(Transform::Path(2))),
        ("{...}", Fixed(Transform::Path(3))),
        ("{/..}", Fixed(Transform::Base(2))),
        ("{/...}", Fixed(Transform::Base(3))),
        ("{+/}", Fixed(Transform::BeforeBase)),
        ("{+.}", Fixed(Transform::Extensions(1))),
        ("{+..}", Fixed(Transform::Extensions(2))),
        ("{+...}", Fixed(Transform::Extensions(3))),
        ("{##}", Fixed(Transform::Total)),
        ("{0#}", Fixed(Transform::Number { is_padded: true })),
        ("{0%}", Fixed(Transform::Slot { is_padded: true })),
        ("{choose_k}", Fixed(Transform::Ascending)),
        ("{uniq}", Fixed(Transform::Distinct)),
        ("{slot}", Fixed(Transform::Code("${PARALLEL_JOBSLOT}"))),
        ("{host}", Fixed(Transform::Code("${PARALLEL_SSHHOST}"))),
        ("{sshlogin}", Fixed(Transform::Code("${PARALLEL_SSHLOGIN}"))),
        ("{:-([^}]+)}", Made(|of| Ok(Transform::Fallback(of[0].to_vec())))),
        (r"{:(\d+)(?::(\d+)|)}", Made(|of| Ok(Transform::Slice(index(of[0]), index(of[1]))))),
        ("{#([^#}][^}]*)}", Made(|of| substitute("^(?U:", of[0], ")", To(vec![]), 1))),
        ("{##([^#}][^}]*)}", Made(|of| substitute("^", of[0], "", To(vec![]), 1))),
        ("{%([^}]+)}", Made(|of| substitute(SHORTEST_SUFFIX, of[0], ")$", To(vec![]), 1))),
        ("{%%([^}]+)}", Made(|of| substitute("", of[0], "$", To(vec![]), 1))),
        ("{/([^#%}/]+)/([^}]*)}", Made(|of| substitute("", of[0], "", To(of[1].into()), 1))),
        ("{//([^}]+?)/([^}]*)}", Made(|of| substitute("", of[0], "", To(of[1].into()), 0))),
        ("{/#([^}]+?)/([^}]*)}", Made(|of| substitute("^", of[0], "", To(of[1].into()), 0))),
        ("{/%([^}]+?)/([^}]*)}", Made(|of| substitute("", of[0], "$", To(of[1].into()), 0))),
        ("{^([^}]+)}", Made(|of| substitute("^(?:", of[0], ")", Upper, 1))),
        ("{^^([^}]+)}", Made(|of| substitute("", of[0], "", Upper, 0))),
        ("{,([^}]+)}", Made(|of| substitute("^(?:", of[0], ")", Lower, 1))),
        ("{,,([^}]+)}", Made(|of| substitute("", of[0], "", Lower, 0))),
    ]
};

/// The start of a pattern that matches as little and as late as it can.
const SHORTEST_SUFFIX: &str = "(.*)(?U:";

fn substitute(
    before: &str,
    pattern: &[u8],
    after: &str,
    change: Replacement,
    count_max: usize,
) -> Result<Transform, ParallelError> {
    let pattern = regex(&[before.as_bytes(), pattern, after.as_bytes()].concat())?;
    Ok(Transform::Substitute(Substitution {
        pattern,
        keeps_group: before == SHORTEST_SUFFIX,
        change,
        count_max,
    }))
}

/// Parses an offset or a length; without digits, there is no limit.
fn index(digits: &[u8]) -> usize {
    String::from_utf8_lossy(digits).parse().unwrap_or(usize::MAX)
}

impl PlaceholderParser {
    pub(super) fn from_options(given: &GivenOptions, names: Names) -> Result<Self, ParallelError> {
        let mut tags = Vec::new();
        let mut define = |text: &[u8], meaning| {
            tags.retain(|tag: &Spelling| tag.text != text);
            tags.push(Spelling { text: text.to_vec(), meaning });
        };
        for (text, meaning) in PLUS.into_iter().filter(|_| given.has("plus")) {
            define(text.as_bytes(), meaning);
        }
        let deprecated = given.value("replace").filter(|text| !text.is_empty());
        for (text, option, transform) in STANDARD {
            let renamed = given.value(option).or(deprecated.filter(|_| option == "I"));
            define(renamed.unwrap_or(text.as_bytes()), Meaning::Fixed(transform));
        }
        for definition in given.all("rpl") {
            let mut parts = definition.splitn(2, is_space);
            let text = parts.next().unwrap_or_default();
            define(text, Meaning::Perl(parts.next().unwrap_or_default().to_vec()));
        }
        tags.sort_by_key(|tag| std::cmp::Reverse(tag.text.len()));
        let parens = given.value("parens").unwrap_or(b"{==}");
        let (left, right) = parens.split_at(parens.len() / 2);
        if left.is_empty() || tags.iter().any(|tag| tag.text.is_empty()) {
            return Err(ParallelError::Needs("a placeholder", "a text, such as -I {}"));
        }
        Ok(Self { parens: (left.to_vec(), right.to_vec()), tags, names })
    }

    /// Finds the placeholders in the words of a command. If a Perl expression spans several words,
    /// they become one word.
    pub(super) fn scan_words(
        &self,
        words: &[&[u8]],
    ) -> Result<Vec<Vec<TemplatePiece>>, ParallelError> {
        let mut joined: Vec<Vec<u8>> = Vec::new();
        for word in words {
            match joined.last_mut().filter(|last| self.is_open(last)) {
                Some(last) => last.extend([b" ", *word].concat()),
                None => joined.push(word.to_vec()),
            }
        }
        joined.iter().map(|word| self.scan(word)).collect()
    }

    pub(super) fn scan(&self, text: &[u8]) -> Result<Vec<TemplatePiece>, ParallelError> {
        let mut pieces = self.expressions(&self.with_positions(text))?;
        for tag in &self.tags {
            pieces = tag.replace_in(pieces)?;
        }
        Ok(pieces)
    }

    /// Whether an expression begins in `text` and does not end there.
    fn is_open(&self, mut text: &[u8]) -> bool {
        while let Some((_, _, after)) = self.expression(text) {
            text = after;
        }
        memmem::find(text, &self.parens.0).is_some()
    }

    /// The text before the first expression, its code, and the text after it.
    fn expression<'a>(&self, text: &'a [u8]) -> Option<(&'a [u8], &'a [u8], &'a [u8])> {
        let (left, right) = &self.parens;
        let first = memmem::find(text, left)? + left.len();
        let end = first + memmem::find(&text[first..], right)?;
        let start =
            memmem::rfind(&text[first..end], left).map_or(first, |at| first + at + left.len());
        Some((&text[..start - left.len()], &text[start..end], &text[end + right.len()..]))
    }

    fn expressions(&self, mut text: &[u8]) -> Result<Vec<TemplatePiece>, ParallelError> {
        let mut pieces = Vec::new();
        while let Some((before, code, after)) = self.expression(text) {
            pieces.extend((!before.is_empty()).then(|| TemplatePiece::Text(before.to_vec())));
            pieces.push(TemplatePiece::Placeholder(perl(0, code)?));
            text = after;
        }
        pieces.extend(
            (!text.is_empty() || pieces.is_empty()).then(|| TemplatePiece::Text(text.to_vec())),
        );
        Ok(pieces)
    }

    /// Replaces the names of columns in placeholders by their positions, so that `{name.}` becomes
    /// `{2.}`.
    fn with_positions(&self, text: &[u8]) -> Vec<u8> {
        let mut text = text.to_vec();
        for (position, name) in &self.names {
            let spellings = ["}", "/}", "//}", ".}", "/.}"].map(|end| (&b"{"[..], end));
            for (start, end) in spellings.into_iter().chain([(&self.parens.0[..], "")]) {
                let matching = |name: &[u8]| [start, name, end.as_bytes()].concat();
                text =
                    replace_all(&text, &matching(name), &matching(position.to_string().as_bytes()));
            }
        }
        text
    }
}

/// The placeholder for Perl `code`. A number at its start is a position.
fn perl(position: i64, code: &[u8]) -> Result<Placeholder, ParallelError> {
    let (own, len) = leading_number(code).unwrap_or_default();
    let position = if position == 0 { own } else { position };
    let code = &code[len..];
    if ["Global::", "opt::"].iter().any(|name| memmem::find(code, name.as_bytes()).is_some()) {
        return Err(ParallelError::Refused {
            reason: "Perl code cannot read the internals of GNU parallel here",
            hint: "it has $_, @arg, seq(), slot() and total_jobs()",
        });
    }
    let transform =
        if code.iter().all(is_space) { Transform::Path(0) } else { Transform::Perl(code.to_vec()) };
    Ok(Placeholder { position, transform })
}

/// The number that `text` begins with, and its length.
fn leading_number(text: &[u8]) -> Option<(i64, usize)> {
    let sign = usize::from(text.starts_with(b"-"));
    let len = sign + text[sign..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    Some((str::from_utf8(&text[..len]).ok()?.parse().ok()?, len))
}

impl Spelling {
    fn replace_in(&self, pieces: Vec<TemplatePiece>) -> Result<Vec<TemplatePiece>, ParallelError> {
        let mut out = Vec::new();
        for piece in pieces {
            match piece {
                TemplatePiece::Text(text) if !text.is_empty() => out.extend(self.split(&text)?),
                other => out.push(other),
            }
        }
        Ok(out)
    }

    /// Splits `text` into plain text and uses of this tag. The search runs from the end, so that a
    /// group cannot reach over the next use of the tag.
    fn split(&self, mut text: &[u8]) -> Result<Vec<TemplatePiece>, ParallelError> {
        let mut pieces = Vec::new();
        for start in (0..text.len()).rev() {
            if let Some((placeholder, len)) = self.at_start(&text[start..])? {
                let after = &text[start + len..];
                pieces.extend((!after.is_empty()).then(|| TemplatePiece::Text(after.to_vec())));
                pieces.push(TemplatePiece::Placeholder(placeholder));
                text = &text[..start];
            }
        }
        pieces.extend((!text.is_empty()).then(|| TemplatePiece::Text(text.to_vec())));
        pieces.reverse();
        Ok(pieces)
    }

    /// The placeholder that `text` begins with, and its length. A tag in braces can have a
    /// position: `{2.}`.
    fn at_start(&self, text: &[u8]) -> Result<Option<(Placeholder, usize)>, ParallelError> {
        if let Some(found) = self.matching(&self.text, text, 0)? {
            return Ok(Some(found));
        }
        let (Some(tag), Some(inner)) = (self.text.strip_prefix(b"{"), text.strip_prefix(b"{"))
        else {
            return Ok(None);
        };
        let Some((position, len)) = leading_number(inner) else { return Ok(None) };
        let skipped = 1 + len + inner[len..].iter().take_while(|byte| is_space(byte)).count();
        let found = self.matching(tag, &text[skipped..], position)?;
        Ok(found.map(|(placeholder, len)| (placeholder, skipped + len)))
    }

    fn matching(
        &self,
        tag: &[u8],
        text: &[u8],
        position: i64,
    ) -> Result<Option<(Placeholder, usize)>, ParallelError> {
        let groups = memchr::memchr(b'(', tag).zip(memchr::memrchr(b')', tag));
        let Some((open, close)) = groups.filter(|(open, close)| open < close) else {
            return text
                .starts_with(tag)
                .then(|| Ok((self.made(position, &[])?, tag.len())))
                .transpose();
        };
        let Some(rest) = text.strip_prefix(&tag[..open]) else { return Ok(None) };
        let end = regex::escape(&String::from_utf8_lossy(&tag[close + 1..]));
        let pattern = regex(&[b"(?s)^(?:", &tag[open..=close], b")", end.as_bytes()].concat())?;
        let Some(found) = pattern.captures(rest) else { return Ok(None) };
        let groups: Vec<_> =
            found.iter().skip(1).map(|g| g.map_or(&[][..], |g| g.as_bytes())).collect();
        Ok(Some((self.made(position, &groups)?, open + found.get_match().end())))
    }

    fn made(&self, position: i64, groups: &[&[u8]]) -> Result<Placeholder, ParallelError> {
        let transform = match &self.meaning {
            Meaning::Fixed(transform) => transform.clone(),
            Meaning::Made(make) => make(groups)?,
            Meaning::Perl(code) => return perl(position, &with_groups(code, groups)),
        };
        // These placeholders have one value for a command, however many arguments the command has.
        let is_single = matches!(
            transform,
            Transform::Number { .. }
                | Transform::Slot { .. }
                | Transform::Total
                | Transform::Code(_)
        );
        let position = match (is_single, position) {
            (false, _) => position,
            (true, 0) => 1,
            // GNU parallel appends the implicit position 1 to the given one, so `{2#}` has
            // position 21.
            (true, _) => position.saturating_mul(10).saturating_add(position.signum()),
        };
        Ok(Placeholder { position, transform })
    }
}

/// Gives `$$1`, `$$2` ... of `code` the values of `groups`, as data.
fn with_groups(code: &[u8], groups: &[&[u8]]) -> Vec<u8> {
    groups.iter().zip(1..).fold(code.to_vec(), |code, (group, number)| {
        let name = format!("$tripod_group_{number}");
        let hex: String = group.iter().map(|byte| format!("{byte:02x}")).collect();
        let code = replace_all(&code, format!("$${number}").as_bytes(), name.as_bytes());
        [format!("my {name} = pack('H*', '{hex}'); ").as_bytes(), &code].concat()
    })
}
