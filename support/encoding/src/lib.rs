//! What the library, the program and the dashboard must encode alike: numbers as [`varint`]s,
//! [hidden characters](is_hidden) as escapes, and durations as text. The dashboard runs in the
//! browser, so this crate uses nothing of the system.

#[cfg(feature = "duration")]
pub mod duration;
pub mod varint;

/// Whether a character controls the terminal or may be invisible.
///
/// These are control characters, line and paragraph separators, and the
/// `Default_Ignorable_Code_Point`s of Unicode, such as bidirectional overrides, zero-width spaces
/// and tags. Variation selectors are permitted, since emoji use them.
pub fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{ad}'
                | '\u{34f}'
                | '\u{61c}'
                | '\u{115f}'..='\u{1160}'
                | '\u{17b4}'..='\u{17b5}'
                | '\u{180b}'..='\u{180f}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{3164}'
                | '\u{feff}'
                | '\u{ffa0}'
                | '\u{fff0}'..='\u{fffb}'
                | '\u{1bca0}'..='\u{1bca3}'
                | '\u{1d173}'..='\u{1d17a}'
                | '\u{e0000}'..='\u{e0fff}'
        )
}
