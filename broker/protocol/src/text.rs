//! Turns the bytes of a file into text, and quotes text for a shell.

/// The bytes are not text in an encoding that Ferret and Warren read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is neither UTF-8, nor UTF-16 with a byte-order mark; save the file as UTF-8")]
pub struct NotText {
    /// The first line that is not text, from 1.
    pub line: usize,
}

/// Decodes `bytes` as their byte-order mark says, or as UTF-8 if they have none. CRLF becomes `\n`.
///
/// # Errors
/// If a byte is invalid in that encoding, or if the text has a NUL, as UTF-16 without a mark does.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, has_invalid_bytes) = encoding_rs::UTF_8.decode(bytes);

    let is_invalid = |character| character == '\0' || (has_invalid_bytes && character == char::REPLACEMENT_CHARACTER);
    match text.find(is_invalid) {
        Some(position) => Err(NotText { line: text[..position].matches('\n').count() + 1 }),
        None => Ok(text.replace("\r\n", "\n")),
    }
}

/// Returns `text` as one word of a shell. It has quotes only if it needs them.
pub fn quoted(text: &str) -> String {
    shlex::Quoter::new().allow_nul(true).quote(text).expect("only a NUL can be refused").into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name = \"Zoë\"\n# Їжак, 日本, 🦀, \u{fffd}\nnodes = 3\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_file_with_a_byte_order_mark_or_crlf_reads_like_a_clean_one() {
        for text in [TEXT.to_owned(), TEXT.replace('\n', "\r\n")] {
            let marked = format!("\u{feff}{text}");
            assert_eq!(decode(text.as_bytes()).as_deref(), Ok(TEXT));
            assert_eq!(decode(marked.as_bytes()).as_deref(), Ok(TEXT));
            assert_eq!(decode(&utf16(&marked, u16::to_le_bytes)).as_deref(), Ok(TEXT));
            assert_eq!(decode(&utf16(&marked, u16::to_be_bytes)).as_deref(), Ok(TEXT));
        }
    }

    #[test]
    fn any_other_encoding_is_refused_with_its_first_line() {
        let utf32: Vec<u8> = "\u{feff}ab".chars().flat_map(|it| u32::from(it).to_le_bytes()).collect();

        assert_eq!(decode(b"a = 1\nname = \"Zo\xeb\"\n"), Err(NotText { line: 2 }));
        assert_eq!(decode(&utf16("a = 1\n", u16::to_le_bytes)), Err(NotText { line: 1 }));
        assert_eq!(decode(&utf32), Err(NotText { line: 1 }));
    }
}
