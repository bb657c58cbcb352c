//! The forms in which a program can write a secret.

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

pub const URL_ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// A shorter line or encoding would equal other text by chance.
const PART_BYTES_MIN: usize = 6;
/// With fewer bytes, another case is likely to be another word.
const ANY_CASE_BYTES_MIN: usize = 12;

/// Returns the forms in which a reader still sees the characters of `value`.
pub(super) fn escaped(value: &str) -> Vec<String> {
    let mut forms = vec![value.to_owned()];
    // Host names, headers and the names of SQL lose their case.
    if value.len() >= ANY_CASE_BYTES_MIN {
        forms.extend([value.to_ascii_lowercase(), value.to_ascii_uppercase()]);
    }
    if value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)) {
        return forms;
    }

    // Output is recorded line by line.
    let lines = value.split(['\n', '\r']).map(str::trim).filter(|line| line.len() >= PART_BYTES_MIN);
    forms.extend(lines.map(str::to_owned));

    let json = serde_json::Value::from(value).to_string();
    let json = &json[1..json.len() - 1];
    // PHP escapes slashes.
    forms.extend([json.to_owned(), json.replace('/', "\\/")]);
    forms.extend(of_python(value, json));

    // A log line or a record of JSON can have a body of JSON as a string.
    let nested =
        forms.iter().filter(|form| form.contains('\\')).map(|form| form.replace('\\', "\\\\").replace('"', "\\\""));
    forms.extend(Vec::from_iter(nested));

    let in_url = utf8_percent_encode(value, URL_ENCODED).to_string();
    // A form has `+` for a space, and a path keeps its slashes.
    forms.extend([in_url.replace("%20", "+"), in_url.replace("%2F", "/"), in_url]);

    // The preview of a message shows control characters as dots.
    forms.push(value.replace(char::is_control, "."));
    forms
}

/// Returns what `value` becomes within a longer text that is encoded in hexadecimal, UTF-16 or Base64.
pub(super) fn encoded(value: &str) -> Vec<String> {
    let mut forms = vec![value.bytes().map(|byte| format!("{byte:02x}")).collect()];

    // In UTF-16, a zero byte follows each character of ASCII, or precedes it.
    forms.push(Vec::from_iter(value.chars().map(String::from)).join("\0"));

    // Base64 encodes groups of three bytes, so the result depends on the position of `value` in its first group.
    for offset in 0..3_usize {
        let shifted = [&[0; 2][..offset], value.as_bytes()].concat();
        let whole = STANDARD_NO_PAD.encode(&shifted);
        // A character has six bits. Those at the ends also have bits of the neighbouring bytes.
        let own = &whole[(8 * offset).div_ceil(6)..8 * shifted.len() / 6];
        forms.extend([own.to_owned(), own.replace('+', "-").replace('/', "_")]);
    }

    forms.retain(|form| form.len() > PART_BYTES_MIN);
    forms
}

/// Returns `value` as Python writes it in JSON, in the `repr` of a string, and in the `repr` of bytes.
fn of_python(value: &str, json: &str) -> Vec<String> {
    let ascii = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    let in_json = json.encode_utf16().map(ascii).collect();
    let of_string = value.replace('\\', "\\\\").replace('\n', "\\n");
    let of_bytes = value.as_bytes().escape_ascii().to_string().replace("\\\"", "\"");
    // A single quote is escaped only if the value also has a double quote.
    vec![in_json, of_string.replace('\'', "\\'"), of_string, of_bytes.replace("\\'", "'"), of_bytes]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encodings_of_python_are_known() {
        let forms = escaped("gr\u{fc}n'\"77");
        for text in [r#"gr\u00fcn'\"77"#, "gr\u{fc}n\\'\"77", r#"gr\xc3\xbcn\'"77"#, r#"gr\\u00fcn'\\\"77"#] {
            assert!(forms.iter().any(|form| form == text), "{text}: {forms:?}");
        }
    }

    #[test]
    fn a_value_is_found_at_any_position_of_a_text_in_base64() {
        let forms = encoded("x7Kq92pLm4");
        for before in ["", "a", "me:", "user:"] {
            let text = STANDARD_NO_PAD.encode(format!("{before}x7Kq92pLm4 and more"));
            assert!(forms.iter().any(|form| text.contains(form)), "{before}");
        }
    }
}
