//! A node's HTTP server: the RabbitMQ-compatible management API, Prometheus metrics and the web console.
//!
//! Any node can answer for the whole cluster, because it has replicas of the metadata and of every replicated queue.
//! Other nodes' clients and transient queues are queried over the cluster port. Changes are sent to this node's own
//! broker as AMQP requests.

mod amqp_client;
mod answer;
mod api;
mod attention;
mod authority;
mod budget;
mod changes;
mod clients;
mod cluster_view;
mod commit_check;
mod console;
mod definitions;
mod export;
mod facts;
mod health;
mod import;
mod join;
mod listing;
mod metrics;
mod objects;
mod overview;
mod policies;
mod probes;
mod rates;
mod rebalance;
mod request;
mod rights;
mod users;
mod values;

use std::{cell::Cell, collections::BTreeMap, convert::Infallible, io, rc::Rc, time::Duration};

use hyper::{Request, StatusCode, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

pub use self::definitions::{Definitions, Inventory};
use self::{answer::Answer, budget::Budget, definitions::ImportStatus, objects::quoted, rates::Rates, request::Asked};
use crate::{
    amqp::Server,
    cluster::Cluster,
    platform::{Listener, NodeId, Platform},
    replication::DriverHandle,
    seats::{Limits, Seats},
};

/// An HTTP connection is closed after this time, even if it is active. Polling clients reconnect.
const CONNECTION_LIFE: Duration = Duration::from_secs(600);

/// The header that marks requests from the web console.
const CONSOLE: &str = "x-warren-console";

/// A connection that sends no request within this time is closed, because the number of connections is limited.
const FIRST_REQUEST: Duration = Duration::from_secs(10);

/// The timeout for an idle connection between requests, and for receiving a request.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The time limit for handling a request, including any wait for a queue to elect a leader.
const PATIENCE: Duration = Duration::from_secs(10);

/// The time limit for an API request from `warren ctl`, which retries after 8 s without a reply.
const OPERATORS_PATIENCE: Duration = Duration::from_secs(7);

/// The state shared by all HTTP handlers of a node.
pub(crate) struct Management<P: Platform> {
    cluster: Cluster<P>,
    server: Rc<Server<P>>,
    driver: DriverHandle,
    /// The cluster addresses of the nodes configured at startup.
    peers: BTreeMap<NodeId, String>,
    /// The addresses of this node's AMQP listeners.
    listens: Vec<String>,
    rates: Rates,
    seats: Seats,
    budget: Budget,
    import: ImportStatus,
}

impl<P: Platform> Management<P> {
    pub(crate) fn new(server: Rc<Server<P>>, peers: BTreeMap<NodeId, String>, listens: Vec<String>) -> Rc<Self> {
        let cluster = server.cluster.clone();
        let driver = cluster.driver().clone();
        let seats = Seats::new(Limits::of(cluster.platform()).http);
        let budget = Budget::new(server.config.contents_max);
        Rc::new(Self {
            budget,
            cluster,
            server,
            driver,
            peers,
            listens,
            rates: Rates::default(),
            seats,
            import: ImportStatus::default(),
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
                Ok((stream, peer)) => match self.seats.take() {
                    Some(seat) => {
                        let management = Rc::clone(&self);
                        drop(platform.spawn("http-connection", async move {
                            let _seat = seat;
                            management.converse(stream, peer).await;
                        }));
                    }
                    None => tracing::warn!(
                        "{peer}: HTTP client turned away: the limit of {} connections is reached",
                        self.seats.most
                    ),
                },
                Err(error) => {
                    tracing::warn!(%error, "cannot accept an HTTP client");
                    platform.sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    async fn converse(self: Rc<Self>, stream: impl AsyncRead + AsyncWrite + Unpin + 'static, peer: String) {
        let platform = self.cluster.platform().clone();
        let management = Rc::clone(&self);
        // Count started and completed requests, to detect an idle connection.
        let (begun, answered) = (Rc::new(Cell::new(0_u64)), Rc::new(Cell::new(0)));
        let counts = (Rc::clone(&begun), Rc::clone(&answered));
        let answers = service_fn(move |request: Request<Incoming>| {
            let (management, peer, (begun, answered)) = (Rc::clone(&management), peer.clone(), counts.clone());
            async move {
                begun.set(begun.get() + 1);
                let response = management.respond(request, &peer).await;
                answered.set(answered.get() + 1);
                Ok::<_, Infallible>(response)
            }
        });
        let silent = async {
            let mut seen = 0;
            let mut limit = FIRST_REQUEST;
            loop {
                platform.sleep(limit).await;
                if begun.get() == seen && answered.get() == seen {
                    return;
                }
                (seen, limit) = (begun.get(), SILENCE_MAX);
            }
        };
        tokio::select! {
            biased;
            // Ignore connection errors, which affect only this client.
            _ = http1::Builder::new().serve_connection(TokioIo::new(stream), answers) => {}
            () = silent => {}
            () = platform.sleep(CONNECTION_LIFE) => {}
        }
    }

    async fn respond(&self, request: Request<Incoming>, peer: &str) -> answer::Response {
        let head = request.method() == hyper::Method::HEAD;
        let by_console = request.headers().contains_key(CONSOLE);
        let asked = tokio::select! {
            biased;
            asked = Asked::read(request, &self.server, &self.budget, peer) => asked,
            () = self.cluster.platform().sleep(SILENCE_MAX) => Err(Answer::bad_request("timed out reading the request")),
        };
        let answer = match asked {
            // An import has its own timeout, which restarts whenever it makes progress.
            Ok(asked) if asked.is_import() => self.answer(&asked).await,
            Ok(asked) => self.answer_within(PATIENCE, &asked).await,
            Err(answer) => answer,
        };
        let answer = match answer.status {
            // Use 403, because browsers treat a 401 as a wrong password and discard their credentials.
            StatusCode::UNAUTHORIZED if by_console && !answer.asks_login => {
                Answer { status: StatusCode::FORBIDDEN, ..answer }
            }
            _ => answer,
        };
        answer.respond(head)
    }

    /// Handles an API request received on the cluster port, with administrator rights. Returns the status and body.
    pub(crate) async fn respond_to_operator(&self, method: &str, path: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let answer = match Asked::by_operator(method, path, body) {
            Ok(asked) => self.answer_within(OPERATORS_PATIENCE, &asked).await,
            Err(answer) => answer,
        };
        (answer.status.as_u16(), answer.body.into())
    }

    async fn answer_within(&self, patience: Duration, asked: &Asked) -> Answer {
        tokio::select! {
            biased;
            answer = self.answer(asked) => answer,
            () = self.cluster.platform().sleep(patience) => {
                Answer::unavailable("the request timed out: it may still take effect")
            }
        }
    }

    async fn answer(&self, asked: &Asked) -> Answer {
        // Check again, because permissions may have changed while the body was being received.
        if let Err(refusal) = rights::check(&asked.by, &asked.method, &asked.path, self.cluster.meta().access()) {
            return refusal;
        }
        let path: Vec<&str> = asked.path.iter().map(String::as_str).collect();
        match path.as_slice() {
            ["api", rest @ ..] => {
                let done = self.api(asked, rest).await;
                let changes = asked.method != hyper::Method::GET && asked.method != hyper::Method::HEAD;
                if done.is_ok() && changes && !matches!(rest, [.., "get" | "publish"]) {
                    let path: Vec<String> = rest.iter().map(|part| quoted(part)).collect();
                    tracing::info!("'{}' by HTTP: {} {}", asked.by.user, asked.method, path.join("/"));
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
