//! Decides which services run from their images, and turns each into a process with `image`.
//!
//! Only the settings of the Compose file are written. The image's settings apply when the scenario runs.

mod catalog;
mod ready;
mod volumes;

use ferret_scenario::text::variables::Template;

use super::{
    container::{Container, Lack, Role},
    dropped,
    process::may_be_http,
};
use crate::compose::{
    draft::{Draft, ImageSettings, Process, Restart},
    images::{Images, NamedImage, UseImages},
    project::service::Service,
    url::ServerKind,
};

/// Changes the role of each container that runs from its image.
pub(super) fn choose(containers: &mut [Container<'_>], usage: UseImages) {
    for index in 0..containers.len() {
        containers[index].role = role(&containers[index], containers, usage);
    }

    // A mounted script needs the programs of a product's image, and the volumes of the product's other services.
    for index in 0..containers.len() {
        let own = &containers[index];
        let is_script = own.role == Role::Process && !own.is_built && !own.has_toolchain();
        let mut of_images = containers.iter().filter(|other| other.role == Role::Image);
        let is_of_product =
            of_images.any(|it| product(it) == product(own) || it.service.shares_volume_with(own.service));
        if is_script && is_of_product && own.named_image.is_some() {
            containers[index].role = Role::Image;
        }
    }
}

/// Returns the owner of a container's image, or the whole name if it has no owner.
fn product<'a>(container: &'a Container<'_>) -> &'a str {
    let image = &container.image.base;
    image.rsplit_once('/').map_or(image, |(owner, _)| owner)
}

fn role(container: &Container<'_>, all: &[Container<'_>], usage: UseImages) -> Role {
    let image = container.named_image.as_ref();
    match container.role {
        Role::Server(ServerKind::RabbitMq) => container.role,
        Role::Missing(_) if catalog::is_tool(container) => Role::Missing(Lack::Purpose),
        _ if usage == UseImages::Never => container.role,
        Role::Missing(_) if catalog::is_unusable_proxy(container, all) => container.role,
        Role::Missing(_) if image.is_none() => Role::Missing(Lack::ImageName),
        Role::Missing(_) => Role::Image,
        _ if image.is_some_and(|image| image.local.is_some() || usage == UseImages::Always) => Role::Image,
        _ => container.role,
    }
}

/// Completes `process`, which has the settings that do not depend on how the service runs.
pub(super) fn convert(
    container: &Container<'_>,
    all: &[Container<'_>],
    mut process: Process,
    draft: &mut Draft,
) -> Process {
    let service = container.service;
    let image = container.named_image.as_ref().expect("only a container with an image has this role");

    let mut entrypoint = service.entrypoint.as_ref().map(|it| it.without_shell.clone());
    if let Some(words) = &mut entrypoint
        && *words == [Template::default()]
    {
        words.clear();
    }
    let mut settings = ImageSettings {
        name: image.name.clone(),
        entrypoint_length: entrypoint.as_ref().map(Vec::len),
        has_sql: container.server_kind.is_some_and(ServerKind::has_sql),
        user: user(service, draft),
        folder: service.working_dir.clone(),
        ..ImageSettings::default()
    };
    process.command = entrypoint.unwrap_or_default();
    process.command.extend(service.command.iter().flat_map(|it| it.without_shell.clone()));
    process.env = container.env.clone();

    let mounted = volumes::convert(container, all, draft);
    settings.volumes = mounted.volumes;
    process.files = mounted.files;

    if !process.is_job && catalog::is_one_shot(container, all) {
        process.is_job = true;
        draft.note(&service.name, "Taken for a job that ends before the load. If it keeps running, remove its `role`.");
    }
    if !process.is_job && catalog::is_server(container, all) {
        process.is_helper = true;
        process.restart = Some(Restart::Always);
        process.port = ready::server_port(container, &draft.variables);
        process.is_published = false;
    } else if !process.is_job && process.port.is_none() {
        process.port = service.exposed_ports.iter().copied().find(may_be_http);
    }

    settings.ready = ready::choose(container, &mut process, draft);
    process.image = Some(settings);
    dropped::note_keys(container, draft);
    note_variables(service, draft);
    process
}

fn user(service: &Service, draft: &mut Draft) -> Option<String> {
    let user = service.user.as_deref().filter(|user| !user.is_empty())?;
    if !user.split(':').any(str::is_empty) {
        return Some(user.to_owned());
    }

    // Shells do not export the variables of the usual `${UID}:${GID}`.
    let text = format!(
        "{} has an empty part, which counts as 0. Export its variables, and run `ferret init` again.",
        dropped::key_with_line(service, "user", draft)
    );
    draft.note(&service.name, text);
    Some(Vec::from_iter(user.split(':').map(|part| if part.is_empty() { "0" } else { part })).join(":"))
}

/// Names the variables that have no effect if they are set only when the scenario runs.
fn note_variables(service: &Service, draft: &mut Draft) {
    let mut unset = Vec::new();
    for (name, value) in &service.environment {
        if value.is_none() && draft.variables.get(name).is_none() {
            unset.push(name.as_str());
        }
    }
    if !unset.is_empty() {
        let text =
            format!("Left out, because not set: {}. An image inherits no variable, so use `env`.", unset.join(", "));
        draft.note(&service.name, text);
    }

    for name in service.entrypoint.iter().chain(&service.command).flat_map(|command| &command.resolved_variables) {
        draft.note(&service.name, format!("{name} is not one word, so the command has its present value."));
    }
}

/// Says how the image of a process gets onto this machine.
pub(super) fn note_origin(container: &Container<'_>, images: &Images<'_>, draft: &mut Draft) {
    let Some(NamedImage { local, .. }) = &container.named_image else { return };
    let build = &images.build_command;
    let text = match local {
        Some(_) if container.is_built => {
            format!("The image runs as it was last built. After an edit of a file that is not mounted, run:\n{build}")
        }
        Some(_) => return,
        None if container.is_built => {
            format!("The image is not on this machine, and Ferret builds none. Run:\n{build}")
        }
        None => "The image is not on this machine. The first run downloads it.".to_owned(),
    };
    draft.note(&container.service.name, text);
}

/// Names the services that run on the host only because their images are not present.
pub(super) fn note_absent(containers: &[Container<'_>], draft: &mut Draft) {
    let of_images: Vec<&Service> = containers.iter().filter(|it| it.role == Role::Image).map(|it| it.service).collect();
    for container in containers {
        let is_on_host = !matches!(container.role, Role::Image | Role::Missing(_) | Role::Server(ServerKind::RabbitMq));
        if !is_on_host || container.named_image.is_none() {
            continue;
        }
        let service = container.service;
        let text = "Runs with the programs of this machine, because the image is not here. `ferret init --images` uses \
                    images for all services.";
        draft.note(&service.name, text);

        for other in of_images.iter().filter(|other| other.shares_volume_with(service)) {
            let key = dropped::key_with_line(service, "volumes", draft);
            draft.note(&service.name, format!("{key} are not shared with {}, which runs from an image.", other.name));
        }
    }
}
