//! Names the keys, variables and files of a service that its part of the scenario lacks.

use std::path::Path;

use ferret_scenario::text::problem::closest;

use super::container::{Container, Role};
use crate::compose::{
    draft::Draft,
    project::{mounts::Source, service::Service},
};

/// The keys that are carried over, or that do not change what a program does.
const SILENT_KEYS: &str = "annotations attach build command configs container_name depends_on deploy deploy.labels \
    deploy.mode deploy.placement deploy.replicas deploy.restart_policy deploy.rollback_config deploy.update_config \
    develop entrypoint env_file environment expose extends extra_hosts healthcheck hostname image init label_file labels \
    links logging networks platform ports profiles pull_policy restart scale secrets stdin_open tty volumes working_dir";
/// The keys that only the process of an image has.
const IMAGE_KEYS: [&str; 3] = ["user", "tmpfs", "volumes_from"];

/// Returns a text such as "`user` (compose.yaml:7)".
pub(super) fn key_with_line(service: &Service, key: &str, draft: &Draft) -> String {
    match service.keys.get(key) {
        Some(place) => format!("`{key}` ({})", draft.place(place)),
        None => format!("`{key}`"),
    }
}

pub(super) fn note_keys(container: &Container<'_>, draft: &mut Draft) {
    let service = container.service;
    let is_image = container.role == Role::Image;
    for key in service.keys.keys().map(String::as_str) {
        let is_silent = key.starts_with("x-") || SILENT_KEYS.split(' ').any(|silent| silent == key);
        if is_silent || is_image && IMAGE_KEYS.contains(&key) {
            continue;
        }
        let text = format!("{} is not carried over. {}", key_with_line(service, key, draft), remedy(key, is_image));
        draft.note(&service.name, text);
    }
    if matches!(container.role, Role::Server(_)) {
        return;
    }

    if service.hostname.as_ref().is_some_and(|name| *name != service.name) {
        let key = key_with_line(service, "hostname", draft);
        draft.note(&service.name, format!("{key} is only a name in [hosts]. A process's own host name is its `name`."));
    }
    if service.entrypoint.iter().chain(&service.command).any(|command| command.is_cut) {
        let text = "Compose ends `command` at its first `&&`, `;`, `|` or `>`, and so does the scenario. To run all of \
                    it, write [\"sh\", \"-c\", \"…\"].";
        draft.note(&service.name, text);
    }
}

/// Returns what to do in place of a key that is not carried over.
fn remedy(key: &str, is_image: bool) -> String {
    let text = match key {
        "read_only" => "The process can write its files.",
        "group_add" if is_image => "The process has the groups that the image gives to its user.",
        "privileged" | "cap_add" | "cap_drop" | "security_opt" if is_image => {
            "A run has no privileges on this machine."
        }
        "user" | "group_add" | "privileged" | "cap_add" | "cap_drop" | "security_opt" => {
            "Processes run as the user who runs Ferret."
        }
        "network_mode" if is_image => {
            "Its `localhost` is its own. Connect to and from it by the names of the processes."
        }
        "network_mode" | "dns" | "dns_search" | "domainname" | "external_links" => {
            "All processes share one network. Add the names that they need to [hosts]."
        }
        "stop_grace_period" => "Ferret uses its own time limit when it stops a process.",
        "stop_signal" if is_image => "Ferret stops the process with the signal of its image.",
        "stop_signal" => "Ferret stops a process with SIGTERM.",
        "tmpfs" | "volumes_from" => "Keep files below ${FERRET_DATA}.",
        "post_start" | "pre_stop" => "A command that must run first can be the process's `setup`.",
        "devices" | "gpus" | "use_api_socket" => "Ferret passes on no device or socket of this machine.",
        "ulimits" | "shm_size" | "pids_limit" | "deploy.resources" => "Ferret sets no such limits.",
        _ if key.starts_with("mem") || key.starts_with("cpu") => "Ferret sets no such limits.",
        _ => match closest(key, SILENT_KEYS.split(' ')) {
            Some(meant) => return format!("Did you mean `{meant}`?"),
            None => "A scenario has no such setting.",
        },
    };
    text.to_owned()
}

/// Returns the variables of a server that its conversion has not read.
pub(super) fn unread_variables(container: &Container<'_>) -> Vec<String> {
    const HARMLESS: [&str; 6] = ["PGDATA", "PGUSER", "ALLOW_EMPTY", "ERLANG_COOKIE", "ROOT_HOST", "RANDOM_ROOT"];
    let Some(kind) = container.server_kind else { return Vec::new() };

    // An environment file is often shared with the application.
    let prefixes = kind.variable_prefixes();
    let mut names = Vec::from_iter(container.file_values.keys().cloned());
    names.retain(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)) && !container.env.contains_key(name));
    names.extend(container.env.keys().cloned());

    names.retain(|name| !container.was_read(name) && !HARMLESS.iter().any(|part| name.contains(part)));
    names
}

/// Returns the mounted and copied files of a server, except those for which `is_carried` holds.
pub(super) fn unread_files(
    container: &Container<'_>,
    is_carried: impl Fn(&Path) -> bool,
    draft: &Draft,
) -> Vec<String> {
    let mut files = Vec::new();
    for mount in &container.service.mounts {
        let is_lost = match &mount.source {
            // Docker would create an empty folder for a missing path.
            Source::Host(path) => path.exists() && !is_carried(&mount.inside),
            Source::Text(_) | Source::Engine => true,
            Source::Volume(_) | Source::Anonymous | Source::Tmpfs => false,
        };
        if is_lost && !container.was_read(&mount.inside.to_string_lossy()) {
            files.push(format!("{} ({})", mount.inside.display(), draft.place(&mount.place)));
        }
    }

    let copies = container.layout.copies.iter().filter(|copy| !is_carried(&copy.inside));
    files.extend(copies.map(|copy| draft.path(&copy.host)));
    files.dedup();
    files
}
