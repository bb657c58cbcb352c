//! Decides whether a frame belongs to the application, to a library or to the runtime, and shortens its path.

use std::{
    cell::OnceCell,
    fs,
    path::{Path, PathBuf},
};

use ferret_record::{FrameOrigin, StackFrame};

const PACKAGE_FOLDERS: [&str; 3] = ["site-packages/", "dist-packages/", "node_modules/"];
const JVM_PACKAGES: [&str; 5] = ["java.", "javax.", "jdk.", "sun.", "com.sun."];
const JVM_EXTENSIONS: [&str; 4] = ["java", "kt", "scala", "groovy"];
/// The search for the sources of a JVM program skips these folders, and ends after this many entries.
const SKIPPED_FOLDERS: [&str; 4] = ["build", "node_modules", "target", "venv"];
const ENTRIES_MAX: usize = 20_000;

pub(super) struct Sources {
    /// The working directory of the application.
    folder: PathBuf,
    /// The sources of JVM languages, relative to `folder`.
    jvm_files: OnceCell<Vec<PathBuf>>,
}

impl Sources {
    pub fn new(folder: PathBuf) -> Self {
        Self { folder, jvm_files: OnceCell::new() }
    }

    /// Classifies a frame of Python or Node. Every file that is not installed is the application's.
    pub fn script_frame(&self, function: &str, path: &str, line: u32) -> StackFrame {
        let path = self.relative(path).unwrap_or(path);
        let in_package = PACKAGE_FOLDERS.iter().find_map(|folder| Some(path.rsplit_once(folder)?.1));
        let in_python = ["lib/python3", "lib64/python3"].iter().find_map(|it| path.rsplit_once(it)?.1.split_once('/'));
        let is_built_in = path.is_empty() || path.starts_with('<') || path.starts_with("node:");
        let (file, origin) = match (in_package, in_python) {
            (Some(file), _) => (file, FrameOrigin::Library),
            (None, Some((_, file))) => (file, FrameOrigin::Runtime),
            _ if is_built_in => (path, FrameOrigin::Runtime),
            // The script that starts a tool such as Celery.
            _ if path.contains("bin/") && Path::new(path).extension().is_none() => (path, FrameOrigin::Library),
            _ => (path, FrameOrigin::Application),
        };
        StackFrame { function: function.to_owned(), file: file.to_owned(), line, origin }
    }

    /// `method` has its package and class. `file` is only a name.
    pub fn java_frame(&self, method: &str, file: &str, line: u32) -> StackFrame {
        let package = method.rsplitn(3, '.').nth(2);
        let function = package.map_or(method, |package| &method[package.len() + 1..]);
        // In place of a name, the JVM can print "Native Method" or "Unknown Source".
        let folder = package.filter(|_| file.contains('.')).map(|package| package.replace('.', "/") + "/");
        let path = folder.unwrap_or_default() + file;
        let is_runtime = JVM_PACKAGES.iter().any(|prefix| method.starts_with(prefix));
        let files = self.jvm_files.get_or_init(|| jvm_files(&self.folder));
        let (file, origin) = match files.iter().find(|source| source.ends_with(&path)) {
            _ if is_runtime => (path, FrameOrigin::Runtime),
            Some(source) => (source.to_string_lossy().into_owned(), FrameOrigin::Application),
            None if package.is_none() => (path, FrameOrigin::Application),
            None => (path, FrameOrigin::Library),
        };
        StackFrame { function: function.to_owned(), file, line, origin }
    }

    /// `function` begins with the path of its package. `path` is where the file was when the program was built.
    pub fn go_frame(&self, function: &str, path: &str, line: u32) -> StackFrame {
        let name_start = function.rfind('/').map_or(0, |slash| slash + 1);
        let name = &function[name_start..];
        let package = &function[..name_start + name.find('.').unwrap_or(0)];
        // The packages of the standard library have no domain.
        let has_domain = package.split('/').next().is_some_and(|first| first.contains('.'));
        let is_copy = |file: &&str| ["vendor/", "pkg/mod/", "gocode/"].iter().any(|folder| file.contains(folder));
        let in_package = || format!("{package}/{}", path.rsplit('/').next().unwrap_or(path));
        let (file, origin) = match self.relative(path).filter(|file| !is_copy(file)) {
            Some(file) => (file.to_owned(), FrameOrigin::Application),
            None if package == "main" => (path.to_owned(), FrameOrigin::Application),
            None if has_domain => (in_package(), FrameOrigin::Library),
            None => (in_package(), FrameOrigin::Runtime),
        };
        StackFrame { function: name.to_owned(), file, line, origin }
    }

    fn relative<'a>(&self, path: &'a str) -> Option<&'a str> {
        Path::new(path).strip_prefix(&self.folder).ok()?.to_str()
    }
}

fn jvm_files(root: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut folders = vec![PathBuf::new()];
    let mut visited = 0;
    while let Some(folder) = folders.pop().filter(|_| visited < ENTRIES_MAX) {
        for entry in fs::read_dir(root.join(&folder)).into_iter().flatten().flatten() {
            visited += 1;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_skipped = name.starts_with('.') || SKIPPED_FOLDERS.contains(&name.as_str());
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) && !is_skipped {
                folders.push(folder.join(name));
            } else if name.rsplit_once('.').is_some_and(|(_, extension)| JVM_EXTENSIONS.contains(&extension)) {
                files.push(folder.join(name));
            }
        }
    }
    files.sort();
    files
}
