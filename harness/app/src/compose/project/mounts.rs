//! Reads a service's `volumes`, `tmpfs`, `secrets` and `configs`. Each puts something at a path of the container.

use std::path::{Path, PathBuf};

use ferret_scenario::text::variables::Template;

use crate::compose::{
    error::{ErrorKind, InitError},
    files::join,
    words::reference,
    yaml::{Node, Place},
};

const MOUNTS_MAX: usize = 1_000;

#[derive(Clone, Debug)]
pub(crate) struct Mount {
    pub(crate) inside: PathBuf,
    pub(crate) source: Source,
    pub(crate) is_read_only: bool,
    /// The options of the entry that a scenario cannot express, such as `uid`.
    pub(crate) lost_options: Vec<&'static str>,
    pub(crate) place: Place,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    Host(PathBuf),
    Volume(String),
    Anonymous,
    Tmpfs,
    /// The contents of a config or a secret.
    Text(Template),
    /// Only a container engine has the contents, as with an external secret or a mounted image.
    Engine,
}

/// Reads the mounts of `service` in the project `root`. Of several with one target, the last one remains.
pub(super) fn read(service: &Node, root: &Node) -> Result<Vec<Mount>, InitError> {
    let mut mounts: Vec<Mount> = Vec::new();
    for key in ["volumes", "tmpfs", "secrets", "configs"] {
        for node in service.items_of(key) {
            let mount = match key {
                "volumes" if node.is_scalar() => short_volume(node, root)?,
                "volumes" => long_volume(node, root)?,
                "tmpfs" => Mount::new(node, node.text()?.split(':').next().unwrap_or_default(), Source::Tmpfs),
                _ => secret_or_config(node, key, root)?,
            };

            mounts.retain(|earlier| earlier.inside != mount.inside);
            mounts.push(mount);
            if mounts.len() > MOUNTS_MAX {
                return Err(node.error(ErrorKind::TooLarge("the service has more than 1,000 volumes")));
            }
        }
    }
    Ok(mounts)
}

impl Mount {
    fn new(node: &Node, target: impl AsRef<Path>, source: Source) -> Self {
        let inside = join(Path::new("/"), target);
        Self { inside, source, is_read_only: false, lost_options: Vec::new(), place: node.place() }
    }
}

fn short_volume(node: &Node, root: &Node) -> Result<Mount, InitError> {
    let text = node.text()?;
    let (source, rest) = text.split_once(':').unwrap_or(("", &text));
    let (target, options) = rest.split_once(':').unwrap_or((rest, ""));

    let mut mount = if source.starts_with(['.', '/', '~']) {
        Mount::new(node, target, Source::Host(node.resolve(source)))
    } else {
        volume(node, source, target, root)?
    };
    mount.is_read_only = options.split(',').any(|option| option == "ro");
    if options.split(',').any(|option| option == "nocopy") {
        mount.lost_options.push("nocopy");
    }
    Ok(mount)
}

fn long_volume(node: &Node, root: &Node) -> Result<Mount, InitError> {
    let source = node.text_of("source")?.unwrap_or_default();
    let target = node.text_of("target")?.unwrap_or_default();

    let mut mount = match node.text_of("type")?.as_deref() {
        Some("bind") => Mount::new(node, target, Source::Host(node.resolve(&source))),
        Some("tmpfs") => Mount::new(node, target, Source::Tmpfs),
        Some("volume") | None => volume(node, &source, &target, root)?,
        Some(_) => Mount::new(node, target, Source::Engine),
    };
    mount.is_read_only = node.flag_of("read_only")? == Some(true);
    mount.lost_options.extend(["subpath", "nocopy"].into_iter().filter(|key| node.at(&["volume", key]).is_some()));
    Ok(mount)
}

fn volume(node: &Node, name: &str, target: &str, root: &Node) -> Result<Mount, InitError> {
    if name.is_empty() {
        return Ok(Mount::new(node, target, Source::Anonymous));
    }
    let mut mount = Mount::new(node, target, Source::Volume(name.to_owned()));
    let Some(definition) = root.at(&["volumes", name]) else { return Ok(mount) };

    // The local driver can bind a volume to a folder of the host.
    if let Some(options) = definition.get("driver_opts") {
        let is_bind = options.text_of("o")?.is_some_and(|flags| flags.contains("bind"));
        match options.get("device") {
            Some(device) if is_bind => mount.source = Source::Host(device.path()?),
            _ => mount.lost_options.push("driver_opts"),
        }
    }

    if definition.get("external").is_some_and(|value| !value.text().is_ok_and(|text| text == "false")) {
        mount.lost_options.push("external");
    }
    Ok(mount)
}

fn secret_or_config(node: &Node, key: &str, root: &Node) -> Result<Mount, InitError> {
    let name = node.get("source").unwrap_or(node).text()?;
    let source = if let Some(file) = root.at(&[key, &name, "file"]) {
        Source::Host(file.path()?)
    } else if let Some(variable) = root.at(&[key, &name, "environment"]) {
        Source::Text(reference(&variable.text()?))
    } else if let Some(content) = root.at(&[key, &name, "content"]) {
        Source::Text(content.template()?)
    } else {
        Source::Engine
    };

    let folder = Path::new(if key == "secrets" { "/run/secrets" } else { "/" });
    let mut mount = Mount::new(node, folder.join(node.text_of("target")?.unwrap_or(name)), source);
    mount.is_read_only = true;
    mount.lost_options.extend(["uid", "gid", "mode"].into_iter().filter(|option| node.get(option).is_some()));
    Ok(mount)
}
