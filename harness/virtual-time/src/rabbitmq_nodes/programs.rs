//! Lets the programs of `ferret_run::programs` operate the nodes. `programs.erl` performs their orders.

use std::sync::atomic::AtomicBool;

use ferret_engine::{Backend, Faults, PhaseResult};
use ferret_rabbitmq::log::crashes;
use ferret_run::{
    SimBackend,
    programs::{Answer, NodeLines, Operator, Order},
};
use ferret_sim::{LocalBoxFuture, SimPlatform};
use serde_json::json;
use warren_platform::NodeId;

use crate::rabbitmq_nodes::{
    agent::{AgentError, Request},
    boot::{BOOT_SEED, SETTLE_TIME},
    cluster::Cluster,
    error::{Error, simulation_error},
};

const SOURCE: &str = include_str!("programs.erl");

impl Cluster {
    /// Loads RabbitMQ's tools into the nodes of a cluster that has booted. Later clusters continue from that state.
    pub async fn prepare_for_programs(
        &self,
        backend: &mut SimBackend<'_>,
        enables_khepri: bool,
        stop: &AtomicBool,
    ) -> PhaseResult<Error> {
        let failed = |reason: String| Error::Tools { reason };
        for node in backend.members() {
            for request in [Request::Compile(SOURCE), Request::PrepareForPrograms] {
                let reply = self.complete(backend, node, &request, stop).await?;
                reply.map_err(|error| failed(error.to_string()))?;
            }
        }

        if enables_khepri {
            let words = ["eval", "ok = rabbit_feature_flags:enable(khepri_db)."].map(str::to_owned).into();
            let order = Order::Tool { vhost: "/", tool: "rabbitmqctl", words, flags: [].into(), definition: json!({}) };
            let reply = self.complete(backend, NodeId(1), &Request::Order(&json!(order).to_string()), stop).await?;
            if let Some(reason) = answer_of(reply).error {
                return Err(failed(reason).into());
            }
        }

        backend.wait(stop, SETTLE_TIME, Faults::Off, |_| false).await.map_err(simulation_error)?;
        self.for_each_session(|NodeId(node), session| session.branch(BOOT_SEED - node));
        Ok(())
    }
}

impl Operator for Cluster {
    fn perform<'a>(&'a self, _: &'a SimPlatform, node: NodeId, order: &'a Order<'a>) -> LocalBoxFuture<'a, Answer> {
        let reply = self.ask(node, &Request::Order(&json!(order).to_string()));
        Box::pin(async { answer_of(reply.await) })
    }

    fn take_log(&self) -> NodeLines {
        let mut taken = NodeLines::default();
        for (node, log) in self.take_logs() {
            let texts: Vec<&str> = log.lines.iter().map(|line| line.text.as_str()).collect();
            taken.crashes.extend(crashes(&texts).into_iter().chain(log.exits).map(|crash| crash.initial_call));
            taken.lines.extend(log.lines.iter().map(|line| format!("{node} {} {}", line.level, line.text)));
        }
        taken
    }
}

fn answer_of(reply: Result<String, AgentError>) -> Answer {
    match reply {
        Ok(json) => serde_json::from_str(&json).unwrap_or_else(|error| Answer::failed(error.to_string())),
        Err(error) => Answer::failed(error.to_string()),
    }
}
