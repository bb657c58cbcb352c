//! The list of the files that Ferret has written into an output folder.
//!
//! ```text
//! {"version":1,"temporary":".ferret-20260419-142501-1f3c-"}
//! {"path":"shop/seed-1/run.json","hash":"6f1c…"}
//! ```
//!
//! A file is Ferret's if its path is listed with the hash of its present content. Times and inode numbers play no part,
//! so a folder can be moved, copied or downloaded. The list is no hidden file, because CI systems leave those out of an
//! artifact.
//!
//! A line is appended before its file gets its name. So a killed command leaves no unlisted result, and a file that was
//! being replaced has one of its listed hashes.

use std::{
    collections::BTreeMap,
    fs,
    fs::File,
    io,
    io::{ErrorKind, Read, Write},
    os::unix::fs::FileExt,
    path::{Component, Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::{Conflict, FILE_MODE, io_context, temporary_file};
use crate::files::{layout::RECORD_FILE, run_id};

const VERSION: u32 = 1;
const TEMPORARY_PREFIX: &str = ".ferret-";

#[derive(Serialize, Deserialize)]
struct Header {
    version: u32,
    /// The names of the command's unfinished files begin with this.
    temporary: String,
}

#[derive(Serialize, Deserialize)]
struct Line {
    /// Relative to the output folder.
    path: PathBuf,
    hash: String,
}

pub(super) struct Record {
    folder: PathBuf,
    /// The last two hashes of each file, by its path in the folder.
    hashes: BTreeMap<PathBuf, Vec<String>>,
    /// The prefix of this command's unfinished files.
    temporary: String,
    /// The prefix of the previous command's unfinished files.
    earlier_temporary: Option<String>,
    /// The list on disk and its length. `None` until the first change, so that a refused command changes nothing.
    file: Option<(File, u64)>,
}

impl Record {
    pub(super) fn empty(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            hashes: BTreeMap::new(),
            temporary: format!("{TEMPORARY_PREFIX}{}-", run_id::generate()),
            earlier_temporary: None,
            file: None,
        }
    }

    /// Returns `None` if the folder has no list.
    ///
    /// # Errors
    /// Also fails if another file has the name of the list.
    pub(super) fn read(folder: &Path) -> io::Result<Option<Self>> {
        let path = folder.join(RECORD_FILE);
        let text = match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Ok(metadata) if !metadata.is_file() => return Err(Conflict::Unrelated(path).into()),
            _ => fs::read(&path).map_err(io_context("read", &path))?,
        };

        let mut lines = text.split_inclusive(|byte| *byte == b'\n');
        let header = lines.next().and_then(|line| serde_json::from_slice::<Header>(line).ok());
        let Some(header) = header.filter(Header::is_valid) else { return Err(Conflict::Unrelated(path).into()) };

        let mut record = Self { earlier_temporary: Some(header.temporary), ..Self::empty(folder) };
        for line in lines {
            match serde_json::from_slice::<Line>(line) {
                // A downloaded list must not reach a file outside its folder.
                Ok(line) if is_below(&line.path) => record.insert(line.path, line.hash),
                // The command was killed while it appended this line, so the file does not have its name yet.
                Err(error) if error.is_eof() && !line.ends_with(b"\n") => {}
                _ => return Err(Conflict::Edited(path).into()),
            }
        }
        Ok(Some(record))
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.hashes.keys().map(PathBuf::as_path)
    }

    pub(super) fn paths_in(&self, folder: &Path) -> Vec<PathBuf> {
        let following = self.hashes.range(folder.to_owned()..).map(|(path, _)| path);
        following.take_while(|path| path.starts_with(folder)).cloned().collect()
    }

    pub(super) fn hashes_of(&self, path: &Path) -> Vec<String> {
        self.hashes.get(path).cloned().unwrap_or_default()
    }

    /// Adds a file in memory only.
    pub(super) fn insert(&mut self, path: PathBuf, hash: String) {
        let hashes = self.hashes.entry(path).or_default();
        hashes.push(hash);
        // Only the previous content can still be on disk, if the command is killed before the rename.
        if hashes.len() > 2 {
            hashes.remove(0);
        }
    }

    /// Adds a file, also on disk.
    pub(super) fn append(&mut self, path: &Path, hash: String) -> io::Result<()> {
        let line = Line { path: path.to_owned(), hash };
        let bytes = json_line(&line)?;

        let (file, length) = self.open()?;
        if let Err(error) = file.write_all_at(&bytes, *length) {
            // On a full disk, a part of the line may have been written.
            let _ = file.set_len(*length);
            return Err(error);
        }
        *length += bytes.len() as u64;

        self.insert(line.path, line.hash);
        Ok(())
    }

    /// Forgets the files that `keep` rejects, also on disk.
    pub(super) fn retain(&mut self, keep: impl Fn(&Path) -> bool) -> io::Result<()> {
        self.hashes.retain(|path, _| keep(path));
        self.file = None;
        self.open().map(drop)
    }

    /// Returns the prefix for the name of an unfinished file. If Ferret is killed, the next command removes that file.
    pub(super) fn temporary_prefix(&mut self) -> io::Result<String> {
        self.open()?;
        Ok(self.temporary.clone())
    }

    fn open(&mut self) -> io::Result<&mut (File, u64)> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.save().map_err(io_context("write", &self.folder.join(RECORD_FILE)))?,
        };
        Ok(self.file.insert(file))
    }

    fn save(&mut self) -> io::Result<(File, u64)> {
        if let Some(prefix) = self.earlier_temporary.take() {
            remove_unfinished_files(&self.folder, &prefix)?;
        }

        let mut text = json_line(&Header { version: VERSION, temporary: self.temporary.clone() })?;
        for (path, hashes) in &self.hashes {
            for hash in hashes {
                text.extend(json_line(&Line { path: path.clone(), hash: hash.clone() })?);
            }
        }

        let mut file = temporary_file(&self.folder, &self.temporary, FILE_MODE)?;
        file.as_file_mut().write_all(&text)?;
        Ok((file.persist(self.folder.join(RECORD_FILE))?, text.len() as u64))
    }
}

impl Header {
    fn is_valid(&self) -> bool {
        let id = self.temporary.strip_prefix(TEMPORARY_PREFIX).and_then(|rest| rest.strip_suffix('-'));
        self.version == VERSION && id.and_then(run_id::parse_timestamp).is_some()
    }
}

pub(super) fn hash_file(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut hasher = Xxh3::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(format!("{:032x}", hasher.digest128())),
            length => hasher.update(&buffer[..length]),
        }
    }
}

/// Returns whether `path` names something inside the folder to which it is relative.
pub(super) fn is_below(path: &Path) -> bool {
    path.file_name().is_some() && path.components().all(|part| matches!(part, Component::Normal(_)))
}

fn json_line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}

fn remove_unfinished_files(folder: &Path, prefix: &str) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(prefix) && entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
