//! Names the characters that a reader cannot see, or takes for a plain space.
//!
//! They get into files with text that is copied from a web page, a chat or a word processor. An error that only quotes
//! such a line seems to refuse a correct one.

use std::fmt;

/// An invisible character in a line of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Invisible {
    character: char,
    /// 1-based, in characters.
    column: usize,
}

impl Invisible {
    /// Returns the invisible character of `line` that is nearest to the byte `offset`.
    pub(crate) fn nearest(line: &str, offset: usize) -> Option<Self> {
        let found = classified(line).enumerate().filter(|(_, (_, _, is_invisible))| *is_invisible);
        let (index, (_, character, _)) = found.min_by_key(|(_, (at, _, _))| at.abs_diff(offset))?;
        Some(Self { character, column: index + 1 })
    }

    /// Returns the first invisible character in the 1-based line `number` of `text`.
    pub fn in_line(text: &str, number: usize) -> Option<Self> {
        Self::nearest(text.lines().nth(number.checked_sub(1)?)?, 0)
    }

    /// Returns a clause to append to the error of a line, or an empty text.
    pub fn clause(found: Option<Self>) -> String {
        found.map(|invisible| format!("; {invisible}")).unwrap_or_default()
    }

    pub(crate) fn name(self) -> String {
        name(self.character)
    }
}

impl fmt::Display for Invisible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = if self.character.is_whitespace() { "delete it, or type a plain space" } else { "delete it" };
        write!(f, "column {} has the invisible character {}: {remedy}", self.column, self.name())
    }
}

/// Replaces each invisible character with its name, as in `<U+00A0 NO-BREAK SPACE>`. Control characters stay.
pub(crate) fn spell_out(text: &str) -> String {
    let mut spelled = String::with_capacity(text.len());
    for (_, character, is_invisible) in classified(text) {
        if is_invisible && !character.is_control() {
            spelled += &format!("<{}>", name(character));
        } else {
            spelled.push(character);
        }
    }
    spelled
}

/// Yields each character with its byte offset, and whether it is invisible.
fn classified(text: &str) -> impl Iterator<Item = (usize, char, bool)> {
    let mut follows_other_script = false;
    text.char_indices().map(move |(at, character)| {
        // Joiners and variation selectors are a visible part of emoji, and of words in scripts such as Persian.
        let is_joiner = matches!(character, '\u{200c}' | '\u{200d}' | '\u{fe00}'..='\u{fe0f}');
        let is_invisible = unicode_name(character).is_some() && !(is_joiner && follows_other_script);
        follows_other_script = !character.is_ascii() && !is_invisible;
        (at, character, is_invisible)
    })
}

fn name(character: char) -> String {
    format!("U+{:04X} {}", u32::from(character), unicode_name(character).unwrap_or_default())
}

/// Returns Unicode's name of an invisible character. Rare ones have the name of their group.
fn unicode_name(character: char) -> Option<&'static str> {
    Some(match character {
        ' '..='~' | '\t' | '\n' | '\r' => return None,
        '\0' => "NULL",
        '\u{c}' => "FORM FEED",
        '\u{1b}' => "ESCAPE",
        '\u{85}' => "NEXT LINE",
        '\u{a0}' => "NO-BREAK SPACE",
        '\u{ad}' => "SOFT HYPHEN",
        '\u{34f}' => "COMBINING GRAPHEME JOINER",
        '\u{61c}' => "ARABIC LETTER MARK",
        '\u{1680}' => "OGHAM SPACE MARK",
        '\u{180e}' => "MONGOLIAN VOWEL SEPARATOR",
        '\u{2000}' => "EN QUAD",
        '\u{2001}' => "EM QUAD",
        '\u{2002}' => "EN SPACE",
        '\u{2003}' => "EM SPACE",
        '\u{2004}' => "THREE-PER-EM SPACE",
        '\u{2005}' => "FOUR-PER-EM SPACE",
        '\u{2006}' => "SIX-PER-EM SPACE",
        '\u{2007}' => "FIGURE SPACE",
        '\u{2008}' => "PUNCTUATION SPACE",
        '\u{2009}' => "THIN SPACE",
        '\u{200a}' => "HAIR SPACE",
        '\u{200b}' => "ZERO WIDTH SPACE",
        '\u{200c}' => "ZERO WIDTH NON-JOINER",
        '\u{200d}' => "ZERO WIDTH JOINER",
        '\u{200e}' => "LEFT-TO-RIGHT MARK",
        '\u{200f}' => "RIGHT-TO-LEFT MARK",
        '\u{2028}' => "LINE SEPARATOR",
        '\u{2029}' => "PARAGRAPH SEPARATOR",
        '\u{202a}' => "LEFT-TO-RIGHT EMBEDDING",
        '\u{202b}' => "RIGHT-TO-LEFT EMBEDDING",
        '\u{202c}' => "POP DIRECTIONAL FORMATTING",
        '\u{202d}' => "LEFT-TO-RIGHT OVERRIDE",
        '\u{202e}' => "RIGHT-TO-LEFT OVERRIDE",
        '\u{202f}' => "NARROW NO-BREAK SPACE",
        '\u{205f}' => "MEDIUM MATHEMATICAL SPACE",
        '\u{2060}' => "WORD JOINER",
        '\u{2066}' => "LEFT-TO-RIGHT ISOLATE",
        '\u{2067}' => "RIGHT-TO-LEFT ISOLATE",
        '\u{2068}' => "FIRST STRONG ISOLATE",
        '\u{2069}' => "POP DIRECTIONAL ISOLATE",
        '\u{2800}' => "BRAILLE PATTERN BLANK",
        '\u{3000}' => "IDEOGRAPHIC SPACE",
        '\u{feff}' => "BYTE ORDER MARK",
        '\u{115f}' | '\u{1160}' | '\u{3164}' | '\u{ffa0}' => "HANGUL FILLER",
        '\u{2061}'..='\u{2064}' | '\u{206a}'..='\u{206f}' | '\u{fff9}'..='\u{fffb}' => "FORMAT CHARACTER",
        '\u{fe00}'..='\u{fe0f}' | '\u{e0100}'..='\u{e01ef}' => "VARIATION SELECTOR",
        '\u{e0000}'..='\u{e007f}' => "TAG CHARACTER",
        _ if character.is_control() => "CONTROL CHARACTER",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_character_is_named_with_its_column() {
        let line = "ö\u{200b} =\u{a0}1";
        let near = |offset| Invisible::nearest(line, offset).unwrap().to_string();
        assert_eq!(near(0), "column 2 has the invisible character U+200B ZERO WIDTH SPACE: delete it");
        assert!(near(line.len()).starts_with("column 5 has the invisible character U+00A0 NO-BREAK SPACE"));
    }

    #[test]
    fn every_white_space_outside_ascii_has_a_name() {
        for space in ('\u{80}'..=char::MAX).filter(|character| character.is_whitespace()) {
            assert!(unicode_name(space).is_some(), "{space:?}");
        }
    }

    #[test]
    fn a_joiner_is_invisible_only_outside_emoji_and_other_scripts() {
        for visible in ["⚠\u{fe0f}", "👩\u{200d}💻", "می\u{200c}شود", "a\tb\r"] {
            assert_eq!(spell_out(visible), visible);
        }
        assert_eq!(spell_out("a\u{200d}b"), "a<U+200D ZERO WIDTH JOINER>b");
    }
}
