//! Turns the services of a Compose project into the cluster, the ready-made services and the processes of a scenario.

mod broker;
mod container;
mod downloads;
mod dropped;
mod image;
mod isolation;
mod notes;
mod order;
mod paths;
mod process;
mod published;
mod scripts;
mod server;

use std::collections::{BTreeMap, BTreeSet};

use crate::compose::{
    draft::{CLUSTER, COUNT_MAX, Draft, NODES_MAX, Names, is_host_name, is_node},
    error::{ErrorKind, InitError},
    images::Images,
    project::service::Service,
    url::ServerKind,
};
use container::{Container, Role};
use ferret_scenario::text::problem::suggestion;
pub(crate) use isolation::isolate_files;
pub(crate) use notes::{note_outside_servers, note_unset_variables, note_watchers};

pub(crate) struct Profiles {
    pub(crate) names: Vec<String>,
    pub(crate) are_of_command_line: bool,
}

pub(crate) fn convert(
    services: Vec<Service>,
    profiles: &Profiles,
    images: &Images<'_>,
    draft: &mut Draft,
) -> Result<(), InitError> {
    check_profiles(&services, profiles, draft)?;
    let enabled = enabled(&services, profiles, draft);
    let mut containers =
        enabled.iter().map(|it| Container::new(it, &services, images, draft)).collect::<Result<Vec<_>, _>>()?;
    image::choose(&mut containers, images.usage);
    for container in containers.iter_mut().filter(|it| !matches!(it.role, Role::Missing(_))) {
        container.read_variables(draft)?;
    }

    let brokers: Vec<&Container> =
        containers.iter().filter(|it| it.role == Role::Server(ServerKind::RabbitMq)).collect();
    broker::convert(&brokers, images, draft);

    // The processes or nodes that stand for each service.
    let mut targets: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (index, broker) in brokers.iter().enumerate() {
        let node = format!("n{}", index % NODES_MAX + 1);
        targets.insert(&broker.service.name, vec![if brokers.len() == 1 { CLUSTER.to_owned() } else { node }]);
    }
    let mut names = Names::default();
    for container in &containers {
        let service = container.service;
        match container.role {
            Role::Server(ServerKind::RabbitMq) => continue,
            Role::Server(kind) => {
                let name = names.claim(&service.name, 1);
                let server = server::convert(container, &name, kind, draft);
                draft.servers.push(server);
                targets.insert(&service.name, vec![name]);
            }
            Role::Process | Role::Image => {
                let name = names.claim(&service.name, service.replicas.min(COUNT_MAX));
                let common = process::common(container, &containers, &name, draft);
                let mut process = if container.role == Role::Image {
                    image::note_origin(container, images, draft);
                    image::convert(container, &containers, common, draft)
                } else {
                    process::convert(container, common, draft)
                };
                downloads::note(container, draft);
                published::redirect(container, &containers, &mut process, draft);
                draft.processes.push(process);
                targets.insert(&service.name, vec![name]);
            }
            Role::Missing(_) => drop(targets.insert(&service.name, Vec::new())),
        }
    }

    published::keep_published_ports(&containers, &targets, draft);
    order::add_dependencies(&containers, &targets, draft)?;
    add_hosts(&enabled, &targets, &names, draft);
    image::note_absent(&containers, draft);
    notes::note_missing(&containers, images.usage, draft);
    notes::note_published_ports(&containers, draft);
    note_outside_servers(&names, draft);
    isolate_files(draft);
    note_watchers(draft);
    note_unset_variables(draft);
    Ok(())
}

fn check_profiles(services: &[Service], profiles: &Profiles, draft: &Draft) -> Result<(), InitError> {
    let known: BTreeSet<&str> = services.iter().flat_map(|service| &service.profiles).map(String::as_str).collect();
    let is_unknown = |name: &&String| profiles.are_of_command_line && *name != "*" && !known.contains(name.as_str());
    let Some(name) = profiles.names.iter().find(is_unknown) else { return Ok(()) };
    let suggestion = suggestion(name, &Vec::from_iter(known.iter().copied()));
    Err(InitError::new(&draft.sources[0], ErrorKind::UnknownProfile { name: name.clone(), suggestion }))
}

/// Returns the services that `docker compose up` would start.
fn enabled<'a>(services: &'a [Service], profiles: &Profiles, draft: &mut Draft) -> Vec<&'a Service> {
    let mut enabled = Vec::new();
    for service in services {
        let is_selected = profiles.names.iter().any(|name| name == "*" || service.profiles.contains(name));
        match service.profiles.first().filter(|_| !is_selected) {
            Some(profile) => {
                draft.note(
                    &service.name,
                    format!("Left out by a profile. `ferret init --profile {profile}` enables it."),
                );
            }
            None if service.replicas == 0 => draft.note(&service.name, "Left out, because there are 0 replicas."),
            None => enabled.push(service),
        }
    }
    enabled
}

fn add_hosts(services: &[&Service], targets: &BTreeMap<&str, Vec<String>>, names: &Names, draft: &mut Draft) {
    let mut add = |host: &str, service: &str| {
        let Some(own) = targets.get(service) else { return };
        let is_built_in = own.iter().any(|target| target.eq_ignore_ascii_case(host))
            || host == "rabbitmq" && own.iter().any(|target| target == CLUSTER);
        if is_built_in || host.is_empty() {
            return;
        }
        let is_name_of_node = host == "rabbitmq" && own.iter().any(|target| is_node(target));
        if names.is_taken(host) && !is_name_of_node || !is_host_name(host) {
            let text =
                format!("The host name `{host}` is taken or not valid in a scenario. Use another name in `env`.");
            return draft.note(service, text);
        }
        let all = draft.hosts.entry(host.to_lowercase()).or_default();
        let added: Vec<String> = own.iter().filter(|target| !all.contains(target)).cloned().collect();
        all.extend(added);
    };
    for service in services {
        [&service.name].into_iter().chain(&service.aliases).for_each(|host| add(host, &service.name));
        service.links.iter().for_each(|link| add(&link.alias, &link.service));
    }
    for service in services {
        for host in service.extra_hosts.iter().filter(|host| !names.is_taken(host) && is_host_name(host)) {
            draft.hosts.entry(host.to_lowercase()).or_default();
            let text = format!(
                "`{host}` of `extra_hosts` is outside the scenario, so it refuses connections. In [hosts], name a \
                 process or a service that stands in for it."
            );
            draft.note(&service.name, text);
        }
    }
}
