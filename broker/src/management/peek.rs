//! Shows a queue's first messages without delivering them: `GET /api/queues/VHOST/NAME/messages`.
//!
//! RabbitMQ's `POST …/get` fetches messages and requeues them, which counts towards their delivery limit. This route
//! only reads a queue's state. A replicated queue is read from this node's replica, so it needs no leader. The request
//! for a transient queue is forwarded to its home node.

use amq_protocol::protocol::basic;
use hyper::StatusCode;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::{
    Management,
    amqp_client::FetchedMessage,
    budget::Reservation,
    changes::{message, short_string},
    request::ApiRequest,
    response::ApiResponse,
};
use crate::{
    amqp::{codec, without_hidden_headers},
    operator::{Reply, Request, request_once},
    platform::{GroupId, NodeId, Platform},
    queue::Delivery,
    routing::{FullName, Named, QueueRecord, Right},
};

/// The most messages in one response. The node's only thread copies their metadata in one step.
const COUNT_MAX: usize = 1000;

/// The bytes of each body that are shown, as in RabbitMQ's management UI.
const BODY_BYTES_MAX: usize = 50_000;

impl<P: Platform> Management<P> {
    pub(super) async fn peek(&self, request: &ApiRequest, vhost: &str, name: &str) -> Result<ApiResponse, ApiResponse> {
        let count = requested_count(request)?;
        let full_name = self.cluster.meta().resolve(vhost, name);
        let user = &request.principal.user;
        if !self.cluster.meta().access().may(user, vhost, Right::Read, name) {
            let reason = format!("read access to queue {} refused for user '{user}'", Named(&full_name));
            return Err(ApiResponse::not_authorised(&reason));
        }

        let queue = self.shared_queue(&full_name).await?;
        match queue.session().map(|session| session.node) {
            // `local` ends the forwarding if two nodes disagree on the queue's home.
            Some(home) if home != self.cluster.session().node && !request.flag("local") => {
                self.peek_at(home, vhost, name, count).await
            }
            _ => self.peek_here(queue.group, count).await,
        }
    }

    /// Finds a queue that any client may read. The messages of an exclusive queue are for its connection only.
    async fn shared_queue(&self, name: &FullName) -> Result<QueueRecord, ApiResponse> {
        let exclusive = || ApiResponse::bad_request(format!("queue {} is exclusive to its connection", Named(name)));
        if self.cluster.private_group(name).flatten().is_some() {
            return Err(exclusive());
        }
        if self.cluster.meta().queue(name).is_none() {
            // The queue may have been declared through another node a moment ago.
            self.cluster.catch_up().await;
        }

        let queue = self.cluster.meta().queue(name).cloned().ok_or_else(ApiResponse::not_found)?;
        if queue.spec.exclusive {
            return Err(exclusive());
        }
        Ok(queue)
    }

    async fn peek_here(&self, group: GroupId, count: usize) -> Result<ApiResponse, ApiResponse> {
        let (deliveries, ready) = self.cluster.peek(group, count).ok_or_else(ApiResponse::not_found)?;

        let mut memory = self.budget.reservation();
        let mut body = Vec::from(*b"[");
        for (delivery, position) in deliveries.into_iter().zip(1..) {
            let text = match self.describe(delivery, ready - position, &mut memory).await {
                Ok(text) => text,
                Err(refusal) if position == 1 => return Err(refusal),
                // Show the messages that fit. The last one's `message_count` says how many are left.
                Err(_) => break,
            };
            if position > 1 {
                body.push(b',');
            }
            body.extend(text.into_bytes());
        }
        body.push(b']');
        Ok(ApiResponse::text("application/json", memory.attach(body)))
    }

    /// Returns a message as JSON text, in the format of `POST …/get`. `behind` counts the ready messages after it.
    async fn describe(&self, delivery: Delivery, behind: u64, memory: &mut Reservation) -> Result<String, ApiResponse> {
        // A whole page is read from disk, but is needed only until this message is converted.
        let mut page_memory = self.budget.reservation();
        let stored = match &delivery.paged {
            Some(location) => {
                page_memory.grow(location.page().place().total() as usize)?;
                self.cluster.read_paged(location).await
            }
            None => delivery.message,
        };

        let properties = codec::decode_properties(&without_hidden_headers(stored.properties))
            .map_err(|error| ApiResponse::unavailable(&format!("the message's properties are damaged: {error}")))?;
        let ok = basic::GetOk {
            delivery_tag: 0,
            redelivered: delivery.redelivered,
            exchange: short_string(&stored.exchange)?,
            routing_key: short_string(&stored.routing_key)?,
            message_count: u32::try_from(behind).unwrap_or(u32::MAX),
        };
        let fetched = FetchedMessage { ok, properties, body_bytes: stored.body.len() };
        message(&fetched, &stored.body, true, Some(shown_bytes(&stored.body)), memory)
    }

    /// Forwards the request to `home`, which trusts this node's check of the user's permissions.
    async fn peek_at(&self, home: NodeId, vhost: &str, name: &str, count: usize) -> Result<ApiResponse, ApiResponse> {
        let no_answer = || ApiResponse::unavailable(&format!("the queue is on {home}, which does not answer"));
        let address = self.addresses().remove(&home).ok_or_else(no_answer)?;
        let [vhost, name] = [vhost, name].map(|segment| utf8_percent_encode(segment, NON_ALPHANUMERIC));
        let path = format!("/api/queues/{vhost}/{name}/messages?count={count}&local=true");
        let request = Request::Api { method: "GET".to_owned(), path, body: Vec::new() };

        let Ok(Reply::Api(status, body)) = request_once(self.cluster.platform(), &address, &request).await else {
            return Err(no_answer());
        };
        let status = StatusCode::from_u16(status).map_err(|_| no_answer())?;
        if status == StatusCode::NOT_FOUND {
            // An older node answers in the same way, because it lacks the route.
            let reason = format!("the queue was just deleted, or its node {home} needs an upgrade to show messages");
            return Err(ApiResponse::unavailable(&reason));
        }

        let mut memory = self.budget.reservation();
        memory.grow(body.len())?;
        Ok(ApiResponse { status, ..ApiResponse::text("application/json", memory.attach(body)) })
    }
}

fn requested_count(request: &ApiRequest) -> Result<usize, ApiResponse> {
    let Some(text) = request.query.get("count") else { return Ok(1) };
    match text.parse() {
        Ok(count @ 1..=COUNT_MAX) => Ok(count),
        _ => Err(ApiResponse::bad_request(format!("the count must be a whole number from 1 to {COUNT_MAX}"))),
    }
}

/// Returns how much of a body is shown. Text is cut between two characters, or it would be shown as binary data.
fn shown_bytes(body: &[u8]) -> usize {
    let Some(shown) = body.get(..BODY_BYTES_MAX) else { return body.len() };
    match std::str::from_utf8(shown) {
        Err(error) if error.error_len().is_none() => error.valid_up_to(),
        _ => shown.len(),
    }
}
