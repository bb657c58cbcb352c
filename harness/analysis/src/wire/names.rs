//! Separates the constant parts of paths and keys from those that could be an id or a token.

const SEPARATORS: [char; 3] = ['-', '_', '.'];
const WORD_LETTERS_MAX: usize = 20;
const SEGMENT_BYTES_MAX: usize = 40;

/// Returns the path with `placeholder` for each segment that could be an id or a token.
pub(crate) fn path_pattern(path: &str, placeholder: &str) -> String {
    let segments: Vec<&str> = path.split('/').collect();
    let mut pattern = Vec::new();
    let mut follows_collection = false;
    for (index, &segment) in segments.iter().enumerate() {
        // In `/accounts/alice/points`, only its position shows that `alice` is an id.
        let has_child = segments.get(index + 1).is_some_and(|next| !next.is_empty());
        let is_member = follows_collection && has_child && !is_version(segment);
        let is_kept = is_constant(segment) && !is_member;
        follows_collection = is_kept && segment.ends_with('s');
        pattern.push(if is_kept { segment } else { placeholder });
    }
    pattern.join("/")
}

/// Returns the constant first part of a Redis key, with `*` for the rest.
pub(crate) fn key_pattern(key: &str) -> String {
    // Django's cache puts `:1:` before each key.
    let mut length = if key.starts_with(":1:") { 3 } else { 0 };
    for piece in key[length..].split_inclusive(|character: char| character.is_ascii_punctuation()) {
        let word = piece.trim_end_matches(|character: char| character.is_ascii_punctuation());
        let separator = &piece[word.len()..];
        if !is_word(word) || separator == "@" || length + piece.len() > SEGMENT_BYTES_MAX {
            break;
        }
        length += piece.len();
        if !separator.starts_with(SEPARATORS) {
            break;
        }
    }
    if length == key.len() { key.to_owned() } else { format!("{}*", &key[..length]) }
}

/// Whether the text consists of words such as a programmer writes: `payment_intents`, `getUser` or `v2`.
pub(crate) fn is_constant(text: &str) -> bool {
    text.len() <= SEGMENT_BYTES_MAX && text.split(SEPARATORS).all(is_word)
}

fn is_word(text: &str) -> bool {
    let is_letters = text.len() <= WORD_LETTERS_MAX && text.bytes().all(|byte| byte.is_ascii_alphabetic());
    let is_hexadecimal = text.len() >= 6 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let inner_capitals = text.bytes().skip(1).filter(u8::is_ascii_uppercase).count();
    let has_random_case = inner_capitals > text.len() / 5;
    is_version(text) || (is_letters && !is_hexadecimal && !has_random_case)
}

fn is_version(text: &str) -> bool {
    matches!(text.as_bytes(), [b'v', b'0'..=b'9'])
}
