//! The behaviour that a new quorum queue has without asking for it, as in RabbitMQ 4.
//!
//! The declaring node stores a flag for each default among the queue's arguments. So all replicas agree, and an upgrade
//! does not change an existing queue. Clients can neither set nor see the flags.

use super::{QueueSpec, Value, queue::is_quorum};

/// The queue has a normal and a high priority.
const TWO_PRIORITIES: &str = "x-warren-two-priorities";

pub(super) const FLAGS: &[&str] = &[TWO_PRIORITIES];

impl QueueSpec {
    /// Adds the flags to a new queue. Every member must have [`crate::level::QUORUM_DEFAULTS`].
    pub(crate) fn with_quorum_defaults(mut self) -> Self {
        if !is_quorum(&self.arguments) {
            return self;
        }
        if !self.arguments.contains_key("x-max-priority") {
            self.arguments.insert(TWO_PRIORITIES.to_owned(), Value::Bool(true));
        }
        self
    }

    pub(crate) fn has_two_priorities(&self) -> bool {
        self.arguments.contains_key(TWO_PRIORITIES)
    }

    pub(super) fn has_quorum_defaults(&self) -> bool {
        FLAGS.iter().any(|flag| self.arguments.contains_key(*flag))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        level,
        platform::NodeId,
        routing::{MetaCommand, MetaOperation, MetaState, QUEUE_TYPE, place},
        session::Session,
    };

    fn spec(kind: &str) -> QueueSpec {
        QueueSpec { arguments: [(QUEUE_TYPE.to_owned(), Value::text(kind))].into(), ..QueueSpec::default() }
    }

    #[test]
    fn clients_can_neither_see_nor_set_the_flags() {
        let stored = spec("quorum").with_quorum_defaults();
        assert_eq!(stored.declared_arguments(), spec("quorum").arguments);
        assert!(spec("quorum").equivalent("q", &stored).is_ok());
        assert!(stored.check("q").is_err());
        assert_eq!(spec("classic").with_quorum_defaults(), spec("classic"));
    }

    #[test]
    fn metadata_with_a_flag_excludes_older_nodes() {
        let node = NodeId(1);
        for (spec, level) in [(spec("quorum"), 0), (spec("quorum").with_quorum_defaults(), level::QUORUM_DEFAULTS)] {
            let declare = MetaOperation::DeclareQueue { name: "q".into(), spec, placement: place(&[node], node, 1) };
            assert_eq!(declare.level(), level);
            let mut state = MetaState::default();
            let operations = vec![MetaOperation::Start, declare];
            state.apply(&MetaCommand { session: Session { node, incarnation: 1 }, first: 1, operations });
            let restored = MetaState::restore(&state.snapshot()).expect("its own snapshot");
            assert_eq!((state.level(), restored.level()), (level, level));
        }
    }
}
