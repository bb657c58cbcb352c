//! The released interface: old names of renamed items, and wrappers around the internal functions.

mod sentences;
pub mod story;

pub(crate) mod root {
    pub use super::{excerpt::Excerpt, export, narrator::Narrator, story, story::Story};
    #[doc(hidden)]
    #[deprecated = "renamed"]
    pub use crate::Lifecycle as Life;
}

pub(crate) mod life {
    #[deprecated = "renamed"]
    pub use crate::life::{EntryLookup as Carrier, Lifecycle as Life, PublishAttempt as Try};
}

mod narrator {
    use std::marker::PhantomData;

    use ferret_history::History;
    use ferret_record::{WitnessEvent, compat::RunRecord};

    use crate::{Lifecycle, MessageName, Story, internal::Narrator as ModelNarrator};

    self_cell::self_cell!(
        /// An internal narrator together with the history that it borrows.
        struct OwnedNarrator {
            owner: ferret_events::History,
            #[not_covariant]
            dependent: ModelNarrator,
        }
    );

    /// Describes the events of one history as text.
    pub struct Narrator<'h> {
        model: OwnedNarrator,
        source: PhantomData<&'h History>,
    }

    impl<'h> Narrator<'h> {
        pub fn new(history: &'h History) -> Self {
            let model = OwnedNarrator::new(history.to_model(), |history| ModelNarrator::new(history));
            Self { model, source: PhantomData }
        }

        /// Returns a description of the event at `position`.
        pub fn event(&self, position: usize) -> Option<WitnessEvent> {
            self.model.with_dependent(|_, narrator| narrator.event(position))
        }

        /// Returns a description of each event, in order.
        pub fn events(&self) -> impl Iterator<Item = WitnessEvent> {
            (0..).map_while(|position| self.event(position))
        }

        /// Returns the messages that `text` mentions, without duplicates. Messages mentioned by name or as `message 7
        /// of orders` come first, in text order. The messages of entries mentioned as `entry 12 of orders` follow.
        pub fn messages_in(&self, text: &str) -> Vec<MessageName> {
            self.model.with_dependent(|_, narrator| narrator.messages_in(text))
        }

        /// Looks up a message by its name, such as `pub-1/417`.
        ///
        /// # Errors
        /// Fails if the name is malformed or no such message was published in this run.
        pub fn message(&self, text: &str) -> Result<MessageName, String> {
            self.model.with_dependent(|_, narrator| narrator.message(text)).map_err(|error| error.to_string())
        }

        /// Returns the lifecycle of the message `name`, which comes from [`Narrator::message`].
        pub fn life(&self, name: &MessageName) -> Lifecycle {
            self.model.with_dependent(|_, narrator| narrator.life(name))
        }
    }

    impl Story {
        /// Explains `message` if it is given. Otherwise explains the first violation in `record` of an invariant that
        /// the scenario requires.
        pub fn of(narrator: &Narrator<'_>, record: &RunRecord, message: Option<&MessageName>) -> Self {
            narrator.model.with_dependent(|_, narrator| Self::explain(narrator, record, message))
        }
    }
}

mod excerpt {
    use ferret_history::{Event, History};
    use ferret_record::compat::RunRecord;

    use crate::internal;

    /// Discards old events as the run did, but keeps the events around witnesses and around messages named by a
    /// violation or by the user.
    pub struct Excerpt(internal::Excerpt);

    impl Excerpt {
        /// Creates an empty excerpt. `history` must have no events yet. `message` names a message to keep, such as
        /// `pub-1/417`.
        pub fn new(history: History, record: &RunRecord, message: Option<&str>, hold: usize) -> Self {
            Self(internal::Excerpt::new(history.into(), &record.to_model(), message, hold))
        }

        pub fn push(&mut self, event: Event) {
            self.0.push(event.into());
        }

        pub fn finish(self) -> History {
            self.0.finish().into()
        }
    }
}

/// Exports a run in the formats of other tools. Each function fails if writing to `out` fails.
pub mod export {
    pub use crate::formats::pcap;

    /// Exports operations or events as JSON Lines.
    pub mod history {
        use std::io::{self, Write};

        use ferret_history::History;

        /// Writes the clients' queue operations in the format of `ferret judge`, and returns their number.
        pub fn write(out: &mut dyn Write, history: &History) -> io::Result<u64> {
            crate::formats::history::write(out, &history.to_model())
        }

        /// Writes one JSON line per recorded event, with its time, actor, description and raw data.
        pub fn write_events(out: &mut dyn Write, history: &History) -> io::Result<u64> {
            crate::formats::history::write_events(out, &history.to_model())
        }
    }

    /// Exports a run's counts, latency histograms and verdicts as OpenMetrics text.
    pub mod openmetrics {
        use std::io::{self, Write};

        use ferret_history::History;
        use ferret_record::compat::RunRecord;

        /// Writes the run's metrics and returns the number of samples.
        pub fn write(out: &mut dyn Write, record: &RunRecord, history: &History) -> io::Result<u64> {
            crate::formats::openmetrics::write(out, &record.to_model(), &history.to_model())
        }
    }

    /// Exports a run as a trace for Perfetto or Chrome's `about:tracing`.
    pub mod perfetto {
        use std::io::{self, Write};

        use ferret_history::History;
        use ferret_record::compat::RunRecord;

        /// Writes the trace and returns the number of events.
        pub fn write(out: &mut dyn Write, record: &RunRecord, history: &History) -> io::Result<u64> {
            crate::formats::perfetto::write(out, &record.to_model(), &history.to_model())
        }
    }
}
