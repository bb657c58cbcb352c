//! The table of excuses: every reason for which something that Ferret found does not fail a run.
//!
//! An excuse rests on the user's word, on an experiment, or on evidence of the run. Each ground has its own enum, and
//! only those build an [`Excuse`]. docs/reference/excuses.md is generated from the table.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::ExcuseEffect::*;
use crate::named::named;

/// Declares one enum for each ground, and [`ExcuseKind`] with all of their variants and with those of `stored`.
macro_rules! excuses {
    (
        $($(#[$doc:meta])* $ground:ident = $words:literal { $($variant:ident = $name:literal => $rule:expr;)* })*
        [stored] { $($stored:ident = $stored_name:literal => $effect:expr;)* }
    ) => {
        named! {
            pub enum ExcuseKind;
            /// Returns the effect, and the condition in words.
            pub fn rule -> (ExcuseEffect, &'static str);
            $($($variant = $name => $rule;)*)*
            $($stored = $stored_name => ($effect, "");)*
        }

        impl ExcuseKind {
            /// Returns the ground in words, or `None` for an excuse that only stored runs have.
            pub fn ground(self) -> Option<&'static str> {
                match self {
                    $($(Self::$variant => Some($words),)*)*
                    $(Self::$stored => None,)*
                }
            }
        }

        $(
            $(#[$doc])*
            #[derive(Clone, Copy, Debug, PartialEq, Eq)]
            pub enum $ground {
                $($variant,)*
            }

            impl $ground {
                /// `evidence` has the facts of this run that meet the condition.
                pub fn because(self, evidence: impl Into<String>) -> Excuse {
                    let kind = match self {
                        $(Self::$variant => ExcuseKind::$variant,)*
                    };
                    Excuse { kind, evidence: evidence.into() }
                }
            }
        )*
    };
}

excuses! {
    /// A line of the scenario accepts what happened.
    ByWord = "your word" {
        Configured = "configured" => (AsConfigured, "`findings` under `[expect]` gives the finding a lower severity.");
        Tolerated = "tolerated" => (Warning, "`tolerate` under `[expect]` names the invariant.");
        AcceptedBug = "accepted-bug" => (Warning, "The scenario accepts this known bug of RabbitMQ.");
        AfterAcceptedBug = "after-accepted-bug" => (NotRecoverable, "An accepted bug has destroyed data of the queue.");
        AcceptedLoss = "accepted-loss"
            => (Warning, "`fates` accepts the losses of the queue, and RabbitMQ documents this one.");
        Unrecoverable = "unrecoverable"
            => (NotRecoverable, "`fates` accepts the losses of the queue, and the faults did damage that no broker can tolerate.");
        DocumentedLoss = "documented-loss"
            => (NotRecoverable, "A classic queue or a stream that may lose messages lost power, and loses nothing if it keeps its writes.");
        OwnRule = "own-rule"
            => (Warning, "A TTL, a limit, a temporary queue or a request of your clients has removed the messages.");
        GeneratedClients = "generated-clients" => (Note, "`[swarm]` asks for drawn clients, so you cannot change them.");
    }

    /// A further run has shown that nothing is missing.
    ByExperiment = "experiment" {
        Control = "control" => (Note, "The same seed without the TTL or the limit loses none of the missing messages.");
        AsWithoutFaults = "as-without-faults" => (Warning, "A run without faults discards as many messages.");
        ParkedWork = "parked-work" => (Warning, "A check also fails without the messages in a dead-letter queue.");
        RepeatedRequest = "repeated-request"
            => (Warning, "The load repeated a failed request, and the data is that of a run with both requests.");
        FailedLoad = "failed-load"
            => (Note, "A load process that succeeds without faults has failed after one, so its remaining inputs are missing.");
        AllArrived = "all-arrived" => (Note, "The queues got as many messages as without faults.");
        DoneAfterAll = "done-after-all"
            => (Note, "A publish was lost. A run without that message has other data or fails a check, and this run does not.");
        DoneUnconfirmed = "done-unconfirmed"
            => (Warning, "As the two above, but without confirms or with automatic acks it may be luck.");
        NextInput = "next-input" => (Note, "The publisher resumes in a run in which it gets one more input.");
    }

    /// The events of the run show that no message is missing for this reason.
    ByEvidence = "evidence" {
        NothingMissing = "nothing-missing" => (Warning, "The finding is a risk. It has cost no message in this run.");
        Restarted = "restarted" => (Note, "The processes exited after a fault, and worked again after their restart.");
        ReplicasMayDiffer = "replicas-may-differ" => (Unchecked, "Correct replicas of this version can differ.");
    }

    /// The run does not pass, and its results mean nothing.
    WithoutVerdict = "none" {
        Interrupted = "interrupted" => (SetAside, "The run was stopped, which can cause a violation or hide one.");
        Abandoned = "abandoned" => (SetAside, "The run ended for a reason other than its faults.");
        LateWakeup = "late-wakeup" => (SetAside, "Ferret woke a program too late, which can make it fail.");
    }

    [stored] {
        BuiltinClients = "builtin-clients" => Warning;
        ChecksDecide = "checks-decide" => Warning;
        RiskyFate = "risky-fate" => Warning;
        CorrectFate = "correct-fate" => Note;
    }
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
#[non_exhaustive]
pub struct Excuse {
    pub kind: ExcuseKind,
    /// The facts of this run that meet the condition.
    pub evidence: String,
}

impl ExcuseKind {
    pub fn effect(self) -> ExcuseEffect {
        self.rule().0
    }
}
