//! Replaces an address that reaches a service through its published port. A scenario publishes no ports.

use std::collections::BTreeMap;

use ferret_scenario::text::variables::Template;

use super::container::{Container, Role};
use crate::compose::{
    draft::{Draft, Process},
    words::{Edit, Flat, change_defaults, find_word},
};

/// The names under which any container reaches its host.
const GATEWAYS: [&str; 3] = ["host.docker.internal", "host.containers.internal", "172.17.0.1"];

struct Route<'a> {
    host: &'static str,
    published: u16,
    service: &'a str,
    inside: u16,
}

pub(super) fn redirect(container: &Container<'_>, all: &[Container<'_>], process: &mut Process, draft: &mut Draft) {
    let routes = routes(container, all);
    for (name, value) in &process.file_values {
        let value = Template::literal(value);
        if redirected(&value, &routes) != value {
            process.env.entry(name.clone()).or_insert(value);
        }
    }
    for template in process.templates_mut() {
        *template = redirected(template, &routes);
    }

    // The port may be in a reference, or in a variable of its own.
    let values = process.present_values(&draft.variables);
    for Route { host, published, service, inside } in routes {
        if !values.values().any(|value| value.contains(host)) {
            continue;
        }
        for (name, value) in &values {
            let is_other_port = published != inside && !find_word(value, &published.to_string()).is_empty();
            let is_port = is_other_port && (name.contains("PORT") || value.contains(host));
            if is_port || !find_word(value, &format!("{host}:{published}")).is_empty() {
                let text = format!("{name} has the published port {published}. Connect to {service}:{inside} instead.");
                draft.note(&container.service.name, text);
            }
        }
    }
}

/// Moves a ready-made server to its published port, if the application can know only that port.
///
/// A process with the host's network connects to the published port. If no variable has it, the code has, which Ferret
/// cannot change.
pub(super) fn keep_published_ports(all: &[Container<'_>], targets: &BTreeMap<&str, Vec<String>>, draft: &mut Draft) {
    let clients: Vec<_> = all.iter().filter(|it| matches!(it.role, Role::Process | Role::Image)).collect();
    if !clients.iter().any(|client| client.service.has_host_network) {
        return;
    }
    let share_localhost = clients.iter().all(|client| client.service.has_host_network && client.role == Role::Process);

    for container in all.iter().filter(|it| matches!(it.role, Role::Server(_)) && !it.service.has_host_network) {
        let service = container.service;
        let Some(name) = targets.get(service.name.as_str()).and_then(|names| names.first()) else { continue };
        let Some(index) = draft.servers.iter().position(|server| server.name == *name) else { continue };

        let inside = draft.servers[index].port.unwrap_or(draft.servers[index].kind.usual_port());
        let published = service.ports.iter().find(|port| port.inside == inside).and_then(|port| port.published);
        let Some(published) = published.filter(|port| *port != inside) else { continue };

        // `redirect` has replaced or named each address that it has found.
        let words = [published.to_string(), format!("{}:{inside}", service.name)];
        let is_named = draft.processes.iter().any(|process| {
            let values = process.present_values(&draft.variables).into_values();
            let mut texts = values.chain(process.command.iter().map(|word| Flat::new(word).text));
            texts.any(|text| words.iter().any(|word| !find_word(&text, word).is_empty()))
        });
        if is_named {
            continue;
        }

        if share_localhost {
            draft.servers[index].port = Some(published);
        } else {
            let text =
                format!("Ports are not published. Connect to {}:{inside}, not to port {published}.", service.name);
            draft.note(&service.name, text);
        }
    }
}

fn routes<'a>(container: &Container<'_>, all: &[Container<'a>]) -> Vec<Route<'a>> {
    let mut routes = Vec::new();
    for other in all {
        let service = other.service;
        let shares_localhost = container.role != Role::Image && other.role != Role::Image;
        for port in &service.ports {
            let Some(published) = port.published else { continue };
            let mut hosts = GATEWAYS.to_vec();

            let works_unchanged = shares_localhost && published == port.inside;
            if container.service.has_host_network && !service.has_host_network && !works_unchanged {
                hosts.extend(["localhost", "127.0.0.1"]);
            }
            for host in hosts {
                routes.push(Route { host, published, service: &service.name, inside: port.inside });
            }
        }
    }
    routes
}

fn redirected(template: &Template, routes: &[Route<'_>]) -> Template {
    let flat = Flat::new(template);
    let mut edits = Vec::new();
    for route in routes.iter().filter(|route| flat.text.contains(route.host)) {
        for range in find_word(&flat.text, &format!("{}:{}", route.host, route.published)) {
            edits.push(Edit { range, replacement: Template::literal(&format!("{}:{}", route.service, route.inside)) });
        }
    }

    let mut result = flat.edited(edits);
    change_defaults(&mut result, |_, default| redirected(default, routes));
    result
}
