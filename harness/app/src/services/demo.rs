//! The application of `ferret demo --system`: a worker that charges each order, and a check of the charges.
//!
//! They are here so that the demo needs no other toolchain. Ferret treats them like any user's programs.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    fs, io,
    process::ExitCode,
    thread,
    time::Duration,
};

use amq_protocol::{
    protocol::{AMQPClass, basic, queue},
    types::{AMQPValue, FieldTable},
    uri::AMQPUri,
};
use hyper::{Request, StatusCode};
use serde_json::Value;
use warren_protocol::codec::Frame;

use crate::services::{
    Error,
    amqp::{Connection, ConnectionError},
    http,
    options::{Options, data_folder, required_variable},
    tcp::connect,
};

const QUEUE: &str = "orders";
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(500);

struct Worker {
    /// The host and the port of the payment service.
    payments: String,
    /// Without the key, the payment service cannot recognize a repeated request.
    sends_key: bool,
}

/// Charges orders until it is stopped. It tries the nodes in turn.
pub(crate) fn work(options: &Options) -> Result<(), Error> {
    let worker = Worker { payments: options.required("payments")?, sends_key: options.required("idempotency-key")? };
    let urls = required_variable("AMQP_URLS")?;
    for url in urls.split(',').cycle() {
        let node = url.parse().map_err(|_| Error::Usage("AMQP_URLS is invalid".to_owned()))?;
        let Err(error) = worker.consume(&node);
        println!("reconnecting after: {error}");
        thread::sleep(RETRY_DELAY);
    }
    Ok(())
}

impl Worker {
    fn consume(&self, node: &AMQPUri) -> Result<Infallible, ConnectionError> {
        let mut connection = Connection::open(node)?;
        let mut arguments = FieldTable::default();
        arguments.insert("x-queue-type".into(), AMQPValue::LongString("quorum".into()));
        let declare = queue::Declare { queue: QUEUE.into(), durable: true, arguments, ..queue::Declare::default() };
        connection.call(AMQPClass::Queue(queue::AMQPMethod::Declare(declare)))?;
        connection.call(set_prefetch())?;
        let consume = basic::Consume { queue: QUEUE.into(), ..basic::Consume::default() };
        connection.call(AMQPClass::Basic(basic::AMQPMethod::Consume(consume)))?;
        loop {
            let delivery_tag = next_delivery(&mut connection)?;
            let order = loop {
                if let Frame::Body(_, body) = connection.frame()? {
                    break String::from_utf8_lossy(&body).into_owned();
                }
            };
            while let Err(error) = self.charge(&order) {
                println!("charging {order} again after: {error}");
                thread::sleep(RETRY_DELAY);
            }
            println!("charged {order}");
            connection.send(&AMQPClass::Basic(basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple: false })))?;
        }
    }

    fn charge(&self, order: &str) -> io::Result<()> {
        let body = serde_json::json!({ "order": order }).to_string();
        let mut request = Request::post("/charges").header("Host", &self.payments).header("Connection", "close");
        if self.sends_key {
            request = request.header("Idempotency-Key", order);
        }

        let stream = connect(&*self.payments, TIMEOUT)?;
        let response = http::exchange(stream, request.body(body).map_err(io::Error::other)?, TIMEOUT)?;
        let is_charged = response.status() == StatusCode::CREATED;
        if is_charged { Ok(()) } else { Err(io::Error::other("the payment service did not answer with 201")) }
    }
}

fn set_prefetch() -> AMQPClass {
    AMQPClass::Basic(basic::AMQPMethod::Qos(basic::Qos { prefetch_count: 1, global: false }))
}

/// Returns the delivery's tag. The connection has no heartbeats, so a request tests it whenever it is idle.
fn next_delivery(connection: &mut Connection) -> Result<u64, ConnectionError> {
    loop {
        let method = match connection.reply() {
            Err(ConnectionError::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                connection.call(set_prefetch())?
            }
            result => result?,
        };
        if let AMQPClass::Basic(basic::AMQPMethod::Deliver(delivery)) = method {
            return Ok(delivery.delivery_tag);
        }
    }
}

/// Fails unless the stub's calls amount to one charge for each order. Calls with the same key are one charge.
pub(crate) fn check(options: &Options) -> Result<ExitCode, Error> {
    let calls = fs::read_to_string(data_folder()?.join("payments.jsonl")).map_err(Error::io("read the charges"))?;
    let mut keys = BTreeSet::new();
    let mut charges: BTreeMap<String, u32> = BTreeMap::new();
    for call in calls.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
        if call["headers"]["idempotency-key"].as_str().is_none_or(|key| keys.insert(key.to_owned())) {
            *charges.entry(call["json"]["order"].as_str().unwrap_or_default().to_owned()).or_default() += 1;
        }
    }
    for order in (1..=options.required::<u32>("orders")?).map(|number| format!("order-{number}")) {
        match charges.get(&order) {
            Some(1) => continue,
            Some(count) => println!("{order} was charged {count} times"),
            None => println!("{order} was never charged"),
        }
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}
