//! Keeps a run on an existing cluster away from the messages of other programs.
//!
//! Every connection of the run passes through the guard. That includes the built-in clients, an application and the
//! final drain. It is next to the node, so the faults of the network do not affect it.
//!
//! - Before the run first uses a queue, the guard inspects it. It refuses one that has messages or consumers.
//! - Each publish has the mark of the run. A delivery without that mark reaches no client, and stops the run.
//!
//! The run stops because AMQP cannot skip a message. Each requeue would count towards the queue's delivery limit, and a
//! message that the guard kept would block a consumer, for which the checkers would blame the broker.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeSet,
    hash::{BuildHasher, RandomState},
    time::Duration,
};

use amq_protocol::protocol::queue::DeclareOk;
use ferret_analysis::ledger::{
    recording::{DIRECT_REPLY, Name},
    topology::{QueueRules, QueueSpec},
};
use ferret_app::proxy::client::ClientError;
use serde_json::Value;
use tokio::sync::Notify;

use super::{conflict::Conflict, definitions::Definitions, inspection::Inspector};
use crate::real::sleep;

/// The broker needs a moment to remove the consumers of the previous run, and to count its last acks.
const SETTLE_ATTEMPTS: u32 = 10;
const SETTLE_PAUSE: Duration = Duration::from_millis(200);

pub struct Guard {
    /// The upper half of the mark of each message.
    pub run: u32,
    definitions: OnceCell<Definitions>,
    /// The queues that were inspected, or that only this run knows.
    claimed: RefCell<BTreeSet<Name>>,
    /// The run's exclusive, auto-delete and server-named queues. Any message in them is addressed to this run.
    private: RefCell<BTreeSet<Name>>,
    /// The scenario's queues that existed before the run. The built-in clients declare them passively.
    pub(super) adopted: RefCell<BTreeSet<Name>>,
    /// The marks of the messages that the guard has acked for a client with automatic acks.
    pub(super) auto_acked: RefCell<BTreeSet<(Name, u64)>>,
    pub(super) publishes: Cell<u32>,
    pub(super) has_delivered: Cell<bool>,
    /// The broker's reason, if it has refused a declaration before the first delivery.
    pub(super) refusal: OnceCell<String>,
    /// The connections that may still have a consumer, and those that are open.
    pub(super) consuming: Cell<usize>,
    pub(super) open: Cell<usize>,
    conflict: OnceCell<Conflict>,
    stopping: Notify,
}

/// A request of a client that touches a queue.
pub(super) enum Use {
    Queue(Name),
    /// A purge or a deletion.
    Removal(Name),
    Declaration(Name, QueueSpec),
    Publish {
        exchange: Name,
        keys: Vec<String>,
    },
    /// A new route to an exchange, by a binding or as an alternate exchange. A message with any key may take it.
    Route(Name),
}

pub(super) enum ClaimError {
    Conflict(Conflict),
    Inspection { queue: Name, error: ClientError },
}

impl From<Conflict> for ClaimError {
    fn from(conflict: Conflict) -> Self {
        Self::Conflict(conflict)
    }
}

impl From<ClaimError> for Conflict {
    fn from(error: ClaimError) -> Self {
        match error {
            ClaimError::Conflict(conflict) => conflict,
            ClaimError::Inspection { queue, error } => {
                Self::Unreadable { queue: queue.to_string(), reason: error.to_string() }
            }
        }
    }
}

impl Default for Guard {
    fn default() -> Self {
        Self {
            run: RandomState::new().hash_one(std::process::id()) as u32,
            definitions: OnceCell::new(),
            claimed: RefCell::default(),
            private: RefCell::default(),
            adopted: RefCell::default(),
            auto_acked: RefCell::default(),
            publishes: Cell::new(0),
            has_delivered: Cell::new(false),
            refusal: OnceCell::new(),
            consuming: Cell::new(0),
            open: Cell::new(0),
            conflict: OnceCell::new(),
            stopping: Notify::new(),
        }
    }
}

impl Guard {
    /// Takes the cluster's definitions. Call it before the first client connects.
    pub fn learn(&self, export: Value) {
        self.definitions.get_or_init(|| Definitions::new(export));
    }

    /// Fails if the guard has stopped the run. It first waits until the broker has its unacked messages back.
    pub async fn check(&self) -> Result<(), Conflict> {
        let Some(conflict) = self.conflict.get() else { return Ok(()) };
        while self.open.get() > 0 {
            sleep(crate::backend::POLL_INTERVAL).await;
        }
        Err(conflict.clone())
    }

    /// Fails if the broker has refused a declaration of the application's set-up.
    pub fn check_declarations(&self) -> Result<(), Conflict> {
        self.refusal.get().map_or(Ok(()), |reason| Err(Conflict::Refused { reason: reason.clone() }))
    }

    pub(super) fn stop(&self, conflict: Conflict) {
        self.conflict.get_or_init(|| conflict);
        self.stopping.notify_waiters();
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.conflict.get().is_some()
    }

    pub(super) async fn until_stopped(&self) {
        if !self.has_stopped() {
            self.stopping.notified().await;
        }
    }

    pub(super) fn add_private(&self, queue: Name) {
        self.private.borrow_mut().insert(queue);
    }

    pub(super) fn is_private(&self, queue: &Name) -> bool {
        queue.name.starts_with(DIRECT_REPLY) || self.private.borrow().contains(queue)
    }

    /// Inspects the queues that `usage` touches for the first time, and those that get their dead letters.
    pub(super) async fn permit(&self, inspector: &Inspector, usage: Use) -> Result<(), ClaimError> {
        // The run's own messages may have reached a queue by a route that the guard does not know.
        let mut may_be_own = true;
        let mut auto_deleted = None;
        let mut open = Vec::new();
        match usage {
            Use::Queue(queue) => open.push(queue),
            Use::Removal(queue) => {
                may_be_own = false;
                self.require_own_messages(inspector, &queue).await?;
                open.push(queue);
            }
            Use::Declaration(queue, declaration) => {
                let rules = self.definitions().rules(&queue, &declaration);
                require_keeping(&queue, &rules)?;
                open.extend(self.letter_queues(&rules));
                auto_deleted = declaration.auto_delete.then(|| queue.clone());
                open.push(queue);
            }
            Use::Publish { exchange, keys } => {
                open.extend(keys.iter().flat_map(|key| self.definitions().destinations(&exchange, Some(key))));
            }
            Use::Route(exchange) => open.extend(self.definitions().destinations(&exchange, None)),
        }

        while let Some(queue) = open.pop() {
            match self.claim(inspector, &queue, "classic", may_be_own).await {
                Ok(rules) => open.extend(rules.iter().flat_map(|rules| self.letter_queues(rules))),
                // The queue is exclusive or forbidden. The client gets the broker's own answer.
                Err(ClaimError::Inspection { error: ClientError::Refused { code: 403 | 405 | 406, .. }, .. }) => {
                    self.claimed.borrow_mut().insert(queue);
                }
                Err(error) => return Err(error),
            }
        }

        // A stop would delete such a queue with its consumer. Only the application can keep its messages from that.
        if let Some(queue) = auto_deleted {
            self.add_private(queue);
        }
        Ok(())
    }

    /// Fails if another program's message has arrived in a queue that the run already uses.
    async fn require_own_messages(&self, inspector: &Inspector, queue: &Name) -> Result<(), ClaimError> {
        if !self.claimed.borrow().contains(queue) || self.is_private(queue) {
            return Ok(());
        }

        let inspect = async {
            let messages = inspector.status(&queue.name).await?.map_or(0, |status| status.message_count);
            if messages == 0 {
                return Ok(false);
            }

            let has_other = inspector.has_other_message(&queue.name, self.run).await?;
            // The request would miss the messages that the broker has not put back yet.
            settled_status(inspector, queue, |status| status.message_count < messages).await?;
            Ok(has_other)
        };

        match inspect.await {
            Ok(false) => Ok(()),
            Ok(true) => Err(Conflict::OtherMessage { queue: queue.to_string() }.into()),
            // A stream and a quorum queue with a single active consumer refuse `basic.get`.
            Err(error @ ClientError::Refused { .. }) => {
                Err(Conflict::Unreadable { queue: queue.to_string(), reason: error.to_string() }.into())
            }
            Err(error) => Err(ClaimError::Inspection { queue: queue.clone(), error }),
        }
    }

    /// Returns the rules of `queue`, if it exists and the run has not used it before. `kind` is its probable type.
    pub(super) async fn claim(
        &self,
        inspector: &Inspector,
        queue: &Name,
        kind: &str,
        may_be_own: bool,
    ) -> Result<Option<QueueRules>, ClaimError> {
        let is_claimed = || self.claimed.borrow().contains(queue);
        if queue.name.is_empty() || self.is_private(queue) || is_claimed() {
            return Ok(None);
        }

        // Another connection of the run can claim the queue meanwhile, and begin to use it.
        let is_in_use = |status: &DeclareOk| {
            let own_max = if may_be_own { self.publishes.get() } else { 0 };
            !is_claimed() && (status.consumer_count > 0 || status.message_count > own_max)
        };
        let failed = |error| ClaimError::Inspection { queue: queue.clone(), error };
        let Some(status) = settled_status(inspector, queue, is_in_use).await.map_err(failed)? else {
            self.claimed.borrow_mut().insert(queue.clone());
            return Ok(None);
        };
        if is_in_use(&status) {
            let DeclareOk { message_count: messages, consumer_count: consumers, .. } = status;
            return Err(Conflict::InUse { queue: queue.to_string(), messages, consumers }.into());
        }
        if is_claimed() {
            return Ok(None);
        }

        let declaration = match self.definitions().declaration(queue) {
            Some(declaration) => declaration,
            None => inspector.declaration(&queue.name, kind).await.map_err(failed)?,
        };
        let rules = self.definitions().rules(queue, &declaration);
        require_keeping(queue, &rules)?;
        self.claimed.borrow_mut().insert(queue.clone());
        Ok(Some(rules))
    }

    /// Fails if one of the run's queues has a consumer. Call it when the run's own consumers have ended.
    pub(super) async fn require_no_consumer(&self, inspector: &Inspector, queue: &Name) -> Result<(), Conflict> {
        let has_consumer = |status: &DeclareOk| status.consumer_count > 0;
        match settled_status(inspector, queue, has_consumer).await {
            Ok(Some(status)) if has_consumer(&status) => Err(Conflict::OtherConsumer { queue: queue.to_string() }),
            // The run has its own finding about a queue that is unavailable.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    pub(super) fn letter_queues(&self, rules: &QueueRules) -> BTreeSet<Name> {
        let Some(exchange) = &rules.dead_letter_exchange else { return BTreeSet::new() };
        self.definitions().destinations(exchange, rules.dead_letter_key.as_deref())
    }

    pub(super) fn definitions(&self) -> &Definitions {
        self.definitions.get_or_init(|| Definitions::new(Value::Null))
    }
}

/// Returns the first status for which `is_busy` is false, or else the last one.
async fn settled_status(
    inspector: &Inspector,
    queue: &Name,
    is_busy: impl Fn(&DeclareOk) -> bool,
) -> Result<Option<DeclareOk>, ClientError> {
    for _ in 1..SETTLE_ATTEMPTS {
        let status = inspector.status(&queue.name).await?;
        if !status.as_ref().is_some_and(&is_busy) {
            return Ok(status);
        }
        sleep(SETTLE_PAUSE).await;
    }
    inspector.status(&queue.name).await
}

/// Refuses a queue in which the run could destroy a message that it never sees, or that it returns once.
fn require_keeping(queue: &Name, rules: &QueueRules) -> Result<(), Conflict> {
    if rules.is_limited() && !rules.refuses {
        return Err(Conflict::DropsOldest { queue: queue.to_string() });
    }
    if rules.delivery_limit == Some(0) {
        return Err(Conflict::DropsReturned { queue: queue.to_string() });
    }
    Ok(())
}
