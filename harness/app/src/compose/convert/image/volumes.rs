//! Turns the mounts of a service into the `volumes` and `files` of its process.

use std::{collections::BTreeSet, path::Path};

use ferret_scenario::text::variables::Template;

use crate::compose::{
    convert::container::{Container, Role},
    draft::{Draft, Env, valid_name},
    files::join,
    project::mounts::{Mount, Source},
};

#[derive(Default)]
pub(super) struct Mounted {
    /// In Compose's short syntax.
    pub(super) volumes: Vec<String>,
    pub(super) files: Env,
}

pub(super) fn convert(container: &Container<'_>, all: &[Container<'_>], draft: &mut Draft) -> Mounted {
    let name = &container.service.name;
    let mut mounted = Mounted::default();
    for mount in with_inherited(container, all, &mut BTreeSet::new(), draft) {
        let subject = format!("{} ({})", mount.inside.display(), draft.place(&mount.place));
        if let Some(reason) = obstacle(&mount, draft) {
            draft.note(name, format!("{subject} is not mounted. {reason}"));
            continue;
        }

        if !mount.lost_options.is_empty() {
            draft.note(name, format!("{subject} is mounted without `{}`.", mount.lost_options.join("`, `")));
        }
        if let Source::Host(path) = &mount.source
            && !path.exists()
        {
            draft.note(name, format!("{subject} is an empty folder, because {} does not exist.", draft.path(path)));
        }
        mounted.add(mount, draft);
    }
    mounted
}

impl Mounted {
    fn add(&mut self, mount: Mount, draft: &Draft) {
        let inside = mount.inside.to_string_lossy().into_owned();
        let mode = if mount.is_read_only { ":ro" } else { "" };
        match mount.source {
            Source::Host(path) if path == Path::new(EMPTY_FILE) => drop(self.files.insert(inside, Template::default())),
            Source::Host(path) => {
                let path = draft.path(&path);
                let is_marked = matches!(path.split('/').next(), Some("" | "." | ".."));
                self.volumes.push(format!("{}{path}:{inside}{mode}", if is_marked { "" } else { "./" }));
            }
            Source::Tmpfs => self.volumes.push(format!("tmpfs:{inside}")),
            Source::Volume(name) if name == "tmpfs" => self.volumes.push(format!("tmpfs-volume:{inside}{mode}")),
            Source::Volume(name) => self.volumes.push(format!("{}:{inside}{mode}", valid_name(&name))),
            Source::Anonymous => self.volumes.push(inside),
            Source::Text(text) => drop(self.files.insert(inside, text)),
            Source::Engine => {}
        }
    }
}

/// Compose files mount this device to hide a file of the image.
const EMPTY_FILE: &str = "/dev/null";

/// Returns the reason why a scenario cannot have a mount.
fn obstacle(mount: &Mount, draft: &Draft) -> Option<&'static str> {
    const BAD_PATH: &str = "A path of `volumes` cannot have a `:`.";
    match &mount.source {
        Source::Engine => Some("The project does not have its contents. Provide them in `files` or `volumes`."),
        Source::Host(path) if is_of_machine(path) && path != Path::new(EMPTY_FILE) => {
            Some("A run gets no socket, device or system file of this machine.")
        }
        Source::Host(path) if draft.path(path).contains(':') => Some(BAD_PATH),
        _ if mount.inside.to_string_lossy().contains(':') => Some(BAD_PATH),
        _ if is_of_kernel(&mount.inside) => Some("Ferret provides that path itself."),
        _ => None,
    }
}

fn is_of_kernel(path: &Path) -> bool {
    path == Path::new("/") || ["/dev", "/proc", "/sys"].iter().any(|folder| path.starts_with(folder))
}

fn is_of_machine(path: &Path) -> bool {
    const PATHS: [&str; 5] = ["/run", "/var/run", "/var/lib/docker", "/etc/localtime", "/etc/timezone"];
    let is_special = path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir());
    let is_socket = path.extension().is_some_and(|extension| extension == "sock");

    // A project can be in /dev/shm.
    let is_in_memory = path.parent().is_some_and(|folder| folder.starts_with("/dev/shm"));
    is_special || is_socket || is_of_kernel(path) && !is_in_memory || PATHS.iter().any(|it| path == Path::new(it))
}

/// Returns the mounts of a container, after those of its `volumes_from`. `visited` ends a cycle.
fn with_inherited(
    container: &Container<'_>,
    all: &[Container<'_>],
    visited: &mut BTreeSet<String>,
    draft: &mut Draft,
) -> Vec<Mount> {
    let service = container.service;
    let mut mounts = Vec::new();
    if !visited.insert(service.name.clone()) {
        return mounts;
    }

    for from in &service.volumes_from {
        let key = format!("`volumes_from` ({})", draft.place(&from.place));
        let Some(owner) = all.iter().find(|other| other.service.name == from.service) else {
            draft.note(&service.name, format!("{key} names no service that runs. List the mounts in `volumes`."));
            continue;
        };
        if owner.role != Role::Image || owner.local_image().is_none() {
            let text = format!(
                "{key} lacks the files of the image of {}. Pull or build that, and run `ferret init` again.",
                from.service
            );
            draft.note(&service.name, text);
        }

        for mut mount in with_inherited(owner, all, visited, draft) {
            mount.is_read_only |= from.is_read_only;
            if !matches!(mount.source, Source::Tmpfs | Source::Text(_)) {
                replace(&mut mounts, mount);
            }
        }
    }

    for mount in own_mounts(container, all) {
        replace(&mut mounts, mount);
    }
    mounts
}

fn replace(mounts: &mut Vec<Mount>, mount: Mount) {
    mounts.retain(|earlier| earlier.inside != mount.inside);
    mounts.push(mount);
}

/// If another service takes this one's volumes, the anonymous ones get names, including those of the image.
fn own_mounts(container: &Container<'_>, all: &[Container<'_>]) -> Vec<Mount> {
    let service = container.service;
    let mut takers = all.iter().flat_map(|other| &other.service.volumes_from);
    let Some(taker) = takers.find(|from| from.service == service.name) else { return service.mounts.clone() };

    let of_image = container.local_image().into_iter().flat_map(|local| &local.volumes).map(|path| Mount {
        inside: join(Path::new("/"), path),
        source: Source::Anonymous,
        is_read_only: false,
        lost_options: Vec::new(),
        place: taker.place.clone(),
    });
    let mut mounts: Vec<Mount> = of_image.chain(service.mounts.clone()).collect();
    for mount in mounts.iter_mut().filter(|mount| mount.source == Source::Anonymous) {
        mount.source = Source::Volume(format!("{}{}", service.name, mount.inside.display()));
    }
    mounts
}
