//! A service of a Compose project, after merging.
//!
//! Commands and variables keep their references. Everything else has the values of the moment.

use std::path::{Path, PathBuf};

use ferret_scenario::text::variables::Template;
use indexmap::IndexMap;

use super::{
    command::Command,
    mounts::{self, Mount, Source},
    unknown_service,
};
use crate::compose::{
    draft::Restart,
    error::{ErrorKind, InitError},
    files::join,
    layout::{Mapping, Volume},
    words::{self, reference},
    yaml::{Node, Place, Value},
};

#[derive(Clone, Debug, Default)]
pub(crate) struct Service {
    pub(crate) name: String,
    pub(crate) image: Option<String>,
    pub(crate) build: Option<Build>,
    pub(crate) entrypoint: Option<Command>,
    pub(crate) command: Option<Command>,
    pub(crate) user: Option<String>,
    pub(crate) working_dir: Option<PathBuf>,
    /// A variable without a value takes that of the environment.
    pub(crate) environment: IndexMap<String, Option<Template>>,
    pub(crate) env_files: Vec<EnvFile>,
    pub(crate) dependencies: Vec<Dependency>,
    /// An empty command disables the health check of the image.
    pub(crate) health_check: Option<Vec<Template>>,
    pub(crate) replicas: u32,
    pub(crate) restart: Option<Restart>,
    pub(crate) profiles: Vec<String>,
    /// The host names of this service, other than its name.
    pub(crate) aliases: Vec<String>,
    pub(crate) hostname: Option<String>,
    pub(crate) has_host_network: bool,
    pub(crate) links: Vec<Link>,
    pub(crate) extra_hosts: Vec<String>,
    pub(crate) ports: Vec<Port>,
    pub(crate) exposed_ports: Vec<u16>,
    pub(crate) mounts: Vec<Mount>,
    /// The mounts that are files or folders of the host.
    pub(crate) binds: Vec<Mapping>,
    /// The mounts that are named volumes.
    pub(crate) volumes: Vec<Volume>,
    pub(crate) volumes_from: Vec<VolumesFrom>,
    /// All keys that the service has, with `deploy.resources` and the like.
    pub(crate) keys: IndexMap<String, Place>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Build {
    /// `None` if the context is a URL.
    pub(crate) context: Option<PathBuf>,
    pub(crate) dockerfile: PathBuf,
    pub(crate) inline: Option<String>,
    pub(crate) target: Option<String>,
    pub(crate) args: IndexMap<String, Template>,
}

#[derive(Clone, Debug)]
pub(crate) struct EnvFile {
    pub(crate) path: PathBuf,
    pub(crate) is_required: bool,
    /// With `format: raw`, quotes and `$` have no meaning.
    pub(crate) is_raw: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Dependency {
    pub(crate) service: String,
    pub(crate) is_required: bool,
    pub(crate) condition: Condition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    Started,
    Healthy,
    Completed,
}

#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) service: String,
    pub(crate) alias: String,
}

/// A TCP port that the service publishes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Port {
    pub(crate) inside: u16,
    pub(crate) published: Option<u16>,
}

#[derive(Clone, Debug)]
pub(crate) struct VolumesFrom {
    /// It begins with `container:` if the owner is outside the project.
    pub(crate) service: String,
    pub(crate) is_read_only: bool,
    pub(crate) place: Place,
}

impl Service {
    /// Reads the service `node` of the project `root`.
    pub(super) fn read(name: &str, node: &Node, root: &Node) -> Result<Self, InitError> {
        let mut service = Self {
            name: name.to_owned(),
            image: node.text_of("image")?,
            build: node.get("build").map(build).transpose()?,
            working_dir: node.text_of("working_dir")?.map(|path| join(Path::new("/"), path)),
            env_files: node.items_of("env_file").iter().map(env_file).collect::<Result<_, _>>()?,
            health_check: node.get("healthcheck").map(health_check).transpose()?.flatten(),
            replicas: replicas(node)?,
            restart: restart(node)?,
            profiles: node.texts_of("profiles")?,
            ports: node.items_of("ports").iter().filter_map(|it| port(it).transpose()).collect::<Result<_, _>>()?,
            entrypoint: node.get("entrypoint").map(Command::read).transpose()?,
            command: node.get("command").map(Command::read).transpose()?,
            user: node.text_of("user")?,
            hostname: node.text_of("hostname")?,
            has_host_network: node.text_of("network_mode")?.as_deref() == Some("host"),
            ..Self::default()
        };
        if service.image.is_none() && service.build.is_none() && node.get("provider").is_none() {
            return Err(node.error(ErrorKind::NoImage(name.to_owned())));
        }

        for (name, value) in node.entries_of("environment")? {
            service.environment.insert(name.clone(), (!value.is_null()).then(|| value.template()).transpose()?);
        }
        service.read_names(node)?;
        service.read_dependencies(node, root)?;
        service.read_mounts(node, root)?;
        for item in node.items_of("expose") {
            service.exposed_ports.extend(port(item)?.map(|port| port.inside));
        }

        for (prefix, entries) in [("", node.entries()?), ("deploy.", node.entries_of("deploy")?)] {
            for (key, value) in entries.into_iter().filter(|(_, value)| !value.is_null()) {
                service.keys.insert(format!("{prefix}{key}"), value.place());
            }
        }
        Ok(service)
    }

    /// Returns the container's side of `ports`, and the ports of `expose`.
    pub(crate) fn declared_ports(&self) -> Vec<u16> {
        self.ports.iter().map(|port| port.inside).chain(self.exposed_ports.iter().copied()).collect()
    }

    pub(crate) fn shares_volume_with(&self, other: &Self) -> bool {
        self.volumes.iter().any(|own| other.volumes.iter().any(|volume| volume.name == own.name))
    }

    /// Returns the contents of the config or secret at `path`, unless a file of the host has them.
    pub(crate) fn inline_file(&self, path: &Path) -> Option<&Template> {
        match &self.mounts.iter().find(|mount| mount.inside == path)?.source {
            Source::Text(text) => Some(text),
            _ => None,
        }
    }

    fn read_names(&mut self, node: &Node) -> Result<(), InitError> {
        self.aliases.extend(node.text_of("container_name")?);
        self.aliases.extend(self.hostname.clone());
        for (_, network) in node.entries_of("networks")? {
            self.aliases.extend(network.texts_of("aliases")?);
        }
        for (entry, _) in node.entries_of("extra_hosts")? {
            self.extra_hosts.extend(entry.split(':').next().map(str::to_owned));
        }
        Ok(())
    }

    fn read_dependencies(&mut self, node: &Node, root: &Node) -> Result<(), InitError> {
        let mut add = |origin: &Node, dependency: Dependency| {
            if root.at(&["services", &dependency.service]).is_some() {
                self.dependencies.push(dependency);
            } else if dependency.is_required {
                return Err(unknown_service(origin, &dependency.service, root));
            }
            Ok(())
        };
        for (name, options) in node.entries_of("depends_on")? {
            let condition = match options.text_of("condition")?.as_deref() {
                Some("service_completed_successfully") => Condition::Completed,
                Some("service_healthy") => Condition::Healthy,
                _ => Condition::Started,
            };
            let is_required = options.flag_of("required")?.unwrap_or(true);
            add(options, Dependency { service: name.clone(), is_required, condition })?;
        }
        for link in node.items_of("links") {
            let text = link.text()?;
            let (service, alias) = text.split_once(':').unwrap_or((&text, &text));
            add(link, Dependency { service: service.to_owned(), is_required: true, condition: Condition::Started })?;
            self.links.push(Link { service: service.to_owned(), alias: alias.to_owned() });
        }
        Ok(())
    }

    fn read_mounts(&mut self, node: &Node, root: &Node) -> Result<(), InitError> {
        self.mounts = mounts::read(node, root)?;
        for Mount { inside, source, .. } in self.mounts.clone() {
            match source {
                Source::Host(host) => self.binds.push(Mapping { inside, host }),
                Source::Volume(name) => self.volumes.push(Volume { inside, name }),
                Source::Anonymous | Source::Tmpfs | Source::Text(_) | Source::Engine => {}
            }
        }

        for item in node.items_of("volumes_from") {
            let text = item.text()?;
            let service = text.trim_end_matches(":ro").trim_end_matches(":rw").to_owned();
            self.volumes_from.push(VolumesFrom { service, is_read_only: text.ends_with(":ro"), place: item.place() });
        }
        Ok(())
    }
}

fn build(node: &Node) -> Result<Build, InitError> {
    let named = node.text_of("context")?.unwrap_or_default();
    let is_remote = named.contains("://") || named.starts_with("git@");
    let context = node.get("context").unwrap_or(node).resolve(&named);
    let mut args = IndexMap::new();
    for (name, value) in node.entries_of("args")? {
        if !value.is_null() {
            args.insert(name.clone(), value.template()?);
        } else if value.source.variables.get(name).is_some() {
            args.insert(name.clone(), reference(name));
        }
    }
    Ok(Build {
        dockerfile: join(&context, node.text_of("dockerfile")?.as_deref().unwrap_or("Dockerfile")),
        context: (!is_remote).then_some(context),
        inline: node.text_of("dockerfile_inline")?,
        target: node.text_of("target")?.filter(|target| !target.is_empty()),
        args,
    })
}

fn env_file(node: &Node) -> Result<EnvFile, InitError> {
    Ok(EnvFile {
        path: node.get("path").unwrap_or(node).path()?,
        is_required: node.flag_of("required")?.unwrap_or(true),
        is_raw: node.text_of("format")?.as_deref() == Some("raw"),
    })
}

fn health_check(node: &Node) -> Result<Option<Vec<Template>>, InitError> {
    if node.flag_of("disable")? == Some(true) {
        return Ok(Some(Vec::new()));
    }
    let Some(test) = node.get("test") else { return Ok(None) };
    let Value::List(items) = &test.value else { return Ok(Some(words::shell_command(&test.template()?))) };
    let Some((form, rest)) = items.split_first() else { return Ok(None) };
    Ok(Some(match (form.text()?.as_str(), rest.first()) {
        ("NONE", _) => Vec::new(),
        ("CMD", _) => rest.iter().map(Node::template).collect::<Result<_, _>>()?,
        // The shell ignores further items.
        ("CMD-SHELL", Some(script)) => words::shell_command(&script.template()?),
        _ => return Err(form.expected("`CMD`, `CMD-SHELL` or `NONE`")),
    }))
}

fn replicas(service: &Node) -> Result<u32, InitError> {
    let Some(node) = service.get("scale").or_else(|| service.at(&["deploy", "replicas"])) else { return Ok(1) };
    node.text()?.parse().map_err(|_| node.expected("a number of replicas"))
}

fn restart(service: &Node) -> Result<Option<Restart>, InitError> {
    // The policy under `deploy` wins.
    let Some(node) = service.at(&["deploy", "restart_policy", "condition"]).or_else(|| service.get("restart")) else {
        return Ok(None);
    };
    Ok(Some(match node.text()?.split(':').next().unwrap_or_default() {
        "" => return Ok(None),
        "no" | "none" | "false" | "never" => Restart::Never,
        "on-failure" => Restart::OnFailure,
        "always" | "any" | "unless-stopped" => Restart::Always,
        _ => return Err(node.expected("`no`, `always`, `on-failure` or `unless-stopped`")),
    }))
}

/// Returns the first port of a range, and `None` for UDP or for a port whose variable is not set.
fn port(node: &Node) -> Result<Option<Port>, InitError> {
    let text = match node.text_of("target")? {
        Some(target) => {
            let protocol = node.text_of("protocol")?.unwrap_or_default();
            format!("{}:{target}/{protocol}", node.text_of("published")?.unwrap_or_default())
        }
        None => node.text()?,
    };
    let (address, protocol) = text.split_once('/').unwrap_or((&text, ""));
    let mut numbers = address.rsplit(':').map(|range| range.split('-').next()?.parse().ok());
    let inside = numbers.next().flatten().filter(|_| matches!(protocol, "" | "tcp"));
    Ok(inside.map(|inside| Port { inside, published: numbers.next().flatten() }))
}
