//! The output of a command, as it arrives.

/// How many bytes to keep of the end of the output.
const BYTES_MAX: usize = 256 << 10;

/// The output as plain text, without colours and other terminal control sequences.
#[derive(Debug, Default)]
pub(crate) struct OutputText {
    text: String,
    /// The bytes of an incomplete character or control sequence, which wait for the next chunk.
    rest: Vec<u8>,
    is_cut: bool,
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
        let mut letters = text.chars().peekable();
        while let Some(letter) = letters.next() {
            match letter {
                '\u{1b}' => skip_sequence(&mut letters),
                '\r' if letters.peek() == Some(&'\n') => {}
                // A carriage return discards the current line, because a progress bar is about to
                // write it again.
                '\r' => self.text.truncate(self.text.rfind('\n').map_or(0, |end| end + 1)),
                letter => self.text.push(letter),
            }
        }
    }

    pub(crate) fn finish(&mut self) {
        let rest = std::mem::take(&mut self.rest);
        // Nothing overwrites the line after a last carriage return.
        self.add(String::from_utf8_lossy(&rest).trim_end_matches('\r'));
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Whether the beginning of the output was dropped because the output is too long.
    pub(crate) fn is_cut(&self) -> bool {
        self.is_cut
    }
}

/// Skips the rest of a sequence after its escape character: `[31m`, or one character.
fn skip_sequence(letters: &mut std::iter::Peekable<std::str::Chars<'_>>) {
    if letters.next() == Some('[') {
        for letter in letters.by_ref() {
            if ('@'..='~').contains(&letter) {
                break;
            }
        }
    }
}

/// The number of leading bytes that can be processed without the next chunk. An incomplete
/// character, control sequence or line end is left out.
fn complete(bytes: &[u8]) -> usize {
    let tail = bytes.len().saturating_sub(32);
    if let Some(start) = bytes[tail..].iter().rposition(|byte| *byte == 0x1b) {
        let sequence = &bytes[tail + start + 1..];
        let is_whole = match sequence.split_first() {
            None => false,
            Some((b'[', rest)) => rest.iter().any(|byte| (b'@'..=b'~').contains(byte)),
            Some(_) => true,
        };
        if !is_whole {
            return tail + start;
        }
    }
    if bytes.last() == Some(&b'\r') {
        return bytes.len() - 1;
    }
    match std::str::from_utf8(&bytes[bytes.len().saturating_sub(4)..]) {
        Err(error) if error.error_len().is_none() => {
            bytes.len().saturating_sub(4) + error.valid_up_to()
        }
        _ => {
            // The last bytes may begin within a character, so look for its first byte.
            let start = (1..=bytes.len().min(3)).find(|back| bytes[bytes.len() - back] >= 0xc0);
            match start {
                Some(back) if back < length(bytes[bytes.len() - back]) => bytes.len() - back,
                _ => bytes.len(),
            }
        }
    }
}

/// The length of a character in UTF-8 by its first byte.
const fn length(first: u8) -> usize {
    match first {
        0xf0.. => 4,
        0xe0.. => 3,
        _ => 2,
    }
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
