//! Finds the installation of RabbitMQ in a container image.
//!
//! The nodes get the image's programs and plugins. Ferret configures them as it does installed ones, so the image's
//! entrypoint and settings are not used.
//!
//! Unless the scenario has `plugins`, the image's `enabled_plugins` applies, without Prometheus. The management plugin
//! is then enabled only for a scenario with processes.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use ferret_app::{images::Image, load_image};
use ferret_rabbitmq::{installation, plugins::MANAGEMENT, settings::NodeSettings};
use ferret_scenario::rabbitmq::parse_plugins;
use ferret_supervisor::Container;

use super::{Installation, InstallationError};
use crate::driver::container_of;

/// Names the image for the scenarios that have no `[cluster] image`.
pub(super) const IMAGE_VARIABLE: &str = "FERRET_RABBITMQ_IMAGE";
pub(super) const CONTAINER_NAME: &str = "rabbitmq";
/// An image with Debian's packages has only wrappers in its `PATH`.
const OTHER_FOLDERS: [&str; 2] = ["/usr/lib/rabbitmq/bin", "/usr/bin"];

#[derive(Clone, Debug)]
pub struct NodeImage {
    image: Arc<Image>,
    pub(super) containers: Arc<[Container]>,
}

impl NodeImage {
    pub(super) fn id(&self) -> &str {
        self.image.repo_digest.as_ref().unwrap_or(&self.image.id)
    }
}

impl Installation {
    /// `folder` is the one that a relative path refers to.
    pub(super) fn in_image(name: &str, folder: &Path) -> Result<Self, InstallationError> {
        let image = load_image(name, folder).map_err(Box::new)?;
        let missing = |program| InstallationError::NotInImage { image: name.to_owned(), program };

        let with_version = |server: PathBuf| Some((installation::version(&server)?, server));
        let found = programs(&image, "rabbitmq-server").into_iter().find_map(with_version);
        let (version, server) = found.ok_or_else(|| missing("rabbitmq-server"))?;
        let plugins = installation::plugins(&server).ok_or_else(|| missing("rabbitmq-server"))?;
        let mut erlang = programs(&image, "erl").into_iter().next().ok_or_else(|| missing("erl"))?;
        erlang.pop();

        let containers = [container_of(CONTAINER_NAME, &image)].into();
        let image = Some(NodeImage { image, containers });
        Ok(Self { server, plugins, erlang, version, settings: NodeSettings::default(), image, older: None })
    }
}

impl NodeImage {
    /// Returns the path at which a node finds a file of the image.
    pub(super) fn path_inside(&self, path: &Path) -> PathBuf {
        path.strip_prefix(&self.image.root).map_or_else(|_| path.to_owned(), |relative| Path::new("/").join(relative))
    }

    /// Leaves out the plugins that only show figures, because they slow every run down.
    pub(super) fn enabled_plugins(&self, has_application: bool) -> BTreeSet<String> {
        let file = self.image.config.env.get("RABBITMQ_ENABLED_PLUGINS_FILE");
        let file = self.image.resolve(file.map_or("/etc/rabbitmq/enabled_plugins", String::as_str).as_ref());
        let text = fs::read_to_string(file).unwrap_or_default();

        let is_used = |name: &String| name != "rabbitmq_prometheus" && (has_application || name != MANAGEMENT);
        parse_plugins(&text).unwrap_or_default().into_iter().filter(is_used).collect::<BTreeSet<_>>()
    }

    /// Returns the image's variables that do not configure the node, such as `LD_LIBRARY_PATH`.
    pub(super) fn variables(&self) -> BTreeMap<String, String> {
        let mut variables = self.image.config.env.clone();
        variables.retain(|name, _| !name.starts_with("RABBITMQ_") && !name.starts_with("ERL_"));
        variables
    }
}

/// Returns the files with this name in the image's `PATH`.
fn programs(image: &Image, name: &str) -> Vec<PathBuf> {
    let folders = image.config.env.get("PATH").into_iter().flat_map(env::split_paths);
    let files = folders.chain(OTHER_FOLDERS.map(PathBuf::from)).map(|folder| image.resolve(&folder.join(name)));
    files.filter(|file| file.is_file()).collect()
}
