//! The metadata itself, and how commands change it.

mod bindings;
mod names;

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    ALTERNATE_EXCHANGE, Access, Arguments, Binding, Destination, Exchange, ExchangeSpec, Home, MetaCommand, MetaEffect,
    MetaOperation, MetaOutcome, Named, Placement, Policies, QueueRecord, QueueSpec, QueueType, ROOT, Refusal,
    delay::delay_queue,
    full_name,
    snapshot::{AccessAndPolicies, Saved},
    split,
};
use crate::{
    planted::EnabledBug,
    platform::{GroupId, NodeId},
    session::{Admission, Session, Sessions},
};

/// The first group id that a replicated queue can have: the metadata group comes before it.
pub(super) const FIRST_QUEUE_GROUP: u64 = GroupId::META.0 + 1;

/// A predeclared exchange that cannot be deleted. A virtual host exists if it has this exchange.
const PREDECLARED: &str = "amq.direct";

/// Exchanges, queues and bindings of the cluster.
#[derive(Clone, Debug)]
pub struct MetaState {
    exchanges: BTreeMap<String, Exchange>,
    queues: BTreeMap<String, QueueRecord>,
    /// The group that the next replicated queue gets; ids are never reused.
    next_group: u64,
    sessions: Sessions,
    /// The cluster members. Nodes that joined later have their peer address; founders have `None`.
    members: BTreeMap<NodeId, Option<String>>,
    /// Nodes that were removed from the cluster.
    removed: BTreeSet<NodeId>,
    /// The cluster id, once it is assigned.
    cluster: Option<u64>,
    access: Access,
    policies: Policies,
    /// The initial arguments of replicated queues that policies affected at creation. Later changes are in each queue's
    /// log.
    initial_arguments: BTreeMap<GroupId, Arguments>,
    /// The virtual hosts whose default queue type is quorum.
    quorum_vhosts: BTreeSet<String>,

    // Indexes derived from the fields above.
    /// Queue names by group id.
    names: BTreeMap<GroupId, String>,
    /// For each destination, the exchanges that have a binding to it.
    binding_sources: BTreeMap<Destination, BTreeSet<String>>,
    /// The names of each session's transient queues.
    transient: BTreeMap<Session, BTreeSet<String>>,
    queues_with_quorum_defaults: usize,
    /// A wrapping sum of a hash for each exchange, binding and queue.
    hash: u64,

    /// Delay queues that the current operation deleted together with their exchanges. Not part of the replicated state.
    deleted_delay_queues: Vec<GroupId>,
    /// The planted bug that is enabled for the command being applied. Not part of the replicated state.
    bug: EnabledBug,
}

impl Default for MetaState {
    fn default() -> Self {
        Self::from_saved(Saved::predeclared())
    }
}

impl MetaState {
    /// Returns the initial metadata of a cluster with these founders.
    pub(crate) fn founded_by(founders: impl IntoIterator<Item = NodeId>) -> Self {
        let members = founders.into_iter().map(|node| (node, None)).collect::<BTreeMap<_, _>>();
        Self { members, ..Self::default() }
    }

    pub(super) fn from_saved(saved: Saved) -> Self {
        let Saved { exchanges, queues, next_group, sessions, members, removed, cluster, ruled, quorum_vhosts } = saved;
        let AccessAndPolicies { access, policies, begun_with } = ruled;
        let mut state = Self {
            exchanges: BTreeMap::new(),
            queues: BTreeMap::new(),
            next_group,
            sessions,
            members,
            removed,
            cluster,
            access,
            policies: Policies::from_saved(policies),
            initial_arguments: begun_with,
            quorum_vhosts,
            names: BTreeMap::new(),
            binding_sources: BTreeMap::new(),
            transient: BTreeMap::new(),
            queues_with_quorum_defaults: 0,
            hash: 0,
            deleted_delay_queues: Vec::new(),
            bug: EnabledBug::NONE,
        };
        for (name, (spec, bindings)) in exchanges {
            state.insert_exchange(&name, spec);
            for binding in bindings {
                state.insert_binding(&name, &binding);
            }
        }
        for (name, queue) in queues {
            state.insert_queue(&name, queue);
        }
        state
    }

    pub(super) fn saved(&self) -> Saved {
        let exchange = |(name, exchange): (&String, &Exchange)| {
            (name.clone(), (exchange.spec.clone(), exchange.bindings().clone()))
        };
        Saved {
            exchanges: self.exchanges.iter().map(exchange).collect::<BTreeMap<_, _>>(),
            queues: self.queues.clone(),
            next_group: self.next_group,
            sessions: self.sessions.clone(),
            members: self.members.clone(),
            removed: self.removed.clone(),
            cluster: self.cluster,
            ruled: AccessAndPolicies {
                access: self.access.clone(),
                policies: self.policies.saved(),
                begun_with: self.initial_arguments.clone(),
            },
            quorum_vhosts: self.quorum_vhosts.clone(),
        }
    }

    /// Returns the users and their permissions.
    pub fn access(&self) -> &Access {
        &self.access
    }

    pub fn policies(&self) -> &Policies {
        &self.policies
    }

    /// Returns a replicated queue's initial spec: its declaration merged with the policies that applied at its
    /// creation.
    pub(crate) fn first_spec(&self, queue: &QueueRecord) -> QueueSpec {
        let spec = queue.spec.clone();
        let arguments = self.initial_arguments.get(&queue.group).cloned().unwrap_or(spec.arguments);
        QueueSpec { arguments, ..spec }
    }

    /// The nodes of the cluster, sorted.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied()
    }

    /// Iterates over the members that are not founders, with their peer addresses.
    pub(crate) fn joined(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.members.iter().filter_map(|(node, address)| Some((*node, address.as_deref()?)))
    }

    /// The nodes that were taken out of the cluster.
    pub(crate) fn removed(&self) -> &BTreeSet<NodeId> {
        &self.removed
    }

    /// Returns the cluster id, once it is assigned.
    pub fn cluster(&self) -> Option<u64> {
        self.cluster
    }

    /// Applies one log entry. Skips operations that are duplicates, come from an earlier incarnation, or follow a gap
    /// in the sequence. The proposing node resends missing operations in order.
    pub fn apply(&mut self, command: &MetaCommand) -> Vec<MetaEffect> {
        let MetaCommand { session, first, operations } = command;
        let Admission::Apply { skip, superseded } = self.sessions.admit(*session, *first, operations.len()) else {
            return Vec::new();
        };
        let mut effects = Vec::new();
        if let Some(old) = superseded {
            self.end_session(old, &mut effects);
            effects.push(MetaEffect::SessionEnded { session: old });
        }
        for (sequence, operation) in (*first..).zip(operations).skip(skip) {
            let outcome = self.apply_operation(*session, operation, &mut effects).unwrap_or_else(MetaOutcome::Refused);
            effects.extend(self.deleted_delay_queues.drain(..).map(|group| MetaEffect::QueueDeleted { group }));
            effects.push(MetaEffect::Outcome { session: *session, sequence, outcome });
        }
        effects
    }

    /// Like [`Self::apply`], with an optional planted bug.
    pub(crate) fn apply_with(&mut self, bug: EnabledBug, command: &MetaCommand) -> Vec<MetaEffect> {
        self.bug = bug;
        self.apply(command)
    }

    /// Recomputes the next group id from the existing queues, which reuses the ids of deleted queues. Used only by a
    /// planted bug.
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn with_recomputed_next_group(mut self) -> Self {
        let highest = self.names.keys().copied().filter(|group| !group.is_transient()).max();
        self.next_group = highest.map_or(FIRST_QUEUE_GROUP, |group| group.0 + 1);
        self
    }

    pub fn queue(&self, name: &str) -> Option<&QueueRecord> {
        self.queues.get(self.stored_key(name))
    }

    /// The queue of a group, with its name.
    pub(crate) fn queue_of(&self, group: GroupId) -> Option<(&str, &QueueRecord)> {
        let name = self.names.get(&group)?;
        Some((name, &self.queues[name]))
    }

    /// All queues by name.
    pub fn queues(&self) -> impl Iterator<Item = (&str, &QueueRecord)> {
        self.queues.iter().map(|(name, queue)| (name.as_str(), queue))
    }

    pub(super) fn queues_by_name(&self) -> &BTreeMap<String, QueueRecord> {
        &self.queues
    }

    pub(super) fn exchanges_by_name(&self) -> &BTreeMap<String, Exchange> {
        &self.exchanges
    }

    /// All declared exchanges by name.
    pub(crate) fn exchanges(&self) -> impl Iterator<Item = (&str, &Exchange)> {
        self.exchanges.iter().map(|(name, exchange)| (name.as_str(), exchange))
    }

    /// Returns whether the virtual host exists, by looking up one of its predeclared exchanges.
    pub fn has_vhost(&self, name: &str) -> bool {
        super::vhost::is_vhost_name(name) && self.exchanges.contains_key(&full_name(name, PREDECLARED))
    }

    /// Returns the type of durable queues that are declared in `vhost` without `x-queue-type`.
    pub(crate) fn default_queue_type(&self, vhost: &str) -> QueueType {
        if self.quorum_vhosts.contains(vhost) { QueueType::Quorum } else { QueueType::Classic }
    }

    /// All virtual hosts.
    pub(crate) fn vhosts(&self) -> impl Iterator<Item = &str> {
        self.exchanges.keys().map(|name| split(name)).filter(|(_, name)| *name == PREDECLARED).map(|(vhost, _)| vhost)
    }

    /// Looks up an exchange. Returns `None` for the default exchange, which is not stored.
    pub fn exchange(&self, name: &str) -> Option<&Exchange> {
        self.exchanges.get(self.stored_key(name))
    }

    /// Returns whether the session has ended permanently, because its node has a newer session or is not a member.
    pub(crate) fn is_over(&self, session: Session) -> bool {
        let later = self.sessions.current(session.node).is_some_and(|it| it.incarnation > session.incarnation);
        later || !self.members.contains_key(&session.node)
    }

    /// The latest session of `node` that this replica knows.
    pub(crate) fn session_of(&self, node: NodeId) -> Option<Session> {
        self.sessions.current(node)
    }

    /// Iterates over the sessions that host transient queues.
    pub(crate) fn sessions_with_queues(&self) -> impl Iterator<Item = Session> {
        self.transient.keys().copied()
    }

    /// The number of the last operation applied for `session`; 0 when it is not its node's current session.
    pub(crate) fn last_applied(&self, session: Session) -> u64 {
        self.sessions.applied(session).unwrap_or(0)
    }

    /// Returns the feature level that a node needs to store this metadata. See [`crate::level`].
    pub(crate) fn level(&self) -> u32 {
        let of_vhosts = if self.quorum_vhosts.is_empty() { 0 } else { crate::level::DEFAULT_QUEUE_TYPE };
        let of_queues = if self.queues_with_quorum_defaults == 0 { 0 } else { crate::level::QUORUM_DEFAULTS };
        self.access.level().max(self.policies.level()).max(of_vhosts).max(of_queues)
    }

    /// Returns a hash of the whole state, which is equal on all replicas at the same applied index. Queues, exchanges
    /// and bindings are hashed incrementally.
    pub(crate) fn state_hash(&self) -> u64 {
        let rest = (&self.sessions, &self.members, &self.removed, self.cluster, self.next_group);
        let ruled = self.access.hash().wrapping_add(self.policies.hash());
        let begun_with = if self.initial_arguments.is_empty() { 0 } else { hash_of(&self.initial_arguments) };
        let vhosts = if self.quorum_vhosts.is_empty() { 0 } else { hash_of(&self.quorum_vhosts) };
        self.hash.wrapping_add(hash_of(&rest)).wrapping_add(ruled).wrapping_add(begun_with).wrapping_add(vhosts)
    }

    fn apply_operation(
        &mut self,
        session: Session,
        operation: &MetaOperation,
        effects: &mut Vec<MetaEffect>,
    ) -> Result<MetaOutcome, Refusal> {
        match operation {
            MetaOperation::Start | MetaOperation::Barrier => Ok(MetaOutcome::Done),
            MetaOperation::DeclareExchange2 { name, spec } => self.declare_exchange(name, &(*spec).into()),
            MetaOperation::DeclareExchange { name, spec } => self.declare_exchange(name, spec),
            MetaOperation::DeleteExchange { name, if_unused } => self.delete_exchange(name, *if_unused),
            MetaOperation::DeclareQueue2 { name, spec, placement } => {
                self.declare_queue(name, &spec.clone().into(), placement, effects)
            }
            MetaOperation::DeclareQueue { name, spec, placement } => self.declare_queue(name, spec, placement, effects),
            &MetaOperation::DeclareTransient { ref name, ref spec, group, connection } => {
                if let Some(current) = self.queues.get(name) {
                    return Ok(MetaOutcome::Queue { group: current.group, created: false });
                }
                let home = Home::Node { session, connection };
                self.insert_queue(name, QueueRecord { group, spec: spec.clone(), home });
                Ok(MetaOutcome::Queue { group, created: true })
            }
            MetaOperation::DeleteQueue { name, group } => {
                let is_same = |queue: &QueueRecord| planted!(self.bug, queue.group == *group, DeleteByName => true);
                if self.queues.get(name).is_some_and(is_same) {
                    self.remove_queue(name);
                    effects.push(MetaEffect::QueueDeleted { group: *group });
                }
                Ok(MetaOutcome::Done)
            }
            MetaOperation::Bind2 { exchange, queue, routing_key } => {
                self.bind(exchange, &queue_binding(queue, routing_key))
            }
            MetaOperation::Bind { exchange, binding } => self.bind(exchange, binding),
            MetaOperation::Unbind2 { exchange, queue, routing_key } => {
                self.unbind(exchange, &queue_binding(queue, routing_key))
            }
            MetaOperation::Unbind { exchange, binding } => self.unbind(exchange, binding),
            MetaOperation::AddMember { node, address } => self.add_member(*node, address, effects),
            MetaOperation::RemoveMember { node } => self.remove_member(*node, effects),
            MetaOperation::Name { cluster } => {
                if self.cluster.is_none() {
                    self.cluster = Some(*cluster);
                    effects.push(MetaEffect::Named { cluster: *cluster });
                }
                Ok(MetaOutcome::Done)
            }
            MetaOperation::AddVhost { name } => {
                for (exchange, (spec, _)) in Saved::predeclared().exchanges {
                    let exchange = full_name(name, &exchange);
                    if !self.exchanges.contains_key(&exchange) {
                        self.insert_exchange(&exchange, spec);
                    }
                }
                Ok(MetaOutcome::Done)
            }
            MetaOperation::RemoveVhost { name } => self.remove_vhost(name, effects),
            MetaOperation::SetPolicy { key, policy } => {
                match policy {
                    // The proposer has validated the policy. Validating here could make nodes of different versions
                    // diverge.
                    Some(policy) => self.policies.insert(key.clone(), policy.clone()),
                    None => self.policies.remove(key),
                }
                self.update_policy_alternates();
                Ok(MetaOutcome::Done)
            }
            MetaOperation::Access(change) => {
                self.access.change(change);
                Ok(MetaOutcome::Done)
            }
            MetaOperation::SetDefaultQueueType { vhost, kind } => {
                match kind {
                    QueueType::Quorum if self.has_vhost(vhost) => self.quorum_vhosts.insert(vhost.clone()),
                    _ => self.quorum_vhosts.remove(vhost),
                };
                Ok(MetaOutcome::Done)
            }
            MetaOperation::GiveUp { lost } => {
                self.end_session(*lost, effects);
                Ok(MetaOutcome::Done)
            }
        }
    }

    fn declare_exchange(&mut self, name: &str, spec: &ExchangeSpec) -> Result<MetaOutcome, Refusal> {
        refuse_default_exchange(name)?;
        if let Some(current) = self.exchanges.get(name) {
            spec.equivalent(name, &current.spec)?;
            return Ok(MetaOutcome::Done);
        }
        if split(name).1.starts_with("amq.") {
            // The `amq.` prefix is reserved for the broker (AMQP 0-9-1, exchange.declare).
            let text = format!("exchange name '{}' contains reserved prefix 'amq.*'", split(name).1);
            return Err(Refusal::access_refused(text));
        }
        self.insert_exchange(name, spec.clone());
        Ok(MetaOutcome::Done)
    }

    /// Deletes an exchange. As in RabbitMQ, this succeeds if the exchange does not exist.
    fn delete_exchange(&mut self, name: &str, if_unused: bool) -> Result<MetaOutcome, Refusal> {
        refuse_default_exchange(name)?;
        if split(name).1.starts_with("amq.") {
            let text = format!("deletion of system exchange {} not allowed", Named(name));
            return Err(Refusal::access_refused(text));
        }
        if if_unused && self.exchanges.get(name).is_some_and(|exchange| !exchange.bindings().is_empty()) {
            return Err(Refusal::precondition_failed(format!("exchange {} in use", Named(name))));
        }
        self.remove_exchange(name);
        Ok(MetaOutcome::Done)
    }

    fn declare_queue(
        &mut self,
        name: &str,
        spec: &QueueSpec,
        placement: &Placement,
        effects: &mut Vec<MetaEffect>,
    ) -> Result<MetaOutcome, Refusal> {
        if let Some(current) = self.queues.get(name) {
            // The proposer checks equivalence and exclusivity, because only it knows the declaring connection.
            return Ok(MetaOutcome::Queue { group: current.group, created: false });
        }
        let (vhost, own_name) = split(name);
        if let Some(exchange) = spec.waits_for().map(|exchange| full_name(vhost, exchange))
            && !self.exchanges.contains_key(&exchange)
        {
            return Err(Refusal::no_exchange(&exchange));
        }
        let group = GroupId(self.next_group);
        self.next_group += 1;
        // The proposer may have chosen the placement before it learned that a node was removed.
        let placement = placement.without(&self.removed);
        let home = Home::Replicated(placement.clone());
        let record = QueueRecord { group, spec: spec.clone(), home };
        let arguments = self.policies.applied(vhost, own_name, &spec.arguments);
        if arguments != spec.arguments {
            self.initial_arguments.insert(group, arguments);
        }
        let spec = self.first_spec(&record);
        self.insert_queue(name, record);
        effects.push(MetaEffect::QueueCreated { group, name: name.to_owned(), spec, placement });
        Ok(MetaOutcome::Queue { group, created: true })
    }

    fn add_member(
        &mut self,
        node: NodeId,
        address: &str,
        effects: &mut Vec<MetaEffect>,
    ) -> Result<MetaOutcome, Refusal> {
        if self.removed.contains(&node) {
            let text = format!("{node} was removed from the cluster: let it join under a new number");
            return Err(Refusal::precondition_failed(text));
        }
        if let Entry::Vacant(slot) = self.members.entry(node) {
            slot.insert(Some(address.to_owned()));
            effects.push(MetaEffect::MemberAdded { node, address: address.to_owned() });
        }
        Ok(MetaOutcome::Done)
    }

    fn remove_member(&mut self, node: NodeId, effects: &mut Vec<MetaEffect>) -> Result<MetaOutcome, Refusal> {
        if self.removed.contains(&node) {
            return Ok(MetaOutcome::Done);
        }
        if !self.members.contains_key(&node) {
            return Err(Refusal::precondition_failed(format!("{node} is no member of the cluster")));
        }
        if self.members.len() == 1 {
            return Err(Refusal::precondition_failed(format!("{node} is the last member of the cluster")));
        }
        self.members.remove(&node);
        self.removed.insert(node);
        let gone: Vec<Session> = self.transient.keys().copied().filter(|session| session.node == node).collect();
        for session in gone {
            self.end_session(session, effects);
            effects.push(MetaEffect::SessionEnded { session });
        }
        Ok(MetaOutcome::Done)
    }

    /// Deletes all transient queues of `session`.
    fn end_session(&mut self, session: Session, effects: &mut Vec<MetaEffect>) {
        for name in self.transient.get(&session).cloned().unwrap_or_default() {
            let lost = self.remove_queue(&name);
            effects.extend(lost.map(|group| MetaEffect::QueueLost { group }));
        }
    }

    fn insert_queue(&mut self, name: &str, queue: QueueRecord) {
        self.hash = self.hash.wrapping_add(hash_of(&(Kind::Queue, name, &queue)));
        self.queues_with_quorum_defaults += usize::from(queue.spec.has_quorum_defaults());
        self.names.insert(queue.group, name.to_owned());
        if let Some(session) = queue.session() {
            self.transient.entry(session).or_default().insert(name.to_owned());
        }
        self.queues.insert(name.to_owned(), queue);
    }

    /// Removes a queue and its bindings. Returns its group id if the queue existed.
    fn remove_queue(&mut self, name: &str) -> Option<GroupId> {
        let queue = self.queues.remove(name)?;
        self.hash = self.hash.wrapping_sub(hash_of(&(Kind::Queue, name, &queue)));
        self.queues_with_quorum_defaults -= usize::from(queue.spec.has_quorum_defaults());
        self.names.remove(&queue.group);
        self.initial_arguments.remove(&queue.group);
        if let Some(session) = queue.session()
            && let Entry::Occupied(mut names) = self.transient.entry(session)
        {
            names.get_mut().remove(name);
            if names.get().is_empty() {
                names.remove();
            }
        }
        self.remove_bindings_to(&Destination::Queue(name.to_owned()));
        Some(queue.group)
    }

    fn insert_exchange(&mut self, name: &str, spec: ExchangeSpec) {
        self.hash = self.hash.wrapping_add(hash_of(&(Kind::Exchange, name, &spec)));
        let mut exchange = Exchange::new(spec);
        exchange.policy_alternate = self.policies.alternate(name);
        self.exchanges.insert(name.to_owned(), exchange);
    }

    /// Recomputes the alternate exchanges that policies set. Called after a policy change.
    fn update_policy_alternates(&mut self) {
        // All exchanges are matched in one step, so skip the virtual hosts where no policy can set an alternate.
        let with_alternate = self.policies.iter().filter(|(_, it)| it.definition.contains_key(ALTERNATE_EXCHANGE));
        let vhosts: BTreeSet<&str> = with_alternate.map(|(key, _)| key.vhost.as_str()).collect();
        for (name, exchange) in &mut self.exchanges {
            exchange.policy_alternate = vhosts.contains(split(name).0).then(|| self.policies.alternate(name)).flatten();
        }
    }

    fn remove_vhost(&mut self, vhost: &str, effects: &mut Vec<MetaEffect>) -> Result<MetaOutcome, Refusal> {
        if vhost == ROOT {
            return Err(Refusal::precondition_failed(format!(
                "virtual host '{ROOT}' cannot be deleted: clients use it by default"
            )));
        }
        let in_vhost = |name: &&String| split(name).0 == vhost;
        let queues: Vec<String> = self.queues.keys().filter(in_vhost).cloned().collect();
        for name in queues {
            let gone = self.remove_queue(&name);
            effects.extend(gone.map(|group| MetaEffect::QueueDeleted { group }));
        }
        let exchanges: Vec<String> = self.exchanges.keys().filter(in_vhost).cloned().collect();
        exchanges.iter().for_each(|name| self.remove_exchange(name));
        self.policies.remove_vhost(vhost);
        self.access.remove_vhost(vhost);
        self.quorum_vhosts.remove(vhost);
        Ok(MetaOutcome::Done)
    }

    fn remove_exchange(&mut self, name: &str) {
        let Some(exchange) = self.exchanges.remove(name) else { return };
        self.hash = self.hash.wrapping_sub(hash_of(&(Kind::Exchange, name, &exchange.spec)));
        for binding in exchange.bindings() {
            self.hash = self.hash.wrapping_sub(hash_of(&(Kind::Binding, name, binding)));
            self.remove_binding_source(name, &binding.to);
        }
        self.remove_bindings_to(&Destination::Exchange(name.to_owned()));
        if exchange.spec.is_delayed() {
            let waiting = self.remove_queue(&delay_queue(name).0);
            self.deleted_delay_queues.extend(waiting);
        }
    }
}

/// A type tag included in each item's hash, so that items of different types cannot cancel out.
#[derive(Serialize)]
enum Kind {
    Exchange,
    Binding,
    Queue,
}

fn hash_of(value: &impl Serialize) -> u64 {
    xxh3_64(&postcard::to_stdvec(value).expect("maps, strings and integers always encode"))
}

fn queue_binding(queue: &str, routing_key: &str) -> Binding {
    let to = Destination::Queue(queue.to_owned());
    let routing_key = routing_key.to_owned();
    Binding { to, routing_key, arguments: Arguments::new() }
}

fn refuse_default_exchange(name: &str) -> Result<(), Refusal> {
    if name.is_empty() {
        return Err(Refusal::access_refused("operation not permitted on the default exchange"));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
