//! The notes about things that a scenario cannot express, each with what to do instead.

use std::collections::BTreeSet;

use ferret_scenario::text::{toml_writer, variables::Template};
use indexmap::{IndexMap, IndexSet};

use super::{
    container::{Container, Lack, Role, describes_image, image_name},
    dropped,
    paths::Paths,
};
use crate::compose::{
    dockerfile::without_flags,
    draft::{Draft, Names, Process, valid_name},
    files::{base_name, join},
    images::UseImages,
    project::mounts::Source,
    url::{self, ServerKind, is_loopback},
    words::{Flat, find_word},
};

/// The first words of the steps of a build that need no counterpart on the host.
const HOUSEKEEPING: &str = "mkdir chown chmod chgrp rm useradd userdel groupadd adduser addgroup usermod groupmod set echo ls \
    true ln touch cd export cat printf sed mv cp find if then else fi for do done [ test";

pub(super) fn note_process(container: &Container<'_>, paths: &Paths<'_>, draft: &mut Draft) {
    let service = container.service;
    let name = &service.name;
    note_build(container, draft);
    note_instructions(container, draft);
    dropped::note_keys(container, draft);

    let is_passed = |inside: &std::path::Path| {
        let values = container.env.values().chain(&container.words).map(|value| Flat::new(value).text);
        values.chain(container.file_values.values().cloned()).any(|text| text.contains(&*inside.to_string_lossy()))
    };
    for mount in &service.binds {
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
    for file in service.mounts.iter().filter(|it| matches!(it.source, Source::Text(_) | Source::Engine)) {
        let place = draft.place(&file.place);
        draft.note(name, format!("There is no file {} ({place}). Pass its contents in `env`.", file.inside.display()));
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

/// Names the instructions and variables of the Dockerfile that do not apply on the host.
fn note_instructions(container: &Container<'_>, draft: &mut Draft) {
    let image = &container.image;
    let mut lost = Vec::from_iter(image.ignored.iter().map(|(word, place)| format!("{word} ({})", draft.place(place))));
    for name in image.env.keys().filter(|name| describes_image(name) && *name != "PATH") {
        if !container.env.contains_key(name) && !container.file_values.contains_key(name) {
            lost.push(name.clone());
        }
    }
    for folder in container.path() {
        if !container.layout.host_path(&folder).is_some_and(|host| host.is_dir()) {
            lost.push(format!("{} in PATH", folder.display()));
        }
    }

    if !lost.is_empty() {
        draft.note(&container.service.name, format!("Not carried over from the Dockerfile: {}.", lost.join(", ")));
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
        let step = crate::compose::secrets::masked(&words.join(" "));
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
pub(super) fn note_missing(containers: &[Container<'_>], usage: UseImages, draft: &mut Draft) {
    const MOCKS: [&str; 7] = ["mock", "stub", "prism", "httpbin", "mountebank", "smocker", "json-server"];
    let urls = urls(draft);
    let mut first_without_stub = None;
    for container in containers {
        let Role::Missing(lack) = container.role else { continue };
        let service = container.service;
        let image = &container.image.base;
        let reason = match lack {
            Lack::Purpose => {
                let text = "Not started, as a tool for administration or monitoring. If the application needs it, \
                            move its name from [hosts] to a process with `image`.";
                draft.note(&service.name, text);
                continue;
            }
            Lack::ImageName => {
                let key = dropped::key_with_line(service, "image", draft);
                format!("{key} names no image. Set its variables, and run `ferret init` again.")
            }
            Lack::Source => "The project has only an image of this, which `--host` excludes.".to_owned(),
            Lack::Dockerfile => "The Dockerfile is not in the project.".to_owned(),
            Lack::Folder => format!("The folder that is mounted at {} does not exist.", container.workdir.display()),
            Lack::Configuration => "The web server would read the configuration of the host.".to_owned(),
            Lack::Command => format!("The command is that of {image}, which Ferret does not know."),
        };
        if container.is_proxy() {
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
    if let Some(name) = first_without_stub
        && usage == UseImages::Never
    {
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
    if draft.has_application() {
        return;
    }
    for container in containers {
        let Some(kind) = container.server_kind else { continue };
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
    /// The variable, file or command that has the URL.
    setting: String,
    scheme: String,
    host: String,
    port: Option<u16>,
}

fn urls(draft: &Draft) -> Vec<Address> {
    let mut addresses = Vec::new();
    for process in &draft.processes {
        for (setting, text) in process.present_values(&draft.variables) {
            addresses.extend(url::find_all(&text).into_iter().map(|url| Address {
                process: process.name.clone(),
                setting: setting.clone(),
                scheme: text[url.scheme].to_owned(),
                host: text[url.host].to_owned(),
                port: url.port.and_then(|port| text[port].parse().ok()),
            }));
        }
    }
    addresses
}

/// Names the settings with a server outside the project, or with RabbitMQ's management port.
pub(crate) fn note_outside_servers(names: &Names, draft: &mut Draft) {
    let mut of_stores: IndexMap<String, IndexSet<String>> = IndexMap::new();
    let mut of_http = of_stores.clone();
    for Address { process, setting, scheme, host, .. } in urls(draft) {
        if is_loopback(&host) || names.is_taken(&host) || draft.hosts.contains_key(&host.to_lowercase()) {
            continue;
        }
        if ServerKind::of_scheme(&scheme).is_some() {
            of_stores.entry(process).or_default().insert(setting);
        } else if scheme.starts_with("http") {
            of_http.entry(process).or_default().insert(setting);
        }
    }

    let for_store = "Use the name of the cluster or of a service in `env`.";
    let for_http = "To stub it, add a service with `kind = \"http\"`, and use its http:// URL. Stubs have no TLS.";
    for (found, remedy) in [(of_stores, for_store), (of_http, for_http)] {
        for (process, settings) in found {
            let settings = Vec::from_iter(settings).join(", ");
            let text = format!("A URL in {settings} names a server outside the project, which a run cannot reach.");
            draft.note(&process, format!("{text} {remedy}"));
        }
    }

    for process in draft.processes.clone() {
        let values = process.present_values(&draft.variables);
        if let Some((setting, _)) = values.iter().find(|(_, text)| !find_word(text, "15672").is_empty()) {
            let text = format!(
                "The management port 15672 in {setting} needs `--broker rabbitmq` and the plugin \
                 `rabbitmq_management`. Without them, wait for port 5672, and create queues and users with \
                 `definitions` in [cluster]."
            );
            draft.note(&process.name, text);
        }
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
    let of_processes = draft.processes.iter().flat_map(Process::templates);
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
