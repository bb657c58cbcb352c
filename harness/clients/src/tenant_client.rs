//! The tenant client: four users make random requests, permitted or not, to queues that have the same names in two
//! virtual hosts. A refusal closes the channel, so each request has its own connection, to a random node.

use std::{cell::Cell, rc::Rc, time::Duration};

use amq_protocol::{
    frame::AMQPFrame,
    protocol::{AMQPClass, BasicProperties, basic, queue},
    types::{AMQPValue, FieldTable},
};
use ferret_events::{
    CloseReason,
    tenant::{Operation, Reply, Request, User},
};
use ferret_scenario::QueueKind;
use serde_json::{Value as Json, json};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use warren_platform::Platform;

use crate::{
    BusyGuard, Phase, WorkloadState,
    link::LinkSetup,
    link_error::LinkError,
    native::{
        CHANNEL,
        frames::{self, FrameReader},
        handshake::{self, FramedStream, Login},
    },
};

const BANK: &str = "bank";
const TELLER: User = User { name: "teller", vhost: BANK, configure: true, write: true, read: true };
const SHOP: User = User { name: "shop", vhost: "/", ..TELLER };
const USERS: [User; 4] = [
    TELLER,
    SHOP,
    User { name: "clerk", configure: false, read: false, ..TELLER },
    User { name: "auditor", configure: false, write: false, ..TELLER },
];
/// In virtual host "/", the second name imitates the broker's key for the first queue of the bank.
const QUEUES: [&str; 2] = ["tenant.pay", "bank\0tenant.pay"];
const EXCHANGE: &str = "amq.direct";
const TIMEOUT: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(10);
/// How often the client tries to pass one message after the load, if it has received none.
const CLOSING_ATTEMPTS_MAX: u64 = 5;
/// The client sends no heartbeats, so this is far above [`TIMEOUT`].
const HEARTBEAT: Duration = Duration::from_secs(10);

/// Adds the second virtual host, the users and their permissions to a definitions file.
pub fn add_tenant_definitions(definitions: &mut Json) {
    let pattern = |is_granted| if is_granted { "tenant\\.|^amq\\." } else { "^$" };
    let permission = |User { name, vhost, configure, write, read }| {
        let [configure, write, read] = [configure, write, read].map(pattern);
        json!({ "user": name, "vhost": vhost, "configure": configure, "write": write, "read": read })
    };
    definitions["vhosts"] = json!([{ "name": BANK }]);
    definitions["users"] = json!(USERS.map(|user| json!({ "name": user.name, "password": user.name })));
    definitions["permissions"] = json!(USERS.map(permission));
}

/// Makes requests to the nodes at `addresses` until the load ends, and passes each to `on_reply`.
pub async fn run_client<P: Platform>(
    platform: P,
    addresses: Vec<String>,
    workload: Rc<WorkloadState>,
    on_reply: impl Fn(Request, Reply),
) {
    let _busy = BusyGuard::new(&workload);
    let has_received = Cell::new(false);
    let send = async |request| {
        if let Some(reply) = call(&platform, pick::<String>(&platform, &addresses), request).await {
            has_received.set(has_received.get() || matches!(reply, Reply::Message(_)));
            on_reply(request, reply);
        }
        platform.sleep(PAUSE).await;
    };

    let mut number = 1;
    while workload.phase.get() == Phase::Load {
        send(draw(&platform, number)).await;
        number += 1;
    }

    // On a slow network, the few random requests may never get a message. The checker needs one.
    for number in number..number + CLOSING_ATTEMPTS_MAX {
        if has_received.get() {
            break;
        }
        for operation in [Operation::Declare, Operation::Publish(number), Operation::Get] {
            send(Request { user: TELLER, vhost: BANK, queue: QUEUES[0], operation }).await;
        }
    }
}

fn pick<'a, T>(platform: &impl Platform, items: &'a [T]) -> &'a T {
    &items[(platform.random() % items.len() as u64) as usize]
}

fn draw(platform: &impl Platform, number: u64) -> Request {
    use Operation::{Declare, Delete, Get, Publish, Purge};
    let user = *pick(platform, &USERS);
    let vhost = if platform.random().is_multiple_of(4) { *pick(platform, &["/", BANK]) } else { user.vhost };
    let operation = *pick(platform, &[Declare, Declare, Publish(number), Publish(number), Get, Get, Purge, Delete]);
    let request = Request { user, vhost, queue: pick::<&str>(platform, &QUEUES), operation };
    // A purge without an answer would excuse every later loss, so the bank never removes its own messages that way.
    match operation {
        Purge | Delete if vhost == BANK && request.is_permitted() => Request { operation: Get, ..request },
        _ => request,
    }
}

/// Returns `None` if the request was neither sent nor refused.
async fn call(platform: &impl Platform, address: &str, request: Request) -> Option<Reply> {
    let name = request.user.name;
    let mut is_sent = false;
    let attempt = async {
        let login = Login::parse(&format!("amqp://{name}:{name}@{address}/{}", request.vhost.replace('/', "%2f")))?;
        let mut stream = platform.connect(address).await.map_err(LinkError::Connect)?;
        let mut frames = FrameReader::new();
        handshake::open(&mut stream, &mut frames, &login, &confirming_channel(), HEARTBEAT).await?;
        is_sent = true;
        perform(FramedStream { stream: &mut stream, frames: &mut frames }, request).await
    };
    let result = tokio::select! {
        biased;
        result = attempt => result,
        () = platform.sleep(TIMEOUT) => Ok(Reply::Unknown),
    };

    match result.as_ref().map_err(LinkError::close_reason) {
        Err(Some(CloseReason::Broker(_, 403 | 530, _))) => Some(Reply::Refused),
        _ if !is_sent => None,
        Ok(reply) => Some(*reply),
        Err(Some(reason)) if reason.is_not_found() => Some(Reply::Nothing),
        Err(_) => Some(Reply::Unknown),
    }
}

fn confirming_channel() -> LinkSetup {
    LinkSetup {
        queue: String::new(),
        declare: false,
        kind: QueueKind::Quorum,
        group_size: None,
        arguments: FieldTable::default(),
        tells_attached: false,
        confirms: true,
        transactions: false,
        prefetch: 0,
        shares_prefetch: false,
    }
}

async fn perform(
    mut wire: FramedStream<'_, impl AsyncRead + AsyncWrite + Unpin>,
    request: Request,
) -> Result<Reply, LinkError> {
    use AMQPClass::{Basic, Queue};
    use basic::AMQPMethod::{Get, GetEmpty, GetOk, Nack, Return};
    use queue::AMQPMethod::{Bind, Declare, Delete, Purge};
    let name = || request.queue.into();
    let mut bytes = Vec::new();
    let mut put = |method| frames::encode(&AMQPFrame::Method(CHANNEL, method), &mut bytes);
    match request.operation {
        Operation::Declare => {
            put(Queue(Declare(queue::Declare { queue: name(), durable: true, ..Default::default() })))
        }
        Operation::Get => put(Basic(Get(basic::Get { queue: name(), no_ack: true }))),
        Operation::Purge => put(Queue(Purge(queue::Purge { queue: name(), nowait: false }))),
        Operation::Delete => put(Queue(Delete(queue::Delete { queue: name(), ..Default::default() }))),
        Operation::Publish(number) => encode_publish(request.queue, number, &mut bytes),
    }
    wire.stream.write_all(&bytes).await.map_err(LinkError::Write)?;
    match wire.expect(CHANNEL, "a reply", Some).await? {
        Basic(GetOk(_)) => loop {
            if let AMQPFrame::Body(_, body) = wire.next_frame("a body").await? {
                return Ok(Reply::Message(body.try_into().map_or(0, u64::from_be_bytes)));
            }
        },
        Basic(GetEmpty(_) | Return(_)) => Ok(Reply::Nothing),
        Basic(Nack(_)) => Ok(Reply::Unknown),
        _ if request.operation == Operation::Declare && request.is_permitted() => {
            let bind =
                queue::Bind { queue: name(), exchange: EXCHANGE.into(), routing_key: name(), ..Default::default() };
            wire.send_method(CHANNEL, Queue(Bind(bind))).await?;
            wire.expect(CHANNEL, "queue.bind-ok", |_| Some(Reply::Done)).await
        }
        _ => Ok(Reply::Done),
    }
}

/// Addresses the queue by its name, through an exchange, or by a `CC` header.
fn encode_publish(queue: &str, number: u64, bytes: &mut Vec<u8>) {
    let (exchange, key) = [("", queue), (EXCHANGE, queue), ("", "")][(number % 3) as usize];
    let mut headers = FieldTable::default();
    if key.is_empty() {
        headers.insert("CC".into(), AMQPValue::FieldArray(vec![AMQPValue::LongString(queue.into())].into()));
    }
    let publish =
        basic::Publish { exchange: exchange.into(), routing_key: key.into(), mandatory: true, immediate: false };
    let properties = BasicProperties::default().with_delivery_mode(2).with_headers(headers);
    frames::encode_content(
        CHANNEL,
        AMQPClass::Basic(basic::AMQPMethod::Publish(publish)),
        properties,
        &number.to_be_bytes(),
        bytes,
    );
}
