//! Loads the container images of scenarios.
//!
//! Each image is loaded once in the life of the program, so that all runs of a command have the same one.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use ferret_scenario::Scenario;

use crate::images::{Image, Store, Wanted};

/// By the folder that a relative path refers to, and by name.
static LOADED: Mutex<BTreeMap<(PathBuf, String), Arc<Image>>> = Mutex::new(BTreeMap::new());
static LOADER: OnceLock<Box<Loader>> = OnceLock::new();

type Loader = dyn Fn(&Wanted<'_>) -> Result<Image, crate::images::Error> + Send + Sync;

/// Replaces the default loader, which shows no progress and cannot be interrupted.
pub fn set_image_loader(loader: Box<Loader>) {
    LOADER.get_or_init(|| loader);
}

/// Returns an unpacked image, and downloads it if necessary. A simulation's thread must not be the first to ask.
///
/// # Errors
/// If the image is missing or damaged, or is for another architecture.
pub fn load_image(name: &str, folder: &Path) -> Result<Arc<Image>, crate::images::Error> {
    let key = (folder.to_owned(), name.to_owned());
    let mut loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(image) = loaded.get(&key) {
        return Ok(Arc::clone(image));
    }

    let wanted = Wanted { name, folder };
    let image = match LOADER.get() {
        Some(load) => load(&wanted)?,
        None => Store::of_user()?.load(&wanted, &|_| {})?,
    };
    Ok(Arc::clone(loaded.entry(key).or_insert(Arc::new(image))))
}

/// Returns the scenario's images that need no download, by name.
pub fn present_images(scenario: &Scenario) -> BTreeMap<&str, Arc<Image>> {
    let folder = &scenario.working_directory();
    let is_present = |name: &&str| {
        let found = Store::of_user().and_then(|store| store.find_local(&Wanted { name, folder }));
        matches!(found, Ok(Some(_)))
    };
    let present = scenario.images().into_iter().filter(is_present);
    present.filter_map(|name| Some((name, load_image(name, folder).ok()?))).collect::<BTreeMap<_, _>>()
}
