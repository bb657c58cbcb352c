//! Tries the file system of the cache, for `ferret doctor`.

use std::{fs, path::Path};

use crate::images::{
    cache::Access,
    error::{Error, WithPath},
    store::Store,
};

impl Store {
    /// Creates the root folder of a tiny image in the cache, calls `inspect` with it, and removes it.
    ///
    /// # Errors
    /// If the cache cannot be written, has no hard links, or ignores the case of names.
    pub fn with_trial_root<T>(&self, inspect: impl FnOnce(&Path) -> T) -> Result<T, Error> {
        let _lock = self.cache.enter(Access::Shared, self.observer("", &|_| {}))?;
        let scratch = self.cache.scratch()?;
        let root = scratch.path();

        fs::write(root.join("name"), "").in_cache(root)?;
        fs::hard_link(root.join("name"), root.join("NAME")).in_cache(root)?;
        Ok(inspect(root))
    }
}
