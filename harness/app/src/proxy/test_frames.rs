//! Builds the AMQP methods that test applications send. The tests of other crates use them too.

use amq_protocol::{
    protocol::{
        AMQPClass, BasicProperties,
        basic::{self, AMQPMethod as Basic},
        confirm, exchange, queue,
    },
    types::{AMQPValue, FieldTable},
};
use serde_json::Value;
use warren_protocol::codec;

pub fn frame(method: &AMQPClass) -> Vec<u8> {
    let mut frame = Vec::new();
    codec::put_method(&mut frame, u16::from(!matches!(method, AMQPClass::Connection(_))), method);
    frame
}

pub fn fields(object: &Value) -> FieldTable {
    fn field(value: &Value) -> AMQPValue {
        match value {
            Value::Null => AMQPValue::Void,
            Value::Bool(flag) => AMQPValue::Boolean(*flag),
            Value::Number(number) => AMQPValue::LongLongInt(number.as_i64().unwrap()),
            Value::String(text) => AMQPValue::LongString(text.as_str().into()),
            Value::Array(items) => AMQPValue::FieldArray(items.iter().map(field).collect::<Vec<_>>().into()),
            Value::Object(_) => AMQPValue::FieldTable(fields(value)),
        }
    }
    let mut table = FieldTable::default();
    object
        .as_object()
        .into_iter()
        .flatten()
        .for_each(|(name, value)| _ = table.insert(name.as_str().into(), field(value)));
    table
}

pub fn declare_queue(name: &str, arguments: &Value) -> AMQPClass {
    let declare =
        queue::Declare { queue: name.into(), durable: true, arguments: fields(arguments), ..Default::default() };
    AMQPClass::Queue(queue::AMQPMethod::Declare(declare))
}

pub fn declare_exchange(name: &str, kind: &str, arguments: &Value) -> AMQPClass {
    let declare = exchange::Declare {
        exchange: name.into(),
        kind: kind.into(),
        arguments: fields(arguments),
        ..Default::default()
    };
    AMQPClass::Exchange(exchange::AMQPMethod::Declare(declare))
}

pub fn bind(queue: &str, exchange: &str, key: &str, arguments: &Value) -> AMQPClass {
    let queue = queue.into();
    let exchange = exchange.into();
    let routing_key = key.into();
    AMQPClass::Queue(queue::AMQPMethod::Bind(queue::Bind {
        queue,
        exchange,
        routing_key,
        arguments: fields(arguments),
        nowait: false,
    }))
}

pub fn ack(delivery_tag: u64) -> AMQPClass {
    AMQPClass::Basic(Basic::Ack(basic::Ack { delivery_tag, multiple: false }))
}

pub fn reject(delivery_tag: u64, requeue: bool) -> AMQPClass {
    AMQPClass::Basic(Basic::Reject(basic::Reject { delivery_tag, requeue }))
}

pub fn select_confirms() -> AMQPClass {
    AMQPClass::Confirm(confirm::AMQPMethod::Select(Default::default()))
}

pub fn publish(exchange: &str, key: &str, mandatory: bool, properties: BasicProperties, body: &str) -> Vec<u8> {
    let publish = basic::Publish { exchange: exchange.into(), routing_key: key.into(), mandatory, immediate: false };
    let mut frames = Vec::new();
    codec::put_method(&mut frames, 1, &AMQPClass::Basic(Basic::Publish(publish)));
    codec::put_content(
        &mut frames,
        1,
        &codec::encode_properties(&properties.with_delivery_mode(2)),
        body.as_bytes(),
        4096,
    );
    frames
}
