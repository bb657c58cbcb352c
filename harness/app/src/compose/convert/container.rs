//! A service together with its image: the command, variables and files that its container would have.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use ferret_scenario::{catalog::Store, text::variables::Template};

use crate::compose::{
    dockerfile::{self, Image},
    draft::{Draft, Env},
    error::InitError,
    files::{base_name, join, read_text},
    images::{Images, LocalImage, NamedImage},
    layout::Layout,
    project::service::{Build, Service},
    url::ServerKind,
    variables::{Values, Variables},
    words::{Flat, reference, script_index, split},
};

pub(super) struct Container<'a> {
    pub(super) service: &'a Service,
    pub(super) role: Role,
    /// The server that the service runs, whatever its role.
    pub(super) server_kind: Option<ServerKind>,
    pub(super) named_image: Option<NamedImage>,
    /// Whether the project builds the image.
    pub(super) is_built: bool,
    /// Without a Dockerfile, only its `base` is known.
    pub(super) image: Image,
    pub(super) context: Option<PathBuf>,
    pub(super) layout: Layout,
    pub(super) workdir: PathBuf,
    /// The entrypoint and the command.
    pub(super) words: Vec<Template>,
    /// The variables of the Compose file. On the host, also those of the image that no environment file overrides.
    pub(super) env: Env,
    /// The environment files that the scenario can name.
    pub(super) env_files: Vec<PathBuf>,
    pub(super) file_values: Values,
    /// The variables and paths that the conversion of a server has read. A note names the others.
    read_names: RefCell<BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Server(ServerKind),
    /// A process with the programs of the host.
    Process,
    /// A process with `image`.
    Image,
    /// The service is not started.
    Missing(Lack),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lack {
    Source,
    Dockerfile,
    /// The command is that of the base image.
    Command,
    /// The folder that is mounted as the working directory does not exist.
    Folder,
    /// The command starts a web server, which would read the host's configuration.
    Configuration,
    /// The name of the image is missing or not valid.
    ImageName,
    /// The service is a tool that takes no part in the application's work.
    Purpose,
}

impl<'a> Container<'a> {
    /// Returns a container with the role that it has without images. Its variables are not read yet.
    pub(super) fn new(
        service: &'a Service,
        all: &'a [Service],
        images: &Images<'_>,
        draft: &Draft,
    ) -> Result<Self, InitError> {
        // One service often builds the image that others run.
        let builder =
            all.iter().find(|other| other.build.is_some() && other.image.is_some() && other.image == service.image);
        let build = service.build.as_ref().or_else(|| builder?.build.as_ref());
        let context = build.and_then(|build| build.context.clone());
        let is_readable = |build: &&Build| build.inline.is_some() || build.dockerfile.exists();
        let built = build.filter(is_readable).zip(context.as_deref());
        let image = match built {
            Some((build, context)) => dockerfile::read(build, context, &draft.variables)?,
            None => Image::named(service.image.as_deref().unwrap_or_default()),
        };
        let mut container = Self {
            service,
            role: Role::Process,
            server_kind: None,
            named_image: images.of(service, all),
            is_built: build.is_some(),
            read_names: RefCell::default(),
            layout: Layout { copies: image.layout.copies.clone(), mounts: service.binds.clone() },
            workdir: service.working_dir.clone().or(image.workdir.clone()).unwrap_or_else(|| "/".into()),
            words: words(service, &image),
            env: Env::new(),
            env_files: Vec::new(),
            file_values: Values::new(),
            context: context.clone(),
            image,
        };
        let program = container.words.first().map(|word| draft.variables.expand(word)).unwrap_or_default();
        let has_command = !program.is_empty() && !program.starts_with('-');
        let lacks_folder = service.binds.iter().any(|it| it.inside == container.workdir && !it.host.exists());
        let has_source = context.as_ref().is_some_and(|context| context.is_dir()) || container.runs_mounted_files();

        if !container.runs_client() {
            container.server_kind = server_kind(&container.image.base).or_else(|| container.server_of_local_image());
        }
        container.role = match container.server_kind {
            Some(kind) => Role::Server(kind),
            None if WEB_SERVERS.contains(&base_name(&program)) && has_source => Role::Missing(Lack::Configuration),
            None if lacks_folder && built.is_none() => Role::Missing(Lack::Folder),
            None if has_command && has_source => Role::Process,
            None if build.is_some() && built.is_none() => Role::Missing(Lack::Dockerfile),
            None if built.is_some() => Role::Missing(Lack::Command),
            None => Role::Missing(Lack::Source),
        };
        Ok(container)
    }

    pub(super) fn local_image(&self) -> Option<&LocalImage> {
        self.named_image.as_ref()?.local.as_ref()
    }

    /// Recognizes a server under another name, such as `acme/db`, by the program that its image starts.
    fn server_of_local_image(&self) -> Option<ServerKind> {
        let local = self.local_image()?;
        let mut words = if self.service.entrypoint.is_some() { Vec::new() } else { local.entrypoint.clone() };
        words.extend(self.words.iter().map(|word| Flat::new(word).text));
        if self.words.first().is_none_or(|first| Flat::new(first).text.starts_with('-')) {
            words = [local.entrypoint.as_slice(), &local.command].concat();
        }

        // In `wait-for postgres`, the word is a host name. So it must be the image's own program too.
        let program = words.iter().find(|word| !word.contains("entrypoint"))?;
        if !local.entrypoint.contains(program) && !local.command.contains(program) {
            return None;
        }
        Some(match base_name(program) {
            "rabbitmq-server" => ServerKind::RabbitMq,
            // A scenario names MariaDB like MySQL, for which it stands in.
            "mariadbd" => ServerKind::Store(Store::Mysql),
            other => ServerKind::Store(Store::with(|store| store.server, other)?),
        })
    }

    pub(super) fn dependencies<'b>(&self, all: &'b [Container<'b>]) -> impl Iterator<Item = &'b Container<'b>> {
        all.iter().filter(|other| self.service.dependencies.iter().any(|it| it.service == other.service.name))
    }

    pub(super) fn command_text(&self) -> String {
        Vec::from_iter(self.words.iter().map(|word| Flat::new(word).text)).join(" ")
    }

    pub(super) fn health_check(&self) -> &[Template] {
        self.service.health_check.as_ref().unwrap_or(&self.image.health_check)
    }

    pub(super) fn has_toolchain(&self) -> bool {
        TOOLCHAINS.contains(&image_name(&self.image.base))
    }

    pub(super) fn is_proxy(&self) -> bool {
        PROXIES.contains(&image_name(&self.image.base))
    }

    pub(super) fn is_client_of_server_image(&self) -> bool {
        self.server_kind.is_none() && server_kind(&self.image.base).is_some()
    }

    /// Returns the folders that the Dockerfile puts into `PATH`.
    pub(super) fn path(&self) -> Vec<PathBuf> {
        let text = self.image.env.get("PATH").map(|path| Flat::new(path).text).unwrap_or_default();
        text.split(':').filter(|folder| !folder.is_empty()).map(|folder| join(&self.workdir, folder)).collect()
    }

    /// Returns the folders of the project that are in the image's `PATH`.
    pub(super) fn path_folders(&self) -> Vec<PathBuf> {
        self.path().iter().filter_map(|folder| self.layout.host_path(folder)).filter(|host| host.is_dir()).collect()
    }

    /// Returns the path in the image of a program that comes from the project, and that `PATH` leads to.
    pub(super) fn copied_program(&self, name: &str) -> Option<PathBuf> {
        if name.contains('/') {
            return None;
        }
        let folders = self.path().into_iter().chain(PROGRAM_FOLDERS.map(PathBuf::from));
        let mut paths = folders.map(|folder| folder.join(name));
        paths.find(|path| self.layout.is_target(path) || self.layout.host_path(path).is_some_and(|host| host.is_file()))
    }

    pub(super) fn read_variables(&mut self, draft: &mut Draft) -> Result<(), InitError> {
        let mut raw = Env::new();
        for file in &self.service.env_files {
            if !file.path.exists() {
                if file.is_required {
                    draft.note(&self.service.name, missing_file_note(&file.path, draft));
                    self.env_files.push(file.path.clone());
                }
            } else if file.is_raw {
                let text = read_text(&file.path)?;
                let lines = text
                    .split(['\n', '\r'])
                    .filter(|line| !line.starts_with('#'))
                    .filter_map(|line| line.split_once('='));
                raw.extend(lines.map(|(name, value)| (name.to_owned(), Template::literal(value))));
            } else {
                let before = self.file_values.clone();
                draft.variables.read_into(&mut self.file_values, &file.path)?;
                raw.retain(|name, _| self.file_values.get(name) == before.get(name));
                self.env_files.push(file.path.clone());
            }
        }

        if self.role != Role::Image {
            self.env = self.image.env.clone();
        }
        self.env.retain(|name, _| !self.file_values.contains_key(name) && !describes_image(name));
        self.env.extend(raw);
        for (name, value) in &self.service.environment {
            match value {
                Some(value) => drop(self.env.insert(name.clone(), value.clone())),
                None if draft.variables.get(name).is_some() => drop(self.env.insert(name.clone(), reference(name))),
                // A process on the host inherits the variable, if it is set when the scenario runs.
                None => drop(self.env.shift_remove(name)),
            }
        }
        Ok(())
    }

    /// Returns the first of the variables `names` that the container has. `NAME_FILE` may name a file with the value.
    pub(super) fn setting(&self, names: &[&str], variables: &Variables) -> Option<Template> {
        for name in names {
            self.mark_as_read(name);
        }

        let of_secret = |name: &&str| {
            let path = PathBuf::from(variables.expand(&self.variable(&format!("{name}_FILE"), variables)?));
            let inline = self.service.inline_file(&path).cloned();
            let value = inline.or_else(|| Some(Template::literal(self.read(&path)?.trim_end())))?;
            self.mark_as_read(&format!("{name}_FILE"));
            self.mark_as_read(&path.to_string_lossy());
            Some(value)
        };
        names.iter().find_map(|name| self.variable(name, variables)).or_else(|| names.iter().find_map(of_secret))
    }

    /// Like [`Self::setting`], with the present values of its variables.
    pub(super) fn setting_text(&self, names: &[&str], draft: &mut Draft) -> Option<String> {
        let template = self.setting(names, &draft.variables)?;
        for name in draft.variables.unset_in(&template) {
            let text =
                format!("{name} is not set, so the default applies in its place. Set it, and run `ferret init` again.");
            draft.note(&self.service.name, text);
        }
        Some(draft.variables.expand(&template)).filter(|text| !text.is_empty())
    }

    pub(super) fn mark_as_read(&self, name: &str) {
        self.read_names.borrow_mut().insert(name.to_owned());
    }

    pub(super) fn was_read(&self, name: &str) -> bool {
        self.read_names.borrow().contains(name)
    }

    /// Returns the options that a server's image takes from a variable.
    pub(super) fn extra_arguments(&self, variables: &Variables) -> Vec<Template> {
        let name = match image_name(&self.image.base) {
            "redis-stack" | "redis-stack-server" => "REDIS_ARGS".to_owned(),
            name if name == "valkey" || self.image.base.contains("bitnami") => name.to_uppercase() + "_EXTRA_FLAGS",
            _ => return Vec::new(),
        };
        let Some(options) = self.variable(&name, variables).and_then(|value| split(&value)) else { return Vec::new() };

        // A reference in first place may stand for several options.
        if options.is_cut || options.words.first().is_some_and(|first| !Flat::new(first).text.starts_with('-')) {
            return Vec::new();
        }
        self.mark_as_read(&name);
        options.words
    }

    /// Like [`Self::read`], also for a file whose contents are in the Compose file.
    pub(super) fn contents(&self, path: &Path, variables: &Variables) -> Option<String> {
        self.service.inline_file(path).map(|text| variables.expand(text)).or_else(|| self.read(path))
    }

    fn variable(&self, name: &str, variables: &Variables) -> Option<Template> {
        let of_file = || {
            let value = self.file_values.get(name)?;
            let is_of_project = variables.get(name).as_ref() == Some(value);
            Some(if is_of_project { reference(name) } else { Template::literal(value) })
        };
        self.env.get(name).cloned().or_else(of_file).filter(|value| value.as_literal() != Some(""))
    }

    /// Reads a file of the container from the host.
    pub(super) fn read(&self, path: &Path) -> Option<String> {
        read_text(&self.layout.host_path(path)?).ok()
    }

    /// Returns whether a mount provides the working directory or a program, as with a toolchain's image.
    fn runs_mounted_files(&self) -> bool {
        const CONFIGURATION: [&str; 9] = ["yml", "yaml", "json", "conf", "cfg", "toml", "ini", "xml", "properties"];
        let is_program = |host: PathBuf| {
            let is_configuration = host.extension().is_some_and(|it| CONFIGURATION.iter().any(|known| it == *known));
            host.is_file() && !is_configuration
        };
        let texts: Vec<String> = self.words.iter().map(|word| Flat::new(word).text).collect();
        let mut paths = texts.iter().flat_map(|text| text.split_whitespace()).map(|word| join(&self.workdir, word));
        let has_folder = self.service.binds.iter().any(|mount| mount.host.is_dir());
        self.service.working_dir.is_some() && self.layout.host_path(&self.workdir).is_some_and(|host| host.is_dir())
            || self.has_toolchain() && has_folder
            || paths.any(|path| self.layout.host_path(&path).is_some_and(is_program))
    }

    /// Returns whether a server's image is used only for its client, as by a service that creates tables.
    fn runs_client(&self) -> bool {
        const SERVERS: [&str; 7] =
            ["-server", "mongod ", "mysqld", "mariadbd", "entrypoint", "exec postgres", "/run.sh"];
        let of_stores = Store::ALL.iter().flat_map(|store| store.descriptor().clients.split_whitespace());
        let clients: Vec<_> = of_stores.chain(["rabbitmqctl", "rabbitmqadmin", "rabbitmq-diagnostics"]).collect();
        let Some(word) = self.words.get(script_index(&self.words).unwrap_or(0)) else { return false };
        let mut text = Flat::new(word).text;
        let scripts = self.words.iter().take(2).filter_map(Template::as_literal).filter(|it| it.ends_with(".sh"));
        text.extend(scripts.filter_map(|script| self.read(&join(&self.workdir, script))).map(|it| format!(" {it}")));
        let is_client =
            |word: &str| base_name(word) == "mongo" || clients.iter().any(|client| base_name(word).starts_with(client));
        text.split_whitespace().any(is_client) && !SERVERS.iter().any(|server| text.contains(server))
    }
}

const PROGRAM_FOLDERS: [&str; 3] = ["/usr/local/bin", "/usr/bin", "/bin"];
const PROXIES: [&str; 6] = ["haproxy", "traefik", "envoy", "pgbouncer", "toxiproxy", "nginx-proxy"];
const WEB_SERVERS: [&str; 4] = ["nginx", "httpd", "httpd-foreground", "apache2-foreground"];
const TOOLCHAINS: [&str; 10] =
    ["python", "node", "golang", "ruby", "php", "openjdk", "eclipse-temurin", "maven", "gradle", "rust"];

/// An entrypoint in the Compose file also discards the command of the image.
fn words(service: &Service, image: &Image) -> Vec<Template> {
    let command = service.command.as_ref().map(|command| command.words.as_slice());
    match &service.entrypoint {
        Some(entrypoint) => [&entrypoint.words, command.unwrap_or_default()].concat(),
        None if image.has_shell_entrypoint => image.entrypoint.clone(),
        None => [&image.entrypoint, command.filter(|words| !words.is_empty()).unwrap_or(&image.command)].concat(),
    }
}

/// Returns an image's name without its registry, owner and tag.
pub(super) fn image_name(image: &str) -> &str {
    base_name(image.split('@').next().unwrap_or(image)).split(':').next().unwrap_or_default()
}

fn server_kind(image: &str) -> Option<ServerKind> {
    const TOOLS: [&str; 14] = [
        "exporter",
        "admin",
        "commander",
        "insight",
        "backup",
        "client",
        "cli",
        "ui",
        "proxy",
        "sentinel",
        "operator",
        "consumer",
        "producer",
        "worker",
    ];
    let name = image_name(image);
    if name.split(['-', '_']).any(|part| TOOLS.contains(&part)) {
        return None;
    }
    Some(match name {
        "rabbitmq" | "rabbitmq-management" | "rabbitmq-server" | "rabbitmq-cluster" => ServerKind::RabbitMq,
        _ if name.starts_with("rabbitmq-delayed") => ServerKind::RabbitMq,
        _ => ServerKind::Store(Store::with(|store| store.images, name)?),
    })
}

/// Returns whether a variable of a Dockerfile is about the image's own toolchain or its build.
pub(super) fn describes_image(name: &str) -> bool {
    const NAMES: [&str; 8] =
        ["PATH", "HOME", "VIRTUAL_ENV", "JAVA_HOME", "GOPATH", "GOROOT", "LD_LIBRARY_PATH", "DEBIAN_FRONTEND"];
    const PREFIXES: [&str; 7] = ["PIP_", "POETRY_", "UV_", "NPM_CONFIG_", "PNPM_", "BUNDLE_", "GEM_"];
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

fn missing_file_note(path: &Path, draft: &Draft) -> String {
    let endings = [".example", ".sample", ".template", ".dist", "-example", "-sample", "_example"];
    let mut examples = endings.iter().map(|ending| PathBuf::from(format!("{}{ending}", path.display())));
    let how = match examples.find(|example| fs::exists(example).unwrap_or(false)) {
        Some(example) => format!("Copy {} to it", draft.path(&example)),
        None => "Create it".to_owned(),
    };
    format!("The `env_file` {} does not exist. {how}, and run `ferret init` again.", draft.path(path))
}
