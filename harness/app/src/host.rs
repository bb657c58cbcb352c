//! The interface between an application's run and its backend.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use ferret_analysis::ledger::topology::PolicyWatch;
use ferret_engine::{Backend, Faults, PhaseResult, Scheduler, WorkloadState};
use ferret_events::History;
use ferret_record::FaultRecord;
use ferret_scenario::environment::Variables;

use crate::proxy::{
    amqp::{Proxy, withheld::WithheldMessage},
    links::{Link, Links},
    machine::{Child, Network},
};
pub use ferret_record::LostWrites;
use serde_json::Value;
use warren_platform::NodeId;

use crate::{hosts::Resolver, run::Idleness};

/// A backend that can run an application.
#[expect(async_fn_in_trait, reason = "a run is single-threaded, so its futures need not be Send")]
pub trait Host: Backend {
    fn scheduler(&mut self) -> &mut Scheduler;

    /// Returns the run's clock in nanoseconds.
    fn clock(&self) -> Box<dyn Fn() -> u64>;

    /// Returns the time that the brokers' clocks show, unless a fault has moved them.
    fn unix_time(&self) -> Duration;

    /// Returns whether waiting takes no real time, so that Ferret can wait for long jobs and delays.
    fn has_virtual_time(&self) -> bool {
        false
    }

    /// Like [`Backend::advance`], but a simulation also skips idle ticks, until `limit` has passed. It returns before
    /// and after each tick in which something happens.
    async fn advance_up_to(&mut self, faults: Faults, _limit: Duration) -> PhaseResult<Self::Error> {
        self.advance(faults).await
    }

    /// If the cluster can have other clients, returns a number that distinguishes this run's messages from theirs.
    fn shared_cluster_run(&self) -> Option<u32>;

    /// Returns the network of Ferret's own clients, a running node, and a URL with their login.
    fn admin_access(&self) -> (Rc<dyn Network>, NodeId, String);

    /// Opens a port for each node, served by `proxy`. Returns the variables with their addresses.
    fn open_ports(&mut self, proxy: Proxy) -> Result<Variables, Self::Error>;

    /// Returns ports on which processes can listen.
    async fn free_ports(&mut self, count: usize) -> Result<Vec<u16>, Self::Error>;

    /// Returns `None` unless each process can have its own host name and address.
    fn resolver(&self) -> Option<Rc<dyn Resolver>> {
        None
    }

    /// Passes the connections between processes through `links`, if the host sees them whatever their ports are.
    /// Returns whether it does.
    fn intercept_links(&mut self, _links: &Rc<Links>) -> bool {
        false
    }

    /// For a host that does not: opens a port at which the link's client reaches `server_port`.
    fn open_link(&mut self, _link: Link, _server_port: u16) -> Result<Option<u16>, Self::Error> {
        Ok(None)
    }

    /// Returns the value of `FERRET_DATA`.
    fn data_folder(&self) -> &Path;

    /// Returns a file whose writes the host records, and passes to [`AppRun`](crate::AppRun) at the end. Without one,
    /// the run reads the application's assertions from separate files.
    fn assertion_file(&self) -> Option<PathBuf> {
        None
    }

    /// Starts the scenario's built-in clients, which connect through `proxy`.
    fn start_builtin_clients(&mut self, proxy: Proxy, state: &Rc<WorkloadState>) -> Result<(), Self::Error>;

    fn spawn(&mut self, launch: Launch) -> io::Result<Rc<dyn Child>>;

    /// After a heal, waits until every node accepts clients.
    async fn wait_for_nodes(&mut self) -> PhaseResult<Self::Error>;

    /// Returns the cluster's definitions as `GET /api/definitions` exports them, if they are available.
    async fn definitions(&mut self) -> Option<Value>;

    /// Reports the policies to `watch` until the run ends, if a client outside the proxy can change them.
    fn watch_policies(&mut self, _watch: PolicyWatch) {}

    /// Notes that the processes are about to be judged and stopped. A replay can stop here for their stacks.
    fn note_end(&mut self) {}

    /// Returns a time by which the wait for late work is extended. Without one, the run does not wait for such work.
    fn late_wait(&self) -> Option<Duration> {
        None
    }

    /// Returns false while a process that is no helper has to wait for its start.
    fn may_start(&mut self, _group: &str) -> bool {
        true
    }

    /// Returns the messages that their consumers do not get in this run.
    fn withheld_messages(&self) -> Vec<WithheldMessage> {
        Vec::new()
    }

    /// Returns the queue whose consumers get no message in this run.
    fn silent_queue(&self) -> Option<String> {
        None
    }

    /// Returns whether the loads start again once the faults have ended.
    fn repeats_load(&self) -> bool {
        false
    }

    /// Returns the inputs to which this run limits its loads.
    fn scripts(&self) -> Vec<ferret_analysis::flow::script::Script> {
        Vec::new()
    }

    /// Gives or withdraws the permission to suspend the processes between their wake-ups.
    fn set_idle(&self, _idleness: Option<Idleness>) {}

    /// Returns how often the host has used that permission.
    fn suspensions(&self) -> u64 {
        0
    }

    /// Returns whether a process that keeps crashing during a fault is restarted as seldom as under Kubernetes.
    fn avoids_restarts(&self) -> bool {
        false
    }

    /// Returns whether the run may end once its consumers with automatic acks have paused for unusually long. Its data
    /// must then be compared with that of a run which has waited.
    fn trusts_pauses(&self) -> bool {
        false
    }

    /// Notes that the application has finished, and that only a wait for late work can follow.
    fn note_rest(&mut self) {}

    /// Returns whether processes that have finished their work are killed in place of their shutdown.
    fn skips_shutdown(&self) -> bool {
        false
    }

    /// Names a process that is about to be stopped, and that may hold data. It does not use the broker.
    fn note_server(&mut self, _name: &str) {}

    /// Returns a copy of the cluster's history and of the fault records.
    fn snapshot(&self) -> (History, Vec<FaultRecord>);
}

/// A command to start.
pub struct Launch {
    pub name: String,
    pub words: Vec<OsString>,
    /// Added to Ferret's own environment.
    pub env: Variables,
    pub folder: PathBuf,
    /// Whether the command also uses Ferret's standard streams.
    pub is_attached: bool,
    /// Receives standard output and standard error.
    pub output: OutputSink,
    /// The secrets to mask in Ferret's standard streams.
    pub secrets: ferret_scenario::environment::passwords::Secrets,
}

pub type OutputSink = Rc<dyn Fn(&[u8])>;

/// Returns the variables for a cluster with these URLs. The first node listens on `port` of 127.0.0.1.
pub fn amqp_variables(urls: &[String], port: u16) -> Variables {
    let values = [urls[0].clone(), urls.join(","), "127.0.0.1".to_owned(), port.to_string()];
    ["AMQP_URL", "AMQP_URLS", "AMQP_HOST", "AMQP_PORT"]
        .map(str::to_owned)
        .into_iter()
        .zip(values)
        .collect::<BTreeMap<_, _>>()
}
