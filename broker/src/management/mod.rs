//! A node's HTTP side: the management API that RabbitMQ's tools speak, metrics for Prometheus, and a console.
//!
//! Any node answers for the whole cluster. The metadata and every replicated queue are here anyway; what only another
//! node knows (its clients, and the queues that live on it alone) it is asked for, on the port where nodes meet.
//! Changes go to this node's own broker as an AMQP client's requests.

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

/// A connection ends after this, whatever it does: who polls connects again.
const CONNECTION_LIFE: Duration = Duration::from_secs(600);

/// The header that the console's own requests have.
const CONSOLE: &str = "x-warren-console";

/// Whoever has asked for nothing by then is hung up on: there are only so many places.
const FIRST_REQUEST: Duration = Duration::from_secs(10);

/// The same between two requests, and while one arrives.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// What a request may take, also one that waits for a queue without a leader.
const PATIENCE: Duration = Duration::from_secs(10);

/// The same of an operator's request, who asks again after 8 s without an answer.
const OPERATORS_PATIENCE: Duration = Duration::from_secs(7);

/// What the answers are made from.
pub(crate) struct Management<P: Platform> {
    cluster: Cluster<P>,
    server: Rc<Server<P>>,
    driver: DriverHandle,
    /// Where each node that this one was told of at its start awaits the others.
    peers: BTreeMap<NodeId, String>,
    /// Where this node takes AMQP clients.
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
                    None => tracing::warn!("{peer}: turned away by HTTP: {} are served already", self.seats.most),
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
        // How many requests were begun, and answered.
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
            // A connection that breaks is its client's business.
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
            () = self.cluster.platform().sleep(SILENCE_MAX) => Err(Answer::bad_request("the request does not end")),
        };
        let answer = match asked {
            // An import has its own timeout, which restarts whenever it makes progress.
            Ok(asked) if asked.is_import() => self.answer(&asked).await,
            Ok(asked) => self.answer_within(PATIENCE, &asked).await,
            Err(answer) => answer,
        };
        let answer = match answer.status {
            // Browsers take a 401 for a wrong password, and forget it.
            StatusCode::UNAUTHORIZED if by_console && !answer.asks_login => {
                Answer { status: StatusCode::FORBIDDEN, ..answer }
            }
            _ => answer,
        };
        answer.respond(head)
    }

    /// Answers an operator who came to the port where nodes meet, and may do everything: the status and the body.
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
                Answer::unavailable("not done in time: it may still come about")
            }
        }
    }

    async fn answer(&self, asked: &Asked) -> Answer {
        // The rights may have changed while the body arrived.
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
