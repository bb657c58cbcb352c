//! Celery, and its messaging library Kombu.

use crate::text::wildcard::matches;

/// The header with the name of a task.
pub const TASK_HEADER: &str = "task";
/// The header with the id of a task. A retry keeps it.
pub const ID_HEADER: &str = "id";

/// The tables and keys with the state of each task.
const TASK_STATES: [&str; 2] = ["celery_taskmeta", "celery-task-meta-*"];
/// The tables and keys for groups, chords, schedules and bindings.
const COORDINATION: [&str; 7] = [
    "*celery_tasksetmeta",
    "*celery_groupmeta",
    "*django_celery_*",
    "*celery-taskset-meta-*",
    "*chord-unlock-*",
    "_kombu.*",
    "redbeat:*",
];

/// The entries of `ignore-data` for all of them, and for the scheduler's files.
pub const IGNORED_DATA: [&str; 8] = [
    "*:*celery-task*-meta-*",
    "*:*celery_task*meta",
    "*:*celery_groupmeta",
    "*:*django_celery_*",
    "*:*chord-unlock-*",
    "*:_kombu.*",
    "*:redbeat:*",
    "files:*celerybeat-schedule*",
];

/// Returns whether a table or a key is Celery's, and not the application's.
pub fn is_table(name: &str) -> bool {
    let has_prefix = |pattern| matches(&format!("*{pattern}"), name);
    TASK_STATES.iter().any(has_prefix) || COORDINATION.iter().any(|pattern| matches(pattern, name))
}

pub fn is_task_state(name: &str) -> bool {
    TASK_STATES.iter().any(|pattern| matches(pattern, name))
}

/// Returns whether an exchange is for remote control, events, gossip or mingle.
pub fn is_control_exchange(name: &str) -> bool {
    name.ends_with(".pidbox") || name == "celeryev"
}

/// Returns whether a name is that of such an exchange, or of one of its queues.
pub fn is_for_control(name: &str) -> bool {
    is_control_exchange(name) || name.starts_with("celeryev.")
}

/// Returns whether a body begins like a result that the backend `rpc://` sends to its client.
pub fn is_rpc_result(body: &[u8]) -> bool {
    body.starts_with(br#"{"task_id": ""#)
}

/// Returns whether a command starts the dashboard Flower, which usually runs from the application's image.
pub fn is_dashboard(command: &str) -> bool {
    command.contains("celery") && command.ends_with(" flower") || command.contains(" flower --")
}
