//! The cache on disk, which parallel commands share.
//!
//! | Path | Content |
//! |---|---|
//! | `layers/DIFF_ID/` | the numbered files of a layer, and the `record` of its entries |
//! | `images/ID/` | the `root` and the `record` of an image. A shared lock on the record marks the image as in use. |
//! | `names` | the image that each name last referred to |
//! | `scratch/` | unfinished work |
//! | `locks/` | a lock for each piece of work, so that only one command does it |
//! | `lock` | shared while a command adds to the cache, exclusive while one removes from it |
//!
//! Everything enters and leaves by a rename through `scratch`. A kill or a full disk leaves no partial layer or image.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, DirBuilder, File, Permissions, TryLockError},
    io::{self, ErrorKind, Read, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tempfile::TempDir;

use crate::images::{
    compression::BUFFER_BYTES,
    config::Config,
    digest::Digest,
    error::{Problem, Result, WithPath},
    flatten::Tree,
    image::{Attributes, Image},
    layer,
    manifest::{Manifest, Source},
    name::Reference,
    progress::{Observer, Step},
};

/// Changes with the layout, the records, or the way in which layers are applied.
const VERSION_FOLDER: &str = "store-v1";
pub(crate) const LAYERS: &str = "layers";
pub(crate) const IMAGES: &str = "images";
pub(crate) const LOCKS: &str = "locks";
pub(crate) const SCRATCH: &str = "scratch";
pub(crate) const RECORD: &str = "record";
const NAMES: &str = "names";

#[derive(Clone)]
pub(crate) struct Cache {
    pub folder: PathBuf,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct ImageRecord {
    pub config: Config,
    pub layers: Vec<Digest>,
    pub bytes: u64,
    attributes: BTreeMap<OsString, Attributes>,
}

/// The image that a name refers to.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Target {
    pub id: Digest,
    pub repo_digest: Option<String>,
    pub origin: Origin,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Origin {
    /// The engine's own id of the image.
    Engine(Digest),
    /// The inode, size and times of the file, which show whether it has changed.
    Archive(String),
    Other,
}

#[derive(Clone, Copy)]
pub(crate) enum Access {
    Shared,
    Exclusive,
}

impl Cache {
    pub fn at(folder: &Path) -> Self {
        Self { folder: std::path::absolute(folder).unwrap_or_else(|_| folder.to_owned()).join(VERSION_FOLDER) }
    }

    /// Creates the cache if necessary, and locks it. The methods that write require this lock.
    pub fn enter(&self, access: Access, observer: Observer) -> Result<Lock> {
        let folder = &self.folder;
        DirBuilder::new().recursive(true).mode(0o700).create(folder).in_cache(folder)?;
        let metadata = fs::symlink_metadata(folder).in_cache(folder)?;
        if metadata.uid() != rustix::process::geteuid().as_raw() {
            return Err(Problem::ForeignCache(folder.clone()));
        }

        // Images contain secrets, and files that every user may write.
        if metadata.mode() & 0o7777 != 0o700 {
            set_mode(folder, 0o700)?;
        }
        for name in [LAYERS, IMAGES, LOCKS, SCRATCH] {
            fs::create_dir_all(folder.join(name)).in_cache(folder)?;
        }

        // If no other command is active, all unfinished work is from commands that were killed.
        let lock = folder.join("lock");
        if !self.children(SCRATCH)?.is_empty()
            && let Some(_alone) = Lock::attempt(&lock, Access::Exclusive)?
        {
            self.clear(SCRATCH)?;
        }
        Lock::wait(&lock, access, observer)
    }

    pub fn has_image(&self, id: &Digest) -> bool {
        self.image_folder(id).join(RECORD).is_file()
    }

    pub fn record(&self, id: &Digest) -> Result<ImageRecord> {
        read_record(&self.image_folder(id).join(RECORD))
    }

    pub fn open_image(&self, target: Target, observer: Observer) -> Result<Image> {
        let folder = self.image_folder(&target.id);
        let record = self.record(&target.id)?;
        Ok(Image {
            id: target.id.to_string(),
            repo_digest: target.repo_digest,
            config: record.config,
            root: folder.join("root").canonicalize().in_cache(&folder)?,
            attributes: record
                .attributes
                .into_iter()
                .map(|(path, attributes)| (path.into(), attributes))
                .collect::<BTreeMap<_, _>>(),
            _in_use: Arc::new(Lock::wait(&folder.join(RECORD), Access::Shared, observer)?),
        })
    }

    /// Adds the image, and reads from `source` only the layers that are missing.
    pub fn install(&self, source: &dyn Source, manifest: &Manifest, observer: Observer) -> Result<()> {
        self.create_once(&self.image_folder(&manifest.id), observer, &|unfinished| {
            let tree = self.install_layers(source, manifest, observer)?;

            observer.begin(Step::Flattening);
            let record = ImageRecord {
                config: manifest.config.clone(),
                layers: manifest.layers.iter().map(|layer| layer.diff_id.clone()).collect(),
                bytes: tree.usage.bytes,
                attributes: tree.write(&unfinished.join("root"))?,
            };
            write_record(&unfinished.join(RECORD), &record)
        })
    }

    fn install_layers(&self, source: &dyn Source, manifest: &Manifest, observer: Observer) -> Result<Tree> {
        let mut tree = Tree::new();
        let layers = manifest.layers.len();

        for (layer, number) in manifest.layers.iter().zip(1..) {
            let step = if source.is_remote() {
                Step::Downloading { layer: number, layers }
            } else {
                Step::Unpacking { layer: number, layers }
            };

            let folder = self.folder.join(LAYERS).join(layer.diff_id.hex());
            self.create_once(&folder, observer, &|unfinished| {
                let mut blob = observer.track(step, layer.blob.size, source.open_blob(&layer.blob)?);
                write_record(&unfinished.join(RECORD), &layer::unpack(layer, &mut blob, unfinished, tree.usage)?)
            })?;
            tree.apply(&read_record::<Vec<_>>(&folder.join(RECORD))?, &folder)?;
        }
        Ok(tree)
    }

    /// Unless `folder` exists, lets `fill` write into an empty folder, and renames that to `folder`.
    fn create_once(&self, folder: &Path, observer: Observer, fill: &dyn Fn(&Path) -> Result<()>) -> Result<()> {
        if folder.exists() {
            return Ok(());
        }
        let work = folder.strip_prefix(&self.folder).expect("the folder is in the cache");
        let _working = self.lock_work(&work.to_string_lossy(), observer)?;
        if folder.exists() {
            return Ok(());
        }

        let mut unfinished = self.scratch()?;
        fill(unfinished.path())?;
        fs::rename(&unfinished, folder).in_cache(folder)?;
        unfinished.disable_cleanup(true);
        Ok(())
    }

    /// Locks are taken in the order engine, image, layer, so commands cannot deadlock.
    pub fn lock_work(&self, work: &str, observer: Observer) -> Result<Lock> {
        Lock::wait(&self.folder.join(LOCKS).join(work.replace('/', "-")), Access::Exclusive, observer)
    }

    /// Returns the names whose images are present. A missing or damaged list counts as empty.
    pub fn names(&self) -> BTreeMap<String, Target> {
        let mut names: BTreeMap<String, Target> = read_record(&self.folder.join(NAMES)).unwrap_or_default();
        names.retain(|_, target| self.has_image(&target.id));
        names
    }

    pub fn find_reference(&self, reference: &Reference) -> Option<Target> {
        let mut names = self.names();
        if let Some(target) = reference.aliases().iter().find_map(|alias| names.remove(alias)) {
            return Some(target);
        }
        names.into_values().find(|target| target.repo_digest == Some(reference.to_string()))
    }

    pub fn set_name(&self, name: &str, target: &Target, observer: Observer) -> Result<()> {
        if self.names().get(name) == Some(target) {
            return Ok(());
        }

        let _working = self.lock_work(NAMES, observer)?;
        let mut names = self.names();
        names.insert(name.to_owned(), target.clone());
        self.write_names(&names)
    }

    pub fn write_names(&self, names: &BTreeMap<String, Target>) -> Result<()> {
        let scratch = self.scratch()?;
        let unfinished = scratch.path().join(NAMES);
        write_record(&unfinished, names)?;
        fs::rename(unfinished, self.folder.join(NAMES)).in_cache(&self.folder)
    }

    pub fn scratch(&self) -> Result<TempDir> {
        TempDir::new_in(self.folder.join(SCRATCH)).in_cache(&self.folder)
    }

    pub fn image_folder(&self, id: &Digest) -> PathBuf {
        self.folder.join(IMAGES).join(id.hex())
    }

    pub fn children(&self, name: &str) -> Result<Vec<PathBuf>> {
        let folder = self.folder.join(name);
        fs::read_dir(&folder).in_cache(&folder)?.map(|entry| Ok(entry.in_cache(&folder)?.path())).collect()
    }

    /// Empties a folder of the cache. It requires the exclusive lock.
    pub fn clear(&self, name: &str) -> Result<()> {
        for path in self.children(name)? {
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.in_cache(&path)?;
        }
        Ok(())
    }
}

/// A lock on a file. The kernel releases it if the process is killed.
#[derive(Debug)]
pub(crate) struct Lock(File);

impl Lock {
    pub fn attempt(path: &Path, access: Access) -> Result<Option<Self>> {
        let file = File::options().read(true).append(true).create(true).open(path).in_cache(path)?;
        let result = match access {
            Access::Shared => file.try_lock_shared(),
            Access::Exclusive => file.try_lock(),
        };

        match result {
            Ok(()) => Ok(Some(Self(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error).in_cache(path),
        }
    }

    /// Polls, because Ctrl-C would not end a blocking call.
    fn wait(path: &Path, access: Access, observer: Observer) -> Result<Self> {
        loop {
            for _ in 0..50 {
                if let Some(lock) = Self::attempt(path, access)? {
                    return Ok(lock);
                }
                observer.pause(Duration::from_millis(20))?;
            }
            observer.begin(Step::Waiting);
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough while a forked child has a copy of the descriptor.
        let _ = self.0.unlock();
    }
}

/// Unlike `io::copy`, it distinguishes a damaged image from a full disk.
pub(crate) fn copy_to_file(reader: &mut dyn Read, file: &mut dyn Write, path: &Path) -> Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match reader.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(count) => file.write_all(&buffer[..count]).in_cache(path)?,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(Problem::from_read(error)),
        }
    }
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode)).in_cache(path)
}

/// For a symbolic link, it sets the time of the link itself.
pub(crate) fn set_time(path: &Path, modified_s: i64) -> Result<()> {
    let time = Timespec { tv_sec: modified_s, tv_nsec: 0 };
    let times = Timestamps { last_access: time, last_modification: time };
    rustix::fs::utimensat(CWD, path, &times, AtFlags::SYMLINK_NOFOLLOW).in_cache(path)
}

fn read_record<T: DeserializeOwned>(path: &Path) -> Result<T> {
    let bytes = fs::read(path).in_cache(path)?;
    postcard::from_bytes(&bytes).map_err(|_| io::Error::other("the file is damaged")).in_cache(path)
}

fn write_record(path: &Path, record: &impl Serialize) -> Result<()> {
    fs::write(path, postcard::to_stdvec(record).expect("a record is plain data")).in_cache(path)
}
