//! The released interface: old names of renamed items, and wrappers around the internal functions.

pub(crate) mod root {
    pub use super::narrator::Narrator;
    #[doc(hidden)]
    #[deprecated = "renamed"]
    pub use crate::Lifecycle as Life;
    pub use crate::internal::Excerpt;

    /// Converts a run to the formats of other tools.
    pub mod export {
        pub use crate::formats::{history, openmetrics, pcap, perfetto};
    }
}

pub(crate) mod life {
    #[deprecated = "renamed"]
    pub use crate::life::{EntryLookup as Carrier, Lifecycle as Life, PublishAttempt as Try};
}

mod narrator {
    use std::{cell::OnceCell, marker::PhantomData};

    use ferret_events::History;
    use ferret_reports::{RunRecord, WitnessEvent};

    use crate::{Lifecycle, MessageName, Story, internal};

    /// Describes the events of one history as text.
    ///
    /// The descriptions of events are computed once. Each other call takes time in proportion to the history's length.
    pub struct Narrator<'h> {
        history: ferret_events::History,
        events: OnceCell<Vec<WitnessEvent>>,
        source: PhantomData<&'h History>,
    }

    impl<'h> Narrator<'h> {
        pub fn new(history: &'h History) -> Self {
            Self { history: history.clone(), events: OnceCell::new(), source: PhantomData }
        }

        /// Returns a description of the event at `position`.
        pub fn event(&self, position: usize) -> Option<WitnessEvent> {
            self.described().get(position).cloned()
        }

        /// Returns a description of each event, in order.
        pub fn events(&self) -> impl Iterator<Item = WitnessEvent> {
            self.described().iter().cloned()
        }

        /// Returns the messages that `text` mentions, without duplicates. Messages mentioned by name or as `message 7
        /// of orders` come first, in text order. The messages of entries mentioned as `entry 12 of orders` follow.
        pub fn messages_in(&self, text: &str) -> Vec<MessageName> {
            self.internal().messages_in(text)
        }

        /// Looks up a message by its name, such as `pub-1/417`.
        ///
        /// # Errors
        /// Fails if the name is malformed or no such message was published in this run.
        pub fn message(&self, text: &str) -> Result<MessageName, String> {
            self.internal().message(text).map_err(|error| error.to_string())
        }

        /// Returns the lifecycle of the message `name`, which comes from [`Narrator::message`].
        pub fn life(&self, name: &MessageName) -> Lifecycle {
            self.internal().life(name)
        }

        fn described(&self) -> &[WitnessEvent] {
            self.events.get_or_init(|| self.internal().events().collect())
        }

        fn internal(&self) -> internal::Narrator<'_> {
            internal::Narrator::new(&self.history)
        }
    }

    impl Story {
        /// Explains `message` if it is given. Otherwise explains the first violation in `record` of an invariant that
        /// the scenario requires.
        pub fn of(narrator: &Narrator<'_>, record: &RunRecord, message: Option<&MessageName>) -> Self {
            Self::explain(&narrator.internal(), record, message)
        }
    }
}
