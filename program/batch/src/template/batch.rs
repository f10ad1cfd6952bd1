//! Repeats the word around a placeholder for each argument, when a command has several.
//!
//! Each argument gets the text around its placeholder: `rm cache/{}` must not become
//! `rm cache/one two`.

use super::TemplateError;
use super::program_text::{Word, WordPosition};
use super::segment::{QuoteContext, Segment};

/// How a command gets several arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bundling {
    /// `-n`, `-L`: a fixed number of arguments. If a placeholder is a word of a quoted sentence,
    /// all arguments are listed in its place.
    Counted,
    /// `-X`: as many arguments as fit into a command line.
    Fitting,
}

impl Bundling {
    /// Decides whether `word` is repeated for each argument, and returns its segments. `position`
    /// is the word's place in its command. If the word is not repeated, its placeholder gets all
    /// arguments: as one text in quotes, and otherwise as separate words.
    ///
    /// # Errors
    /// If the word cannot be repeated, and would have to be.
    pub(super) fn arrange(
        self,
        word: &Word,
        position: WordPosition,
        segments: Vec<Segment>,
    ) -> Result<Vec<Segment>, TemplateError> {
        let Some(placeholder) =
            word.slots.iter().copied().find(|slot| slot.stands_for_all_values())
        else {
            return Ok(segments);
        };
        let is_bare = |segment: &Segment| matches!(segment, Segment::Slot { placeholder, context: QuoteContext::Bare } if placeholder.stands_for_all_values());
        let is_quoted = !segments.iter().any(is_bare);
        let refused = |place| Err(TemplateError::SeveralArguments { placeholder, place });
        match position {
            WordPosition::Argument if !is_quoted && segments.len() == 1 => Ok(segments),
            WordPosition::Argument if is_quoted && self.lists_in(word) => Ok(segments),
            WordPosition::Argument => Ok(vec![Segment::Each(segments)]),
            WordPosition::File if is_quoted => Ok(segments),
            WordPosition::File => refused("a redirection"),
            WordPosition::Assignment => {
                let value = word.text.splitn(2, |byte| *byte == b'=').last().unwrap_or_default();
                if is_quoted && stands_alone(word, value) {
                    Ok(segments)
                } else {
                    refused("an assignment")
                }
            }
            WordPosition::Input if is_quoted && stands_alone(word, &word.text) => Ok(segments),
            WordPosition::Input => refused("the text for standard input"),
        }
    }

    /// Whether `word` is a sentence that lists the arguments, such as `got {}`.
    pub(super) fn lists_in(self, word: &Word) -> bool {
        self == Self::Counted
            && word.text.iter().any(u8::is_ascii_whitespace)
            && stands_alone(word, &word.text)
    }
}

/// Whether each placeholder of `word` that stands for all values is a word of its own in `text`.
fn stands_alone(word: &Word, text: &[u8]) -> bool {
    word.slots.iter().filter(|slot| slot.stands_for_all_values()).all(|slot| {
        let slot = slot.to_string().into_bytes();
        let mut parts = text.split(u8::is_ascii_whitespace);
        parts.all(|part| part == slot || !part.windows(slot.len()).any(|window| window == slot))
    })
}
