//! Finds the files that hold the application's data, and separates SQLite databases from the others.
//!
//! It leaves out the files of servers and stubs, and the caches that a runtime writes by itself.
//! It follows no symbolic link.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs::{self, Metadata},
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use ferret_analysis::outcome::Gap;
use ferret_scenario::text::wildcard::matches;

use super::{ReadError, Server, Stub, files, pattern, server::Engine, sqlite};

/// The supervisor has the files of each container in a subfolder of this.
const CONTAINER_FILES: &str = "/.containers/files";
/// The interpreters of Python, Java and Node.js own these, and no code of the application writes them.
const RUNTIME_FOLDERS: [&str; 4] = ["*/__pycache__", "*/hsperfdata_*", "*/node-compile-cache", "*npm/_logs"];

pub(super) struct Inventory<'a> {
    pub files: Vec<FoundFile>,
    pub databases: Vec<FoundFile>,
    pub gaps: BTreeSet<Gap>,
    data: PathBuf,
    working_folder: PathBuf,
    servers: &'a [Server<'a>],
    /// The paths that belong to Ferret or to a server, and those that were already added.
    skipped: BTreeSet<PathBuf>,
    /// The server whose data each inspected folder holds.
    engines: BTreeMap<PathBuf, Option<Engine>>,
}

pub(super) struct FoundFile {
    pub path: PathBuf,
    /// The path relative to FERRET_DATA or the working directory, if it is in one of them.
    pub shown: String,
    pub metadata: Metadata,
}

impl<'a> Inventory<'a> {
    pub fn new(data: &Path, working_folder: &Path, servers: &'a [Server<'a>], stubs: &[Stub]) -> Self {
        let mut skipped = BTreeSet::from_iter([data.join("sdk.jsonl"), data.join("npm")]);
        skipped.extend(stubs.iter().map(|stub| stub.path.clone()));
        skipped.extend(servers.iter().flat_map(Server::own_paths));
        Self {
            files: Vec::new(),
            databases: Vec::new(),
            gaps: BTreeSet::new(),
            data: data.to_owned(),
            working_folder: working_folder.to_owned(),
            servers,
            skipped,
            engines: BTreeMap::new(),
        }
    }

    pub fn add_folder(&mut self, folder: &Path) {
        if self.is_skipped_folder(folder) {
            return;
        }
        let mut entries: Vec<_> = match fs::read_dir(folder).and_then(Iterator::collect) {
            Ok(entries) => entries,
            Err(error) => return self.add_error(folder, error),
        };

        entries.sort_by_cached_key(fs::DirEntry::file_name);
        for entry in entries {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                self.add_folder(&entry.path());
            } else {
                self.add_file(&entry.path());
            }
        }
    }

    /// Adds the files of `list`, which has absolute paths separated by NUL.
    pub fn add_listed(&mut self, list: &[u8]) {
        for path in list.split(|byte| *byte == 0).filter(|path| !path.is_empty()) {
            let path = Path::new(OsStr::from_bytes(path));
            // From the top down, because PostgreSQL has its marker also in the folder of each database.
            let folders = Vec::from_iter(path.ancestors().skip(1));
            if !folders.into_iter().rev().any(|folder| self.is_skipped_folder(folder)) {
                self.add_file(path);
            }
        }
    }

    pub fn add_error(&mut self, path: &Path, error: io::Error) {
        self.gaps.insert(ReadError::File(error).to_gap(files::STORE, Some(&pattern::of_file(&self.show(path)))));
    }

    fn add_file(&mut self, path: &Path) {
        if let Some(database) = sqlite::database_of_side_file(path) {
            return self.add_file(database);
        }
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !self.skipped.insert(path.to_owned()) {
            return;
        }
        if name.ends_with(".rdb") || name.ends_with(".aof") || name.ends_with(".aof.manifest") {
            return self.expect_server(Engine::Redis, path);
        }

        let metadata = match fs::symlink_metadata(path) {
            Ok(metadata) if metadata.is_file() => metadata,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return self.add_error(path, error),
            // It is a link or a socket, or the run has deleted it.
            _ => return,
        };
        let file = FoundFile { path: path.to_owned(), shown: self.show(path), metadata };
        if sqlite::is_database(path) {
            self.databases.push(file);
        } else {
            self.files.push(file);
        }
    }

    fn is_skipped_folder(&mut self, folder: &Path) -> bool {
        let is_root = self.data.starts_with(folder) || self.working_folder.starts_with(folder);
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let is_cache = RUNTIME_FOLDERS.iter().any(|pattern| matches(pattern, &folder.to_string_lossy()));
        if !is_root && (is_cache || self.skipped.contains(folder)) {
            return true;
        }

        if let Some(service) = name.strip_suffix(".service")
            && folder.parent() == Some(&self.data)
        {
            self.gaps.insert(ReadError::NotRunning.to_gap(service, None));
            return true;
        }

        let engine = self.engines.entry(folder.to_owned()).or_insert_with(|| {
            let mut stores = ferret_scenario::catalog::Store::ALL.into_iter().map(|store| store.descriptor());
            stores.find(|store| store.marker_file.is_some_and(|file| folder.join(file).exists())).map(|it| it.engine)
        });
        let Some(engine) = *engine else {
            return false;
        };
        self.expect_server(engine, folder);
        if is_root {
            let error = ReadError::Unsupported("files that share a folder with a server's data".to_owned());
            self.gaps.insert(error.to_gap(files::STORE, Some("*")));
        }
        true
    }

    /// Records a gap unless a server runs that can give the data at `path`.
    fn expect_server(&mut self, engine: Engine, path: &Path) {
        if !self.servers.iter().any(|server| server.engine == Some(engine)) {
            self.gaps.insert(ReadError::NotRunning.to_gap(&self.show(path), None));
        }
    }

    fn show(&self, path: &Path) -> String {
        let relative = path.strip_prefix(&self.data).or_else(|_| path.strip_prefix(&self.working_folder));
        relative.or(path.strip_prefix(CONTAINER_FILES)).unwrap_or(path).to_string_lossy().into_owned()
    }
}
