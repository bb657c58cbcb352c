//! Chooses where an image comes from. For a reference, the order is a container engine, the cache, and the registry.
//!
//! Each build of an engine's image is copied once. If the engine does not answer, the earlier copy is used, with a
//! warning. A cached tag is not compared with the registry.

use std::{
    env, fs,
    io::ErrorKind,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::images::{
    archive::{Archive, NamedImage},
    cache::{Access, Cache, Origin, SCRATCH, Target},
    config::Config,
    digest::Digest,
    engine::{self, EngineImage},
    error::{Error, Problem, Result, WithPath},
    image::Image,
    manifest::Manifest,
    name::{Location, Reference, is_path},
    progress::{Observer, Progress, Step},
    registry::Registry,
    settings::Settings,
};

#[derive(Clone)]
pub struct Store {
    pub(crate) cache: Cache,
    pub(crate) settings: Settings,
    is_interrupted: Arc<dyn Fn() -> bool + Send + Sync>,
}

#[derive(Clone, Copy, Debug)]
pub struct Wanted<'a> {
    /// A reference, or a path that begins with `.` or `/` and may end with `:NAME`.
    pub name: &'a str,
    /// The base of a relative path.
    pub folder: &'a Path,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Added {
    pub name: String,
    pub id: String,
}

impl Store {
    /// Uses the folder `FERRET_IMAGES`, or else one in the user's cache folder.
    pub fn of_user() -> Result<Self, Error> {
        Ok(Self::at(Settings::of_process().cache_folder().ok_or(Problem::NoCacheFolder)?))
    }

    /// The folder is created when it is first needed.
    pub(crate) fn at(folder: impl Into<PathBuf>) -> Self {
        Self { cache: Cache::at(&folder.into()), settings: Settings::of_process(), is_interrupted: Arc::new(|| false) }
    }

    /// Makes slow steps end with `Problem::Interrupted` once `is_interrupted` returns true.
    #[must_use]
    pub fn interrupted_by(self, is_interrupted: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { is_interrupted: Arc::new(is_interrupted), ..self }
    }

    /// Returns the unpacked image, and downloads it if necessary. An image that is ready reports no progress.
    pub fn load(&self, wanted: &Wanted, progress: &dyn Fn(Progress)) -> Result<Image, Error> {
        crate::images::check_name(wanted.name)?;
        self.load_image(wanted, self.observer(wanted.name, progress))
            .map_err(|problem| self.error(problem, wanted.name))
    }

    /// Returns the settings of an image that is on this machine. It downloads nothing, and does not change the cache.
    pub fn find_local(&self, wanted: &Wanted) -> Result<Option<Config>, Error> {
        self.find_config(wanted, self.observer(wanted.name, &|_| {}))
            .map_err(|problem| self.error(problem, wanted.name))
    }

    /// Downloads a reference again, or imports the images at a path. `tag` replaces the names that they have.
    pub fn add(&self, name: &str, tag: Option<&str>, progress: &dyn Fn(Progress)) -> Result<Vec<Added>, Error> {
        crate::images::check_name(name)?;
        let tag = tag.map(|tag| parse_tag(tag).map_err(|problem| problem.of_image(tag))).transpose()?;
        let observer = self.observer(name, progress);
        let _entered = self.cache.enter(Access::Shared, observer)?;

        let added = if is_path(name) { self.import(name, tag, observer) } else { self.pull_again(name, tag, observer) };
        added.map_err(|problem| self.error(problem, name))
    }

    fn load_image(&self, wanted: &Wanted, observer: Observer) -> Result<Image> {
        let _entered = self.cache.enter(Access::Shared, observer)?;
        let target = if let Some(target) = self.find_pinned(wanted) {
            target
        } else if is_path(wanted.name) {
            self.load_path(&Location::find(wanted.name, wanted.folder)?, observer)?
        } else {
            self.load_reference(&Reference::parse(wanted.name)?, observer)?
        };
        self.cache.open_image(target, observer)
    }

    fn find_pinned(&self, wanted: &Wanted) -> Option<Target> {
        // The name can itself be an id.
        let id = Digest::parse(wanted.name).filter(|id| self.cache.has_image(id))?;
        Some(Target { id, repo_digest: None, origin: Origin::Other })
    }

    fn load_path(&self, location: &Location, observer: Observer) -> Result<Target> {
        let origin = origin_of(&location.path)?;
        if let Some(target) = self.find_unchanged(location, &origin) {
            return Ok(target);
        }

        let id = self.install_archive(&location.path, location.selected.as_deref(), observer)?;
        let target = Target { id, repo_digest: None, origin };
        self.cache.set_name(&location.to_string(), &target, observer)?;
        Ok(target)
    }

    /// A folder is always read again, because its own times do not show a change of its files.
    fn find_unchanged(&self, location: &Location, origin: &Origin) -> Option<Target> {
        if !matches!(origin, Origin::Archive(_)) {
            return None;
        }
        self.cache.names().remove(&location.to_string()).filter(|target| target.origin == *origin)
    }

    fn install_archive(&self, path: &Path, selected: Option<&str>, observer: Observer) -> Result<Digest> {
        let archive = Archive::open(path, &self.cache.folder.join(SCRATCH), observer)?;
        let manifest = archive.image(selected)?;
        self.cache.install(&archive, &manifest, observer)?;
        Ok(manifest.id)
    }

    fn load_reference(&self, reference: &Reference, observer: Observer) -> Result<Target> {
        let answer = engine::find(&self.settings, reference, observer)?;
        let target = if let Some(image) = answer.image {
            // The lock lasts until the name is stored, because only the name records the engine's id.
            let _working = self.cache.lock_work(&format!("engine/{}", image.id.hex()), observer)?;
            let id = self.copy_from_engine(&image, observer)?;
            let target = Target { id, repo_digest: image.repo_digest, origin: Origin::Engine(image.id) };
            self.cache.set_name(&reference.to_string(), &target, observer)?;
            target
        } else if let Some(target) = self.cache.find_reference(reference) {
            if answer.failure.is_some() && matches!(target.origin, Origin::Engine(_)) {
                observer.begin(Step::UsingEarlierCopy);
            }
            target
        } else {
            let target = self.pull(reference, observer).map_err(|problem| problem.after(answer.failure))?;
            self.cache.set_name(&reference.to_string(), &target, observer)?;
            target
        };
        Ok(target)
    }

    fn copy_from_engine(&self, image: &EngineImage, observer: Observer) -> Result<Digest> {
        if self.cache.has_image(&image.id) {
            return Ok(image.id.clone());
        }
        let origin = Origin::Engine(image.id.clone());
        if let Some(target) = self.cache.names().into_values().find(|target| target.origin == origin) {
            return Ok(target.id);
        }

        let scratch = self.cache.scratch()?;
        let path = scratch.path().join("image.tar");
        let copied = image.save(&path, observer).and_then(|()| self.install_archive(&path, None, observer));

        // Docker's containerd store can lack layers that it has unpacked. The digest names the very same image.
        match (copied, &image.repo_digest) {
            (Err(problem), Some(pinned)) if !matches!(problem, Problem::Cache { .. }) => {
                observer.check_interrupt()?;
                let pulled = self.pull(&Reference::parse(pinned)?, observer);
                Ok(pulled.map_err(|later| later.after(Some(problem)))?.id)
            }
            (copied, _) => copied,
        }
    }

    fn pull(&self, reference: &Reference, observer: Observer) -> Result<Target> {
        let registry = Registry::connect(&self.settings, reference, observer)?;
        let document = registry.read_top_manifest()?;
        let manifest = Manifest::resolve(&registry, &document)?;
        self.cache.install(&registry, &manifest, observer)?;

        let repo_digest = format!("{}@{}", reference.name(), Digest::of(&document));
        Ok(Target { id: manifest.id, repo_digest: Some(repo_digest), origin: Origin::Other })
    }

    fn pull_again(&self, name: &str, tag: Option<String>, observer: Observer) -> Result<Vec<Added>> {
        let reference = Reference::parse(name)?;
        let target = self.pull(&reference, observer)?;

        let name = tag.unwrap_or_else(|| reference.to_string());
        self.cache.set_name(&name, &target, observer)?;
        Ok(vec![Added { name, id: target.id.to_string() }])
    }

    fn import(&self, name: &str, tag: Option<String>, observer: Observer) -> Result<Vec<Added>> {
        let location = Location::find(name, Path::new("."))?;
        let selected = location.selected.as_deref();
        let archive = Archive::open(&location.path, &self.cache.folder.join(SCRATCH), observer)?;
        let mut images = match tag {
            Some(tag) => vec![NamedImage { names: vec![tag], manifest: archive.image(selected)? }],
            None => archive.images(selected)?,
        };

        for image in &mut images {
            // A single word in an OCI layout, such as `latest`, is only a tag.
            let full_names = image.names.iter().filter(|name| name.contains([':', '/']));
            image.names = full_names.filter_map(|name| parse_tag(name).ok()).collect();
            image.names.dedup();
            if image.names.is_empty() {
                return Err(Problem::Unnamed);
            }
        }

        let mut added = Vec::new();
        for image in images {
            self.cache.install(&archive, &image.manifest, observer)?;
            let target = Target { id: image.manifest.id, repo_digest: None, origin: Origin::Other };
            for name in image.names {
                self.cache.set_name(&name, &target, observer)?;
                added.push(Added { name, id: target.id.to_string() });
            }
        }
        Ok(added)
    }

    fn find_config(&self, wanted: &Wanted, observer: Observer) -> Result<Option<Config>> {
        if let Some(target) = self.find_pinned(wanted) {
            return self.config_of(&target);
        }

        if !is_path(wanted.name) {
            let reference = Reference::parse(wanted.name)?;
            if let Some(image) = engine::find(&self.settings, &reference, observer)?.image {
                return Ok(image.config);
            }
            return self.cache.find_reference(&reference).map_or(Ok(None), |target| self.config_of(&target));
        }

        let location = match Location::find(wanted.name, wanted.folder) {
            Err(Problem::Unreadable { error, .. }) if error.kind() == ErrorKind::NotFound => return Ok(None),
            location => location?,
        };
        if let Some(target) = self.find_unchanged(&location, &origin_of(&location.path)?) {
            return self.config_of(&target);
        }
        let archive = Archive::open(&location.path, &env::temp_dir(), observer)?;
        Ok(Some(archive.image(location.selected.as_deref())?.config))
    }

    fn config_of(&self, target: &Target) -> Result<Option<Config>> {
        Ok(Some(self.cache.record(&target.id)?.config))
    }

    pub(crate) fn observer<'a>(&'a self, image: &'a str, progress: &'a dyn Fn(Progress)) -> Observer<'a> {
        Observer { image, progress, is_interrupted: &*self.is_interrupted }
    }

    fn error(&self, problem: Problem, name: &str) -> Error {
        // Ctrl-C also ends `docker save`, which would look like a failure of the engine.
        if (self.is_interrupted)() { Problem::Interrupted.into() } else { problem.of_image(name) }
    }
}

/// Returns the stored form of a name that the user or an archive assigns.
fn parse_tag(name: &str) -> Result<String> {
    let reference = Reference::parse(name)?;
    if reference.digest.is_some() {
        return Err(Problem::InvalidName("a digest cannot be assigned to an image"));
    }
    Ok(reference.to_string())
}

fn origin_of(path: &Path) -> Result<Origin> {
    let file = fs::metadata(path).reading(path)?;
    if !file.is_file() {
        return Ok(Origin::Other);
    }

    // The change time also shows a rebuild that sets a fixed modification time.
    let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()];
    Ok(Origin::Archive(format!("{} {} {times:?}", file.ino(), file.len())))
}
