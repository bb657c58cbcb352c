//! Writes single files outside an output folder, such as a baseline or an export.
//!
//! No record lies beside such a file, so its content must show that Ferret has written it.

use std::{
    fs,
    fs::File,
    io,
    io::{Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
};

use super::{Conflict, FILE_MODE, io_context, make_folder, temporary_file};
use crate::files::reading;

const TEMPORARY_PREFIX: &str = ".ferret-";

/// A file that a command will write.
pub(crate) struct NamedFile {
    path: PathBuf,
    /// The kind of file that it may replace, such as "a baseline".
    kind: &'static str,
    is_of_kind: fn(&Path) -> bool,
}

impl NamedFile {
    /// Makes the file's folder, and checks that the file can be written. Call this before slow work.
    ///
    /// # Errors
    /// Also fails if the file has content, and `is_of_kind` rejects it.
    pub(crate) fn reserve(path: &Path, kind: &'static str, is_of_kind: fn(&Path) -> bool) -> io::Result<Self> {
        let file = Self { path: path.to_owned(), kind, is_of_kind };
        file.check()?;
        make_folder(folder_of(path))?;

        let writable = match fs::metadata(path) {
            Err(_) => temporary_file(folder_of(path), TEMPORARY_PREFIX, FILE_MODE).map(drop),
            Ok(old) if old.is_file() || old.is_dir() => File::options().append(true).open(path).map(drop),
            // Do not open a pipe: closing it would signal the end of the file to its reader.
            Ok(_) => Ok(()),
        };
        writable.map_err(io_context("write", path))?;
        Ok(file)
    }

    /// Writes a file that must not exist.
    pub(crate) fn create_new(path: &Path, text: &str) -> io::Result<()> {
        make_folder(folder_of(path))?;
        File::create_new(path).and_then(|mut file| file.write_all(text.as_bytes())).map_err(io_context("write", path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether writing replaces an earlier file.
    pub(crate) fn has_content(&self) -> bool {
        fs::metadata(&self.path).is_ok_and(|old| old.is_file() && old.len() > 0)
    }

    pub(crate) fn write(&self, contents: impl AsRef<[u8]>) -> io::Result<()> {
        self.write_with(&mut |file| file.write_all(contents.as_ref()))
    }

    pub(crate) fn write_with(&self, fill: &mut dyn FnMut(&mut File) -> io::Result<()>) -> io::Result<()> {
        // The user may have made or edited the file during the work.
        self.check()?;
        replace(&self.path, fill).map_err(io_context("write", &self.path))
    }

    fn check(&self) -> Result<(), Conflict> {
        if self.has_content() && !(self.is_of_kind)(&self.path) {
            return Err(Conflict::OtherKind { file: self.path.clone(), kind: self.kind });
        }
        Ok(())
    }
}

/// Writes a file that the caller has read, and whose content `text` still has. The file may be new.
pub(crate) fn rewrite(path: &Path, text: &str) -> io::Result<()> {
    make_folder(folder_of(path))?;
    replace(path, &mut |file| file.write_all(text.as_bytes())).map_err(io_context("write", path))
}

/// Writes a regular file completely or not at all. If the disk is full, it keeps its old content.
fn replace(path: &Path, fill: &mut dyn FnMut(&mut File) -> io::Result<()>) -> io::Result<()> {
    // Write through symlinks and special files, because a rename would replace them.
    let old = fs::symlink_metadata(path).ok();
    if old.as_ref().is_some_and(|old| !old.is_file()) {
        return fill(&mut File::create(path)?);
    }

    // A file can be writable although its folder is not.
    let Ok(mut new) = temporary_file(folder_of(path), TEMPORARY_PREFIX, FILE_MODE) else {
        return fill(&mut File::create(path)?);
    };
    if let Some(old) = old {
        new.as_file().set_permissions(old.permissions())?;
    }
    fill(new.as_file_mut())?;
    new.persist(path)?;
    Ok(())
}

fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The start and the end of a file, by which its kind is recognized. Bytes that are not UTF-8 are replaced.
pub(crate) struct Excerpt {
    pub(crate) start: String,
    pub(crate) end: String,
}

impl Excerpt {
    /// Enough for the head of a report, and for a line of an export.
    const BYTES: u64 = 64 << 10;

    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        let mut file = reading::open(path)?;
        let length = file.metadata()?.len();
        let mut part = |offset: u64| {
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(offset))?;
            Read::take(&mut file, Self::BYTES).read_to_end(&mut bytes)?;
            Ok::<_, io::Error>(String::from_utf8_lossy(&bytes).into_owned())
        };
        Ok(Self { start: part(0)?, end: part(length.saturating_sub(Self::BYTES))? })
    }

    /// Returns whether the file is a page of any release of Ferret.
    pub(crate) fn is_report(&self) -> bool {
        self.start.starts_with("<!doctype html>\n")
            && self.start.contains(" · Ferret</title>")
            && self.end.ends_with("</html>\n")
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn reserve(path: &Path) -> io::Result<NamedFile> {
        NamedFile::reserve(path, "a list", |path| fs::read(path).unwrap().starts_with(b"list"))
    }

    #[test]
    fn a_replaced_file_keeps_its_mode_and_its_links() {
        let folder = tempfile::tempdir().unwrap();
        let [file, link] = ["file", "link"].map(|name| folder.path().join(name));
        fs::write(&file, "list 1").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        symlink(&file, &link).unwrap();

        for (path, text) in [(&file, "list 2"), (&link, "list 3")] {
            reserve(path).unwrap().write(text).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), text);
        }
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_file_that_appears_during_the_work_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("deep/file");
        let file = reserve(&path).unwrap();
        assert!(!path.exists());

        fs::write(&path, "mine").unwrap();
        let error = file.write("list").unwrap_err();
        assert!(error.to_string().ends_with("exists and is not a list"), "{error}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "mine");
    }
}
