//! Released names and signatures, so that programs written against an earlier release still compile.

use ferret_model::ClientKind;
use warren_platform::Platform;

use crate::{
    lapin_link::LapinLink,
    link::{Link, LinkSetup},
    native::NativeLink,
};

pub(crate) mod admin {
    #[deprecated = "renamed"]
    pub use crate::admin::{BindingTarget as Leads, TopologySetup as Names};
}

pub(crate) mod body {
    #[deprecated = "renamed"]
    pub use crate::body::has_expected_properties as has_its_properties;
}

pub(crate) mod drain {
    use std::time::Duration;

    use ferret_scenario::Scenario;

    #[doc(hidden)]
    #[deprecated = "renamed"]
    pub use self::max_duration as longest;

    /// Returns an upper bound on the duration of the scenario's drain.
    pub fn max_duration(scenario: &Scenario) -> Duration {
        ferret_engine::clients::drain_duration_max(&scenario.to_model())
    }
}

/// Builds broker policies for the queues that set `by-policy` in the scenario.
pub mod policies {
    use ferret_scenario::Scenario;
    use serde_json::Value as Json;
    use warren_platform::NodeId;

    pub use crate::policy::MIRRORED;

    /// Returns the scenario's policies as (name, JSON) in the format of RabbitMQ's API.
    pub fn policies(scenario: &Scenario, node: NodeId) -> Vec<(String, Json)> {
        crate::policy::policies(&scenario.to_model(), node)
    }

    /// Returns the scenario's policies as a definitions file, or `None` if there are none.
    pub fn definitions(scenario: &Scenario, node: NodeId) -> Option<Json> {
        crate::policy::definitions(&scenario.to_model(), node)
    }
}

pub(crate) mod model {
    use std::{
        cell::{Cell, RefCell},
        rc::Rc,
    };

    use ferret_events::exercise::Exercises;
    use ferret_sim::{LocalBoxFuture, SimPlatform};
    use warren_platform::NodeId;

    use crate::{
        WorkloadState,
        model::{
            Disturbances,
            client::{ModelClient, run_client},
        },
    };

    /// The state that the model client shares with the run.
    pub struct Model {
        /// Each node with its addresses for clients and for operators.
        pub nodes: Vec<(NodeId, String, String)>,
        pub workload: Rc<WorkloadState>,
        pub disturbances: Rc<RefCell<Disturbances>>,
        /// Chaos points, packet loss or resource alarms can delay any answer in this run.
        pub may_stall: bool,
        pub loses_packets: bool,
        pub results: RefCell<Exercises>,
        pub started: Cell<u64>,
    }

    /// Returns the process of the client's machine.
    pub fn run(platform: SimPlatform, model: Rc<Model>) -> LocalBoxFuture<'static, ()> {
        let client = Rc::new_cyclic(|client: &std::rc::Weak<ModelClient>| {
            let client = client.clone();
            ModelClient {
                nodes: model.nodes.clone(),
                workload: Rc::clone(&model.workload),
                disturbances: Rc::clone(&model.disturbances),
                may_stall: model.may_stall,
                loses_packets: model.loses_packets,
                started: model.started.clone(),
                on_outcome: Box::new(move |outcome| {
                    model.results.borrow_mut().add(&outcome);
                    client.upgrade().inspect(|client| model.started.set(client.started.get()));
                }),
            }
        });
        run_client(platform, client)
    }
}

/// The tenant client, which makes permitted and forbidden requests in two virtual hosts.
pub mod tenant {
    use std::{cell::RefCell, rc::Rc};

    use ferret_events::tenant::Call;
    use warren_platform::Platform;

    pub use crate::tenant_client::add_definitions;
    use crate::{WorkloadState, tenant_client::run_client};

    /// Makes requests to the nodes at `addresses` until the load ends, and appends them to `calls`.
    pub async fn run<P: Platform>(
        platform: P,
        addresses: Vec<String>,
        calls: Rc<RefCell<Vec<Call>>>,
        workload: Rc<WorkloadState>,
    ) {
        let recorder = Rc::clone(&workload.recorder);
        let on_reply = |request, reply| calls.borrow_mut().push((request, reply, recorder.now()));
        run_client(platform, addresses, workload, on_reply).await;
    }
}

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{
        ClientConfig as Role, WorkloadState as Floor, dead_letters as letters, publisher_faults as conduct,
    };
}

pub(crate) mod publisher_faults {
    #[deprecated = "renamed"]
    pub use crate::publisher_faults::PublisherFaults as Conduct;
}

impl crate::model::Disturbances {
    pub fn observe(&mut self, at: ferret_events::Nanos, event: &ferret_history::EventKind) {
        self.track(at, &event.clone().into());
    }
}

impl Link {
    /// Connects to `address` and prepares the channel.
    ///
    /// # Errors
    /// Returns a description for the history if the connection is refused, times out, is reset or is closed by the
    /// broker.
    pub async fn open<P: Platform>(
        kind: ClientKind,
        platform: &P,
        address: &str,
        setup: &LinkSetup,
    ) -> Result<Self, String> {
        Self::connect(kind, platform, address, setup).await.map_err(|error| error.to_string())
    }
}

impl NativeLink {
    /// Connects and prepares the channel.
    ///
    /// # Errors
    /// Returns a description of the connection or handshake failure.
    pub async fn open<P: Platform>(platform: &P, address: &str, setup: &LinkSetup) -> Result<Self, String> {
        Self::connect(platform, address, setup).await.map_err(|error| error.to_string())
    }
}

impl LapinLink {
    /// Connects and prepares the channel.
    ///
    /// # Errors
    /// Returns the error message from lapin or the platform.
    pub async fn open<P: Platform>(platform: &P, address: &str, setup: &LinkSetup) -> Result<Self, String> {
        Self::connect(platform, address, setup).await.map_err(|error| error.to_string())
    }
}
