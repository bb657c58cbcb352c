//! Decompresses layers and archives. The first bytes decide the format, because `docker save` has no media types.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::bufread::MultiGzDecoder;
use ruzstd::decoding::{
    BlockDecodingStrategy, FrameDecoder,
    errors::{FrameDecoderError, ReadFrameHeaderError},
};

use crate::images::{
    error::{Problem, Result},
    limits::IMAGE_BYTES,
    progress::counted,
};

pub(crate) const BUFFER_BYTES: usize = 64 << 10;

#[derive(PartialEq, Eq)]
pub(crate) enum Compression {
    None,
    Gzip,
    Zstd,
}

/// Returns the format, and the bytes that were read to detect it.
pub(crate) fn detect(reader: impl Read) -> Result<(Compression, Vec<u8>)> {
    let mut start = Vec::new();
    reader.take(6).read_to_end(&mut start).map_err(Problem::from_read)?;

    let compression = match start[..] {
        [0x1f, 0x8b, ..] => Compression::Gzip,
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
        [0xfd, b'7', b'z', b'X', b'Z', 0] | [b'B', b'Z', b'h', _, 0x31, 0x41] => {
            return Err(Problem::Unsupported("compression with xz or bzip2"));
        }
        _ => Compression::None,
    };
    Ok((compression, start))
}

pub(crate) fn decompress(reader: &mut dyn Read) -> Result<impl Read> {
    let (compression, start) = detect(&mut *reader)?;
    let source = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(start).chain(reader));

    let plain: Box<dyn Read> = match compression {
        Compression::None => Box::new(source),
        Compression::Gzip => Box::new(MultiGzDecoder::new(source)),
        Compression::Zstd => Box::new(ZstdFrames { source, decoder: FrameDecoder::new() }),
    };
    Ok(counted(plain, |bytes| IMAGE_BYTES.check(bytes)))
}

/// Decodes a series of frames. Podman's `zstd:chunked` writes one for each file, and an index in skippable frames.
struct ZstdFrames<R> {
    source: R,
    decoder: FrameDecoder,
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoder.can_collect() == 0 {
            if !self.decoder.is_finished() {
                let one_block = BlockDecodingStrategy::UptoBlocks(1);
                self.decoder.decode_blocks(&mut self.source, one_block).map_err(io::Error::other)?;
                continue;
            }
            if self.source.fill_buf()?.is_empty() {
                return Ok(0);
            }

            match self.decoder.reset(&mut self.source) {
                Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame { length, .. })) => {
                    io::copy(&mut self.source.by_ref().take(length.into()), &mut io::sink())?;
                }
                result => result.map_err(io::Error::other)?,
            }
        }
        self.decoder.read(buffer)
    }
}
