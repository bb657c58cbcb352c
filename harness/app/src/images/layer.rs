//! Unpacks one layer into a list of entries and a flat folder of numbered files.
//!
//! The names, links and whiteouts of the layer exist only in the list. They cannot direct a write anywhere.

use std::{
    cell::Cell,
    ffi::OsString,
    fs::File,
    io::{self, BufReader, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tar::EntryType;

use crate::images::{
    cache::{copy_to_file, set_mode, set_time},
    compression::{BUFFER_BYTES, decompress},
    digest::Hashing,
    error::{Problem, Result, WithPath},
    image::Attributes,
    limits::{HEADER_BYTES, Usage},
    manifest::Layer,
    paths,
};

pub(crate) const WHITEOUT_PREFIX: &[u8] = b".wh.";
const OPAQUE_WHITEOUT: &[u8] = b".wh..wh..opq";

#[derive(Serialize, Deserialize)]
pub(crate) struct Entry {
    /// Absolute, and without `..`. It is not a `PathBuf`, because serde requires those to be UTF-8.
    pub path: OsString,
    pub kind: Kind,
    pub attributes: Attributes,
    pub modified_s: i64,
    pub size: u64,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    File,
    Folder,
    Symlink(OsString),
    HardLink(OsString),
    Pipe,
    Device,
    /// Removes the sibling with this name from the lower layers.
    Whiteout(OsString),
    /// Removes all siblings from the lower layers.
    OpaqueWhiteout,
}

impl Entry {
    pub fn name_bytes(&self) -> usize {
        match &self.kind {
            Kind::Symlink(target) | Kind::HardLink(target) => self.path.len() + target.len(),
            _ => self.path.len(),
        }
    }
}

/// Writes the files of `blob` into `folder`, and verifies both digests. `usage` is that of the lower layers.
pub(crate) fn unpack(layer: &Layer, blob: &mut dyn Read, folder: &Path, usage: Usage) -> Result<Vec<Entry>> {
    let mut compressed = Hashing::new(blob);
    let mut plain = Hashing::new(decompress(&mut compressed)?);
    let entries = unpack_tar(&mut BufReader::with_capacity(BUFFER_BYTES, &mut plain), folder, usage)?;

    layer.diff_id.verify(&plain.finish()?)?;
    if let Some(digest) = &layer.blob.digest {
        digest.verify(&compressed.finish()?)?;
    }
    Ok(entries)
}

/// Returns the file with the content of the entry at `index`.
pub(crate) fn content_path(folder: &Path, index: usize) -> PathBuf {
    folder.join(index.to_string())
}

fn unpack_tar(reader: &mut dyn Read, folder: &Path, mut usage: Usage) -> Result<Vec<Entry>> {
    let header_bytes = Cell::new(Some(0));
    let has_ended = Cell::new(false);
    let mut archive = tar::Archive::new(TarStream { reader, header_bytes: &header_bytes, has_ended: &has_ended });
    let mut entries = Vec::new();

    for member in archive.entries().map_err(Problem::from_read)? {
        let mut member = member.map_err(header_problem)?;
        if member.header().entry_type() == EntryType::XGlobalHeader {
            continue;
        }
        let entry = describe(&mut member)?;
        usage.add_entry(entry.name_bytes(), entry.size)?;

        if entry.kind == Kind::File {
            header_bytes.set(None);
            let path = content_path(folder, entries.len());
            copy_to_file(&mut member, &mut File::create_new(&path).in_cache(&path)?, &path)?;
            set_mode(&path, entry.attributes.file_mode_on_disk())?;
            set_time(&path, entry.modified_s)?;
        }
        if has_ended.get() {
            return Err(Problem::damaged("a layer ends in the middle of an entry"));
        }

        header_bytes.set(Some(0));
        entries.push(entry);
    }
    Ok(entries)
}

/// The input of the tar reader.
struct TarStream<'a> {
    reader: &'a mut dyn Read,
    /// The bytes since the previous entry, which the tar reader holds in memory. `None` within the content of a file.
    header_bytes: &'a Cell<Option<u64>>,
    has_ended: &'a Cell<bool>,
}

impl Read for TarStream<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut count = self.reader.read(buffer)?;
        if count == 0 && !buffer.is_empty() {
            self.has_ended.set(true);
        }
        let Some(earlier) = self.header_bytes.get() else { return Ok(count) };

        // `umoci insert` omits the padding after the last file.
        if count == 0 {
            buffer.fill(0);
            count = buffer.len();
        }

        let header_bytes = earlier + count as u64;
        HEADER_BYTES.check(header_bytes).map_err(io::Error::other)?;
        self.header_bytes.set(Some(header_bytes));
        Ok(count)
    }
}

fn describe(member: &mut tar::Entry<TarStream>) -> Result<Entry> {
    let path = paths::of_entry(&member.path_bytes())?;
    let kind = kind_of(member, &path)?;

    let header = member.header();
    let attributes = Attributes {
        user: number(&header.as_old().uid, header.uid())?,
        group: number(&header.as_old().gid, header.gid())?,
        mode: number(&header.as_old().mode, header.mode().map(u64::from))? & 0o7777,
    };

    let mut modified_s = header.mtime().unwrap_or(0).cast_signed();
    for extension in member.pax_extensions().map_err(header_problem)?.into_iter().flatten().flatten() {
        if extension.key_bytes().starts_with(b"GNU.sparse.") {
            return Err(Problem::Unsupported("sparse files in the PAX format"));
        }
        if extension.key_bytes() == b"mtime" {
            let seconds = extension.value().unwrap_or_default().split('.').next().unwrap_or_default();
            modified_s = seconds.parse().unwrap_or(modified_s);
        }
    }

    // File systems differ in the times that they can store outside this range.
    let modified_s = modified_s.clamp(0, i32::MAX.into());
    Ok(Entry { path: path.into(), kind, attributes, modified_s, size: member.size() })
}

fn kind_of(member: &tar::Entry<TarStream>, path: &Path) -> Result<Kind> {
    let name = path.file_name().unwrap_or_default().as_bytes();
    if name == OPAQUE_WHITEOUT {
        return Ok(Kind::OpaqueWhiteout);
    }
    match name.strip_prefix(WHITEOUT_PREFIX) {
        Some(b"" | b"." | b"..") => return Err(Problem::refused(path, "it is a whiteout of no file in its folder")),
        Some(hidden) => return Ok(Kind::Whiteout(paths::from_bytes(hidden).into())),
        None => {}
    }

    let target = member.link_name_bytes().unwrap_or_default();
    match member.header().entry_type() {
        EntryType::Directory => Ok(Kind::Folder),
        // The oldest tar format has no type for folders.
        EntryType::Regular if member.path_bytes().ends_with(b"/") => Ok(Kind::Folder),
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Ok(Kind::File),
        EntryType::Symlink if target.is_empty() => Err(Problem::refused(path, "it is a link without a target")),
        EntryType::Symlink => {
            let target = paths::from_bytes(&target);
            paths::check(target)?;
            Ok(Kind::Symlink(target.into()))
        }
        EntryType::Link => Ok(Kind::HardLink(paths::of_entry(&target)?.into())),
        EntryType::Fifo => Ok(Kind::Pipe),
        EntryType::Char | EntryType::Block => Ok(Kind::Device),
        _ => Err(Problem::refused(path, "its type is unknown")),
    }
}

/// Returns the value of a header field. A blank field is zero.
fn number(field: &[u8], parsed: io::Result<u64>) -> Result<u32> {
    if field.iter().all(|byte| matches!(byte, 0 | b' ')) {
        return Ok(0);
    }
    parsed.map_err(header_problem)?.try_into().map_err(|_| Problem::damaged("an owner's id has more than 32 bits"))
}

/// Replaces the tar reader's message, which quotes the bytes that it could not parse.
fn header_problem(error: io::Error) -> Problem {
    error.downcast().unwrap_or_else(|_| Problem::damaged("a layer is not a valid tar archive"))
}
