//! Reads the name in a DNS query (RFC 1035, section 4.1).

pub(super) const DNS_PORT: u16 = 53;
pub(super) const QUERY_BYTES_MAX: usize = 512;
const HEADER_BYTES: usize = 12;
const LABEL_BYTES_MAX: u8 = 63;

/// Returns the host of the first question, in lowercase. Labels of services, as in `_grpclb._tcp.api`, are left out.
pub(super) fn question_of(query: &[u8]) -> Option<String> {
    let mut labels = Vec::new();
    let mut rest = query.get(HEADER_BYTES..)?;
    loop {
        let (&length, following) = rest.split_first().filter(|(length, _)| **length <= LABEL_BYTES_MAX)?;
        if length == 0 {
            return Some(labels.join("."));
        }

        let (label, following) = following.split_at_checked(length.into())?;
        if !labels.is_empty() || !label.starts_with(b"_") {
            labels.push(label.to_ascii_lowercase().escape_ascii().to_string());
        }
        rest = following;
    }
}

#[cfg(test)]
mod tests {
    use super::question_of;

    #[test]
    fn a_whole_query_has_a_name_and_a_cut_or_damaged_one_does_not_panic() {
        let query = b"\0\0\0\0\0\0\0\0\0\0\0\0\x04_srv\x03Pay\x04test\0";
        assert_eq!(question_of(query).as_deref(), Some("pay.test"));

        for position in 0..query.len() {
            assert_eq!(question_of(&query[..position]), None);
            for byte in 0..=u8::MAX {
                let mut damaged = *query;
                damaged[position] = byte;
                assert!(question_of(&damaged).is_none_or(|name| name.is_ascii()));
            }
        }
    }
}
