//! Describes an unpacked image to the supervisor.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use ferret_app::images::{Attributes, Image};
use ferret_supervisor::{Container, ContainerUser, Ownership};

/// Nothing listens there, so a name that the hosts file lacks fails at once.
const NO_NAME_SERVER: &str = "nameserver 127.0.0.11\n";
const RESOLVER_FILE: &str = "/etc/resolv.conf";

/// Returns a container that runs as root, has no volume, and has the files that Docker adds to each.
pub fn container_of(name: &str, image: &Image) -> Container {
    let owners = image
        .attributes
        .iter()
        .map(|(path, &Attributes { user, group, mode })| (path.clone(), Ownership { user, group, mode: Some(mode) }));

    // The supervisor replaces the contents of the hosts file.
    let files = BTreeMap::from_iter([
        ("/.dockerenv".into(), String::new()),
        ("/etc/hostname".into(), format!("{name}\n")),
        ("/etc/hosts".into(), "127.0.0.1 localhost\n".to_owned()),
        (RESOLVER_FILE.into(), NO_NAME_SERVER.to_owned()),
    ]);

    Container {
        name: name.to_owned(),
        image: image.root.clone(),
        owners: Arc::new(owners.collect::<BTreeMap<_, _>>()),
        user: ContainerUser::default(),
        folder: Path::new("/").join(&image.config.folder),
        mounts: Vec::new(),
        files,
        stop_signal: image.config.stop_signal,
        is_server: true,
    }
}
