//! Decodes text files in the encodings that editors commonly use.
//!
//! UTF-8 and UTF-16 are decoded with or without a byte-order mark, and CRLF becomes `\n`. Legacy code pages cannot be
//! distinguished from each other, so such a file is rejected with a command that converts it.

use std::path::Path;

/// The number of leading bytes examined to detect UTF-16 without a byte-order mark.
const SAMPLE_BYTES: usize = 4096;

/// The reason why bytes cannot be decoded as text. `line` is 1-based.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("this is not a text file: byte {byte:#04x} on line {line} is not a valid character")]
    Binary { line: usize, byte: u8 },
    #[error("byte {byte:#04x} on line {line} is not UTF-8: the file was saved in a code page, such as Windows-1252")]
    CodePage { line: usize, byte: u8 },
    /// An invalid byte in a file that is otherwise UTF-8.
    #[error("byte {byte:#04x} on line {line} is not UTF-8, although the rest of the file is")]
    StrayByte { line: usize, byte: u8 },
    #[error("the file ends in the middle of a character, on line {line}: its end is missing")]
    CutOff { line: usize },
    #[error("the file is UTF-16, and is damaged on line {line}")]
    DamagedUtf16 { line: usize },
    #[error("the file is UTF-32")]
    Utf32,
}

impl NotText {
    /// Returns advice on fixing the error. `path` is the source file, or `None` if the bytes did not come from a file.
    pub fn help(self, path: Option<&Path>) -> String {
        let convert = |from: &str| match path {
            Some(path) => {
                let to = path.with_extension(match path.extension() {
                    Some(extension) => format!("utf8.{}", extension.to_string_lossy()),
                    None => "utf8".to_owned(),
                });
                let [path, to] = [path, &to].map(|path| quoted(&path.to_string_lossy()));
                format!("`iconv -f {from} -t UTF-8 {path} > {to}`")
            }
            None => format!("`iconv -f {from} -t UTF-8`"),
        };
        match self {
            Self::CodePage { .. } => format!(
                "save it as UTF-8, or convert it with {}, where WINDOWS-1252 is for Western Europe",
                convert("WINDOWS-1252")
            ),
            Self::Utf32 => format!("save it as UTF-8, or convert it with {}", convert("UTF-32")),
            Self::StrayByte { .. } => "type that character again, and save the file as UTF-8".to_owned(),
            Self::Binary { .. } => "name a text file".to_owned(),
            Self::CutOff { .. } | Self::DamagedUtf16 { .. } => "copy or save the file again".to_owned(),
        }
    }
}

/// Decodes `bytes` as text, removes any byte-order mark, and converts CRLF to `\n`.
///
/// # Errors
/// Fails if the bytes are not valid UTF-8 or UTF-16.
pub fn decode(bytes: Vec<u8>) -> Result<String, NotText> {
    let text = match *bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(NotText::Utf32),
        [0xff, 0xfe, ref rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, ref rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [0xef, 0xbb, 0xbf, ref rest @ ..] => utf8(rest.to_vec())?,
        _ => match detect_utf16(&bytes) {
            Some(unit) => utf16(&bytes, unit)?,
            None => utf8(bytes)?,
        },
    };
    Ok(if text.contains("\r\n") { text.replace("\r\n", "\n") } else { text })
}

type CodeUnitDecoder = fn([u8; 2]) -> u16;

/// Detects UTF-16 without a byte-order mark and returns the decoder for its byte order. Configuration files are mostly
/// ASCII, so in UTF-16 every other byte is zero. Other text has no zero bytes.
fn detect_utf16(bytes: &[u8]) -> Option<CodeUnitDecoder> {
    let sample = &bytes[..bytes.len().min(SAMPLE_BYTES)];
    let zeros = |odd: usize| sample.iter().skip(odd).step_by(2).filter(|byte| **byte == 0).count();
    let even = zeros(0);
    let odd = zeros(1);
    let is_most = |zeros: usize, others: usize| zeros * 4 > sample.len() / 2 && others * 8 < zeros;
    if is_most(odd, even) {
        Some(u16::from_le_bytes)
    } else if is_most(even, odd) {
        Some(u16::from_be_bytes)
    } else {
        None
    }
}

fn utf16(bytes: &[u8], unit: CodeUnitDecoder) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        text.push(character.map_err(|_| NotText::DamagedUtf16 { line: line_after(text.as_bytes()) })?);
    }
    if rest.is_empty() { Ok(text) } else { Err(NotText::CutOff { line: line_after(text.as_bytes()) }) }
}

fn utf8(bytes: Vec<u8>) -> Result<String, NotText> {
    let error = match String::from_utf8(bytes) {
        Ok(text) => return Ok(text),
        Err(error) => error,
    };
    let bytes = error.as_bytes();
    let error = error.utf8_error();
    let line = line_after(&bytes[..error.valid_up_to()]);
    let byte = bytes[error.valid_up_to()];
    let mut strays = 0;
    let mut letters = 0;
    for chunk in bytes.utf8_chunks() {
        strays += usize::from(!chunk.invalid().is_empty());
        letters += chunk.valid().chars().filter(|character| !character.is_ascii()).count();
    }
    let is_cut_off = error.error_len().is_none() && (letters > 0 || bytes.len() - error.valid_up_to() > 1);
    Err(if bytes.contains(&0) {
        NotText::Binary { line, byte }
    } else if is_cut_off {
        NotText::CutOff { line }
    } else if letters > strays {
        NotText::StrayByte { line, byte }
    } else {
        NotText::CodePage { line, byte }
    })
}

/// Quotes `path` for a shell, if necessary.
pub fn quoted(path: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-+:".contains(&byte);
    if path.bytes().all(plain) { path.to_owned() } else { format!("'{}'", path.replace('\'', r"'\''")) }
}

/// Returns the 1-based line number of the position just after `bytes`.
fn line_after(bytes: &[u8]) -> usize {
    bytes.iter().filter(|byte| **byte == b'\n').count() + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "name = \"Zoë\"\n# Їжак, 日本, 🦀\nnodes = 3\n";

    fn units(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_text_is_the_same_in_every_encoding_that_editors_save() {
        let windows = TEXT.replace('\n', "\r\n");
        for text in [TEXT, &windows] {
            for mark in ["", "\u{feff}"] {
                let marked = format!("{mark}{text}");
                assert_eq!(decode(marked.clone().into_bytes()).as_deref(), Ok(TEXT));
                assert_eq!(decode(units(&marked, u16::to_le_bytes)).as_deref(), Ok(TEXT));
                assert_eq!(decode(units(&marked, u16::to_be_bytes)).as_deref(), Ok(TEXT));
            }
        }
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
        assert_eq!(decode(b"a".to_vec()).as_deref(), Ok("a"));
        // A single zero byte must not be detected as UTF-16.
        assert_eq!(decode(b"a = \"\0\"\n".to_vec()).as_deref(), Ok("a = \"\0\"\n"));
    }

    #[test]
    fn a_code_page_is_refused_with_the_command_that_converts_it() {
        let refused = decode(b"a = 1\nname = \"Zo\xeb\"\n".to_vec()).expect_err("Windows-1252");
        assert_eq!(refused, NotText::CodePage { line: 2, byte: 0xeb });
        assert!(refused.to_string().starts_with("byte 0xeb on line 2 is not UTF-8"), "{refused}");
        let help = refused.help(Some(Path::new("my files/a.toml")));
        assert!(help.contains("`iconv -f WINDOWS-1252 -t UTF-8 'my files/a.toml' > 'my files/a.utf8.toml'`"), "{help}");
        assert!(refused.help(None).contains("`iconv -f WINDOWS-1252 -t UTF-8`"));
        // A code page byte at the very end must not be reported as a truncated file.
        assert_eq!(decode(b"Zo\xeb".to_vec()), Err(NotText::CodePage { line: 1, byte: 0xeb }));
    }

    #[test]
    fn damaged_and_binary_files_are_distinguished_from_code_pages() {
        let mut stray = TEXT.as_bytes().to_vec();
        stray.extend(b"b = \"\xeb\"\n");
        assert_eq!(decode(stray), Err(NotText::StrayByte { line: 4, byte: 0xeb }));
        let cut = TEXT.find('🦀').expect("a crab") + 2;
        assert_eq!(decode(TEXT.as_bytes()[..cut].to_vec()), Err(NotText::CutOff { line: 2 }));
        let wide = units(&format!("\u{feff}{TEXT}"), u16::to_le_bytes);
        assert_eq!(decode(wide[..wide.len() - 1].to_vec()), Err(NotText::CutOff { line: 3 }));
        assert_eq!(decode([&wide[..8], &[0, 0xd8, 65, 0]].concat()), Err(NotText::DamagedUtf16 { line: 1 }));
        assert_eq!(decode(b"\x7fELF\x02\0\0\0\xff\xfe\n\x90".to_vec()), Err(NotText::Binary { line: 1, byte: 0xff }));
        let utf32: Vec<u8> = "\u{feff}ab".chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
        assert_eq!(decode(utf32), Err(NotText::Utf32));
    }
}
