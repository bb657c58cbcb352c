//! Handlers for API requests that change state. Each is translated into AMQP methods or an operator request.

use amq_protocol::{
    protocol::{
        AMQPClass,
        basic::{self, AMQPMethod as Basic},
        exchange::{self, AMQPMethod as Exchange},
        queue::{self, AMQPMethod as Queue},
    },
    types::ShortString,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::StatusCode;
use serde_json::{Value as Json, json};

use super::{
    Management,
    amqp_client::{AmqpClient, BrokerError, FetchedMessage},
    api::DEFAULT_EXCHANGE,
    budget::Reservation,
    definitions::default_queue_type,
    objects::{encode_segment, properties_key},
    request::ApiRequest,
    response::ApiResponse,
    users::full_permission,
    values,
};
use crate::{
    operator::{self, Request, RequestError},
    platform::{NodeId, Platform},
    routing::{AccessChange, Destination, MetaOperation, Refusal, Right, full_name},
};

/// The maximum number of messages that one HTTP get request fetches.
const GET_MAX: u64 = 10_000;

impl From<BrokerError> for ApiResponse {
    fn from(refused: BrokerError) -> Self {
        match refused.code {
            404 => Self::not_found(),
            0 => Self::unavailable(&refused.text),
            403 => Self::not_authorised(&refused.text),
            _ => Self::bad_request(refused.text),
        }
    }
}

impl<P: Platform> Management<P> {
    /// Opens an in-process AMQP channel as `user`.
    pub(super) async fn channel(&self, user: &str, vhost: &str) -> Result<AmqpClient, ApiResponse> {
        if !self.cluster.meta().has_vhost(vhost) {
            return Err(ApiResponse::not_found());
        }
        let stream = self.server.connect_in_process();
        let stream =
            stream.ok_or_else(|| ApiResponse::unavailable("this node has not caught up with its cluster yet"))?;
        Ok(AmqpClient::connect(stream, user, vhost).await?)
    }

    pub(super) async fn declare_queue(
        &self,
        request: &ApiRequest,
        vhost: &str,
        name: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let declare = queue::Declare {
            queue: short_string(name)?,
            passive: false,
            durable: flag(&body, "durable", true)?,
            exclusive: false,
            auto_delete: flag(&body, "auto_delete", false)?,
            nowait: false,
            arguments: values::to_table(&body["arguments"])?,
        };
        let exists = self.has_queue(vhost, name);
        self.channel(&request.principal.user, vhost).await?.call(AMQPClass::Queue(Queue::Declare(declare))).await?;
        Ok(created(!exists))
    }

    pub(super) async fn delete_queue(
        &self,
        request: &ApiRequest,
        vhost: &str,
        name: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        if !self.has_queue(vhost, name) {
            return Err(ApiResponse::not_found());
        }
        let if_unused = request.flag("if-unused");
        let if_empty = request.flag("if-empty");
        let delete = queue::Delete { queue: short_string(name)?, if_unused, if_empty, nowait: false };
        self.channel(&request.principal.user, vhost).await?.call(AMQPClass::Queue(Queue::Delete(delete))).await?;
        Ok(no_content())
    }

    pub(super) async fn purge(
        &self,
        request: &ApiRequest,
        vhost: &str,
        name: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let purge = queue::Purge { queue: short_string(name)?, nowait: false };
        self.channel(&request.principal.user, vhost).await?.call(AMQPClass::Queue(Queue::Purge(purge))).await?;
        Ok(no_content())
    }

    pub(super) async fn declare_exchange(
        &self,
        request: &ApiRequest,
        vhost: &str,
        name: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let declare = exchange::Declare {
            exchange: short_string(name)?,
            kind: short_string(body["type"].as_str().unwrap_or("direct"))?,
            passive: false,
            durable: flag(&body, "durable", true)?,
            auto_delete: flag(&body, "auto_delete", false)?,
            internal: flag(&body, "internal", false)?,
            nowait: false,
            arguments: values::to_table(&body["arguments"])?,
        };
        let exists = self.cluster.meta().exchange(&full_name(vhost, name)).is_some();
        self.channel(&request.principal.user, vhost)
            .await?
            .call(AMQPClass::Exchange(Exchange::Declare(declare)))
            .await?;
        Ok(created(!exists))
    }

    pub(super) async fn delete_exchange(
        &self,
        request: &ApiRequest,
        vhost: &str,
        name: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        if self.cluster.meta().exchange(&full_name(vhost, name)).is_none() {
            return Err(ApiResponse::not_found());
        }
        let delete =
            exchange::Delete { exchange: short_string(name)?, if_unused: request.flag("if-unused"), nowait: false };
        self.channel(&request.principal.user, vhost).await?.call(AMQPClass::Exchange(Exchange::Delete(delete))).await?;
        Ok(no_content())
    }

    pub(super) async fn bind(
        &self,
        request: &ApiRequest,
        vhost: &str,
        source: &str,
        kind: &str,
        destination: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let key = short_string(body["routing_key"].as_str().unwrap_or_default())?;
        let arguments = values::to_table(&body["arguments"])?;
        let source_name = short_string(source)?;
        let to = short_string(destination)?;
        let bind = if kind == "q" {
            AMQPClass::Queue(Queue::Bind(queue::Bind {
                queue: to,
                exchange: source_name,
                routing_key: key.clone(),
                nowait: false,
                arguments: arguments.clone(),
            }))
        } else {
            AMQPClass::Exchange(Exchange::Bind(exchange::Bind {
                destination: to,
                source: source_name,
                routing_key: key.clone(),
                nowait: false,
                arguments: arguments.clone(),
            }))
        };
        self.channel(&request.principal.user, vhost).await?.call(bind).await?;
        let properties = properties_key(key.as_str(), &crate::amqp::arguments(&arguments));
        // RabbitMQ does not percent-encode "~", which stands for an empty routing key.
        let properties = if properties == "~" { properties } else { encode_segment(&properties) };
        let location = format!("{}/{properties}", encode_segment(destination));
        Ok(ApiResponse { location: Some(location), ..ApiResponse::status(StatusCode::CREATED) })
    }

    pub(super) async fn unbind(
        &self,
        request: &ApiRequest,
        vhost: &str,
        source: &str,
        kind: &str,
        destination: &str,
        key: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let to = full_name(vhost, destination);
        let to = if kind == "q" { Destination::Queue(to) } else { Destination::Exchange(to) };
        let found = {
            let meta = self.cluster.meta();
            let exchange = meta.exchange(&full_name(vhost, source)).ok_or_else(ApiResponse::not_found)?;
            // Accept the key both decoded and percent-encoded, as listings show it.
            let named = |listed: &str| listed == key || listed == encode_segment(key);
            let mut bindings = exchange.bindings().iter().filter(|binding| binding.to == to);
            bindings.find(|binding| named(&properties_key(&binding.routing_key, &binding.arguments))).cloned()
        };
        let binding = found.ok_or_else(ApiResponse::not_found)?;
        let may = |right, name| self.cluster.meta().access().may(&request.principal.user, vhost, right, name);
        if !may(Right::Write, destination) || !may(Right::Read, source) {
            return Err(ApiResponse::not_authorised(&format!("access refused for user '{}'", request.principal.user)));
        }
        self.cluster.change_meta(MetaOperation::Unbind { exchange: full_name(vhost, source), binding }).await;
        Ok(no_content())
    }

    /// Creates a virtual host, or changes its default queue type. The creating user gets all permissions there.
    pub(super) async fn add_vhost(&self, request: &ApiRequest, name: &str) -> Result<ApiResponse, ApiResponse> {
        short_string(name)?;
        if name.contains('\0') {
            return Err(ApiResponse::bad_request("the name of a virtual host must not contain a zero byte"));
        }
        let creator = &request.principal.user;
        let wanted = default_queue_type(&request.json()?)?;
        if wanted.is_some() {
            // Catch up first, because the new default queue type is compared with the current one.
            self.cluster.catch_up().await;
        }
        let set_default = self.cluster.meta().change_of_default(name, wanted);
        let refused = |refusal: Refusal| ApiResponse::bad_request(refusal.text);
        set_default.iter().try_for_each(|operation| self.cluster.check_level(operation)).map_err(refused)?;
        let exists = self.cluster.meta().has_vhost(name);
        if !exists {
            let added = self.cluster.change(MetaOperation::AddVhost { name: name.to_owned() }).await;
            added.map_err(|refusal| ApiResponse::bad_request(refusal.text))?;
            if self.cluster.meta().access().user(creator).is_some() {
                let user = creator.to_owned();
                let vhost = name.to_owned();
                self.change_access(AccessChange::Permission { user, vhost, permission: Some(full_permission()) })
                    .await?;
            }
        }
        if let Some(operation) = set_default {
            self.cluster.change(operation).await.map_err(refused)?;
        }
        Ok(created(!exists))
    }

    /// Deletes a virtual host with everything in it, and closes its connections.
    pub(super) async fn delete_vhost(&self, name: &str) -> Result<ApiResponse, ApiResponse> {
        self.check_vhost(name)?;
        let removed = self.cluster.change(MetaOperation::RemoveVhost { name: name.to_owned() }).await;
        removed.map_err(|refusal| ApiResponse::bad_request(refusal.text))?;
        for connection in self.connections().await.iter().filter(|it| it["vhost"] == name) {
            // Ignore errors: the client may have disconnected meanwhile.
            let reason = format!("vhost '{name}' is deleted");
            self.close_connection(connection["name"].as_str().unwrap_or_default(), &reason).await.ok();
        }
        Ok(no_content())
    }

    pub(super) async fn publish(
        &self,
        request: &ApiRequest,
        vhost: &str,
        exchange: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let payload = body["payload"].as_str().ok_or_else(|| ApiResponse::bad_request("payload is missing"))?;
        let payload = match body["payload_encoding"].as_str().unwrap_or("string") {
            "string" => payload.as_bytes().to_vec(),
            "base64" => {
                BASE64_STANDARD.decode(payload).map_err(|_| ApiResponse::bad_request("payload is not base64"))?
            }
            other => {
                return Err(ApiResponse::bad_request(format!(
                    "payload_encoding must be string or base64, not {other}"
                )));
            }
        };
        let key = body["routing_key"].as_str().ok_or_else(|| ApiResponse::bad_request("routing_key is missing"))?;
        let exchange = if exchange == DEFAULT_EXCHANGE { "" } else { exchange };
        short_string(exchange)?;
        short_string(key)?;
        let properties = values::to_properties(&body["properties"])?;
        let mut channel = self.channel(&request.principal.user, vhost).await?;
        let routed =
            channel.publish(exchange, key, &properties, &payload).await.map_err(|refused| match refused.code {
                404 => {
                    let body = json!({"error": "Object Not Found", "reason": refused.text});
                    ApiResponse { status: StatusCode::NOT_FOUND, ..ApiResponse::json(&body) }
                }
                _ => refused.into(),
            })?;
        Ok(ApiResponse::json(&json!({"routed": routed})))
    }

    pub(super) async fn get(&self, request: &ApiRequest, vhost: &str, name: &str) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let number = |field: &str| body[field].as_u64().or_else(|| body[field].as_str()?.parse().ok());
        let count = number("count").unwrap_or(1).min(GET_MAX);
        let mode = body["ackmode"].as_str().unwrap_or("ack_requeue_true");
        let (acks, requeue) = match mode {
            "ack_requeue_true" | "reject_requeue_true" => (false, true),
            "reject_requeue_false" => (false, false),
            "ack_requeue_false" => (true, false),
            other => return Err(ApiResponse::bad_request(format!("ackmode is not known: {other}"))),
        };
        let as_text = body["encoding"].as_str().unwrap_or("auto") == "auto";
        let truncate_to = number("truncate").and_then(|bytes| usize::try_from(bytes).ok());
        let mut channel = self.channel(&request.principal.user, vhost).await?;
        let mut messages = Vec::from(*b"[");
        let mut last = None;
        let mut memory = self.budget.reservation();
        for _ in 0..count {
            let Some(fetched) = channel.get(short_string(name)?.as_str()).await? else { break };
            let fits = match memory.grow(2 * fetched.body_bytes) {
                Ok(()) => message(&fetched, &channel.body(&fetched).await?, as_text, truncate_to, &mut memory),
                Err(refusal) => Err(refusal),
            };
            // A message that does not fit stays unacknowledged, and is requeued when the channel closes.
            match fits {
                Ok(text) => messages.extend(last.map(|_| b',').into_iter().chain(text.into_bytes())),
                Err(refusal) if last.is_none() => return Err(refusal),
                Err(_) => break,
            }
            last = Some(fetched.ok.delivery_tag);
        }
        if let Some(delivery_tag) = last {
            let settle = if acks {
                Basic::Ack(basic::Ack { delivery_tag, multiple: true })
            } else {
                Basic::Nack(basic::Nack { delivery_tag, multiple: true, requeue })
            };
            channel.settle(settle).await?;
        }
        channel.close().await?;
        messages.push(b']');
        Ok(ApiResponse::text("application/json", memory.attach(messages)))
    }

    /// Transfers a queue's leadership to the node named in the request body.
    pub(super) async fn transfer_leader(
        &self,
        request: &ApiRequest,
        vhost: &str,
        name: &str,
    ) -> Result<ApiResponse, ApiResponse> {
        let body = request.json()?;
        let to = body["node"].as_str().and_then(node_id);
        let to = to.ok_or_else(|| ApiResponse::bad_request("node must name the new leader, such as n2"))?;
        self.send_operator_request(&Request::TransferLeader { queue: full_name(vhost, name), to }).await
    }

    pub(super) async fn drain(&self, name: &str, drained: bool) -> Result<ApiResponse, ApiResponse> {
        let node = node_id(name).ok_or_else(ApiResponse::not_found)?;
        self.send_operator_request(&Request::Drain { node, drained }).await
    }

    /// Sends an operator request to the cluster, and converts the result to an HTTP response.
    async fn send_operator_request(&self, request: &Request) -> Result<ApiResponse, ApiResponse> {
        match operator::send_request(
            self.cluster.platform(),
            &self.own_address_first(),
            request,
            super::REQUEST_TIMEOUT,
        )
        .await
        {
            Ok(_) => Ok(no_content()),
            Err(RequestError::Refused(reason)) => Err(ApiResponse::bad_request(reason)),
            Err(error) => Err(ApiResponse::unavailable(&error.to_string())),
        }
    }
}

fn node_id(name: &str) -> Option<NodeId> {
    name.strip_prefix('n')?.parse().ok().map(NodeId)
}

/// A message as JSON text. The memory for the text is reserved before it is built.
pub(super) fn message(
    FetchedMessage { ok, properties, .. }: &FetchedMessage,
    body: &[u8],
    as_text: bool,
    truncate_to: Option<usize>,
    memory: &mut Reservation,
) -> Result<String, ApiResponse> {
    let shown = &body[..truncate_to.unwrap_or(usize::MAX).min(body.len())];
    let (payload, encoding) = match std::str::from_utf8(shown) {
        Ok(text) if as_text => (text.to_owned(), "string"),
        _ => (BASE64_STANDARD.encode(shown), "base64"),
    };
    // JSON writes a control character in up to six bytes.
    let estimate = payload.len() + 5 * payload.bytes().filter(u8::is_ascii_control).count();
    memory.grow(estimate)?;
    let text = json!({
        "payload": payload, "payload_encoding": encoding, "payload_bytes": body.len(), "redelivered": ok.redelivered,
        "exchange": ok.exchange.as_str(), "routing_key": ok.routing_key.as_str(), "message_count": ok.message_count,
        "properties": values::from_properties(properties),
    })
    .to_string();
    memory.grow(text.len().saturating_sub(estimate)).map(|()| text)
}

/// Converts text to an AMQP short string. Fails with 400 above 255 bytes.
pub(super) fn short_string(text: &str) -> Result<ShortString, ApiResponse> {
    if text.len() > usize::from(u8::MAX) {
        return Err(ApiResponse::bad_request(format!(
            "names and properties are limited to 255 bytes, but this value has {}",
            text.len()
        )));
    }
    Ok(text.into())
}

/// Reads a boolean field. Also accepts the strings "true" and "false", which `rabbitmqadmin` sends.
pub(super) fn flag(body: &Json, name: &str, default: bool) -> Result<bool, ApiResponse> {
    match &body[name] {
        Json::Null => Ok(default),
        Json::Bool(flag) => Ok(*flag),
        Json::String(text) if text == "true" => Ok(true),
        Json::String(text) if text == "false" => Ok(false),
        other => Err(ApiResponse::bad_request(format!("{name} must be true or false, not {other}"))),
    }
}

pub(super) fn created(new: bool) -> ApiResponse {
    ApiResponse::status(if new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

pub(super) fn no_content() -> ApiResponse {
    ApiResponse::status(StatusCode::NO_CONTENT)
}
