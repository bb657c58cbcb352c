//! Reads ordinary files. The files whose paths have one pattern are one table.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File},
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::FileExt,
};

use ferret_outcome::{Row, Table, TableKind};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::{
    Output, ReadError, Since, Store,
    cell::{self, row},
    inventory::FoundFile,
    large::{self, FILE_BYTES_MAX, ROWS_MAX},
    pattern, text,
};

pub(super) const STORE: &str = "files";
/// If a pattern has more files, the unchanged ones are only counted.
const FILES_MAX: usize = 500;

pub(super) struct Files<'a>(pub &'a [FoundFile]);

impl Store for Files<'_> {
    fn name(&self) -> &str {
        STORE
    }

    fn read(&self, since: Since, output: &mut Output) -> Result<(), ReadError> {
        let mut patterns: BTreeMap<String, Vec<&FoundFile>> = BTreeMap::new();
        for file in self.0 {
            patterns.entry(pattern::of_file(&file.shown)).or_default().push(file);
        }

        for (name, mut files) in patterns {
            let mut rows = Vec::new();
            let count = files.len();
            if count > FILES_MAX {
                files.retain(|file| since.has_changed(&file.metadata));
                rows.push(large::summary((count - files.len()) as u64));
            }

            for file in files {
                match read_file(file, since, &name, output) {
                    Ok(content) => rows.extend(content.into_iter().map(|row| with_path(row, file))),
                    Err(error) => output.add_gap(&name, &ReadError::File(error)),
                }
            }

            let lines = rows.iter().filter_map(|row| row.get("line")).map(String::as_str);
            let kind = if text::is_log(lines) { TableKind::Log } else { TableKind::Files };
            output.add(Table { name, kind, rows, ..Table::default() });
        }
        Ok(())
    }
}

fn with_path(mut row: Row, file: &FoundFile) -> Row {
    row.insert("path".to_owned(), file.shown.clone());
    row
}

fn read_file(file: &FoundFile, since: Since, table: &str, output: &mut Output) -> io::Result<Vec<Row>> {
    let has_changed = since.has_changed(&file.metadata);
    if file.metadata.len() > FILE_BYTES_MAX {
        return if has_changed { read_large_file(file, table, output) } else { Ok(Vec::new()) };
    }

    let bytes = fs::read(&file.path)?;
    let bytes = decompress(&bytes).unwrap_or(bytes);
    let Some(content) = cell::as_text(&bytes) else {
        return Ok(vec![row([("content", &cell::digest(bytes.len() as u64, xxh3_64(&bytes)))])]);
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

    let count = rows.len() as u64;
    if count <= ROWS_MAX {
        return Ok(rows);
    }
    if !has_changed {
        return Ok(Vec::new());
    }

    let skipped = count - large::tail_rows(count);
    rows.splice(..skipped as usize, [large::summary(skipped)]);
    output.add_gap(table, &ReadError::OnlyTail);
    Ok(rows)
}

/// Returns the content of a small gzip file, whose header has the time of its creation.
fn decompress(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    flate2::read::MultiGzDecoder::new(bytes).take(FILE_BYTES_MAX + 1).read_to_end(&mut content).ok()?;
    (content.len() as u64 <= FILE_BYTES_MAX).then_some(content)
}

/// Returns the last lines of text, or the hash of other content. It holds at most [`FILE_BYTES_MAX`] of the file.
fn read_large_file(file: &FoundFile, table: &str, output: &mut Output) -> io::Result<Vec<Row>> {
    let mut reader = BufReader::with_capacity(FILE_BYTES_MAX as usize, File::open(&file.path)?);
    let mut hash = Xxh3::new();
    let mut count = 0;
    while let chunk @ [_, ..] = reader.fill_buf()? {
        hash.update(chunk);
        count += chunk.iter().filter(|byte| **byte == b'\n').count() as u64;
        let length = chunk.len();
        reader.consume(length);
    }

    // The first line of the file's end is incomplete.
    let mut end = vec![0; FILE_BYTES_MAX as usize];
    reader.into_inner().read_exact_at(&mut end, file.metadata.len() - FILE_BYTES_MAX)?;
    let lines = end.splitn(2, |byte| *byte == b'\n').nth(1).and_then(cell::as_text);
    let Some(lines) = lines.filter(|lines| !lines.is_empty()) else {
        return Ok(vec![row([("content", &cell::digest(file.metadata.len(), hash.digest()))])]);
    };

    count += u64::from(!lines.ends_with('\n'));
    let tail = lines.lines().rev().take(large::tail_rows(count) as usize);
    let mut rows = Vec::from_iter(tail.map(|line| row([("line", line)])));
    rows.reverse();
    rows.push(large::summary(count.saturating_sub(rows.len() as u64)));
    output.add_gap(table, &ReadError::OnlyTail);
    Ok(rows)
}
