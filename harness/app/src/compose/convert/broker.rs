//! Turns the RabbitMQ services into the cluster.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use ferret_scenario::text::variables::Template;

use super::{container::Container, dropped};
use crate::compose::{
    draft::{Cluster, Draft, NODES_MAX},
    files::{entries, parent},
    images::{Images, UseImages},
    layout::Mapping,
    words::{Flat, script_index},
};

/// The folders of the official image and of Bitnami's.
const CONFIGURATION_FOLDERS: [&str; 4] =
    ["/etc/rabbitmq", "/etc/rabbitmq/conf.d", "/bitnami/rabbitmq/conf", "/opt/bitnami/rabbitmq/etc/rabbitmq"];
const DEFINITIONS_KEYS: [&str; 3] = ["load_definitions", "management.load_definitions", "definitions.local.path"];

type Settings = BTreeMap<String, String>;

pub(super) fn convert(brokers: &[&Container<'_>], images: &Images<'_>, draft: &mut Draft) {
    let mut cluster = Cluster::default();
    for broker in brokers {
        let own = read(broker, draft);
        let has_other_login = own.user.is_some() && cluster.user.is_some() && own.user != cluster.user;
        let has_other_vhost = own.vhost.is_some() && cluster.vhost.is_some() && own.vhost != cluster.vhost;
        if has_other_login || has_other_vhost {
            let text =
                "[cluster] has the user and virtual host of the first broker. Put others into its `definitions`.";
            draft.note(&broker.service.name, text);
        }

        let image = image(broker, images, draft);
        if image.is_some() && cluster.image.is_some() && image != cluster.image {
            let key = dropped::key_with_line(broker.service, "image", draft);
            draft.note(&broker.service.name, format!("{key} is not used. All nodes have the first broker's image."));
        }

        cluster = Cluster {
            nodes: cluster.nodes + broker.service.replicas as usize,
            image: cluster.image.or(image),
            user: cluster.user.or(own.user),
            password: cluster.password.or(own.password),
            vhost: cluster.vhost.or(own.vhost),
            definitions: cluster.definitions.or(own.definitions),
            conf_file: cluster.conf_file.or(own.conf_file),
            plugins_file: cluster.plugins_file.or(own.plugins_file),
            has_management: cluster.has_management || own.has_management,
        };
    }
    if brokers.len() > 1 {
        let text =
            "These brokers become the nodes of one cluster. If they are independent, use a virtual host for each.";
        brokers.iter().for_each(|broker| draft.note(&broker.service.name, text));
    }
    if brokers.is_empty() {
        draft
            .note("", "No service runs RabbitMQ. The cluster is at rabbitmq:5672, with the user and password `guest`.");
    }
    if cluster.nodes > NODES_MAX {
        draft.note("", format!("A cluster has at most {NODES_MAX} nodes, so some brokers share a node."));
    }
    draft.cluster = Cluster { nodes: cluster.nodes.min(NODES_MAX), ..cluster };
}

/// Returns the broker's image. One that has yet to be built is taken only on request.
fn image(broker: &Container<'_>, images: &Images<'_>, draft: &mut Draft) -> Option<String> {
    let name = &broker.service.name;
    if let Some(image) = &broker.named_image {
        if image.local.is_some() || !broker.is_built {
            return Some(image.name.clone());
        }
        if images.usage == UseImages::Always {
            draft.note(name, format!("For `--broker rabbitmq`, build its image first:\n{}", images.build_command));
            return Some(image.name.clone());
        }
    }

    if broker.image.runs.iter().any(|script| script.contains("rabbitmq-plugins")) {
        let text = "The Dockerfile enables plugins. For `--broker rabbitmq`, list them as `plugins` in [cluster], or \
                    run `ferret init --images`.";
        draft.note(name, text);
    }
    None
}

fn read(broker: &Container<'_>, draft: &mut Draft) -> Cluster {
    let files = CONFIGURATION_FOLDERS.iter().flat_map(|folder| broker.layout.files_in(Path::new(folder)));
    let files: Vec<Mapping> = files.collect();
    let mut settings = settings(broker, conf_paths(broker, &files), draft);
    let mut take = |key: &str| settings.remove(key);
    let variables = &draft.variables;
    let of_file = |value: Option<String>| value.map(|value| Template::literal(&value));
    let user =
        broker.setting(&["RABBITMQ_DEFAULT_USER", "RABBITMQ_USERNAME"], variables).or(of_file(take("default_user")));
    let password =
        broker.setting(&["RABBITMQ_DEFAULT_PASS", "RABBITMQ_PASSWORD"], variables).or(of_file(take("default_pass")));
    let is_bitnami = broker.image.base.contains("bitnami");
    let default = |of_bitnami| Template::literal(if is_bitnami { of_bitnami } else { "guest" });
    let user = user.unwrap_or_else(|| default("user"));
    let password = password.unwrap_or_else(|| default("bitnami"));
    let is_guest = user.as_literal() == Some("guest") && password.as_literal() == Some("guest");

    let vhost = broker.setting_text(&["RABBITMQ_DEFAULT_VHOST", "RABBITMQ_VHOST"], draft).or(take("default_vhost"));
    let named: Vec<PathBuf> = DEFINITIONS_KEYS.iter().filter_map(|key| take(key)).map(PathBuf::from).collect();
    let definitions = definitions(broker, named, &files, draft);
    let port = broker.setting_text(&["RABBITMQ_NODE_PORT", "RABBITMQ_NODE_PORT_NUMBER"], draft);
    if let Some(port) = port.or(take("listeners.tcp.default")).filter(|port| !port.ends_with("5672") || port.len() == 5)
    {
        let text = format!("The cluster listens on port 5672, not {port}. Change the port in the processes' `env`.");
        draft.note(&broker.service.name, text);
    }

    let conf_files = files.iter().filter(|file| has_extension(&file.inside, "conf"));
    let conf_files = conf_files.filter(|file| !file.inside.ends_with("rabbitmq-env.conf"));
    let conf_file = conf_files.max_by_key(|file| file.inside.ends_with("rabbitmq.conf"));
    let plugins_file = files.iter().find(|file| file.inside.ends_with("enabled_plugins"));
    if let Some(file) = conf_file {
        let carried = self::settings(broker, vec![file.inside.clone()], draft);
        settings.retain(|key, value| carried.get(key) != Some(value));
    }
    if conf_file.or(plugins_file).is_some() {
        let text = "Its settings and plugins apply only with `--broker rabbitmq`. `ferret check --broker rabbitmq` \
                    names those that are left out.";
        draft.note(&broker.service.name, text);
    }
    note_other_settings(broker, &settings, &files, definitions.as_deref(), draft);

    Cluster {
        nodes: 1,
        image: None,
        user: (!is_guest).then_some(user),
        password: (!is_guest).then_some(password),
        vhost: vhost.filter(|vhost| vhost != "/"),
        definitions,
        conf_file: conf_file.map(|file| file.host.clone()),
        plugins_file: plugins_file.map(|file| file.host.clone()),
        has_management: is_bitnami || broker.image.base.contains("management"),
    }
}

/// Returns the paths of the files in the format of rabbitmq.conf, with those of inline configs.
fn conf_paths(broker: &Container<'_>, files: &[Mapping]) -> Vec<PathBuf> {
    let mut paths = Vec::from_iter(files.iter().map(|file| file.inside.clone()));
    for mount in &broker.service.mounts {
        if broker.service.inline_file(&mount.inside).is_some() && is_configuration_folder(parent(&mount.inside)) {
            paths.push(mount.inside.clone());
        }
    }
    paths.retain(|path| has_extension(path, "conf"));
    paths
}

fn is_configuration_folder(path: &Path) -> bool {
    CONFIGURATION_FOLDERS.iter().any(|folder| path == Path::new(folder))
}

fn settings(broker: &Container<'_>, paths: Vec<PathBuf>, draft: &Draft) -> Settings {
    let mut settings = Settings::new();
    for path in paths {
        let text = broker.contents(&path, &draft.variables).unwrap_or_default();
        broker.mark_as_read(&path.to_string_lossy());
        for (key, value) in text.lines().filter_map(|line| line.split('#').next()?.split_once('=')) {
            settings.insert(key.trim().to_owned(), value.trim().trim_matches(['\'', '"']).to_owned());
        }
    }
    settings
}

/// Returns the file that the configuration names. Other ways to name one, such as Erlang terms, are not parsed. For
/// them, a JSON file among the configuration files or the mounts is taken.
fn definitions(broker: &Container<'_>, named: Vec<PathBuf>, files: &[Mapping], draft: &mut Draft) -> Option<PathBuf> {
    let is_json = |mapping: &&Mapping| has_extension(&mapping.inside, "json");
    let guessed = files.iter().chain(&broker.layout.mounts).chain(&broker.layout.copies).filter(is_json);
    let inside = named.into_iter().chain(guessed.map(|mapping| mapping.inside.clone())).next()?;
    let host = broker.layout.host_path(&inside).unwrap_or_default();
    let mut found = if host.is_dir() { entries(&host) } else { vec![host] };
    found.retain(|file| file.is_file());
    if found.len() != 1 {
        let text =
            format!("{} is not one file of the project. Name one as `definitions` in [cluster].", inside.display());
        draft.note(&broker.service.name, text);
        return None;
    }
    found.pop()
}

fn note_other_settings(
    broker: &Container<'_>,
    settings: &Settings,
    files: &[Mapping],
    definitions: Option<&Path>,
    draft: &mut Draft,
) {
    const HARMLESS: [&str; 6] = ["loopback_users", "log.", "management.", "cluster_", "definitions.", "prometheus."];
    let name = &broker.service.name;
    let keys = settings.keys().filter(|key| !HARMLESS.iter().any(|prefix| key.starts_with(prefix)));
    let erlang_files = files.iter().filter(|file| has_extension(&file.inside, "config")).map(|it| draft.path(&it.host));
    let mut others: Vec<String> = keys.cloned().chain(erlang_files).collect();
    others.extend(dropped::unread_variables(broker));

    let is_covered = |path: &Path| {
        let host = broker.layout.host_path(path);
        let has_definitions = host.zip(definitions).is_some_and(|(host, file)| file.starts_with(host));
        let is_known =
            path.ends_with("enabled_plugins") || has_extension(path, "config") || has_extension(path, "conf");
        has_definitions || is_configuration_folder(path) || is_known && is_configuration_folder(parent(path))
    };
    others.extend(dropped::unread_files(broker, is_covered, draft));
    if !others.is_empty() {
        let text = format!(
            "Not carried over: {}. [cluster] has `consumer-timeout`, and `rabbitmq-conf` for `--broker rabbitmq`.",
            others.join(", ")
        );
        draft.note(name, text);
    }
    let program = broker.words.get(script_index(&broker.words).unwrap_or(0)).map(|word| Flat::new(word).text);
    if program.is_some_and(|program| program != "rabbitmq-server") {
        let text = "The broker's own command does not run. If it creates users or queues, export them with `rabbitmqctl \
                    export_definitions`, and name the file as `definitions` in [cluster].";
        draft.note(name, text);
    }
    dropped::note_keys(broker, draft);
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|own| own == extension)
}
