//! Generates a starter scenario from a definitions file, for `ferret new --definitions`.

use std::{collections::BTreeSet, fmt::Write, path::Path};

use super::{
    broker::{ImportError, Mentions, VhostDefinitions},
    expand_definitions,
    routes::PublishRoute,
};
use crate::{
    NAME_BYTES_MAX, Problem, Scenario,
    text::toml_writer::string,
    write::{quoted, table},
};

/// The maximum number of queues in a starter scenario. More would make runs slow and the file long.
const QUEUES_MAX: usize = 12;
/// The maximum number of queues that are considered for inclusion.
const CANDIDATES_MAX: usize = 100;

const RUN: &str = r#"
[run]
duration = "20s"                  # virtual time: then the load stops, faults heal, queues drain, and the run is checked
"#;

const TIMELINE: &str = r#"
[timeline]                        # the faults to inject; `ferret faults` lists all kinds
steps = [
  { at = "4s", kill = { node = "any" }, for = "2s" },
  { at = "10s", partition = { isolate = "any" }, for = "3s" },
]
"#;

/// The inputs for generating a starter scenario.
struct StarterBuilder<'a> {
    name: &'a str,
    /// The path of the definitions file, relative to the scenario's folder.
    file: &'a str,
    vhost: Option<&'a str>,
    broker: &'a VhostDefinitions,
    /// See [`VhostDefinitions::dead_letter_queues`].
    dead_letter_queues: BTreeSet<&'a str>,
}

/// A generated scenario for the user to edit.
#[derive(Debug)]
pub struct StarterScenario {
    pub text: String,
    /// Notes for the user about the definitions, such as skipped queues. They also appear as comments in `text`.
    pub notes: Vec<String>,
}

/// Generates a scenario called `name` from the definitions `json`, which were read from `file`.
///
/// # Errors
/// Fails if the definitions contain no supported queue.
pub fn scenario_for(name: &str, file: &str, json: &str, vhost: Option<&str>) -> Result<StarterScenario, ImportError> {
    let broker = VhostDefinitions::read(json, vhost, &Mentions::default())?;
    let outline =
        StarterBuilder { name, file, vhost, broker: &broker, dead_letter_queues: broker.dead_letter_queues() };
    let candidates: Vec<&str> = broker.queues.keys().take(CANDIDATES_MAX).map(String::as_str).collect();
    let mut candidates = candidates.as_slice();
    let mut used = Vec::new();
    let mut left_out = Vec::new();
    while used.len() < QUEUES_MAX && !candidates.is_empty() {
        let (next, others) = candidates.split_at((QUEUES_MAX - used.len()).min(candidates.len()));
        outline.partition_supported(next, json, &mut used, &mut left_out);
        candidates = others;
    }
    if used.is_empty() {
        let reason = left_out.first().map_or_else(|| "there are no queues in it".to_owned(), why_left_out);
        return Err((reason, Some("write a scenario with queues of its own: `ferret new NAME`")));
    }
    let mut notes: Vec<String> = left_out.iter().map(why_left_out).collect();
    if !broker.other_vhosts.is_empty() && vhost.is_none() {
        let others = broker.other_vhosts.join(", ");
        notes.push(format!("using virtual host {}; select another with --vhost: {others}", broker.vhost));
    }
    notes.extend(broker.queues.keys().filter_map(|queue| {
        let lost = broker.dead_letter_loss_reason(queue)?;
        Some(format!("dead letters of `{queue}` are lost: {lost}"))
    }));
    if let Ok(scenario) = outline.scenario(&used, json) {
        notes.extend(scenario.rabbitmq.left_out.iter().map(|entry| format!("left out: {entry}")));
    }
    let more = broker.queues.len() - used.len() - left_out.len();
    if more > 0 {
        notes.push(format!("there are {more} more queues: add clients for those that matter to you"));
    }
    let notes: Vec<String> = notes.into_iter().map(|note| note.replace(char::is_control, " ")).collect();
    let mut text = format!("# The queues and exchanges of {}, under faults.\n", file.replace(char::is_control, " "));
    for note in &notes {
        let _ = writeln!(text, "# Note: {note}.");
    }
    Ok(StarterScenario { text: text + &outline.text(&used), notes })
}

/// Why a scenario cannot have clients for all the wanted queues.
#[derive(Debug, thiserror::Error)]
pub enum CoverageError {
    #[error("{}{}", .0.0, .0.1.map(|help| format!("; {help}")).unwrap_or_default())]
    Import(ImportError),
    #[error("it has several virtual hosts ({}); choose one with `vhost` under `[cluster]`", .0.join(", "))]
    SeveralVhosts(Vec<String>),
    #[error("it has no queue `{0}`")]
    UnknownQueue(String),
    #[error("one run can test 1 to {QUEUES_MAX} queues, and there are {0}; list some as `queues` under `[cluster]`")]
    QueueCount(usize),
    #[error("{0}; correct it, or list the other queues as `queues` under `[cluster]`")]
    Unsupported(String),
}

/// Returns a scenario with clients for each queue of `wanted`, or for every queue. It leaves none out.
pub(crate) fn scenario_covering(
    file: &str,
    json: &str,
    vhost: Option<&str>,
    wanted: Option<&[String]>,
) -> Result<(String, Scenario), CoverageError> {
    let broker = VhostDefinitions::read(json, vhost, &Mentions::default()).map_err(CoverageError::Import)?;
    if vhost.is_none() && !broker.other_vhosts.is_empty() {
        return Err(CoverageError::SeveralVhosts([vec![broker.vhost], broker.other_vhosts].concat()));
    }
    if let Some(unknown) = wanted.into_iter().flatten().find(|queue| !broker.queues.contains_key(*queue)) {
        return Err(CoverageError::UnknownQueue(unknown.clone()));
    }
    let queues = broker.queues.keys().filter(|queue| wanted.is_none_or(|wanted| wanted.contains(queue)));
    let queues: Vec<&str> = queues.map(String::as_str).collect();
    if !(1..=QUEUES_MAX).contains(&queues.len()) {
        return Err(CoverageError::QueueCount(queues.len()));
    }

    let dead_letter_queues = broker.dead_letter_queues();
    let outline = StarterBuilder { name: "starter", file, vhost, broker: &broker, dead_letter_queues };
    match outline.scenario(&queues, json) {
        Ok(scenario) => Ok((outline.text(&queues), scenario)),
        Err(problems) => Err(CoverageError::Unsupported(first_problem(&problems))),
    }
}

fn why_left_out((queue, problems): &(&str, Vec<Problem>)) -> String {
    format!("`{}` is left out: {}", queue.replace(char::is_control, " "), first_problem(problems))
}

fn first_problem(problems: &[Problem]) -> String {
    problems.first().map(|problem| format!("{} ({})", problem.message, problem.label())).unwrap_or_default()
}

impl StarterBuilder<'_> {
    /// Adds supported queues to `used` and the others to `left_out`. Expanding a topology can be slow, so this tries
    /// all queues at once and bisects on failure.
    fn partition_supported<'q>(
        &self,
        queues: &[&'q str],
        json: &str,
        used: &mut Vec<&'q str>,
        left_out: &mut Vec<(&'q str, Vec<Problem>)>,
    ) {
        match (self.scenario(queues, json), queues) {
            (Ok(_), _) => used.extend(queues),
            (Err(problems), [queue]) => left_out.push((queue, problems)),
            (Err(_), _) => {
                let (one, other) = queues.split_at(queues.len() / 2);
                self.partition_supported(one, json, used, left_out);
                self.partition_supported(other, json, used, left_out);
            }
        }
    }

    fn scenario(&self, queues: &[&str], json: &str) -> Result<Scenario, Vec<Problem>> {
        let text = expand_definitions("", self.text(queues), |_: &Path| Ok(json.to_owned()))?;
        Scenario::parse("", &text)
    }

    /// Returns the text of a scenario with clients for `queues`.
    fn text(&self, queues: &[&str]) -> String {
        let Self { name, file, vhost, broker, dead_letter_queues: letters } = self;
        let mut text = format!("\nversion = 1\nname = {}\n{RUN}\n[cluster]\nnodes = 3\n", quoted(name));
        let _ = writeln!(text, "definitions = {}", quoted(file));
        if let Some(vhost) = vhost.or((!broker.other_vhosts.is_empty()).then_some(&broker.vhost)) {
            let _ = writeln!(text, "vhost = {}", quoted(vhost));
        }
        let mut names = BTreeSet::new();
        let mut client = |kind: &str, queue: &str| {
            let plain: String = queue.chars().map(|it| if it.is_ascii_alphanumeric() { it } else { '-' }).collect();
            let wanted = format!("{kind}-{}", &plain[..plain.len().min(NAME_BYTES_MAX / 2)]);
            let mut number = 1;
            let mut name = wanted.clone();
            while !names.insert(name.clone()) {
                number += 1;
                name = format!("{wanted}-{number}");
            }
            format!("name = {}\nqueue = {}", quoted(&name), string(queue))
        };
        // A dead-letter queue is fed by other queues, so it gets a publisher only if it is the only queue.
        let published = |queue: &&&str| queues.len() == 1 || !letters.contains(**queue);
        for queue in queues.iter().filter(published) {
            let _ = writeln!(text, "\n[[publishers]]\n{}", client("to", queue));
            if let Some(PublishRoute { exchange, key, headers, .. }) = broker.route_to(queue) {
                let _ = writeln!(text, "exchange = {}", quoted(exchange));
                if let Some(key) = key {
                    let _ = writeln!(text, "key = {}", quoted(&key));
                }
                if !headers.is_empty() {
                    let _ = writeln!(text, "headers = {}", table(&headers));
                }
            }
            text.push_str("rate = 20\n");
            if broker.has_argument(queue, "x-max-priority") {
                let _ = writeln!(text, "\n[[publishers]]\n{}\npriority = 1\nrate = 5", client("urgent", queue));
            }
        }
        for queue in queues.iter().filter(|queue| !broker.is_delay_queue(queue)) {
            let _ = writeln!(text, "\n[[consumers]]\n{}", client("from", queue));
            if broker.has_argument(queue, "x-single-active-consumer") {
                text.push_str("count = 2\n");
            }
            // Without rejects, the run would not exercise dead-lettering.
            if broker.has_argument(queue, "x-dead-letter-exchange") {
                text.push_str("reject = 0.05\n");
            }
        }
        text + TIMELINE
    }
}
