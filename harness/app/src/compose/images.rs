//! Finds the image of a service among those on this machine.

use std::{cell::RefCell, collections::BTreeMap};

use crate::compose::{draft::is_in_name, project::service::Service};

/// Which services run from their images.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UseImages {
    /// A service uses its image if that is present, or if it cannot run on the host.
    #[default]
    IfPresent,
    Always,
    Never,
}

/// The configuration of an image that is on this machine.
#[derive(Clone, Debug, Default)]
pub struct LocalImage {
    pub entrypoint: Vec<String>,
    pub command: Vec<String>,
    pub has_health_check: bool,
    /// The exposed TCP ports.
    pub ports: Vec<u16>,
    pub volumes: Vec<String>,
}

/// Returns the image with a name such as `postgres:17`, if it needs no download.
pub type FindImage<'a> = &'a dyn Fn(&str) -> Option<LocalImage>;

pub(crate) struct Images<'a> {
    pub(crate) usage: UseImages,
    pub(crate) find: FindImage<'a>,
    /// The results of `find`, which may have to ask a container engine.
    pub(crate) found: RefCell<BTreeMap<String, Option<LocalImage>>>,
    /// The value of `COMPOSE_PROJECT_NAME`.
    pub(crate) project: String,
    /// The command that builds the project's images.
    pub(crate) build_command: String,
}

/// The image from which a service can run.
#[derive(Clone, Debug)]
pub(crate) struct NamedImage {
    pub(crate) name: String,
    pub(crate) local: Option<LocalImage>,
}

impl Images<'_> {
    /// Returns `None` if images are not used, or if the service's image has no valid name.
    pub(crate) fn of(&self, service: &Service, all: &[Service]) -> Option<NamedImage> {
        if self.usage == UseImages::Never {
            return None;
        }

        // Services with the same `build` get one image under several names.
        let own_names = self.names(service);
        let twins = all.iter().filter(|it| it.build.is_some() && it.build == service.build && it.name != service.name);
        for name in own_names.iter().cloned().chain(twins.flat_map(|twin| self.names(twin))) {
            let local = self.found.borrow_mut().entry(name.clone()).or_insert_with(|| (self.find)(&name)).clone();
            if local.is_some() {
                return Some(NamedImage { name, local });
            }
        }

        Some(NamedImage { name: own_names.into_iter().next()?, local: None })
    }

    /// Returns the names that a service's image may have. The first is that of Docker Compose.
    fn names(&self, service: &Service) -> Vec<String> {
        let mut names = match service.image.as_ref().filter(|name| !name.is_empty()) {
            Some(name) => vec![name.clone()],
            None if service.build.is_none() => Vec::new(),
            // podman-compose and Compose 1 join with `_`.
            None => ['-', '_'].map(|sign| format!("{}{sign}{}", self.project, service.name.to_lowercase())).into(),
        };

        // Podman and Buildah give this prefix to the images that they build.
        names.extend(names.clone().iter().map(|name| format!("localhost/{name}")));
        names.retain(|name| is_reference(name));
        names
    }
}

/// An unset variable leaves a name such as `/shop:`, which a scenario would take for a path.
fn is_reference(name: &str) -> bool {
    let path = name.split_once('/').map_or(name, |(_, path)| path);
    let has_inner_port = path.rsplit_once('/').is_some_and(|(folders, _)| folders.contains(':'));
    let has_valid_parts = name
        .split(['/', ':', '@'])
        .all(|part| part.starts_with(|first: char| first.is_ascii_alphanumeric()) && part.chars().all(is_in_name));
    has_valid_parts && !has_inner_port
}
