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
    amqp_client::{AmqpClient, Got, Refused},
    answer::Answer,
    api::DEFAULT_EXCHANGE,
    budget::Reservation,
    definitions::default_queue_type,
    objects::{properties_key, quoted},
    request::Asked,
    users::everything,
    values,
};
use crate::{
    operator::{self, AskError, Request},
    platform::{NodeId, Platform},
    routing::{AccessChange, Destination, MetaOperation, Refusal, Right, full_name},
};

/// The maximum number of messages that one HTTP get request fetches.
const GET_MAX: u64 = 10_000;

impl From<Refused> for Answer {
    fn from(refused: Refused) -> Self {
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
    pub(super) async fn channel(&self, user: &str, vhost: &str) -> Result<AmqpClient, Answer> {
        if !self.cluster.meta().has_vhost(vhost) {
            return Err(Answer::not_found());
        }
        let stream = self.server.connect_here();
        let stream = stream.ok_or_else(|| Answer::unavailable("this node has not caught up with its cluster yet"))?;
        Ok(AmqpClient::connect(stream, user, vhost).await?)
    }

    pub(super) async fn declare_queue(&self, asked: &Asked, vhost: &str, name: &str) -> Result<Answer, Answer> {
        let body = asked.json()?;
        let declare = queue::Declare {
            queue: short(name)?,
            passive: false,
            durable: flag(&body, "durable", true)?,
            exclusive: false,
            auto_delete: flag(&body, "auto_delete", false)?,
            nowait: false,
            arguments: values::to_table(&body["arguments"])?,
        };
        let known = self.has_queue(vhost, name);
        self.channel(&asked.by.user, vhost).await?.call(AMQPClass::Queue(Queue::Declare(declare))).await?;
        Ok(created(!known))
    }

    pub(super) async fn delete_queue(&self, asked: &Asked, vhost: &str, name: &str) -> Result<Answer, Answer> {
        if !self.has_queue(vhost, name) {
            return Err(Answer::not_found());
        }
        let (if_unused, if_empty) = (asked.flag("if-unused"), asked.flag("if-empty"));
        let delete = queue::Delete { queue: short(name)?, if_unused, if_empty, nowait: false };
        self.channel(&asked.by.user, vhost).await?.call(AMQPClass::Queue(Queue::Delete(delete))).await?;
        Ok(done())
    }

    pub(super) async fn purge(&self, asked: &Asked, vhost: &str, name: &str) -> Result<Answer, Answer> {
        let purge = queue::Purge { queue: short(name)?, nowait: false };
        self.channel(&asked.by.user, vhost).await?.call(AMQPClass::Queue(Queue::Purge(purge))).await?;
        Ok(done())
    }

    pub(super) async fn declare_exchange(&self, asked: &Asked, vhost: &str, name: &str) -> Result<Answer, Answer> {
        let body = asked.json()?;
        let declare = exchange::Declare {
            exchange: short(name)?,
            kind: short(body["type"].as_str().unwrap_or("direct"))?,
            passive: false,
            durable: flag(&body, "durable", true)?,
            auto_delete: flag(&body, "auto_delete", false)?,
            internal: flag(&body, "internal", false)?,
            nowait: false,
            arguments: values::to_table(&body["arguments"])?,
        };
        let known = self.cluster.meta().exchange(&full_name(vhost, name)).is_some();
        self.channel(&asked.by.user, vhost).await?.call(AMQPClass::Exchange(Exchange::Declare(declare))).await?;
        Ok(created(!known))
    }

    pub(super) async fn delete_exchange(&self, asked: &Asked, vhost: &str, name: &str) -> Result<Answer, Answer> {
        if self.cluster.meta().exchange(&full_name(vhost, name)).is_none() {
            return Err(Answer::not_found());
        }
        let delete = exchange::Delete { exchange: short(name)?, if_unused: asked.flag("if-unused"), nowait: false };
        self.channel(&asked.by.user, vhost).await?.call(AMQPClass::Exchange(Exchange::Delete(delete))).await?;
        Ok(done())
    }

    pub(super) async fn bind(
        &self,
        asked: &Asked,
        vhost: &str,
        source: &str,
        kind: &str,
        destination: &str,
    ) -> Result<Answer, Answer> {
        let body = asked.json()?;
        let (key, arguments) =
            (short(body["routing_key"].as_str().unwrap_or_default())?, values::to_table(&body["arguments"])?);
        let (source_name, to) = (short(source)?, short(destination)?);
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
        self.channel(&asked.by.user, vhost).await?.call(bind).await?;
        let properties = properties_key(key.as_str(), &crate::amqp::arguments(&arguments));
        // RabbitMQ does not percent-encode "~", which stands for an empty routing key.
        let properties = if properties == "~" { properties } else { quoted(&properties) };
        let location = format!("{}/{properties}", quoted(destination));
        Ok(Answer { location: Some(location), ..Answer::status(StatusCode::CREATED) })
    }

    pub(super) async fn unbind(
        &self,
        asked: &Asked,
        vhost: &str,
        source: &str,
        kind: &str,
        destination: &str,
        key: &str,
    ) -> Result<Answer, Answer> {
        let to = full_name(vhost, destination);
        let to = if kind == "q" { Destination::Queue(to) } else { Destination::Exchange(to) };
        let found = {
            let meta = self.cluster.meta();
            let exchange = meta.exchange(&full_name(vhost, source)).ok_or_else(Answer::not_found)?;
            // Accept the key both decoded and percent-encoded, as listings show it.
            let named = |listed: &str| listed == key || listed == quoted(key);
            let mut bindings = exchange.bindings().iter().filter(|binding| binding.to == to);
            bindings.find(|binding| named(&properties_key(&binding.routing_key, &binding.arguments))).cloned()
        };
        let binding = found.ok_or_else(Answer::not_found)?;
        let may = |right, name| self.cluster.meta().access().may(&asked.by.user, vhost, right, name);
        if !may(Right::Write, destination) || !may(Right::Read, source) {
            return Err(Answer::not_authorised(&format!("access refused for user '{}'", asked.by.user)));
        }
        self.cluster.change_meta(MetaOperation::Unbind { exchange: full_name(vhost, source), binding }).await;
        Ok(done())
    }

    /// Creates a virtual host, or changes its default queue type. The creating user gets all permissions there.
    pub(super) async fn add_vhost(&self, asked: &Asked, name: &str) -> Result<Answer, Answer> {
        short(name)?;
        if name.contains('\0') {
            return Err(Answer::bad_request("the name of a virtual host must not contain a zero byte"));
        }
        let (by, wanted) = (&asked.by.user, default_queue_type(&asked.json()?)?);
        if wanted.is_some() {
            // Catch up first, because the new default queue type is compared with the current one.
            self.cluster.catch_up().await;
        }
        let set_default = self.cluster.meta().change_of_default(name, wanted);
        let refused = |refusal: Refusal| Answer::bad_request(refusal.text);
        set_default.iter().try_for_each(|operation| self.cluster.check_level(operation)).map_err(refused)?;
        let known = self.cluster.meta().has_vhost(name);
        if !known {
            let added = self.cluster.change(MetaOperation::AddVhost { name: name.to_owned() }).await;
            added.map_err(|refusal| Answer::bad_request(refusal.text))?;
            if self.cluster.meta().access().user(by).is_some() {
                let (user, vhost) = (by.to_owned(), name.to_owned());
                self.change_access(AccessChange::Permission { user, vhost, permission: Some(everything()) }).await?;
            }
        }
        if let Some(operation) = set_default {
            self.cluster.change(operation).await.map_err(refused)?;
        }
        Ok(created(!known))
    }

    /// Deletes a virtual host with everything in it, and closes its connections.
    pub(super) async fn delete_vhost(&self, name: &str) -> Result<Answer, Answer> {
        self.check_vhost(name)?;
        let removed = self.cluster.change(MetaOperation::RemoveVhost { name: name.to_owned() }).await;
        removed.map_err(|refusal| Answer::bad_request(refusal.text))?;
        for connection in self.connections().await.iter().filter(|it| it["vhost"] == name) {
            // Ignore errors: the client may have disconnected meanwhile.
            let reason = format!("vhost '{name}' is deleted");
            self.close_connection(connection["name"].as_str().unwrap_or_default(), &reason).await.ok();
        }
        Ok(done())
    }

    pub(super) async fn publish(&self, asked: &Asked, vhost: &str, exchange: &str) -> Result<Answer, Answer> {
        let body = asked.json()?;
        let payload = body["payload"].as_str().ok_or_else(|| Answer::bad_request("payload is missing"))?;
        let payload = match body["payload_encoding"].as_str().unwrap_or("string") {
            "string" => payload.as_bytes().to_vec(),
            "base64" => BASE64_STANDARD.decode(payload).map_err(|_| Answer::bad_request("payload is not base64"))?,
            other => {
                return Err(Answer::bad_request(format!("payload_encoding must be string or base64, not {other}")));
            }
        };
        let key = body["routing_key"].as_str().ok_or_else(|| Answer::bad_request("routing_key is missing"))?;
        let exchange = if exchange == DEFAULT_EXCHANGE { "" } else { exchange };
        short(exchange)?;
        short(key)?;
        let properties = values::to_properties(&body["properties"])?;
        let mut channel = self.channel(&asked.by.user, vhost).await?;
        let routed =
            channel.publish(exchange, key, &properties, &payload).await.map_err(|refused| match refused.code {
                404 => {
                    let body = json!({"error": "Object Not Found", "reason": refused.text});
                    Answer { status: StatusCode::NOT_FOUND, ..Answer::json(&body) }
                }
                _ => refused.into(),
            })?;
        Ok(Answer::json(&json!({"routed": routed})))
    }

    pub(super) async fn get(&self, asked: &Asked, vhost: &str, name: &str) -> Result<Answer, Answer> {
        let body = asked.json()?;
        let number = |field: &str| body[field].as_u64().or_else(|| body[field].as_str()?.parse().ok());
        let count = number("count").unwrap_or(1).min(GET_MAX);
        let mode = body["ackmode"].as_str().unwrap_or("ack_requeue_true");
        let (acks, requeue) = match mode {
            "ack_requeue_true" | "reject_requeue_true" => (false, true),
            "reject_requeue_false" => (false, false),
            "ack_requeue_false" => (true, false),
            other => return Err(Answer::bad_request(format!("ackmode is not known: {other}"))),
        };
        let as_text = body["encoding"].as_str().unwrap_or("auto") == "auto";
        let cut = number("truncate").and_then(|bytes| usize::try_from(bytes).ok());
        let mut channel = self.channel(&asked.by.user, vhost).await?;
        let (mut messages, mut last) = (Vec::from(*b"["), None);
        let mut memory = self.budget.reservation();
        for _ in 0..count {
            let Some(got) = channel.get(short(name)?.as_str()).await? else { break };
            let fits = match memory.grow(2 * got.body_bytes) {
                Ok(()) => message(&got, &channel.body(&got).await?, as_text, cut, &mut memory),
                Err(refusal) => Err(refusal),
            };
            // A message that does not fit stays unacknowledged, and is requeued when the channel closes.
            match fits {
                Ok(text) => messages.extend(last.map(|_| b',').into_iter().chain(text.into_bytes())),
                Err(refusal) if last.is_none() => return Err(refusal),
                Err(_) => break,
            }
            last = Some(got.ok.delivery_tag);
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
        Ok(Answer::text("application/json", memory.attach(messages)))
    }

    /// Transfers a queue's leadership to the node named in the request body.
    pub(super) async fn move_leader(&self, asked: &Asked, vhost: &str, name: &str) -> Result<Answer, Answer> {
        let body = asked.json()?;
        let to = body["node"].as_str().and_then(node_id);
        let to = to.ok_or_else(|| Answer::bad_request("node must name the new leader, such as n2"))?;
        self.operate(&Request::TransferLeader { queue: full_name(vhost, name), to }).await
    }

    pub(super) async fn drain(&self, name: &str, drained: bool) -> Result<Answer, Answer> {
        let node = node_id(name).ok_or_else(Answer::not_found)?;
        self.operate(&Request::Drain { node, drained }).await
    }

    /// Sends an operator request to the cluster, and converts the result to an HTTP response.
    async fn operate(&self, request: &Request) -> Result<Answer, Answer> {
        match operator::ask(self.cluster.platform(), &self.own_address_first(), request, super::PATIENCE).await {
            Ok(_) => Ok(done()),
            Err(AskError::Refused(reason)) => Err(Answer::bad_request(reason)),
            Err(error) => Err(Answer::unavailable(&error.to_string())),
        }
    }
}

fn node_id(name: &str) -> Option<NodeId> {
    name.strip_prefix('n')?.parse().ok().map(NodeId)
}

/// A message as JSON text. The memory for the text is reserved before it is built.
fn message(
    Got { ok, properties, .. }: &Got,
    body: &[u8],
    as_text: bool,
    cut: Option<usize>,
    memory: &mut Reservation,
) -> Result<String, Answer> {
    let shown = &body[..cut.unwrap_or(usize::MAX).min(body.len())];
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
pub(super) fn short(text: &str) -> Result<ShortString, Answer> {
    if text.len() > usize::from(u8::MAX) {
        return Err(Answer::bad_request(format!(
            "names and properties are limited to 255 bytes, but this value has {}",
            text.len()
        )));
    }
    Ok(text.into())
}

/// Reads a boolean field. Also accepts the strings "true" and "false", which `rabbitmqadmin` sends.
pub(super) fn flag(body: &Json, name: &str, usual: bool) -> Result<bool, Answer> {
    match &body[name] {
        Json::Null => Ok(usual),
        Json::Bool(flag) => Ok(*flag),
        Json::String(text) if text == "true" => Ok(true),
        Json::String(text) if text == "false" => Ok(false),
        other => Err(Answer::bad_request(format!("{name} must be true or false, not {other}"))),
    }
}

pub(super) fn created(new: bool) -> Answer {
    Answer::status(if new { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

pub(super) fn done() -> Answer {
    Answer::status(StatusCode::NO_CONTENT)
}
