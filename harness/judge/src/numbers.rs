//! Detects JSON and EDN numbers that do not fit in 64 bits. Rounding could make two such numbers compare equal.

use std::ops::Range;

use serde_json::Value;

pub(super) const INEXACT: &str = "this number has more digits than can be compared";
pub(super) const INEXACT_HELP: &str =
    "write it as text, in quotes: only 64-bit integers and numbers that round-trip through a double are exact";

/// Converts whole floats to integers, recursively. JSON has one number type, so `1.0` must equal `1`.
pub(super) fn normalize(value: &mut Value) {
    /// 2^53: an `f64` represents every integer up to this value exactly.
    const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;
    match value {
        Value::Number(number) if number.is_f64() => {
            let whole = number.as_f64().filter(|number| number.fract() == 0.0 && number.abs() <= WHOLE_MAX);
            if let Some(whole) = whole {
                *value = Value::from(whole as i64);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(normalize),
        Value::Object(fields) => fields.values_mut().for_each(normalize),
        _ => {}
    }
}

/// Returns the byte range of the first number in `json` that parsing would round. String contents are ignored.
pub fn inexact(json: &str) -> Option<Range<usize>> {
    let bytes = json.as_bytes();
    let mut at = 0;
    while at < bytes.len() {
        let begin = at;
        match bytes[at] {
            b'"' => {
                at += 1;
                while at < bytes.len() && bytes[at] != b'"' {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
                at += 1;
            }
            b'-' | b'0'..=b'9' => {
                let rest = &bytes[begin..];
                let length = rest.iter().position(|byte| !b"+-.eE0123456789".contains(byte)).unwrap_or(rest.len());
                at += length;
                if !is_exact(&json[begin..at]) {
                    return Some(begin..at);
                }
            }
            _ => at += 1,
        }
    }
    None
}

/// Returns whether `number` can be parsed without rounding. Also returns `true` if it is not a number at all.
pub(super) fn is_exact(number: &str) -> bool {
    if number.parse::<i64>().is_ok() || number.parse::<u64>().is_ok() {
        return true;
    }
    // Of all decimals that round to the same `f64`, accept only the value of its shortest representation.
    number.parse::<f64>().is_ok_and(|near| near.is_finite() && digits(number) == digits(&format!("{near:e}")))
        || number.parse::<f64>().is_err()
}

/// Splits a decimal number into its sign, its digits without leading or trailing zeros, and its power of ten.
fn digits(number: &str) -> Option<(bool, String, i64)> {
    let (negative, number) = number.strip_prefix('-').map_or((false, number), |number| (true, number));
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    let significant = all.trim_end_matches('0');
    let power = exponent.parse::<i64>().ok()?.checked_sub(fraction.len() as i64)?;
    let power = power.checked_add((all.len() - significant.len()) as i64)?;
    let significant = significant.trim_start_matches('0');
    Some(if significant.is_empty() { (negative, String::new(), 0) } else { (negative, significant.to_owned(), power) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_that_would_be_rounded_are_found() {
        for kept in
            ["0", "-0", "1.50", "0.1", "1e20", "100000000000000000000", "18446744073709551615", "1E-7", "-2.5e+3"]
        {
            assert_eq!(inexact(kept), None, "{kept}");
        }
        for rounded in ["18446744073709551616", "0.10000000000000000001", "-9223372036854775809", "1e400", "1e-400"] {
            assert_eq!(inexact(rounded), Some(0..rounded.len()), "{rounded}");
        }
        assert_eq!(inexact(r#"{"a": "18446744073709551617 \" 0.10000000000000000001"}"#), None);
        assert_eq!(inexact(r#"["x", 18446744073709551617]"#), Some(6..26));
    }
}
