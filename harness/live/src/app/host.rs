//! Gives an application real ports and real processes.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use ferret_app::{
    Child, Host, Launch, Link, Network, PolicyWatch, Stream, Variables, add_tls_variables, amqp_variables,
    proxy::amqp::Proxy,
};
use ferret_engine::{Backend, Faults, LocalBoxFuture, PhaseResult, Scheduler, WorkloadState};
use ferret_events::{History, nanos, recorder::Recorder};
use ferret_record::FaultRecord;
use serde_json::Value;
use tokio::net::TcpStream;
use warren_platform::NodeId;

use super::{command::LocalChild, link, policies, process, tls::Tls};
use crate::{LiveError, READY_TIMEOUT, backend::LiveBackend, builtin, cluster::free_ports, real::spawn};

pub struct LiveHost {
    pub backend: LiveBackend,
    pub control_url: String,
    pub tls: Tls,
    /// The folder of the nodes.
    pub folder: PathBuf,
    pub data: PathBuf,
}

/// The addresses at which clients reach the nodes through the faults of the network.
struct Entrances(BTreeMap<NodeId, String>);

impl Network for Entrances {
    fn connect(&self, node: NodeId) -> LocalBoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let connecting = TcpStream::connect(self.0[&node].clone());
        Box::pin(async {
            let stream = connecting.await?;
            stream.set_nodelay(true).map(|()| Box::new(stream) as _)
        })
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        spawn(task);
    }
}

impl LiveHost {
    fn network(&self) -> Rc<dyn Network> {
        Rc::new(Entrances(self.backend.cluster.entrances.clone()))
    }

    /// Opens a port for the clients of `node`. The port also accepts TLS.
    fn listen(&self, proxy: &Proxy, node: NodeId) -> io::Result<u16> {
        let mut listener = self.backend.cluster.open_port(node)?;
        let port = listener.number();
        let proxy = proxy.clone();
        let network = self.network();
        let tls = self.tls.clone();
        spawn(async move {
            loop {
                let accepted = tokio::select! {
                    biased;
                    () = proxy.until_refusing() => None,
                    accepted = listener.accept(|| proxy.port_is_closed()) => Some(accepted),
                };
                let Some(accepted) = accepted else {
                    listener.refuse_while(|| proxy.is_refusing()).await;
                    proxy.port_is_closed();
                    continue;
                };
                let Ok((client, from)) = accepted else { break };
                let proxy = proxy.clone();
                let network = Rc::clone(&network);
                let tls = tls.clone();
                spawn(async move {
                    // This fails only for a closed stream, which the first read reports.
                    let _ = client.set_nodelay(true);
                    let find_process = move || process::connected(from.port(), port);
                    proxy.relay(tls.accept(client).await, network, node, find_process).await;
                });
            }
        });
        Ok(port)
    }

    fn listen_for_all(&self, proxy: &Proxy) -> Result<Vec<u16>, LiveError> {
        let ports = self.backend.cluster.nodes().into_iter().map(|node| self.listen(proxy, node));
        ports.collect::<Result<_, _>>().map_err(LiveError::io("open a port"))
    }
}

impl Host for LiveHost {
    fn scheduler(&mut self) -> &mut Scheduler {
        &mut self.backend.injector.scheduler
    }

    fn clock(&self) -> Box<dyn Fn() -> u64> {
        let began = self.backend.began;
        Box::new(move || nanos(began.elapsed()))
    }

    fn unix_time(&self) -> Duration {
        std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
    }

    fn shared_cluster_run(&self) -> Option<u32> {
        self.backend.shared.as_ref().map(|shared| shared.guard.run)
    }

    fn admin_access(&self) -> (Rc<dyn Network>, NodeId, String) {
        let (node, endpoint) = self.backend.endpoints().pop_first().expect("a cluster has a node");
        (self.network(), node, endpoint.url(&self.backend.cluster.entrances[&node]))
    }

    fn open_ports(&mut self, proxy: Proxy) -> Result<Variables, LiveError> {
        let ports = self.listen_for_all(&proxy)?;
        let endpoints = self.backend.endpoints();
        let urls: Vec<String> =
            endpoints.values().zip(&ports).map(|(it, port)| it.url(&format!("127.0.0.1:{port}"))).collect();
        let mut variables = amqp_variables(&urls, ports[0]);
        add_tls_variables(&mut variables, &self.tls.authority, self.tls.is_trusted);
        variables.insert("FERRET_URL".to_owned(), self.control_url.clone());
        Ok(variables)
    }

    async fn free_ports(&mut self, count: usize) -> Result<Vec<u16>, LiveError> {
        Ok(free_ports(count).await?.iter().filter_map(|address| address.rsplit_once(':')?.1.parse().ok()).collect())
    }

    fn open_link(&mut self, link: Link, server_port: u16) -> Result<Option<u16>, LiveError> {
        link::open(link, server_port, self.network()).map(Some).map_err(LiveError::io("open the port of a link"))
    }

    fn data_folder(&self) -> &Path {
        &self.data
    }

    fn start_builtin_clients(&mut self, proxy: Proxy, state: &Rc<WorkloadState>) -> Result<(), LiveError> {
        let mut endpoints = self.backend.endpoints();
        for (endpoint, port) in endpoints.values_mut().zip(self.listen_for_all(&proxy)?) {
            endpoint.address = format!("127.0.0.1:{port}");
        }
        builtin::start_clients(&mut self.backend, builtin::platform(&self.folder)?, endpoints, state);
        Ok(())
    }

    fn spawn(&mut self, launch: Launch) -> io::Result<Rc<dyn Child>> {
        Ok(Rc::new(LocalChild::start(launch)?))
    }

    async fn wait_for_nodes(&mut self) -> PhaseResult<LiveError> {
        let backend = &mut self.backend;
        let nodes = backend.cluster.nodes();
        let limit = backend.scenario.run.liveness.max(READY_TIMEOUT);
        // A node may have been exiting when the heal saw it as running. Heal again, at most once for each node.
        for _ in &nodes {
            match backend.cluster.ready(&nodes, limit).await {
                Err(LiveError::Ended { .. }) => backend.heal()?,
                other => return Ok(other?),
            }
        }
        Ok(backend.cluster.ready(&nodes, limit).await?)
    }

    async fn definitions(&mut self) -> Option<Value> {
        self.backend.cluster.management.export().await.ok()
    }

    fn watch_policies(&mut self, watch: PolicyWatch) {
        spawn(policies::watch(self.backend.cluster.management.clone(), self.backend.shared.is_some(), watch));
    }

    fn snapshot(&self) -> (History, Vec<FaultRecord>) {
        let (history, faults) = self.backend.snapshot();
        (History { nodes: self.backend.cluster.nodes(), ..history }, faults)
    }
}

impl Backend for LiveHost {
    type Error = LiveError;

    const START_TIMEOUT: Duration = LiveBackend::START_TIMEOUT;

    fn recorder(&self) -> &Recorder {
        self.backend.recorder()
    }

    fn tick(&self) -> Duration {
        self.backend.tick()
    }

    async fn advance(&mut self, faults: Faults) -> PhaseResult<LiveError> {
        self.backend.advance(faults).await
    }

    fn begin_timeline(&mut self) {
        self.backend.begin_timeline();
    }

    fn timeline(&self) -> &ferret_engine::Scheduler {
        self.backend.timeline()
    }

    fn timeline_delay(&self) -> Duration {
        self.backend.timeline_delay()
    }

    fn end_faults(&mut self) -> Result<(), LiveError> {
        self.backend.end_faults()
    }
}
