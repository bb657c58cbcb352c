//! The framing of HTTP/1.1 messages (RFC 9112), for the stub and the load. `httparse` parses their heads.

use std::io::{self, BufRead, Read};

pub(crate) const HEADERS_MAX: usize = 256;
const HEAD_BYTES_MAX: u64 = 1 << 20;
pub(crate) const BODY_BYTES_MAX: u64 = 64 << 20;

/// Names and values, in the order of the message.
pub(crate) type Headers = Vec<(String, String)>;

/// Reads up to the empty line after the headers. Returns nothing if the stream ends before a message.
pub(crate) fn read_head(stream: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    let mut stream = stream.take(HEAD_BYTES_MAX);
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if stream.read_until(b'\n', &mut head)? == 0 {
            return if head.is_empty() { Ok(head) } else { Err(invalid("the headers are incomplete or too long")) };
        }
    }
    Ok(head)
}

pub(crate) fn owned_headers(headers: &[httparse::Header<'_>]) -> Headers {
    headers.iter().map(|header| (header.name.to_owned(), String::from_utf8_lossy(header.value).into_owned())).collect()
}

pub(crate) fn header<'a>(headers: &'a Headers, name: &str) -> Option<&'a str> {
    headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

/// Reads a body that has a length or chunks. Returns `None` if the headers announce neither.
pub(crate) fn read_body(stream: &mut impl BufRead, headers: &Headers) -> io::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    if header(headers, "transfer-encoding").is_some() {
        read_chunks(stream, &mut body)?;
    } else if let Some(length) = header(headers, "content-length") {
        append(stream, length.parse().map_err(|_| invalid("the Content-Length is not a number"))?, &mut body)?;
    } else {
        return Ok(None);
    }
    Ok(Some(body))
}

fn read_chunks(stream: &mut impl BufRead, body: &mut Vec<u8>) -> io::Result<()> {
    loop {
        let Ok(httparse::Status::Complete((_, size))) = httparse::parse_chunk_size(&read_line(stream)?) else {
            return Err(invalid("a chunk has no size"));
        };
        if size == 0 {
            // Trailers are dropped.
            while !read_line(stream)?.trim_ascii().is_empty() {}
            return Ok(());
        }
        append(stream, size, body)?;
        read_line(stream)?;
    }
}

fn read_line(stream: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    stream.take(HEAD_BYTES_MAX).read_until(b'\n', &mut line)?;
    if line.ends_with(b"\n") { Ok(line) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

fn append(stream: &mut impl BufRead, length: u64, body: &mut Vec<u8>) -> io::Result<()> {
    if length > BODY_BYTES_MAX - body.len() as u64 {
        return Err(invalid("the body is larger than 64 MiB"));
    }
    let read = stream.take(length).read_to_end(body)?;
    if read as u64 == length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Returns the head of a message. `defaults` apply unless `headers` has their names.
pub(crate) fn head(first_line: &str, headers: &Headers, defaults: &[(&str, &str)]) -> String {
    let defaults = defaults.iter().copied().filter(|(name, _)| header(headers, name).is_none());
    let all = defaults.chain(headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let lines: String = all.map(|(name, value)| format!("{name}: {}\r\n", value.replace(['\r', '\n'], " "))).collect();
    format!("{first_line}\r\n{lines}\r\n")
}

pub(crate) fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, test_runner::RngSeed};

    use super::*;

    fn chunked() -> Headers {
        vec![("Transfer-Encoding".to_owned(), "chunked".to_owned())]
    }

    #[test]
    fn a_huge_body_is_refused_before_it_is_read() {
        let error = read_body(&mut &b"ffffffffffffffff\r\n"[..], &chunked()).unwrap_err();
        assert_eq!(error.to_string(), "the body is larger than 64 MiB");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn chunks_are_joined_and_a_cut_is_an_error(chunks in vec(vec(any::<u8>(), 1..40), 0..5), cut: usize) {
            let mut stream = Vec::new();
            for chunk in &chunks {
                stream.extend([format!("{:x};a=b\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
            }
            stream.extend(b"0\r\nTrailer: 1\r\n\r\n");
            prop_assert!(read_body(&mut &stream[..cut % stream.len()], &chunked()).is_err());
            stream.extend(b"next");
            let mut rest = &stream[..];
            prop_assert_eq!(read_body(&mut rest, &chunked()).unwrap(), Some(chunks.concat()));
            prop_assert_eq!(rest, b"next");
        }
    }
}
