//! Adds the model client to a simulation that names `amqp-model`.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc};

use ferret_clients::{
    ModelClient, WorkloadState,
    model::{Disturbances, VHOST_PREFIX},
    run_model_client,
};
use ferret_events::EventKind;
use ferret_scenario::{DISK_UNLIMITED, Scenario};
use ferret_sim::World;
use warren_platform::{GroupId, Observation};

use crate::{client_address, cluster_address};

/// No scenario can give this name to a client.
const MACHINE: &str = "the model";
/// With more packet loss, retransmissions can take longer than the client waits.
const LOSS_MAX: f64 = 0.02;

pub(crate) fn add(
    world: &World,
    scenario: &Scenario,
    workload: &Rc<WorkloadState>,
    disturbances: Rc<RefCell<Disturbances>>,
) {
    let Scenario { run, cluster, .. } = scenario;
    let recorder = Rc::clone(&workload.recorder);
    let model = Rc::new(ModelClient {
        nodes: cluster.node_ids().map(|node| (node, client_address(node), cluster_address(node))).collect(),
        workload: Rc::clone(workload),
        disturbances,
        may_stall: run.chaos > 0.0
            || run.net.loss > LOSS_MAX
            || (run.net.latency.max + run.disk.sync.max).as_millis() > 200
            || run.disk.size != DISK_UNLIMITED
            || cluster.memory.is_some(),
        loses_packets: run.net.loss > 0.0,
        on_outcome: Box::new(move |outcome| recorder.record(EventKind::Exercised(outcome))),
        started: 0.into(),
    });
    world.add_client(MACHINE, move |platform| run_model_client(platform, Rc::clone(&model)));
}

/// The Raft groups of the model client's queues. The other checkers do not know the rules of these queues, so the
/// history has their logs, but not their messages and consumers.
#[derive(Default)]
pub(crate) struct ModelGroups(RefCell<BTreeSet<GroupId>>);

impl ModelGroups {
    pub(crate) fn hides(&self, observation: &Observation) -> bool {
        match observation {
            Observation::GroupOpened { group, queue } if queue.starts_with(VHOST_PREFIX) && queue.contains('\0') => {
                self.0.borrow_mut().insert(*group);
                false
            }
            Observation::Enqueued { group, .. }
            | Observation::ConsumerAttached { group, .. }
            | Observation::ConsumerDetached { group, .. }
            | Observation::ConsumerLimited { group, .. }
            | Observation::Revoked { group, .. }
            | Observation::Settled { group, .. }
            | Observation::Assigned { group, .. }
            | Observation::Delivered { group, .. }
            | Observation::Requeued { group, .. }
            | Observation::GivenUp { group, .. }
            | Observation::Ranked { group, .. }
            | Observation::Unseen { group, .. } => self.0.borrow().contains(group),
            _ => false,
        }
    }
}
