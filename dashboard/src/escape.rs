//! Shows the characters that could hide or reorder text as escapes, such as `\n` and `\u{202e}`.
//!
//! The escapes are the same as those of the command line. [`view`](crate::view) applies them to all
//! text of the page.

use tripod_encoding::is_hidden;

/// Escapes the hidden characters of `text`. If `is_block` is true, line breaks and tabs stay.
pub(crate) fn escaped(text: String, is_block: bool) -> String {
    let is_escaped = |letter| is_hidden(letter) && !(is_block && matches!(letter, '\n' | '\t'));
    if !text.chars().any(is_escaped) {
        return text;
    }
    let mut shown = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\r' if is_block && letters.as_str().starts_with('\n') => {}
            letter if is_escaped(letter) => letter.escape_default().for_each(|it| shown.push(it)),
            letter => shown.push(letter),
        }
    }
    shown
}

#[cfg(test)]
mod tests {
    use crate::view::{Node, element, text};

    #[test]
    fn only_a_block_keeps_its_lines() {
        let given = "a\r\n\tb\r\u{1b}[0m\0 \u{202e}gpj\u{2066}\u{85} שלום ❤\u{fe0f}";
        let rest = "b\\r\\u{1b}[0m\\u{0} \\u{202e}gpj\\u{2066}\\u{85} שלום ❤\u{fe0f}";
        for (tag, start) in [("td", "a\\r\\n\\t"), ("pre", "a\n\t")] {
            let expected = [Node::Text(format!("{start}{rest}"))];
            assert_eq!(text(tag, given).0.children, expected);
            assert_eq!(element(tag).all(Some(given)).0.children, expected);
        }
    }

    #[test]
    fn a_tooltip_is_escaped_and_a_value_that_goes_back_to_the_server_is_not() {
        let field = element("input").set("title", "a\u{202e}").set("value", "a\u{202e}");
        let expected = [("title", "a\\u{202e}".to_owned()), ("value", "a\u{202e}".to_owned())];
        assert_eq!(field.0.attributes, expected);
    }
}
