//! Turns `depends_on` into the start order of a scenario.
//!
//! The cluster starts first. The ready-made services, the helpers and the jobs that they wait for start together.
//! All other processes follow, so a helper cannot wait for one of those.

use std::collections::{BTreeMap, BTreeSet};

use super::container::{Container, Role};
use crate::compose::{
    draft::Draft,
    error::{ErrorKind, InitError},
    url::ServerKind,
};

/// `targets` has the names in the scenario that stand for each service.
pub(super) fn add_dependencies(
    containers: &[Container<'_>],
    targets: &BTreeMap<&str, Vec<String>>,
    draft: &mut Draft,
) -> Result<(), InitError> {
    let of_processes = Vec::from_iter(containers.iter().filter(|it| matches!(it.role, Role::Process | Role::Image)));
    let indexes: BTreeMap<&str, usize> = of_processes.iter().map(|it| it.service.name.as_str()).zip(0..).collect();
    let mut waits_for: Vec<BTreeSet<usize>> = Vec::new();
    for (container, process) in of_processes.iter().zip(&mut draft.processes) {
        let mut names = Vec::from_iter(container.service.dependencies.iter().map(|it| it.service.as_str()));
        if container.role == Role::Image {
            names.extend(container.service.volumes_from.iter().map(|from| from.service.as_str()));
        }

        let mut own = BTreeSet::new();
        for name in names {
            if indexes.get(name).is_some_and(|index| own.insert(*index)) {
                process.depends_on.extend(targets[name].clone());
            }
        }
        waits_for.push(own);
    }
    let order = sorted(&waits_for).ok_or_else(|| InitError::new(&draft.sources[0], ErrorKind::Cycle("depends_on")))?;

    // A server that waits for an ordinary process becomes one too.
    let mut can_be_early = BTreeSet::new();
    for &index in &order {
        let process = &mut draft.processes[index];
        if (process.is_helper || process.is_job) && waits_for[index].is_subset(&can_be_early) {
            can_be_early.insert(index);
        } else {
            process.is_helper = false;
        }
    }

    // Only the early processes have to name the ready-made services that they wait for.
    let mut awaited_early: BTreeSet<usize> = BTreeSet::new();
    for &index in order.iter().rev() {
        let process = &mut draft.processes[index];
        if !process.is_helper && !awaited_early.contains(&index) {
            continue;
        }
        awaited_early.extend(&waits_for[index]);
        for other in of_processes[index].dependencies(containers) {
            if matches!(other.role, Role::Server(kind) if kind != ServerKind::RabbitMq) {
                process.depends_on.extend(targets[other.service.name.as_str()].clone());
            }
        }
    }
    Ok(())
}

/// Returns the indexes with each after those that it waits for, or `None` if they form a cycle.
fn sorted(waits_for: &[BTreeSet<usize>]) -> Option<Vec<usize>> {
    let mut order = Vec::new();
    let mut started = BTreeSet::new();
    while order.len() < waits_for.len() {
        let next = (0..waits_for.len()).find(|it| !started.contains(it) && waits_for[*it].is_subset(&started))?;
        started.insert(next);
        order.push(next);
    }
    Some(order)
}
