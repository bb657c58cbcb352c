//! Lists the images in the cache, and removes them.

use std::{collections::BTreeSet, fs, path::Path};

use crate::images::{
    cache::{Access, IMAGES, LAYERS, LOCKS, Lock, RECORD, SCRATCH},
    digest::Digest,
    error::{Error, Problem, Result, WithPath},
    name::{Location, Reference, is_path},
    progress::Progress,
    store::Store,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: String,
    /// Its references, and the paths that it was loaded from and that still exist.
    pub names: Vec<String>,
    /// The size of the files in its layers, including the layers that it shares.
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug)]
pub enum Prune<'a> {
    /// The images without a name, such as the earlier builds of a tag.
    Unnamed,
    /// Each name is a reference, a path, or at least 12 digits of an id.
    Named(&'a [String]),
    All,
}

#[derive(Debug, Default)]
pub struct Pruned {
    pub removed: Vec<Listed>,
    /// The images that were kept, because a command uses them.
    pub in_use: Vec<Listed>,
}

impl Store {
    /// Returns the images of the cache, ordered by name.
    pub fn list(&self) -> Result<Vec<Listed>, Error> {
        let mut names = self.cache.names();
        names.retain(|name, _| !is_path(name) || Location::find(name, Path::new("/")).is_ok());

        let mut images = Vec::new();
        for id in self.stored(IMAGES)? {
            images.push(Listed {
                id: id.to_string(),
                names: names.iter().filter(|(_, target)| target.id == id).map(|(name, _)| name.clone()).collect(),
                // A damaged image is listed too, so that it can be pruned.
                bytes: self.cache.record(&id).map_or(0, |record| record.bytes),
            });
        }
        images.sort_by(|left, right| left.names.cmp(&right.names));
        Ok(images)
    }

    /// Removes the selected images with all their names, and each layer that no image needs.
    pub fn prune(&self, selection: Prune, progress: &dyn Fn(Progress)) -> Result<Pruned, Error> {
        let _alone = self.cache.enter(Access::Exclusive, self.observer("image cache", progress))?;
        self.cache.clear(SCRATCH)?;
        self.cache.clear(LOCKS)?;

        let mut images = self.list()?;
        match selection {
            Prune::All => {}
            Prune::Unnamed => images.retain(|image| image.names.is_empty()),
            Prune::Named(names) => {
                let mut ids = Vec::new();
                for name in names {
                    ids.push(self.find_id(name, &images).map_err(|problem| problem.of_image(name))?);
                }
                images.retain(|image| ids.contains(&image.id));
            }
        }

        let mut pruned = Pruned::default();
        for image in images {
            let folder = self.cache.image_folder(&Digest::parse(&image.id).expect("an id is a digest"));
            if Lock::attempt(&folder.join(RECORD), Access::Exclusive)?.is_some() {
                self.remove(&folder)?;
                pruned.removed.push(image);
            } else {
                pruned.in_use.push(image);
            }
        }
        self.remove_unused_layers()?;

        // This comes last, because it needs free space.
        if !pruned.removed.is_empty() {
            self.cache.write_names(&self.cache.names())?;
        }
        Ok(pruned)
    }

    fn find_id(&self, name: &str, images: &[Listed]) -> Result<String> {
        let digits = name.trim_start_matches("sha256:");
        if digits.len() >= 12
            && let Some(image) = images.iter().find(|image| image.id.starts_with(&format!("sha256:{digits}")))
        {
            return Ok(image.id.clone());
        }

        let target = if is_path(name) {
            self.cache.names().remove(&Location::find(name, Path::new("."))?.to_string())
        } else {
            self.cache.find_reference(&Reference::parse(name)?)
        };
        Ok(target.ok_or(Problem::NotCached)?.id.to_string())
    }

    fn remove_unused_layers(&self) -> Result<()> {
        let images = self.stored(IMAGES)?;
        let used = images
            .iter()
            .filter_map(|id| self.cache.record(id).ok())
            .flat_map(|record| record.layers)
            .collect::<BTreeSet<_>>();

        for layer in self.stored(LAYERS)?.difference(&used) {
            self.remove(&self.cache.folder.join(LAYERS).join(layer.hex()))?;
        }
        Ok(())
    }

    fn remove(&self, folder: &Path) -> Result<()> {
        fs::rename(folder, self.cache.folder.join(SCRATCH).join("removed")).in_cache(folder)?;
        self.cache.clear(SCRATCH)
    }

    fn stored(&self, kind: &str) -> Result<BTreeSet<Digest>> {
        if !self.cache.folder.join(kind).try_exists().in_cache(&self.cache.folder)? {
            return Ok(BTreeSet::new());
        }
        Ok(self
            .cache
            .children(kind)?
            .iter()
            .filter_map(|path| Digest::parse(path.file_name()?.to_str()?))
            .collect::<BTreeSet<_>>())
    }
}
