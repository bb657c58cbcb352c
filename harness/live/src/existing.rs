//! Attaches to a cluster that is already running. Clients connect through the proxy, and the user's shell commands
//! kill, start, pause and resume nodes. The `guard` protects the messages of the cluster's other users.

mod adoption;
mod conflict;
mod definitions;
mod filter;
mod guard;
mod inspection;
mod relay;

use std::{
    fmt,
    path::Path,
    process::{Command, Stdio},
    rc::Rc,
};

use amq_protocol::uri::{AMQPScheme, AMQPUri};
use ferret_analysis::ledger::{login::Login, recording::Name};
use ferret_app::ClusterLogin;
use ferret_clients::native::url_host;
use ferret_scenario::Scenario;
use warren_platform::NodeId;

pub use self::conflict::Conflict;
pub(crate) use self::guard::Guard;
use self::inspection::Inspector;
use super::{
    LiveError, cluster::Cluster, http_api::HttpApi, management::Management, mask_passwords, proxy::NetworkProxy,
};

/// The environment variable that passes the node's number to the user's shell command.
const NODE_VARIABLE: &str = "NODE";

/// Why a URL does not describe a node. No message quotes the URL, because it can contain a password.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    #[error(
        "this is not an AMQP URL: write amqp://USER:PASSWORD@HOST:PORT/VHOST, and percent-encode any of / ? # , @ in \
         the password and the virtual host"
    )]
    Malformed,
    #[error("Ferret cannot inspect encrypted traffic to the broker: use an amqp:// URL with a port without TLS")]
    Encrypted,
}

/// Shell commands for a node whose number is in `$NODE`.
#[derive(Clone, Debug, Default)]
pub struct Commands {
    /// The command that stops the node, gracefully or not.
    pub kill: Option<String>,
    pub start: Option<String>,
    /// The command that suspends the node's process.
    pub pause: Option<String>,
    pub resume: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAction {
    Kill(NodeId),
    Start(NodeId),
    Pause(NodeId),
    Resume(NodeId),
}

impl fmt::Display for NodeAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(node) => write!(f, "kill {node}"),
            Self::Start(node) => write!(f, "start {node}"),
            Self::Pause(node) => write!(f, "pause {node}"),
            Self::Resume(node) => write!(f, "resume {node}"),
        }
    }
}

impl Commands {
    /// Returns the shell command for this action, or `None` if the user gave none.
    pub fn of(&self, action: NodeAction) -> Option<Command> {
        let (text, node) = match action {
            NodeAction::Kill(node) => (&self.kill, node),
            NodeAction::Start(node) => (&self.start, node),
            NodeAction::Pause(node) => (&self.pause, node),
            NodeAction::Resume(node) => (&self.resume, node),
        };
        let text = text.as_ref()?;
        let mut command = Command::new("sh");
        command.args(["-c", text]).env(NODE_VARIABLE, node.0.to_string()).stdin(Stdio::null()).stdout(Stdio::null());
        Some(command)
    }
}

/// The address, credentials and virtual host of a node, parsed from its AMQP URL.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeEndpoint {
    /// Host and port.
    pub address: String,
    /// The part of the URL before the host.
    prefix: String,
    /// The part of the URL after the port.
    suffix: String,
    api: Option<HttpApi>,
}

impl NodeEndpoint {
    /// Returns an endpoint with the `guest` login. Its URL has no trailing `/`, because client libraries interpret that
    /// differently.
    pub(crate) fn open(address: &str) -> Self {
        Self { address: address.to_owned(), prefix: "amqp://guest:guest@".to_owned(), suffix: String::new(), api: None }
    }

    pub(crate) fn with_login(address: &str, login: &ClusterLogin) -> Self {
        // The other parts of the URL are percent-encoded.
        let url = login.url(" ");
        let (prefix, suffix) = url.split_once(' ').expect("the URL has its address");
        Self { address: address.to_owned(), prefix: prefix.to_owned(), suffix: suffix.to_owned(), api: None }
    }

    /// Returns the endpoint's URL with the host and port replaced by `address`.
    pub(crate) fn url(&self, address: &str) -> String {
        let Self { prefix, suffix, .. } = self;
        format!("{prefix}{address}{suffix}")
    }

    /// Returns the URL with its password masked, for logs and reports.
    pub fn shown(&self) -> String {
        mask_passwords(&self.url(&self.address))
    }

    /// Sets the management API of the node's cluster.
    pub fn set_api(&mut self, api: Option<HttpApi>) {
        self.api = api;
    }
}

impl fmt::Debug for NodeEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown())
    }
}

impl NodeEndpoint {
    pub fn from_url(url: &str) -> Result<Self, EndpointError> {
        // The parser's own errors may quote the password.
        let uri: AMQPUri = url.parse().map_err(|_| EndpointError::Malformed)?;
        if uri.scheme == AMQPScheme::AMQPS {
            return Err(EndpointError::Encrypted);
        }
        let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
        let (authority, suffix) = rest.find(['/', '?']).map_or((rest, ""), |at| rest.split_at(at));
        // An unencoded `/`, `?` or `#` in a password would make a part of it the address, which is printed.
        let is_login_cut = suffix.contains('@') && authority.contains(':') && !authority.contains('@');
        if authority.contains('#') || is_login_cut {
            return Err(EndpointError::Malformed);
        }
        let login = authority.rsplit_once('@').map_or("guest:guest", |(login, _)| login);
        let address = format!("{}:{}", url_host(url, &uri), uri.authority.port);
        Ok(Self { address, prefix: format!("amqp://{login}@"), suffix: suffix.to_owned(), api: None })
    }
}

/// The run's access to a cluster that has other users.
pub struct SharedCluster {
    pub guard: Rc<Guard>,
    /// The endpoints with the addresses of the guard.
    pub endpoints: Vec<NodeEndpoint>,
    /// Of the first node.
    inspector: Inspector,
}

impl SharedCluster {
    /// Refuses the scenario if it could harm another program. Otherwise returns it with the settings of the queues that
    /// exist.
    pub async fn adopt(&self, scenario: &Scenario) -> Result<Scenario, Conflict> {
        adoption::adopt(&self.guard, &self.inspector, scenario).await
    }

    /// Fails if a queue of the scenario has a consumer. Call it when the run's own consumers have ended.
    pub async fn require_no_consumers(&self, scenario: &Scenario) -> Result<(), Conflict> {
        for queue in &scenario.queues {
            let name = Name::new(&self.inspector.login.vhost, &queue.name);
            self.guard.require_no_consumer(&self.inspector, &name).await?;
        }
        Ok(())
    }
}

/// Builds a [`Cluster`] from nodes that are already running, and opens a guarded proxy link to each.
pub async fn join(
    folder: &Path,
    endpoints: &[NodeEndpoint],
    commands: &Commands,
) -> Result<(Cluster, SharedCluster), LiveError> {
    let mut cluster = Cluster::new(folder, NetworkProxy::default());
    let guard = Rc::<Guard>::default();
    let mut guarded = Vec::new();
    for (node, endpoint) in (1..).map(NodeId).zip(endpoints) {
        let address = relay::listen(&guard, endpoint.address.clone()).await.map_err(LiveError::io("open a port"))?;
        cluster.add_running(node, endpoint.address.clone(), address.clone())?;
        guarded.push(NodeEndpoint { address, ..endpoint.clone() });
    }
    cluster.management =
        Management::Http(endpoints.iter().find_map(|endpoint| endpoint.api.clone()).into_iter().collect());
    cluster.set_commands(commands.clone());

    let first = endpoints.first().expect("a cluster has a node");
    let inspector = Inspector { address: first.address.clone(), login: Login::of_url(&first.url(&first.address)) };
    Ok((cluster, SharedCluster { guard, endpoints: guarded, inspector }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacing_the_address_keeps_the_login_and_virtual_host() {
        let endpoint =
            NodeEndpoint::from_url("amqp://shop:a%40b@rabbit1:5673/orders?heartbeat=5").expect("it is a URL");
        assert_eq!(endpoint.address, "rabbit1:5673");
        assert_eq!(endpoint.url("127.0.0.1:9"), "amqp://shop:a%40b@127.0.0.1:9/orders?heartbeat=5");
        assert_eq!(endpoint.shown(), "amqp://shop:PASSWORD@rabbit1:5673/orders?heartbeat=5");
        let bare = NodeEndpoint::from_url("amqp://rabbit1").expect("it is a URL");
        assert_eq!((bare.address.as_str(), bare.url("x:1").as_str()), ("rabbit1:5672", "amqp://guest:guest@x:1"));
        let ipv6 = NodeEndpoint::from_url("amqp://[2001:db8::7]/orders").expect("it is a URL");
        assert_eq!(
            (ipv6.address.as_str(), ipv6.url("x:1").as_str()),
            ("[2001:db8::7]:5672", "amqp://guest:guest@x:1/orders")
        );
        assert!(NodeEndpoint::from_url("amqps://rabbit1").is_err_and(|why| why.to_string().contains("TLS")));
        assert!(NodeEndpoint::from_url("rabbit1:5672").is_err());
    }
}
