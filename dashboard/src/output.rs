//! The output of a task, as it arrives.

/// How many bytes to keep of the end of the output.
const BYTES_MAX: usize = 256 << 10;

/// The output as plain text, without colours and other terminal control sequences.
#[derive(Debug, Default)]
pub(crate) struct OutputText {
    text: String,
    /// The bytes of an incomplete character, which wait for the next chunk.
    rest: Vec<u8>,
    /// What the last characters have begun.
    begun: Begun,
    /// Whether the next character replaces the line, as that of a progress bar does.
    has_returned: bool,
    is_cut: bool,
}

/// The control sequences of ECMA-48.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Begun {
    #[default]
    Nothing,
    /// `ESC`, which the next letter ends, as in `ESC ( B`.
    Escape,
    /// `ESC [`, as for a colour.
    Control,
    /// `ESC ]` and the like, as for a link or a title. `BEL` or `ESC \` ends it.
    Text,
}

impl OutputText {
    pub(crate) fn push(&mut self, chunk: &[u8]) {
        self.rest.extend_from_slice(chunk);
        let bytes = std::mem::take(&mut self.rest);
        let end = complete(&bytes);
        self.rest = bytes[end..].to_vec();
        self.add(&String::from_utf8_lossy(&bytes[..end]));
        if self.text.len() > 2 * BYTES_MAX {
            let start = self.text.len() - BYTES_MAX;
            let line = self.text.as_bytes()[start..].iter().position(|byte| *byte == b'\n');
            let start = start + line.map_or(0, |line| line + 1);
            self.text.drain(..self.text.ceil_char_boundary(start));
            self.is_cut = true;
        }
    }

    fn add(&mut self, text: &str) {
        for letter in text.chars() {
            self.begun = match (self.begun, letter) {
                (_, '\u{1b}') => Begun::Escape,
                // A sequence without an end must not hide more than its line.
                (_, '\n') => self.write(letter),
                (Begun::Escape, '[') => Begun::Control,
                (Begun::Escape, ']' | 'P' | 'X' | '^' | '_') => Begun::Text,
                (Begun::Escape, '0'..) | (Begun::Control, '@'..) | (Begun::Text, '\u{7}') => {
                    Begun::Nothing
                }
                (begun @ (Begun::Escape | Begun::Control | Begun::Text), _) => begun,
                (Begun::Nothing, _) => self.write(letter),
            };
        }
    }

    fn write(&mut self, letter: char) -> Begun {
        if std::mem::replace(&mut self.has_returned, letter == '\r') && !"\r\n".contains(letter) {
            self.text.truncate(self.text.rfind('\n').map_or(0, |end| end + 1));
        }
        self.text.extend((letter != '\r').then_some(letter));
        Begun::Nothing
    }

    pub(crate) fn finish(&mut self) {
        let rest = std::mem::take(&mut self.rest);
        self.add(&String::from_utf8_lossy(&rest));
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Whether the beginning of the output was dropped because the output is too long.
    pub(crate) fn is_cut(&self) -> bool {
        self.is_cut
    }
}

/// The number of leading bytes that can be read without the next chunk: all but an incomplete
/// character at the end.
fn complete(bytes: &[u8]) -> usize {
    bytes.len() - bytes.utf8_chunks().last().map_or(0, |last| last.invalid().len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn read(chunks: &[&[u8]]) -> String {
        let mut output = OutputText::default();
        chunks.iter().for_each(|chunk| output.push(chunk));
        output.finish();
        output.text().to_owned()
    }

    #[test]
    fn commands_for_a_terminal_are_left_out() {
        for (bytes, expected) in [
            (&b"\x1b[1;31mred\x1b[0m <script>\r\n"[..], "red <script>\n"),
            (b"a\n10 %\r20 %\rdone\n", "a\ndone\n"),
            (b"10 %\r100 %\r", "100 %"),
            (b"\x1b(B\x1b[mplain \x1b]8;;file:///a\x1b\\link\x1b]8;;\x07", "plain link"),
            (b"\x1b]0;no end\nnext", "\nnext"),
            (b"bell\x07\x00 \xff", "bell\u{7}\0 \u{fffd}"),
            ("größe 漢字 🦀".as_bytes(), "größe 漢字 🦀"),
        ] {
            assert_eq!(read(&[bytes]), expected);
        }
    }

    #[test]
    fn only_the_end_of_much_output_is_kept() {
        let mut output = OutputText::default();
        for number in 0..200_000 {
            output.push(format!("line {number}\n").as_bytes());
        }
        assert!(output.text().len() <= 2 * BYTES_MAX && output.is_cut());
        assert!(output.text().starts_with("line ") && output.text().ends_with("line 199999\n"));
    }

    proptest! {
        #[test]
        fn it_does_not_matter_how_the_bytes_are_cut(
            text in "([aä漢🦀\r\n]|\u{1b}\\[3[0-9]m){0,40}", cut in 0_usize..200
        ) {
            let bytes = text.as_bytes();
            let cut = cut.min(bytes.len());
            prop_assert_eq!(read(&[&bytes[..cut], &bytes[cut..]]), read(&[bytes]));
        }
    }
}
