//! Turns the step of a client into AMQP methods. The client opens its connection and its channel when it needs them.

use std::{rc::Rc, time::Duration};

use amq_protocol::{
    protocol::{AMQPClass, BasicProperties, basic, channel, confirm, connection, exchange, queue, tx},
    types::{FieldTable, ShortString},
};
use ferret_clients::{encode_content, field_table};
use serde_json::{Value as Json, json};
use warren_platform::{NodeId, Platform};

use super::{
    Run, Shared,
    connection::{Awaited, CHANNEL, ChannelState, Client, Consumer, Login},
    fields,
};
use crate::programs::{Step, Verb};

/// The options that are not arguments. Every other option of a declaration, a binding or a consumer is one.
const FLAGS: [&str; 17] = [
    "auto-ack",
    "auto-delete",
    "concurrent",
    "exclusive",
    "global",
    "if-empty",
    "if-unused",
    "internal",
    "key",
    "no-local",
    "nowait",
    "passive",
    "prefetch",
    "same-tag",
    "server-named",
    "transient",
    "type",
];
const BODY_BYTES: u64 = 10;
const REPLY_SUCCESS: u16 = 200;

/// Builds a method from the fields that differ from their defaults.
macro_rules! method {
    ($class:ident $module:ident::$name:ident $({ $($field:ident: $value:expr),+ })?) => {{
        let method = $module::$name::default();
        $(let mut method = method; $(method.$field = $value;)+)?
        AMQPClass::$class($module::AMQPMethod::$name(method))
    }};
}

impl Run<'_> {
    pub(super) async fn request(&mut self, step: &Step) {
        let known = self.clients.get(&step.client).cloned();
        let connected = known.clone().filter(|client| !client.state.borrow().is_closed);
        let client = match (step.verb, connected) {
            (Verb::Connect, connected) => {
                connected.inspect(|client| client.abort());
                self.connect(step, self.login(step), Awaited::Recorded);
                return;
            }
            (Verb::Abort, Some(client)) => return client.abort(),
            (Verb::Disconnect, Some(client)) => {
                let close = method!(Connection connection::Close { reply_code: REPLY_SUCCESS });
                return client.call(close, Awaited::Recorded);
            }
            (Verb::Abort | Verb::Disconnect, None) => return,
            (_, Some(client)) => client,
            (_, None) => {
                let login = known
                    .map_or_else(|| self.login(&Step::new(step.client, Verb::Connect, &[])), |it| it.login.clone());
                let client = self.connect(step, login, Awaited::Implied);
                client.await_answers().await;
                client
            }
        };

        if client.state.borrow().channel.is_none() && !client.state.borrow().is_closed {
            client.state.borrow_mut().channel = Some(ChannelState::default());
            client.call(method!(Channel channel::Open), Awaited::Implied);
            client.await_answers().await;
        }

        let Some(gap) = step.number("gap-ms") else {
            return Request { shared: &self.shared, client: &client, step }.send();
        };
        for offset in 0..step.number("count").unwrap_or(1) {
            let id = step.number("id").unwrap_or(1).wrapping_add(offset);
            let single = step.clone().with(json!({ "id": id, "count": 1 }));
            Request { shared: &self.shared, client: &client, step: &single }.send();
            self.shared.platform.sleep(Duration::from_millis(gap)).await;
        }
    }

    /// The clients take the nodes in turn.
    fn login(&self, step: &Step) -> Login {
        let user = step.text("user").map_or("guest".to_owned(), |user| self.shared.actual(&user));
        Login {
            node: NodeId(u64::from(step.client - 1) % self.nodes + 1),
            user,
            password: step.text("password").unwrap_or("guest".to_owned()),
            frame_max: step.number("frame-max").map(|bytes| bytes as u32),
            has_capabilities: !step.has("without-capabilities"),
        }
    }

    fn connect(&mut self, step: &Step, login: Login, awaited: Awaited) -> Rc<Client> {
        let client = Client::connect(&self.shared, step.client, login, awaited);
        self.clients.insert(step.client, Rc::clone(&client)).inspect(|closed| closed.abort());
        client
    }
}

struct Request<'a> {
    shared: &'a Shared,
    client: &'a Client,
    step: &'a Step,
}

impl Request<'_> {
    /// Does nothing if the channel could not be opened.
    fn send(&self) {
        let Self { client, step, .. } = self;
        let Some(mut channel) = client.state.borrow_mut().channel.take() else { return };

        let mut awaited = Awaited::Recorded;
        let method = match step.verb {
            Verb::CloseChannel => {
                let close = method!(Channel channel::Close { reply_code: REPLY_SUCCESS });
                return client.call(close, awaited);
            }
            Verb::Publish => self.publish(&mut channel),
            Verb::Ack | Verb::Nack | Verb::Reject => self.settle(&mut channel),
            Verb::Consume => Some(self.consume(&mut channel)),
            Verb::Cancel => {
                let latest = channel.consumers.iter().rfind(|consumer| consumer.queue == step.words[0]);
                let tag = latest.map_or(&step.words[0], |consumer| &consumer.tag);
                Some(method!(Basic basic::Cancel { consumer_tag: tag.as_str().into(), nowait: step.has("nowait") }))
            }
            Verb::Get => {
                if !step.has("auto-ack") {
                    awaited = Awaited::HeldMessage;
                }
                Some(method!(Basic basic::Get { queue: self.name(0), no_ack: step.has("auto-ack") }))
            }
            Verb::Qos => Some(self.qos()),
            Verb::Recover => {
                channel.held.clear();
                Some(method!(Basic basic::Recover { requeue: !step.has("without-requeue") }))
            }
            Verb::Flow => Some(method!(Channel channel::Flow { active: step.has("active") })),
            Verb::SelectTransactions => {
                channel.is_transactional = true;
                Some(method!(Tx tx::Select))
            }
            Verb::Commit => Some(method!(Tx tx::Commit)),
            Verb::Rollback => Some(method!(Tx tx::Rollback)),
            _ => {
                if step.has("server-named") {
                    awaited = Awaited::QueueName(step.words[0].clone());
                }
                self.change_topology()
            }
        };

        client.state.borrow_mut().channel = Some(channel);
        match method {
            Some(method) if step.has("nowait") => client.send(method),
            Some(method) => client.call(method, awaited),
            None => {}
        }
    }

    fn name(&self, word: usize) -> ShortString {
        self.shared.actual(&self.step.words[word]).into()
    }

    fn option(&self, option: &str) -> Option<ShortString> {
        self.step.text(option).map(|text| self.shared.actual(&text).into())
    }

    fn arguments(&self) -> FieldTable {
        let arguments = self.step.options.iter().filter(|(key, _)| !FLAGS.contains(&key.as_str()));
        field_table(&arguments.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    fn change_topology(&self) -> Option<AMQPClass> {
        let has = |flag| self.step.has(flag);
        let nowait = has("nowait");
        let key = self.option("key").unwrap_or_default();
        let arguments = self.arguments();
        Some(match self.step.verb {
            Verb::DeclareQueue => method!(Queue queue::Declare {
                queue: if has("server-named") { "".into() } else { self.name(0) },
                passive: has("passive"), durable: !has("transient"), exclusive: has("exclusive"),
                auto_delete: has("auto-delete"), nowait: nowait, arguments: arguments
            }),
            Verb::DeleteQueue => method!(Queue queue::Delete {
                queue: self.name(0), if_unused: has("if-unused"), if_empty: has("if-empty"), nowait: nowait
            }),
            Verb::Purge => method!(Queue queue::Purge { queue: self.name(0), nowait: nowait }),
            Verb::Bind => method!(Queue queue::Bind {
                queue: self.name(0), exchange: self.name(1), routing_key: key, nowait: nowait, arguments: arguments
            }),
            Verb::Unbind => method!(Queue queue::Unbind {
                queue: self.name(0), exchange: self.name(1), routing_key: key, arguments: arguments
            }),
            Verb::DeclareExchange => method!(Exchange exchange::Declare {
                exchange: self.name(0), kind: self.option("type").unwrap_or("direct".into()), passive: has("passive"),
                durable: !has("transient"), auto_delete: has("auto-delete"), internal: has("internal"),
                nowait: nowait, arguments: arguments
            }),
            Verb::DeleteExchange => method!(Exchange exchange::Delete {
                exchange: self.name(0), if_unused: has("if-unused"), nowait: nowait
            }),
            Verb::BindExchange => method!(Exchange exchange::Bind {
                destination: self.name(0), source: self.name(1), routing_key: key, nowait: nowait, arguments: arguments
            }),
            Verb::UnbindExchange => method!(Exchange exchange::Unbind {
                destination: self.name(0), source: self.name(1), routing_key: key, nowait: nowait, arguments: arguments
            }),
            _ => return None,
        })
    }

    fn qos(&self) -> AMQPClass {
        let count = self.step.number("prefetch").unwrap_or(0) as u16;
        method!(Basic basic::Qos { prefetch_count: count, global: self.step.has("global") })
    }

    /// The consumer's tag is the program's name for its queue. A later one gets a number too, unless it has `same-tag`.
    fn consume(&self, channel: &mut ChannelState) -> AMQPClass {
        let step = self.step;
        if step.has("prefetch") {
            self.client.call(self.qos(), Awaited::Implied);
        }

        let queue = step.words[0].clone();
        let earlier = channel.consumers.iter().filter(|consumer| consumer.queue == queue).count();
        let tag = if earlier == 0 || step.has("same-tag") {
            queue.clone()
        } else {
            format!("{queue:.240} ({})", earlier + 1)
        };
        channel.consumers.push(Consumer { queue, tag: tag.clone(), acks: !step.has("auto-ack") });
        method!(Basic basic::Consume {
            queue: self.name(0), consumer_tag: tag.into(), no_local: step.has("no-local"),
            no_ack: step.has("auto-ack"), exclusive: step.has("exclusive"), nowait: step.has("nowait"),
            arguments: self.arguments()
        })
    }

    /// These methods have no reply, so this sends them itself.
    fn settle(&self, channel: &mut ChannelState) -> Option<AMQPClass> {
        let step = self.step;
        let multiple = step.has("multiple");
        let requeue = step.has("requeue");

        let tag = match step.number("tag") {
            Some(tag) => tag,
            None if multiple => channel.held.drain(..).next_back()?,
            None if step.has("newest") => channel.held.pop_back()?,
            None => channel.held.pop_front()?,
        };
        self.client.send(match step.verb {
            Verb::Ack => method!(Basic basic::Ack { delivery_tag: tag, multiple: multiple }),
            Verb::Nack => method!(Basic basic::Nack { delivery_tag: tag, multiple: multiple, requeue: requeue }),
            _ => method!(Basic basic::Reject { delivery_tag: tag, requeue: requeue }),
        });
        None
    }

    /// Sends `count` messages. The first publish of a channel without transactions turns on its confirms.
    fn publish(&self, channel: &mut ChannelState) -> Option<AMQPClass> {
        let step = self.step;
        if !channel.is_confirming && !channel.is_transactional && !step.has("unconfirmed") {
            channel.is_confirming = true;
            self.client.call(method!(Confirm confirm::Select), Awaited::Implied);
        }

        let publish = method!(Basic basic::Publish {
            exchange: self.option("exchange").unwrap_or_default(), routing_key: self.name(0),
            mandatory: step.has("mandatory"), immediate: step.has("immediate")
        });
        let first = step.number("id").unwrap_or(1);
        let size = step.number("bytes").unwrap_or(BODY_BYTES) as usize;
        for number in (0..step.number("count").unwrap_or(1)).map(|offset| first.wrapping_add(offset)) {
            let mut bytes = Vec::new();
            encode_content(CHANNEL, publish.clone(), self.properties(), &fields::body(number, size), &mut bytes);
            self.client.write(bytes);

            if channel.is_confirming {
                channel.published += 1;
                channel.unconfirmed.insert(channel.published, number);
            }
        }
        None
    }

    fn properties(&self) -> BasicProperties {
        type Setter = fn(BasicProperties, ShortString) -> BasicProperties;
        const TEXTS: [(&str, Setter); 9] = [
            ("content-type", BasicProperties::with_content_type),
            ("content-encoding", BasicProperties::with_content_encoding),
            ("correlation-id", BasicProperties::with_correlation_id),
            ("reply-to", BasicProperties::with_reply_to),
            ("expiration", BasicProperties::with_expiration),
            ("message-id", BasicProperties::with_message_id),
            ("type", BasicProperties::with_type),
            ("user-id", BasicProperties::with_user_id),
            ("app-id", BasicProperties::with_app_id),
        ];

        let step = self.step;
        let mut properties = BasicProperties::default().with_delivery_mode(if step.has("transient") { 1 } else { 2 });
        for (name, set) in TEXTS {
            if let Some(text) = self.option(name) {
                properties = set(properties, text);
            }
        }
        if let Some(priority) = step.number("priority") {
            properties = properties.with_priority(priority as u8);
        }
        if let Some(seconds) = step.number("timestamp") {
            properties = properties.with_timestamp(seconds);
        }

        let headers =
            step.options.iter().filter_map(|(key, value)| Some((key.strip_prefix("header.")?, value.clone())));
        let headers = field_table(&headers.collect::<Json>());
        if headers.inner().is_empty() { properties } else { properties.with_headers(headers) }
    }
}
