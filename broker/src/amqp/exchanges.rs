//! Handles the methods of the AMQP exchange class: declare, delete, bind and unbind.

use amq_protocol::{
    protocol::{
        AMQPClass,
        exchange::{self, AMQPMethod as ExchangeMethod},
    },
    types::FieldTable,
};

use super::{
    access::Kind,
    arguments::arguments,
    channel::Channel,
    error::{AmqpError, ReplyCode},
};
use crate::{
    platform::Platform,
    routing::{
        ALTERNATE_EXCHANGE, Binding, Destination, ExchangeKind, ExchangeSpec, FullName, MetaOperation, Refusal, Right,
        Value, split,
    },
};

impl<P: Platform> Channel<P> {
    pub(super) async fn exchange_method(&mut self, method: &ExchangeMethod) -> Result<(), AmqpError> {
        match method {
            ExchangeMethod::Declare(declare) => self.declare_exchange(declare).await,
            ExchangeMethod::Delete(delete) => {
                self.authorize(Right::Configure, Kind::Exchange, delete.exchange.as_str()).await?;
                let name = self.full_name(delete.exchange.as_str());
                let if_unused = delete.if_unused;
                self.flush_dead_letters_through(&name).await;
                self.change_meta(MetaOperation::DeleteExchange { name: name.into(), if_unused }).await?;
                self.reply_unless(delete.nowait, ExchangeMethod::DeleteOk(exchange::DeleteOk {}));
                Ok(())
            }
            ExchangeMethod::Bind(exchange::Bind { destination, source, routing_key, nowait, arguments: table }) => {
                self.authorize_exchange_binding(source.as_str(), destination.as_str(), routing_key.as_str()).await?;
                let exchange = self.full_name(source.as_str());
                let binding = self.binding_to(destination.as_str(), routing_key.as_str(), table);
                self.change_meta(MetaOperation::Bind { exchange: exchange.into(), binding }).await?;
                self.reply_unless(*nowait, ExchangeMethod::BindOk(exchange::BindOk {}));
                Ok(())
            }
            ExchangeMethod::Unbind(exchange::Unbind { destination, source, routing_key, nowait, arguments: table }) => {
                self.authorize_exchange_binding(source.as_str(), destination.as_str(), routing_key.as_str()).await?;
                let exchange = self.full_name(source.as_str());
                let binding = self.binding_to(destination.as_str(), routing_key.as_str(), table);
                self.flush_dead_letters_through(&exchange).await;
                self.change_meta(MetaOperation::Unbind { exchange: exchange.into(), binding }).await?;
                self.reply_unless(*nowait, ExchangeMethod::UnbindOk(exchange::UnbindOk {}));
                Ok(())
            }
            _ => Err(AmqpError::new(ReplyCode::CommandInvalid, "not a method that a client sends on a channel")),
        }
    }

    fn binding_to(&self, destination: &str, routing_key: &str, table: &FieldTable) -> Binding {
        Binding {
            to: Destination::Exchange(self.full_name(destination).into()),
            routing_key: routing_key.to_owned(),
            arguments: arguments(table),
        }
    }

    /// Checks the permissions for an exchange-to-exchange binding: write on `destination`, and read on `source` and the
    /// topic.
    async fn authorize_exchange_binding(
        &mut self,
        source: &str,
        destination: &str,
        key: &str,
    ) -> Result<(), AmqpError> {
        self.authorize(Right::Write, Kind::Exchange, destination).await?;
        self.authorize(Right::Read, Kind::Exchange, source).await?;
        self.authorize_topic(Right::Read, source, key).await
    }

    async fn declare_exchange(&mut self, declare: &exchange::Declare) -> Result<(), AmqpError> {
        let name = &self.full_name(declare.exchange.as_str());
        if name.is_empty() {
            return Err(Refusal::access_refused("operation not permitted on the default exchange").into());
        }
        if declare.passive {
            if !self.has_exchange(name) {
                // The local metadata may be stale. Catch up and check again.
                self.change_meta(MetaOperation::Barrier).await?;
                if !self.has_exchange(name) {
                    return Err(Refusal::no_exchange(name).into());
                }
            }
        } else {
            let mut spec = exchange_spec(name, declare)?;
            self.authorize(Right::Configure, Kind::Exchange, declare.exchange.as_str()).await?;
            // Strip the virtual host prefix, which earlier builds included when exporting the alternate exchange.
            if let Some(alternate) = spec.alternate().map(|name| split(name).1.to_owned()) {
                self.authorize(Right::Read, Kind::Exchange, declare.exchange.as_str()).await?;
                self.authorize(Right::Write, Kind::Exchange, &alternate).await?;
                let alternate = self.full_name(&alternate);
                spec.arguments.insert(ALTERNATE_EXCHANGE.to_owned(), Value::text(&alternate));
            }
            self.change_meta(MetaOperation::DeclareExchange { name: name.to_string(), spec }).await?;
            if self.is_vhost_deleted() {
                // Undo the declaration. An exchange that outlived its virtual host would be mistaken for a legacy name
                // in "/".
                self.change_meta(MetaOperation::DeleteExchange { name: name.to_string(), if_unused: false }).await?;
                return Err(self.vhost_deleted());
            }
        }
        self.reply_unless(declare.nowait, ExchangeMethod::DeclareOk(exchange::DeclareOk {}));
        Ok(())
    }

    fn has_exchange(&self, name: &FullName) -> bool {
        self.cluster().meta().exchange(name).is_some()
    }

    fn reply_unless(&self, nowait: bool, method: ExchangeMethod) {
        if !nowait {
            self.reply(AMQPClass::Exchange(method));
        }
    }
}

/// Converts an `exchange.declare` into a validated `ExchangeSpec`.
///
/// # Errors
/// 503 for an unknown type; 406 if an argument does not apply to the type or is not a valid name.
fn exchange_spec(name: &str, declare: &exchange::Declare) -> Result<ExchangeSpec, AmqpError> {
    let kind = ExchangeKind::Direct;
    let arguments = arguments(&declare.arguments);
    let exchange::Declare { durable, auto_delete, internal, .. } = *declare;
    let spec = ExchangeSpec { kind, durable, auto_delete, internal, arguments };
    Ok(spec.declared(name, declare.kind.as_str())?)
}

#[cfg(test)]
mod tests {
    use amq_protocol::types::AMQPValue;

    use super::*;

    #[test]
    fn unknown_arguments_are_kept_and_known_ones_are_validated() {
        let mut declare = exchange::Declare { exchange: "x".into(), kind: "direct".into(), ..Default::default() };
        declare.arguments.insert("alternate-exchange".into(), AMQPValue::LongString("other".into()));
        declare.arguments.insert("x-owner".into(), AMQPValue::LongString("billing".into()));
        let spec = exchange_spec("x", &declare).expect("the arguments are valid");
        assert_eq!((spec.alternate(), spec.arguments.get("x-owner")), (Some("other"), Some(&Value::text("billing"))));
        declare.arguments.insert("x-delayed-type".into(), AMQPValue::LongString("direct".into()));
        let error = exchange_spec("x", &declare).expect_err("a direct exchange delays nothing");
        assert!(error.code.number() == 406 && error.text.contains("x-delayed-type"), "{error}");
        declare.kind = "x-delayed-message".into();
        let spec = exchange_spec("x", &declare).expect("a delayed exchange accepts x-delayed-type");
        assert_eq!((spec.kind, spec.type_name().as_str()), (ExchangeKind::Direct, "x-delayed-message"));
        declare.arguments.insert("x-delayed-type".into(), AMQPValue::LongString("x-delayed-message".into()));
        assert_eq!(exchange_spec("x", &declare).expect_err("x-delayed-type must be a routing type").code.number(), 406);
        declare.arguments.insert("alternate-exchange".into(), AMQPValue::Boolean(true));
        declare.kind = "direct".into();
        let error = exchange_spec("x", &declare).expect_err("alternate-exchange must be a string");
        assert!(error.code.number() == 406 && error.text.contains("alternate-exchange"), "{error}");
    }
}
