//! The notes about things that a scenario cannot express, each with what to do instead.

use std::collections::BTreeSet;

use ferret_text::internal::toml_writer;
use ferret_text::{internal::variables::Template, problem::closest};

use super::{
    container::{Container, Lack, Role, image_name},
    paths::Paths,
};
use crate::{
    dockerfile::without_flags,
    draft::{Draft, Names, Process, valid_name},
    files::{base_name, join},
    url::{self, ServerKind, is_loopback},
    words::{Flat, find_word},
};

/// The keys that are carried over, or that do not change what a program does.
const SILENT_KEYS: &str = "annotations attach build command configs container_name depends_on deploy deploy.labels \
    deploy.mode deploy.placement deploy.replicas deploy.restart_policy deploy.rollback_config deploy.update_config \
    develop entrypoint env_file environment expose extends extra_hosts healthcheck hostname image init label_file labels \
    links logging networks platform ports profiles pull_policy restart scale secrets stdin_open tty volumes working_dir";

/// The first words of the steps of a build that need no counterpart on the host.
const HOUSEKEEPING: &str = "mkdir chown chmod chgrp rm useradd userdel groupadd adduser addgroup usermod groupmod set echo ls \
    true ln touch cd export cat printf sed mv cp find if then else fi for do done [ test";

/// Names each key that looks like a misspelling of one that is carried over.
pub(super) fn note_misspelt_keys(container: &Container<'_>, draft: &mut Draft) {
    let known: Vec<&str> = SILENT_KEYS.split(' ').collect();
    let is_unknown = |key: &&String| !known.contains(&key.as_str()) && !key.starts_with("x-");
    for key in container.service.keys.iter().filter(is_unknown) {
        if let Some(meant) = closest(key, known.iter().copied()) {
            draft.note(&container.service.name, format!("`{key}` is ignored. Did you mean `{meant}`?"));
        }
    }
}

/// Returns what to do in place of a key that is not carried over.
fn remedy(key: &str) -> &'static str {
    match key {
        "user" | "group_add" | "privileged" | "cap_add" | "cap_drop" | "security_opt" | "read_only" => {
            "Processes run as the user who runs Ferret."
        }
        "network_mode" | "dns" | "dns_search" | "domainname" | "external_links" => {
            "All processes share one network. Add the names that they need to [hosts]."
        }
        "stop_signal" | "stop_grace_period" => "Ferret stops a process with SIGTERM.",
        "tmpfs" | "volumes_from" => "Keep files below ${FERRET_DATA}.",
        "post_start" | "pre_stop" => "A command that must run first can be the process's `setup`.",
        _ if key.starts_with("mem") || key.starts_with("cpu") || key == "deploy.resources" => {
            "Processes run without limits."
        }
        _ => "Processes run on the host, without a container.",
    }
}

pub(super) fn note_process(container: &Container<'_>, paths: &Paths<'_>, draft: &mut Draft) {
    let service = container.service;
    let name = &service.name;
    note_build(container, draft);
    if service.is_command_cut {
        let text = "Compose ends `command` at its first `&&`, `;`, `|` or `>`, and so does the scenario. To run all of \
                    it, write [\"sh\", \"-c\", \"…\"].";
        draft.note(name, text);
    }
    let is_silent = |key: &str| key.starts_with("x-") || SILENT_KEYS.split(' ').any(|silent| silent == key);
    for key in service.keys.iter().filter(|key| !is_silent(key)) {
        draft.note(name, format!("`{key}` is not carried over. {}", remedy(key)));
    }
    let is_passed = |inside: &std::path::Path| {
        let values = container.env.values().chain(&container.words).map(|value| Flat::new(value).text);
        values.chain(container.file_values.values().cloned()).any(|text| text.contains(&*inside.to_string_lossy()))
    };
    for mount in &service.mounts {
        let in_place = mount.inside.strip_prefix(&container.workdir).map(|below| join(&paths.folder, below));
        let is_in_place = in_place.is_ok_and(|path| path == mount.host) || container.workdir.starts_with(&mount.inside);
        let is_of_system = ["/etc/localtime", "/etc/timezone"].iter().any(|path| mount.inside.as_os_str() == *path);
        if !(is_in_place || is_of_system || is_passed(&mount.inside) && mount.host.exists()) {
            let text = format!(
                "Nothing is mounted at {}. If the program uses that path, pass it {} instead.",
                mount.inside.display(),
                draft.path(&mount.host)
            );
            draft.note(name, text);
        }
    }
    for secret in service.secrets.iter().filter(|it| !service.mounts.iter().any(|mount| mount.inside == it.inside)) {
        draft.note(name, format!("There is no file {}. Pass its contents in `env`.", secret.inside.display()));
    }
    let volumes = service.volumes.iter().filter(|volume| !paths.data_folders.contains(&valid_name(&volume.name)));
    for volume in volumes.filter(|volume| !volume.inside.ends_with("node_modules")) {
        let text = format!(
            "There is no volume at {}. If the program keeps state there, pass it a path below ${{FERRET_DATA}}.",
            volume.inside.display()
        );
        draft.note(name, text);
    }
}

/// Lists the steps of the Dockerfile that the user has to repeat on the host.
fn note_build(container: &Container<'_>, draft: &mut Draft) {
    const STEPS_MAX: usize = 8;
    const STEP_CHARACTERS_MAX: usize = 100;
    let mut steps: Vec<String> = Vec::new();
    for step in container
        .image
        .runs
        .iter()
        .flat_map(|script| without_flags(script).split("&&"))
        .flat_map(|it| it.split([';', '\n']))
    {
        let words: Vec<&str> = step.split_whitespace().collect();
        let is_housekeeping = match words[..] {
            ["apt-get" | "apt" | "apk" | "yum" | "dnf", ..] => !words.contains(&"install") && !words.contains(&"add"),
            [.., "--upgrade" | "-U", "pip"] | [] => true,
            [first, ..] => {
                first.starts_with(['<', '#']) || HOUSEKEEPING.split(' ').any(|known| known == base_name(first))
            }
        };
        // A secret is masked before the step is shortened, which could make it unrecognizable.
        let step = crate::secrets::masked(&words.join(" "));
        let cut = step.char_indices().nth(STEP_CHARACTERS_MAX).map(|(end, _)| format!("{} …", &step[..end]));
        let step = cut.unwrap_or(step);
        if !is_housekeeping && steps.len() <= STEPS_MAX && !steps.contains(&step) {
            steps.push(if steps.len() < STEPS_MAX { step } else { "…".to_owned() });
        }
    }
    let base = &container.image.base;
    let text = match steps.is_empty() {
        false => {
            format!("The image is based on {base}. Repeat these steps of its build on the host:\n{}", steps.join("\n"))
        }
        true if base.is_empty() => "There is no Dockerfile here, so only the Compose file was read.".to_owned(),
        true => format!("The programs of {base} must be installed on the host."),
    };
    draft.note(&container.service.name, text);
}

/// Names the services that cannot run, and shows what can take their place.
pub(super) fn note_missing(containers: &[Container<'_>], draft: &mut Draft) {
    const MOCKS: [&str; 7] = ["mock", "stub", "prism", "httpbin", "mountebank", "smocker", "json-server"];
    const PROXIES: [&str; 5] = ["haproxy", "traefik", "envoy", "pgbouncer", "toxiproxy"];
    let urls = urls(draft);
    let mut first_without_stub = None;
    for container in containers {
        let Role::Missing(lack) = container.role else { continue };
        let service = container.service;
        let image = &container.image.base;
        let reason = match lack {
            Lack::Source => "The project has only an image of this, and Ferret runs no containers.".to_owned(),
            Lack::Dockerfile => "The Dockerfile is not in the project.".to_owned(),
            Lack::Folder => format!("The folder that is mounted at {} does not exist.", container.workdir.display()),
            Lack::Configuration => "The web server would read the configuration of the host.".to_owned(),
            Lack::Command => format!("The command is that of {image}, which Ferret does not know."),
        };
        if PROXIES.contains(&image_name(image)) {
            let text = "In place of a proxy, let its name in [hosts] stand for what is behind it, such as \"cluster\".";
            draft.note(&service.name, format!("Not started. {text}"));
            continue;
        }
        let is_called = |url: &&Address| url.host == service.name || service.aliases.contains(&url.host);
        let call = urls.iter().filter(|url| url.scheme == "http").find(is_called);
        let name = valid_name(&service.name);
        if call.is_none() && !MOCKS.iter().any(|mock| image_name(image).contains(mock)) {
            draft.note(&service.name, format!("Not started. {reason}"));
            first_without_stub.get_or_insert(name);
            continue;
        }
        let port = call.map_or(service.ports.first().map(|port| port.inside), |url| url.port).unwrap_or(80);
        let text = format!(
            "Not started. {reason} To answer its requests, remove its name from [hosts], and add to [services]:\n\
             {} = {{ kind = \"http\", port = {port}, routes = [{{ status = 200, json = \"{{}}\" }}] }}",
            toml_writer::key(&name)
        );
        draft.note(&service.name, text);
    }
    if let Some(name) = first_without_stub {
        let text = format!(
            "A service that is not started refuses connections. If the application needs one, install its program, \
             remove its name from [hosts], and add:\n[[processes]]\nname = \"{name}\"\n\
             command = [\"PROGRAM\", \"ARGUMENT\"]\nrole = \"helper\"  # for a server; leave it out for your own code"
        );
        draft.note("", text);
    }
}

/// Without processes, the application runs on the host, and so connects to the published ports.
pub(super) fn note_published_ports(containers: &[Container<'_>], draft: &mut Draft) {
    for container in containers.iter().filter(|_| draft.processes.is_empty()).collect::<Vec<_>>() {
        let Role::Server(kind) = container.role else { continue };
        let port = container.service.ports.iter().find(|port| port.inside == kind.usual_port());
        if let Some(published) = port.and_then(|port| port.published).filter(|port| *port != kind.usual_port()) {
            let text = format!("Ports are not published. Connect to port {}, not {published}.", kind.usual_port());
            draft.note(&container.service.name, text);
        }
    }
}

/// A URL in the command or the variables of a process.
struct Address {
    process: String,
    scheme: String,
    host: String,
    port: Option<u16>,
}

/// Returns the present values of a process's variables and words.
fn texts(process: &Process, draft: &Draft) -> Vec<String> {
    let templates = process.env.values().chain(&process.command).chain(&process.ready);
    let of_files = process.file_values.iter().filter(|(name, _)| !process.env.contains_key(*name));
    templates.map(|it| draft.variables.expand(it)).chain(of_files.map(|(_, value)| value.clone())).collect()
}

fn urls(draft: &Draft) -> Vec<Address> {
    let mut addresses = Vec::new();
    for process in &draft.processes {
        for text in texts(process, draft) {
            addresses.extend(url::find_all(&text).into_iter().map(|url| Address {
                process: process.name.clone(),
                scheme: text[url.scheme].to_owned(),
                host: text[url.host].to_owned(),
                port: url.port.and_then(|port| text[port].parse().ok()),
            }));
        }
    }
    addresses
}

/// Warns of brokers and databases that a run would really connect to, and of RabbitMQ's management port.
pub(crate) fn note_outside_servers(names: &Names, draft: &mut Draft) {
    for Address { process, scheme, host, .. } in urls(draft) {
        let is_inside = is_loopback(&host) || names.is_taken(&host) || draft.hosts.contains_key(&host.to_lowercase());
        if !is_inside && ServerKind::of_scheme(&scheme).is_some() {
            let text = format!(
                "A URL of the form {scheme}:// names a server outside the project, and a run may change its data. Use \
                 the name of the cluster or of a service in `env`."
            );
            draft.note(&process, text);
        } else if !is_inside && scheme.starts_with("http") {
            let text = "An HTTP URL names a server outside the project, which a run would really call. To stub it, add a \
                        service with `kind = \"http\"`, and give the process its http:// URL. Stubs have no TLS.";
            draft.note(&process, text);
        }
    }
    let uses_management = |it: &&Process| texts(it, draft).iter().any(|text| !find_word(text, "15672").is_empty());
    for name in draft.processes.iter().filter(uses_management).map(|it| it.name.clone()).collect::<Vec<_>>() {
        let text = "The management port 15672 needs `--broker rabbitmq` and the plugin `rabbitmq_management`. Without \
                    them, wait for port 5672, and create queues and users with `definitions` in [cluster].";
        draft.note(&name, text);
    }
}

pub(crate) fn note_watchers(draft: &mut Draft) {
    const WATCHERS: [&str; 7] = ["--reload", "--watch", "nodemon", "watchmedo", "watchfiles", "air", "runserver"];
    for process in draft.processes.clone() {
        let words: Vec<String> = process.command.iter().map(|word| Flat::new(word).text).collect();
        let has = |needle: &str| words.iter().any(|word| !find_word(word, needle).is_empty());
        if let Some(watcher) = WATCHERS.iter().find(|watcher| has(watcher)).filter(|_| !has("--noreload")) {
            let remedy = if *watcher == "runserver" { "Add --noreload" } else { "Start the program without it" };
            draft.note(&process.name, format!("`{watcher}` watches files, which makes runs slow. {remedy}."));
        }
    }
}

pub(crate) fn note_unset_variables(draft: &mut Draft) {
    let of_processes = draft.processes.iter().flat_map(|it| it.env.values().chain(&it.command).chain(&it.ready));
    let of_servers = draft.servers.iter().flat_map(|it| it.password.iter().chain(&it.root_password).chain(&it.args));
    let templates: Vec<&Template> =
        of_processes.chain(of_servers).chain(&draft.cluster.user).chain(&draft.cluster.password).collect();
    let mut unset: BTreeSet<String> = templates.iter().flat_map(|it| draft.variables.unset_in(it)).collect();
    unset.retain(|name| !name.starts_with("FERRET_"));
    if !unset.is_empty() {
        let names = Vec::from_iter(unset).join(", ");
        draft.note("", format!("Not set: {names}. Export each, or put it into a file that `variables` names."));
    }
}
