//! Groups keys and paths into tables, by replacing their ids with `*`.

const UUID_SHAPE: &[u8] = b"xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
const EXTENSION_BYTES_MAX: usize = 7;

/// Replaces each part that has a digit or looks random: `seen:m-17` becomes `seen:m-*`.
pub(super) fn of_key(key: &str) -> String {
    let mut pattern = String::new();
    let mut rest = key;
    while let Some(first) = rest.chars().next() {
        let (part, tail) = rest.split_at(part_bytes(rest).max(first.len_utf8()));
        rest = tail;
        if !is_id(part) {
            pattern += part;
            continue;
        }

        // A date or a decimal number is one id.
        let before = pattern.trim_end_matches(['-', '_', '.', '+']);
        if before.ends_with('*') {
            pattern.truncate(before.len());
        } else {
            pattern.push('*');
        }
    }
    pattern
}

/// Like [`of_key`], but keeps an extension such as `.mp3`.
pub(super) fn of_file(path: &str) -> String {
    if let Some((stem, extension)) = path.rsplit_once('.')
        && extension.len() <= EXTENSION_BYTES_MAX
        && extension.starts_with(char::is_alphabetic)
        && extension.chars().all(char::is_alphanumeric)
    {
        return format!("{}.{extension}", of_key(stem));
    }
    of_key(path)
}

/// Replaces each segment that has an id, except a version such as `v1`.
pub(super) fn of_route(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        let is_version = matches!(segment.as_bytes(), [b'v', b'0'..=b'9']);
        segments.push(if is_version || of_key(segment) == segment { segment } else { "*" });
    }
    segments.join("/")
}

/// Returns the length of the word at the start of `text`. A UUID is one word, since a group of it may have no digit.
fn part_bytes(text: &str) -> usize {
    let shape = text.bytes().take(UUID_SHAPE.len()).map(|byte| if byte.is_ascii_hexdigit() { b'x' } else { byte });
    if shape.eq(UUID_SHAPE.iter().copied()) {
        return UUID_SHAPE.len();
    }
    text.find(|character: char| !character.is_alphanumeric()).unwrap_or(text.len())
}

fn is_id(part: &str) -> bool {
    let has_digit = part.bytes().any(|byte| byte.is_ascii_digit());
    let is_hex = part.len() >= 6 && part.bytes().all(|byte| byte.is_ascii_hexdigit());

    // Half of the letters of a random token are capitals. A name in camel case has far fewer.
    let capitals = part.bytes().skip(1).filter(u8::is_ascii_uppercase).count();
    let is_token = part.len() >= 8 && capitals * 4 >= part.len() && part.contains(char::is_lowercase);

    has_digit || is_hex || is_token
}
