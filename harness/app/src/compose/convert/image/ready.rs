//! Decides when the process of an image is ready.

use super::catalog;
use crate::compose::{
    convert::{container::Container, server::attached_port},
    draft::{Draft, ImageReady, Process},
    variables::Variables,
    words::{Flat, find_word},
};

/// Sets the `ready` command of `process`, or returns the test that applies without one.
pub(super) fn choose(container: &Container<'_>, process: &mut Process, draft: &mut Draft) -> ImageReady {
    if process.is_job {
        return ImageReady::HealthCheck;
    }
    let own_check = container.service.health_check.as_ref();
    let has_check = match (own_check, container.local_image()) {
        (Some(check), _) => !check.is_empty(),
        (None, Some(local)) => local.has_health_check,
        (None, None) => !container.image.health_check.is_empty(),
    };

    // A database's entrypoint runs its init scripts on a temporary server, which only local clients reach. Ferret
    // probes so often that a check such as `pg_isready` would find that server. But a check of MongoDB often creates
    // the replica set, and so must run.
    let is_needed =
        own_check.into_iter().flatten().any(|word| Flat::new(word).text.to_lowercase().contains("initiate"));
    let prefers_port = container.server_kind.is_some() && !is_needed;
    if process.is_helper && (prefers_port || !has_check) {
        if let Some(port) = process.port {
            return ImageReady::Port(port);
        }
        let text = "Its port is not known, so its clients may start too early. Write `ready = { port = … }`.";
        draft.note(&container.service.name, text);
    }

    process.ready = own_check.cloned().unwrap_or_default();
    if own_check.is_some_and(Vec::is_empty) {
        ImageReady::Started
    } else if !has_check && container.local_image().is_some() {
        ImageReady::Unchecked
    } else {
        ImageReady::HealthCheck
    }
}

/// Returns the port of a well-known server, or `None` if it is in doubt. A wrong port would fail every run.
pub(super) fn server_port(container: &Container<'_>, variables: &Variables) -> Option<u16> {
    let configured = of_arguments(container, variables)
        .or_else(|| of_variables(container, variables))
        .or_else(|| of_files(container, variables));
    if let Some(address) = configured {
        return address.rsplit(':').next()?.parse().ok().filter(|port| *port > 0);
    }

    let usual = catalog::usual_port(container)?;
    if container.server_kind.is_some() {
        return Some(usual);
    }

    // The settings of other servers are not known, so look for signs of another port.
    let declared = container.service.declared_ports();
    if declared.contains(&usual) {
        return Some(usual);
    }
    let is_moved = container.env.iter().any(|(name, value)| {
        let is_address = ["_PORT", ".PORT", "_PORT_NUMBER", "LISTENERS", "_ADDR", "_ADDRESS"]
            .iter()
            .any(|ending| name.to_uppercase().ends_with(ending));
        is_address && find_word(&variables.expand(value), &usual.to_string()).is_empty()
    });
    let is_unexposed = container.local_image().is_some_and(|it| !it.ports.is_empty() && !it.ports.contains(&usual));
    if is_moved || is_unexposed { declared.first().copied() } else { Some(usual) }
}

fn of_arguments(container: &Container<'_>, variables: &Variables) -> Option<String> {
    let extra = container.extra_arguments(variables);
    let text = Vec::from_iter(container.words.iter().chain(&extra).map(|word| variables.expand(word))).join(" ");
    let words = words(&text);

    for pair in words.windows(2).rev() {
        let is_number = pair[1].parse::<u16>().is_ok();
        match pair[0] {
            "--port" | "--http-port" | "--address" | "-port" | "-cport" | "-serverPort" => {
                return Some(pair[1].to_owned());
            }
            // These have other meanings too, as in `mkdir -p`.
            "-p" | "-P" | "port" if is_number => return Some(pair[1].to_owned()),
            _ => {}
        }
    }

    words.iter().find_map(|word| match *word {
        // These roles change MongoDB's default.
        "--shardsvr" => Some("27018".to_owned()),
        "--configsvr" => Some("27019".to_owned()),
        _ => attached_port(word).map(|port| port.to_string()),
    })
}

fn of_variables(container: &Container<'_>, variables: &Variables) -> Option<String> {
    Some(variables.expand(&container.setting(&container.server_kind?.port_variables(), variables)?))
}

/// Finds a line such as `port = 5433` in the configuration files that the project gives to the server.
fn of_files(container: &Container<'_>, variables: &Variables) -> Option<String> {
    let mut paths = Vec::from_iter(container.service.mounts.iter().map(|mount| mount.inside.clone()));
    paths.extend(container.layout.copies.iter().map(|copy| copy.inside.clone()));
    paths.extend(paths.clone().iter().flat_map(|folder| container.layout.files_in(folder)).map(|file| file.inside));
    paths.retain(|path| path.extension().is_some_and(|it| ["conf", "cnf", "yml", "yaml"].iter().any(|end| it == *end)));
    paths.retain(|path| !path.ends_with("sentinel.conf"));

    for text in paths.iter().filter_map(|path| container.contents(path, variables)) {
        for line in text.lines().rev() {
            match words(line)[..] {
                ["port" | "port:", port, ..] if container.server_kind.is_some() => return Some(port.to_owned()),
                ["http.port:", port, ..] => return Some(port.to_owned()),
                _ => {}
            }
        }
    }
    None
}

fn words(text: &str) -> Vec<&str> {
    text.split(|next: char| next.is_whitespace() || "=\"';".contains(next)).filter(|word| !word.is_empty()).collect()
}
