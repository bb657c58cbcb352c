//! Exchanges of type `x-delayed-message`, as in RabbitMQ's plugin. Each exchange stores delayed messages in a dedicated
//! queue. The queue is created for the first delayed message and deleted with the exchange.

use std::collections::BTreeMap;

use super::{Arguments, ExchangeSpec, QueueSpec, Refusal, Value, full_name, split};

/// The name of the delayed exchange type.
pub(super) const TYPE: &str = "x-delayed-message";

/// The argument of a delayed exchange that sets the exchange type used to route due messages.
pub(super) const INNER_TYPE: &str = "x-delayed-type";

/// The header with a message's delay in milliseconds. The value is negated once the delay has elapsed.
pub(crate) const DELAY: &str = "x-delay";

/// The internal queue argument that names the delayed exchange that owns the queue. Clients cannot set it.
pub(super) const DELAYED_EXCHANGE: &str = "x-delayed-exchange";

/// Returns the delay in milliseconds that `headers` request, if any.
pub(super) fn delay(headers: &Arguments) -> Option<u64> {
    headers.get(DELAY).and_then(pending_delay)
}

/// Parses an `x-delay` value given as a number or a string. Returns `None` unless it is positive.
pub(crate) fn pending_delay(delay: &Value) -> Option<u64> {
    let delay = match delay {
        Value::Integer(number) => *number,
        Value::Float(bits) => f64::from_bits(*bits) as i64,
        Value::Text(_) => delay.as_text()?.trim().parse().ok()?,
        _ => return None,
    };
    u64::try_from(delay).ok().filter(|delay| *delay > 0)
}

/// Returns the full name and the spec of the queue that stores the delayed messages of `exchange`.
pub(crate) fn delay_queue(exchange: &str) -> (String, QueueSpec) {
    let (vhost, name) = split(exchange);
    let arguments = [(DELAYED_EXCHANGE.to_owned(), Value::text(name))].into_iter().collect::<BTreeMap<_, _>>();
    (full_name(vhost, &format!("amq.delayed.{name}")), QueueSpec { arguments, ..QueueSpec::default() })
}

impl QueueSpec {
    /// Returns the delayed exchange whose messages this queue stores, if any.
    pub(crate) fn waits_for(&self) -> Option<&str> {
        self.arguments.get(DELAYED_EXCHANGE).and_then(Value::as_text)
    }
}

impl ExchangeSpec {
    /// Returns whether this is an `x-delayed-message` exchange.
    pub(crate) fn is_delayed(&self) -> bool {
        self.arguments.contains_key(INNER_TYPE)
    }

    /// Returns the name of the exchange type as clients declare it.
    pub(crate) fn type_name(&self) -> String {
        if self.is_delayed() { TYPE.to_owned() } else { self.kind.to_string() }
    }
}

/// Returns the exchange type used for routing: `x-delayed-type` for a delayed exchange, and otherwise `type_name`.
///
/// # Errors
/// Returns 406 if a delayed exchange has no valid `x-delayed-type`.
pub(super) fn routing_type<'a>(type_name: &'a str, arguments: &'a Arguments) -> Result<&'a str, Refusal> {
    if type_name != TYPE {
        return Ok(type_name);
    }
    let inner = arguments.get(INNER_TYPE).and_then(Value::as_text).filter(|inner| *inner != TYPE);
    inner.ok_or_else(|| {
        let text = format!("Invalid argument, '{INNER_TYPE}' must be an existing exchange type");
        Refusal::precondition_failed(text)
    })
}
