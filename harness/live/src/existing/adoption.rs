//! Checks a scenario against its existing cluster before any traffic, and gives it the cluster's own queues.

use ferret_analysis::ledger::{
    message::table,
    recording::Name,
    topology::{QueueRules, QueueSpec},
};
use ferret_clients::declared_arguments;
use ferret_engine::queue_id;
use ferret_scenario::{DeadLetterStrategy, Queue, QueueKind, Request, Scenario};

use super::{
    conflict::Conflict,
    guard::{Guard, Use},
    inspection::Inspector,
};
use crate::note;

/// Claims the scenario's queues. Returns the scenario with the type and the rules of those that exist.
pub(super) async fn adopt(guard: &Guard, inspector: &Inspector, scenario: &Scenario) -> Result<Scenario, Conflict> {
    refuse_removals(scenario)?;

    let names: Vec<String> = scenario.queues.iter().map(|queue| queue.name.clone()).collect();
    let mut adopted = scenario.clone();
    let mut further_uses = Vec::new();
    for (index, queue) in scenario.queues.iter().enumerate() {
        let name = Name::new(&inspector.login.vhost, &queue.name);
        let kind = if queue.kind == QueueKind::Quorum { "quorum" } else { "classic" };
        let Some(rules) = guard.claim(inspector, &name, kind, false).await? else {
            let mut arguments = table(&declared_arguments(scenario, queue, &names));
            arguments.entry("x-queue-type").or_insert(kind.into());
            let declaration = QueueSpec { durable: true, exclusive: false, auto_delete: false, arguments };
            further_uses.push(Use::Declaration(name, declaration));
            continue;
        };

        further_uses.extend(guard.letter_queues(&rules).into_iter().map(Use::Queue));
        if !scenario.has_builtin_clients() {
            continue;
        }
        let declared = as_declared(scenario, queue, &rules);
        let declared = declared.map_err(|difference| Conflict::Differs { queue: name.to_string(), difference })?;
        if declared.kind != queue.kind || declared.rules != queue.rules {
            note(&format!("the queue `{name}` exists with other settings than in the scenario. The run uses those"));
        }
        adopted.queues[index] = declared;
        guard.adopted.borrow_mut().insert(name);
    }

    for publishers in &scenario.publishers {
        let Some(exchange) = publishers.exchange else { continue };
        let exchange = Name::new(&inspector.login.vhost, &scenario.exchanges[exchange].name);
        further_uses
            .push(Use::Publish { exchange, keys: vec![scenario.routing_key(&publishers.routing, publishers.queue)] });
    }
    for usage in further_uses {
        guard.permit(inspector, usage).await?;
    }

    adopted.require_only_exercised();
    Ok(adopted)
}

/// A message of another program can arrive at any time, so no inspection makes these requests safe.
fn refuse_removals(scenario: &Scenario) -> Result<(), Conflict> {
    for group in &scenario.admins {
        let only_adds =
            |request: &&Request| matches!(request, Request::Declare | Request::Bind | Request::DeclareExchange);
        if let Some(request) = group.requests.iter().find(|request| !only_adds(request)) {
            return Err(Conflict::AdminRequest { group: group.name.clone(), request: request.name() });
        }
    }
    Ok(())
}

/// Returns `queue` with the settings that it has on the broker, or the one that the scenario cannot have.
fn as_declared(scenario: &Scenario, queue: &Queue, real: &QueueRules) -> Result<Queue, &'static str> {
    if !real.durable || real.auto_delete {
        return Err("it is not durable, or its last consumer deletes it");
    }
    if real.is_stream() != queue.is_stream() {
        return Err("only one of it and the scenario's queue is a stream");
    }

    let mut declared = queue.clone();
    if real.is_quorum() {
        declared.kind = QueueKind::Quorum;
    } else if queue.kind == QueueKind::Quorum {
        declared.kind = QueueKind::Classic;
    }
    if real.has_one_replica {
        declared.group_size = 1;
    }

    declared.retry_delay = std::time::Duration::from_millis(real.retry_delay_ms);

    let rules = &mut declared.rules;
    rules.ttl_ms = real.ttl_ms;
    rules.length_max = real.length_max;
    rules.bytes_max = real.bytes_max;
    rules.refuses = real.refuses && real.is_limited();
    rules.forwards_refused = rules.refuses && real.forwards_refused;
    rules.single_active = real.single_active;
    rules.priorities = real.priorities;
    rules.delivery_limit = match real.delivery_limit {
        Some(limit) if !real.has_default_limit => u32::try_from(limit).ok(),
        _ => None,
    };

    adopt_dead_letters(scenario, &mut declared, real)?;
    Ok(declared)
}

fn adopt_dead_letters(scenario: &Scenario, queue: &mut Queue, real: &QueueRules) -> Result<(), &'static str> {
    let exchange = real.dead_letter_exchange.as_ref().map(|exchange| &*exchange.name);
    let key = real.dead_letter_key.as_deref();
    let is_at_least_once = queue.dead_letter_strategy() == DeadLetterStrategy::AtLeastOnce;
    if is_at_least_once && !real.dead_letters_at_least_once {
        return Err("it does not dead-letter at least once");
    }
    if exchange.is_some()
        && exchange == queue.rules.letter_exchange.as_deref()
        && key == queue.rules.letter_key.as_deref()
    {
        return Ok(());
    }

    let target = scenario.queues.iter().position(|other| exchange == Some("") && key == Some(&other.name));
    if exchange.is_some() && target.is_none() && may_dead_letter(scenario, queue) {
        return Err("its dead letters would take a route that the scenario does not have");
    }
    queue.rules.dead_letters = target.map(queue_id);
    queue.rules.letter_exchange = None;
    queue.rules.letter_key = None;
    queue.rules.letters_also.clear();
    Ok(())
}

fn may_dead_letter(scenario: &Scenario, queue: &Queue) -> bool {
    let rules = &queue.rules;
    let by_rules = rules.ttl_ms.is_some() || rules.delivery_limit.is_some() || rules.forwards_refused;
    let by_consumers = scenario.consumers.iter().any(|group| group.reject > 0.0 || group.poison > 0.0);
    by_rules || by_consumers || scenario.publishers.iter().any(|group| group.expires.is_some())
}
