//! The table of excuses: every reason for which something that Ferret found does not fail a run.
//!
//! docs/reference/excuses.md is generated from it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::ExcuseEffect::*;
use crate::named::named;

named! {
    pub enum ExcuseKind;
    /// Returns the effect, and the condition in words.
    pub fn rule -> (ExcuseEffect, &'static str);
    Configured = "configured" => (AsConfigured, "`findings` under `[expect]` gives the finding a lower severity.");
    Tolerated = "tolerated" => (Warning, "`tolerate` under `[expect]` names the invariant.");
    AcceptedBug = "accepted-bug" => (Warning, "The scenario accepts this known bug of RabbitMQ.");
    AfterAcceptedBug = "after-accepted-bug" => (NotRecoverable, "An accepted bug has destroyed data of the queue.");
    Unrecoverable = "unrecoverable" => (NotRecoverable, "The faults did damage that no broker can tolerate.");
    DocumentedLoss = "documented-loss"
        => (NotRecoverable, "A classic queue or a stream with `may-lose-unsynced` lost power, and loses nothing if it keeps its writes.");
    ReplicasMayDiffer = "replicas-may-differ" => (Unchecked, "Correct replicas of this version can differ.");
    BuiltinClients = "builtin-clients" => (Warning, "The built-in clients did what the scenario asks for.");
    GeneratedClients = "generated-clients" => (Note, "A swarm has drawn the clients, so you cannot change them.");
    ChecksDecide = "checks-decide" => (Warning, "A publisher may have finished its work, so your checks decide.");
    RiskyFate = "risky-fate" => (Warning, "The table of fates allows what happened to the messages, as a risk.");
    CorrectFate = "correct-fate" => (Note, "The table of fates allows what happened to the messages.");
    Restarted = "restarted" => (Note, "The processes exited after a fault, and worked again after their restart.");
    ParkedWork = "parked-work" => (Warning, "A check also fails without the messages in a dead-letter queue.");
    RepeatedRequest = "repeated-request" => (Warning, "The load repeated a failed request, and both took effect.");
    FailedLoad = "failed-load" => (Note, "A load process that succeeds without faults has failed after one, so its remaining inputs are missing.");
    DoneAfterAll = "done-after-all" => (Note, "A publish was lost, and the data is the same as without faults.");
    DoneUnconfirmed = "done-unconfirmed" => (Warning, "As `done-after-all`, but without confirms or with automatic acks it may be luck.");
    Interrupted = "interrupted" => (SetAside, "The run was stopped, which can cause a violation or hide one.");
    Abandoned = "abandoned" => (SetAside, "The run ended for a reason other than its faults.");
    LateWakeup = "late-wakeup" => (SetAside, "Ferret woke a program too late, which can make it fail.");
}

/// The effect of an excuse on a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExcuseEffect {
    AsConfigured,
    Warning,
    Note,
    NotRecoverable,
    Unchecked,
    /// The run has no results, and does not pass.
    SetAside,
}

impl ExcuseEffect {
    pub fn word(self) -> &'static str {
        match self {
            AsConfigured => "as configured",
            Warning => "warning",
            Note => "note",
            NotRecoverable => "not recoverable",
            Unchecked => "not checked",
            SetAside => "no verdict",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Excuse {
    pub kind: ExcuseKind,
    /// The facts of this run that meet the condition.
    pub evidence: String,
}

impl ExcuseKind {
    pub fn because(self, evidence: impl Into<String>) -> Excuse {
        Excuse { kind: self, evidence: evidence.into() }
    }

    pub fn effect(self) -> ExcuseEffect {
        self.rule().0
    }
}
