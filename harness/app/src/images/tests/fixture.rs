//! Builds layers, images and a machine to load them on.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    ffi::OsString,
    fs,
    io::Write,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use tar::{EntryType, Header};
use tempfile::TempDir;

use crate::images::{Error, Image, Step, Store, Wanted, digest::Digest, manifest::architecture, settings::Settings};

pub(crate) const MODIFIED_S: u64 = 1_700_000_000;

pub struct Machine {
    folder: TempDir,
    pub store: Store,
}

impl Machine {
    pub fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let mut store = Store::at(folder.path().join("cache"));
        store.settings = Settings { system_root: folder.path().into(), ..Settings::default() };

        let mut machine = Self { folder, store };
        machine.set("FERRET_IMAGE_PULL", "never");
        machine.set("HOME", machine.path(""));
        machine.set("PATH", machine.path("bin"));
        machine
    }

    pub fn set(&mut self, name: &str, value: impl Into<OsString>) {
        self.store.settings.variables.insert(name.into(), value.into());
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), content).unwrap();
    }

    /// Installs a shell script, which runs in the machine's folder.
    pub fn install(&self, program: &str, script: &str) {
        self.write("bin/source", format!("#!/bin/sh\ncd '{}'\n{script}\n", self.path("").display()));

        // A file that this process wrote may still be open in another test's child, and could not be executed.
        let mut copy = std::process::Command::new("install");
        assert!(copy.args(["source", program]).current_dir(self.path("bin")).status().unwrap().success());
    }

    pub fn wanted<'a>(&'a self, name: &'a str) -> Wanted<'a> {
        Wanted { name, folder: self.folder.path() }
    }

    pub fn load(&self, name: &str) -> Result<Image, Error> {
        self.store.load(&self.wanted(name), &|_| {})
    }

    /// Loads an image, and returns the steps that this took.
    pub fn steps(&self, name: &str) -> Vec<Step> {
        let steps = RefCell::new(Vec::new());
        self.store.load(&self.wanted(name), &|progress| steps.borrow_mut().push(progress.step)).unwrap();
        steps.borrow_mut().dedup();
        steps.into_inner()
    }

    pub(crate) fn load_layers(&self, layers: &[&[Vec<u8>]]) -> Result<Image, Error> {
        self.load_layout(&Layout::of(layers))
    }

    pub(crate) fn load_layout(&self, layout: &Layout) -> Result<Image, Error> {
        for (name, content) in &layout.files {
            self.write(&format!("oci/{name}"), content);
        }
        self.load("./oci")
    }

    pub(crate) fn count_cached(&self, kind: &str) -> usize {
        self.store.cache.children(kind).unwrap().len()
    }
}

/// The files of an OCI image layout.
#[derive(Clone, Default)]
pub struct Layout {
    pub files: BTreeMap<String, Vec<u8>>,
}

impl Layout {
    pub fn of(layers: &[&[Vec<u8>]]) -> Self {
        let layers: Vec<_> = layers.iter().map(|entries| entries.concat()).collect();
        Self::with_config(&configuration(&layers), &layers)
    }

    /// An image whose file `/version` has this text.
    pub fn version(text: &str) -> Self {
        Self::of(&[&[file("base", "shared")], &[file("version", text)]])
    }

    pub(crate) fn with_config(config: &Value, blobs: &[Vec<u8>]) -> Self {
        let mut layout = Self::default();
        let image = layout.add_image(config, blobs);
        layout.set_index(&[image]);
        layout
    }

    pub(crate) fn add_image(&mut self, config: &Value, blobs: &[Vec<u8>]) -> Value {
        let layers: Vec<_> = blobs.iter().map(|blob| self.add_blob(blob)).collect();
        let config = self.add_blob(config.to_string());
        self.add_blob(json!({ "config": config, "layers": layers }).to_string())
    }

    pub(crate) fn add_blob(&mut self, bytes: impl AsRef<[u8]>) -> Value {
        let bytes = bytes.as_ref();
        let digest = Digest::of(bytes);
        self.files.insert(format!("blobs/sha256/{}", digest.hex()), bytes.to_vec());
        json!({ "digest": digest, "size": bytes.len() })
    }

    pub(crate) fn set_index(&mut self, entries: &[Value]) {
        self.files.insert("index.json".into(), json!({ "manifests": entries }).to_string().into());
    }

    pub fn archive(&self) -> Vec<u8> {
        self.files.iter().flat_map(|(name, content)| file(name, content)).collect()
    }
}

pub fn configuration(layers: &[Vec<u8>]) -> Value {
    let diff_ids: Vec<_> = layers.iter().map(|layer| Digest::of(layer)).collect();
    json!({ "os": "linux", "architecture": architecture(), "rootfs": { "diff_ids": diff_ids } })
}

/// Returns the bytes of a tar entry. Unlike `tar::Builder`, it accepts every name.
pub fn entry(kind: EntryType, name: &str, content: &[u8], edit: fn(&mut Header)) -> Vec<u8> {
    let mut header = Header::new_gnu();
    let mut bytes = Vec::new();
    match header.as_old_mut().name.get_mut(..name.len()) {
        Some(field) => field.copy_from_slice(name.as_bytes()),
        None => bytes = entry(EntryType::GNULongName, "long", name.as_bytes(), |_| {}),
    }
    header.set_entry_type(kind);
    header.set_size(content.len() as u64);
    header.set_mode(0o755);
    header.set_mtime(MODIFIED_S);
    edit(&mut header);
    header.set_cksum();

    bytes.extend(header.as_bytes());
    bytes.extend(content);
    bytes.resize(bytes.len().next_multiple_of(512), 0);
    bytes
}

pub fn file(name: &str, content: impl AsRef<[u8]>) -> Vec<u8> {
    entry(EntryType::Regular, name, content.as_ref(), |_| {})
}

pub fn folder(name: &str) -> Vec<u8> {
    entry(EntryType::Directory, name, b"", |_| {})
}

pub fn symlink(name: &str, target: &str) -> Vec<u8> {
    link(EntryType::Symlink, name, target)
}

pub fn hard_link(name: &str, target: &str) -> Vec<u8> {
    link(EntryType::Link, name, target)
}

fn link(kind: EntryType, name: &str, target: &str) -> Vec<u8> {
    [entry(EntryType::GNULongLink, "long", target.as_bytes(), |_| {}), entry(kind, name, b"", |_| {})].concat()
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

pub fn read(image: &Image, path: &str) -> String {
    fs::read_to_string(image.resolve(Path::new(path))).unwrap()
}

/// Returns the sorted relative paths of everything below `root`. It follows no links.
pub(crate) fn walk(root: &Path) -> Vec<String> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(root).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.file_type().unwrap().is_dir() {
            paths.extend(walk(&entry.path()).iter().map(|below| format!("{name}/{below}")));
        }
        paths.push(name);
    }
    paths.sort();
    paths
}
