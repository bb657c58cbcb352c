//! Reads ordinary files. The files whose paths have one pattern are one table.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
};

use ferret_analysis::outcome::{Row, Table, TableKind, digest};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Output, ReadError, Store,
    cell::{self, row},
    inventory::FoundFile,
    large::{self, FILE_BYTES_MAX},
    pattern, text,
};

pub(super) const STORE: &str = "files";
/// A pattern with more files, or with more than [`FILE_BYTES_MAX`] in all, is large.
const FILES_MAX: usize = 500;
/// A longer line of a large file is divided.
const LINE_BYTES_MAX: u64 = 64 << 10;

pub(super) struct Files<'a>(pub &'a [FoundFile]);

impl Store for Files<'_> {
    fn name(&self) -> &str {
        STORE
    }

    fn read(&self, output: &mut Output<'_>) -> Result<(), ReadError> {
        let mut patterns: BTreeMap<String, Vec<&FoundFile>> = BTreeMap::new();
        for file in self.0 {
            patterns.entry(pattern::of_file(&file.shown)).or_default().push(file);
        }

        for (name, files) in patterns {
            let metadata = || files.iter().map(|file| &file.metadata);
            let is_large = files.len() > FILES_MAX || metadata().map(fs::Metadata::len).sum::<u64>() > FILE_BYTES_MAX;
            let is_untouched = is_large && !metadata().any(|file| output.scope.has_changed(file));
            let table = Table {
                name: name.clone(),
                kind: TableKind::Files,
                untouched: is_untouched.then(|| hash_of_names(&files)),
                written_until: metadata().map(large::modified).reduce(f64::max),
                ..Table::default()
            };
            if !output.add(table) {
                continue;
            }

            for file in files {
                let add_row = |mut row: Row| {
                    row.insert("path".to_owned(), file.shown.clone());
                    output.add_row(&name, row);
                };
                if let Err(error) = for_each_row(file, add_row) {
                    output.add_gap(&name, &ReadError::File(error));
                }
            }
        }
        Ok(())
    }
}

fn hash_of_names(files: &[&FoundFile]) -> u64 {
    files.iter().map(|file| xxh3_64(file.shown.as_bytes())).fold(0, u64::wrapping_add)
}

fn for_each_row(file: &FoundFile, visit: impl FnMut(Row)) -> io::Result<()> {
    if file.metadata.len() > FILE_BYTES_MAX {
        return read_large_file(file, visit);
    }
    read_small_file(file)?.into_iter().for_each(visit);
    Ok(())
}

fn read_small_file(file: &FoundFile) -> io::Result<Vec<Row>> {
    let bytes = fs::read(&file.path)?;
    let bytes = decompress(&bytes).unwrap_or(bytes);
    let Some(content) = cell::as_text(&bytes) else {
        return Ok(vec![row([("content", &digest(bytes.len() as u64, xxh3_64(&bytes)))])]);
    };
    if content.is_empty() {
        return Ok(vec![Row::new()]);
    }

    let mut rows = match file.path.extension().and_then(OsStr::to_str) {
        Some("json") => text::rows_of_document(content),
        Some("jsonl" | "ndjson" | "log") => text::rows_of_lines(content),
        Some("csv") => text::rows_of_csv(content).unwrap_or_else(|| text::rows_of_lines(content)),
        _ => text::rows_of_text(content),
    };
    if rows.is_empty() {
        // The document `[]` differs from a file that a crash has truncated.
        rows.push(row([("value", content.trim())]));
    }
    Ok(rows)
}

/// Returns the content of a small gzip file, whose header has the time of its creation.
fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    flate2::read::MultiGzDecoder::new(bytes).take(FILE_BYTES_MAX + 1).read_to_end(&mut content).ok()?;
    (content.len() as u64 <= FILE_BYTES_MAX).then_some(content)
}

/// Gives a row for each line of text, and for each block of other content.
fn read_large_file(file: &FoundFile, mut visit: impl FnMut(Row)) -> io::Result<()> {
    let is_csv = file.path.extension().is_some_and(|extension| extension == "csv");
    if is_csv && text::for_each_csv_row(File::open(&file.path)?, &mut visit)? {
        return Ok(());
    }

    let mut reader = BufReader::with_capacity(FILE_BYTES_MAX as usize, File::open(&file.path)?);
    let first_line = reader.fill_buf()?.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let is_text = cell::as_text(first_line).is_some();

    let mut offset = 0;
    loop {
        let mut bytes = Vec::new();
        let length = if is_text {
            reader.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes)?
        } else {
            reader.by_ref().take(FILE_BYTES_MAX).read_to_end(&mut bytes)?
        };
        if length == 0 {
            return Ok(());
        }

        if is_text {
            visit(row([("line", cell::of_bytes(&bytes).trim_end_matches(['\r', '\n']))]));
        } else {
            visit(row([("offset", &offset.to_string()), ("content", &digest(length as u64, xxh3_64(&bytes)))]));
        }
        offset += length;
    }
}
