//! A node's HTTP server: the RabbitMQ-compatible management API, Prometheus metrics and the web console.
//!
//! Any node can answer for the whole cluster, because it has replicas of the metadata and of every replicated queue.
//! Other nodes' clients and transient queues are queried over the cluster port. Changes are sent to this node's own
//! broker as AMQP requests.

mod activity;
mod amqp_client;
mod api;
mod budget;
mod changes;
mod clients;
mod cluster_view;
mod commit_check;
mod console;
mod definitions;
mod diagnostics;
mod export;
mod health;
mod import;
mod join;
mod listing;
mod metrics;
mod node_details;
mod objects;
mod overview;
mod peek;
mod policies;
mod principal;
mod probes;
mod problems;
mod rates;
mod rebalance;
mod request;
mod response;
mod rights;
mod sign_out;
mod users;
mod values;

use std::{cell::Cell, collections::BTreeMap, convert::Infallible, io, rc::Rc, time::Duration};

use hyper::{Request, StatusCode, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Mutex,
};

pub use self::definitions::{Definitions, DefinitionsError, Inventory};
use self::{
    budget::Budget, definitions::ImportStatus, objects::encode_segment, rates::Rates, request::ApiRequest,
    response::ApiResponse,
};
use crate::{
    amqp::Server,
    cluster::Cluster,
    connection_limits::{ConnectionLimiter, Limits},
    platform::{Listener, NodeId, Platform},
    replication::DriverHandle,
};

/// An HTTP connection is closed after this time, even if it is active. Polling clients reconnect.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(600);

/// The header that marks requests from the web console.
const CONSOLE_HEADER: &str = "x-warren-console";

/// A connection that sends no request within this time is closed, because the number of connections is limited.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for an idle connection between requests, and for receiving a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The time limit for handling a request, including any wait for a queue to elect a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for an API request from `warren ctl`, which retries after 8 s without a reply.
const OPERATOR_REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// The state shared by all HTTP handlers of a node.
pub(crate) struct Management<P: Platform> {
    cluster: Cluster<P>,
    server: Rc<Server<P>>,
    driver: DriverHandle,
    /// The cluster addresses of the nodes configured at startup.
    peers: BTreeMap<NodeId, String>,
    /// The addresses of this node's AMQP listeners.
    amqp_addresses: Vec<String>,
    rates: Rates,
    connection_slots: ConnectionLimiter,
    budget: Budget,
    import: ImportStatus,
    /// Held from a check of the existing users until the change that depends on it is applied.
    user_changes: Mutex<()>,
}

impl<P: Platform> Management<P> {
    pub(crate) fn new(server: Rc<Server<P>>, peers: BTreeMap<NodeId, String>, amqp_addresses: Vec<String>) -> Rc<Self> {
        let cluster = server.cluster.clone();
        let driver = cluster.driver().clone();
        let connection_slots = ConnectionLimiter::new(Limits::of(cluster.platform()).http);
        let budget = Budget::new(server.config.contents_max);
        Rc::new(Self {
            budget,
            cluster,
            server,
            driver,
            peers,
            amqp_addresses,
            rates: Rates::default(),
            connection_slots,
            import: ImportStatus::default(),
            user_changes: Mutex::default(),
        })
    }

    /// Serves HTTP on `address` (`host:port`) for as long as the node runs.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub(crate) async fn serve(self: Rc<Self>, address: &str, secure: bool) -> io::Result<Infallible> {
        let platform = self.cluster.platform().clone();
        let mut listener = platform.listen(address).await?;
        tracing::info!("console and HTTP API on http{}://{address}", if secure { "s" } else { "" });
        drop(platform.spawn("http-rates", Rc::clone(&self).sample()));
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => match self.connection_slots.try_acquire() {
                    Some(permit) => {
                        let management = Rc::clone(&self);
                        drop(platform.spawn("http-connection", async move {
                            let _permit = permit;
                            management.serve_connection(stream, peer).await;
                        }));
                    }
                    None => tracing::warn!(
                        "{peer}: refused an HTTP client: the limit of {} connections is reached",
                        self.connection_slots.max
                    ),
                },
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an HTTP client");
                    platform.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    async fn serve_connection(self: Rc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin + 'static, peer: String) {
        let platform = self.cluster.platform().clone();
        let management = Rc::clone(&self);
        // Count started and completed requests, to detect an idle connection.
        let begun = Rc::new(Cell::new(0_u64));
        let answered = Rc::new(Cell::new(0));
        let counts = (Rc::clone(&begun), Rc::clone(&answered));
        let service = service_fn(move |request: Request<Incoming>| {
            let management = Rc::clone(&management);
            let peer = peer.clone();
            let (begun, answered) = counts.clone();
            async move {
                begun.set(begun.get() + 1);
                let response = management.respond(request, &peer).await;
                answered.set(answered.get() + 1);
                Ok::<_, Infallible>(response)
            }
        });
        let idle = async {
            let mut seen = 0;
            let mut limit = FIRST_REQUEST_TIMEOUT;
            loop {
                platform.sleep(limit).await;
                if begun.get() == seen && answered.get() == seen {
                    return;
                }
                seen = begun.get();
                limit = IDLE_TIMEOUT;
            }
        };
        tokio::select! {
            biased;
            // Ignore connection errors, which affect only this client.
            _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service) => {}
            () = idle => {}
            () = platform.sleep(CONNECTION_LIFETIME) => {}
        }
    }

    async fn respond(&self, request: Request<Incoming>, peer: &str) -> response::Response {
        let head = request.method() == hyper::Method::HEAD;
        let by_console = request.headers().contains_key(CONSOLE_HEADER);
        if let Some(response) = sign_out::response(request.uri().path(), request.headers(), by_console) {
            return response.into_http(head);
        }

        let api_request = tokio::select! {
            biased;
            api_request = ApiRequest::read(request, &self.server, &self.budget, peer) => api_request,
            () = self.cluster.platform().sleep(IDLE_TIMEOUT) => Err(ApiResponse::bad_request("timed out reading the request")),
        };
        let response = match api_request {
            // An import has its own timeout, which restarts whenever it makes progress.
            Ok(api_request) if api_request.is_import() => self.dispatch(&api_request).await,
            Ok(api_request) => self.dispatch_with_timeout(REQUEST_TIMEOUT, &api_request).await,
            Err(response) => response,
        };
        let response = match response.status {
            // Use 403, because browsers treat a 401 as a wrong password and discard their credentials.
            StatusCode::UNAUTHORIZED if by_console && !response.prompts_login => {
                ApiResponse { status: StatusCode::FORBIDDEN, ..response }
            }
            _ => response,
        };
        response.into_http(head)
    }

    /// Handles an API request received on the cluster port, with administrator rights. Returns the status and body.
    pub(crate) async fn respond_to_operator(&self, method: &str, path: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let response = match ApiRequest::from_operator(method, path, body) {
            Ok(api_request) => self.dispatch_with_timeout(OPERATOR_REQUEST_TIMEOUT, &api_request).await,
            Err(response) => response,
        };
        (response.status.as_u16(), response.body.into())
    }

    async fn dispatch_with_timeout(&self, timeout: Duration, api_request: &ApiRequest) -> ApiResponse {
        tokio::select! {
            biased;
            response = self.dispatch(api_request) => response,
            () = self.cluster.platform().sleep(timeout) => {
                ApiResponse::unavailable("the request timed out: it may still take effect")
            }
        }
    }

    async fn dispatch(&self, api_request: &ApiRequest) -> ApiResponse {
        // Check again, because permissions may have changed while the body was being received.
        if let Err(refusal) =
            rights::check(&api_request.principal, &api_request.method, &api_request.path, self.cluster.meta().access())
        {
            return refusal;
        }
        let path: Vec<&str> = api_request.path.iter().map(String::as_str).collect();
        match path.as_slice() {
            ["api", rest @ ..] => {
                let done = self.api(api_request, rest).await;
                let changes = api_request.method != hyper::Method::GET && api_request.method != hyper::Method::HEAD;
                let is_audited = changes && !matches!(rest, [.., "get" | "publish"]);
                if done.is_ok() && is_audited {
                    let path: Vec<String> = rest.iter().map(|part| encode_segment(part)).collect();
                    tracing::info!(
                        "'{}' by HTTP: {} {}",
                        api_request.principal.user,
                        api_request.method,
                        path.join("/")
                    );
                }
                done.unwrap_or_else(|problem| problem)
            }
            ["metrics"] => self.metrics(false).await,
            ["metrics", "per-object"] => self.metrics(true).await,
            ["health", check] => self.health(check),
            _ => console::page(&path),
        }
    }
}
