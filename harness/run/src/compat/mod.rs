//! Released names and signatures, so that programs written against an earlier release still compile.

pub(crate) mod released;

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use ferret_events::{ClusterView, recorder::Recorder};
use ferret_model::{DrawnStep, Scenario};
use ferret_sim::{MachineId, World};
use warren_platform::NodeId;

use crate::faults::{Machines, Nemesis, Operator, PublisherControls};

pub(crate) mod faults {
    #[deprecated = "renamed"]
    pub use crate::faults::{CatalogueEntry as Listed, PublisherControls as Conducts, TRIGGERS as BEGINNINGS};
}

pub(crate) mod root {
    #[deprecated = "renamed"]
    pub use crate::{RawRun as Played, evaluate_history as judged, register_releases as bring_releases};
}

impl Nemesis {
    /// Creates a nemesis for the steps in `drawn`.
    ///
    /// `nodes` and `clients` map node ids and client group names to machines. `controls` has the handles through which
    /// faults control publishers.
    pub fn new(
        (world, view): (World, Rc<RefCell<ClusterView>>),
        recorder: Rc<Recorder>,
        scenario: Rc<Scenario>,
        (nodes, clients, controls): (BTreeMap<NodeId, MachineId>, BTreeMap<String, Vec<MachineId>>, PublisherControls),
        operator: Operator,
        drawn: Vec<DrawnStep>,
    ) -> Self {
        Self::with_steps(Machines { world, nodes, clients, controls, operator }, scenario, recorder, view, drawn)
    }

    #[doc(hidden)]
    #[deprecated = "renamed to `poll_admin_replies`"]
    pub fn hear(&mut self) {
        self.poll_admin_replies()
    }
}
