//! Records, drains and judges AMQP clients without a scenario or a host.
//!
//! This crate depends on no broker. So the tests that need a real one are in `ferret-live`, and use this module.

use std::rc::Rc;

use ferret_analysis::{
    findings::{Conclusion, Ending, findings},
    ledger::{Evidence, Ledger, intervals::Disturbances, login::Login, recording::Recorder, topology::Exports},
};
use ferret_record::{Fate, InvariantResult, MessageLedger};
use warren_platform::NodeId;

use crate::proxy::{
    amqp,
    client::{Client, ClientError},
    drain::Drain,
    machine::Network,
    tracker::{Origin, Tracker},
};

const NODE: NodeId = NodeId(1);

/// A recording of the only clients of one node, without faults.
pub struct StandaloneRecorder {
    recorder: Rc<Recorder>,
    network: Rc<dyn Network>,
    login: Login,
}

/// The ledger and the findings of a recording.
pub struct Accounting {
    /// The number of recorded publishes.
    pub publishes: usize,
    /// The indexes of the lost publishes, in order.
    pub lost: Vec<usize>,
    pub ledger: MessageLedger,
    pub results: Vec<InvariantResult>,
}

impl StandaloneRecorder {
    /// `clock` returns nanoseconds. `run` distinguishes the marks of this recording, and `url` has the login.
    pub fn new(clock: Box<dyn Fn() -> u64>, run: u32, network: Rc<dyn Network>, url: &str) -> Self {
        Self { recorder: Recorder::new(clock, run, true), network, login: Login::of_url(url) }
    }

    pub fn now(&self) -> u64 {
        self.recorder.now()
    }

    /// Opens a connection of the application.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn connect(&self) -> Result<Client, ClientError> {
        self.open(Origin::Application(Box::new(|| None))).await
    }

    /// Opens a connection whose deliveries keep their marks, like those of the drain.
    ///
    /// # Errors
    /// If the handshake fails.
    pub async fn connect_as_drain(&self) -> Result<Client, ClientError> {
        self.open(Origin::Drain).await
    }

    /// Returns the index of the publish whose mark is in these content properties.
    pub fn publish_marked_in(&self, properties: &[u8]) -> Option<usize> {
        self.recorder.publish_marked_in(properties)
    }

    /// Empties the queues, without waiting for missing messages, and judges the recording.
    pub async fn drain_and_judge(&self, ending: Ending) -> Accounting {
        let exports = Exports::default();
        let disturbances = Disturbances::default();
        let drain = Drain {
            recorder: Rc::clone(&self.recorder),
            node: NODE,
            network: Rc::clone(&self.network),
            login: self.login.clone(),
        };
        drain.run(&exports, &disturbances, 0).await;

        let recording = self.recorder.read();
        let evidence = Evidence::new(&recording, &exports, &disturbances);
        let ledger = Ledger::of(&evidence);
        let lost = ledger.accounts.iter().filter(|account| account.fate() == Fate::Lost);
        Accounting {
            publishes: recording.publishes.len(),
            lost: lost.map(|account| account.index).collect(),
            ledger: ledger.table(),
            results: findings(&ledger, &Conclusion::at(ending)).results,
        }
    }

    async fn open(&self, origin: Origin) -> Result<Client, ClientError> {
        let stream = amqp::connect(Tracker::new(&self.recorder, NODE, origin), &self.network);
        Client::open(stream, Rc::clone(&self.network), &self.login, "app").await
    }
}
