//! A user whose permissions change while it is connected. `fancy-regex` is the model for the patterns.

use fancy_regex::Regex;
use serde_json::{Value as Json, json};

use super::{
    Context, OK, Result,
    connection::{Connection, Login, method},
    expect_code,
    requests::{Kind, Message, catch_up},
};

/// Each name is that of a queue and of a topic exchange.
const NAMES: [&str; 3] = ["app.a1", "app.bb", "Log-7"];
const PATTERNS: [&str; 14] = [
    ".*",
    ".*",
    "",
    "^app",
    r"\d$",
    r"^(?!app\.b).*",
    r"(?<=\.)[ab]{2}$",
    r"(?<!a)\d+\b",
    r"^(?=.*\d)(app|log)\W?",
    r"(?i)\blog",
    r"(\w)\1$",
    r"(?>a+)1",
    r"\Bp{1,2}\.(?!a)",
    r"(?m)^(?=L)\S+$",
];

pub(super) async fn run(context: &Context) -> Result {
    let mut admins = context.connect_all().await?;
    let user = context.user.as_str();
    for name in NAMES {
        admins[0].declare(name, Kind::Classic, &json!({})).await?;
        admins[0].call(method!(Exchange exchange::Declare { exchange: name.into(), kind: "topic".into() })).await?;
    }
    let login = Login { user, password: "first", mechanism: context.pick(&["PLAIN", "AMQPLAIN"]), ..Login::GUEST };
    let node = context.below(admins.len());
    let connect = |password| Connection::open(context, node, Login { password, ..login });
    context.api("PUT", "users/{user}", json!({ "password": "first", "tags": "" })).await?;
    expect_code(connect("first").await, 530)?;
    context.api("PUT", "users/{user}", json!({ "password_hash": SECOND_HASH, "tags": "" })).await?;
    let mut rights = grant(context, &mut admins).await?;
    context.outlast_faults(&mut admins).await?;
    expect_code(connect("first").await, 403)?;
    let mut connection = connect("second").await?;
    expect_code(connection.publish(&Message { user: Some("guest"), ..Message::default() }).await, 406)?;
    for _ in 0..3 {
        // The permitted requests come last, because a refusal discards the channel's cache of permissions.
        let mut requests = Vec::from_iter((0..6).map(|_| Request::draw(context)));
        requests.sort_by_key(|request| rights.permit(request));
        for request in &requests {
            request.check(&mut connection, &rights).await?;
        }
        rights = grant(context, &mut admins).await?;
        for request in requests.iter().rev().take(3) {
            request.check(&mut connection, &rights).await?;
        }
    }
    let path = context.pick(&["permissions/{}/{user}", "users/{user}", "vhosts/{}"]);
    context.api("DELETE", path, Json::Null).await?;
    if path.starts_with("permissions") {
        catch_up(&mut admins).await?;
        expect_code(connection.get(NAMES[0], true).await, 403)?;
    } else {
        context.unless_peers_are_slow(connection.expect_forced_close().await)?;
    }
    // Neither a new user nor a new virtual host inherits the permissions of a deleted one.
    context.create_vhost().await?;
    context.api("PUT", "users/{user}", json!({ "password": "third", "tags": "" })).await?;
    expect_code(connect("third").await, 530)?;
    context.api("DELETE", "users/{user}", Json::Null).await.map(drop)
}

/// RabbitMQ's salted SHA-256 hash of the password `second`.
const SECOND_HASH: &str = "c2FsdINZD58M4Hit7ml2bx+z8tYnUHrE8OOBqZawnZ2tLK5g";

/// Patterns for configure, write and read, and for the routing keys that may be written and read on `NAMES[0]`.
struct Rights([Regex; 5]);

async fn grant(context: &Context, admins: &mut [Connection<'_>]) -> Result<Rights> {
    let patterns @ [configure, write, read, write_key, read_key] = [(); 5].map(|()| context.pick(&PATTERNS));
    let topics = json!({ "exchange": NAMES[0], "write": write_key, "read": read_key });
    context.api("PUT", "topic-permissions/{}/{user}", topics).await?;
    context
        .api("PUT", "permissions/{}/{user}", json!({ "configure": configure, "write": write, "read": read }))
        .await?;
    catch_up(admins).await?;
    Ok(Rights(patterns.map(|it| Regex::new(if it.is_empty() { "^$" } else { it }).expect("the patterns are valid"))))
}

#[derive(Clone, Copy, Debug)]
enum Verb {
    Declare,
    Get,
    Purge,
    Consume,
    Publish,
    Bind,
    Unbind,
    BindExchange,
    DeclareExchange,
}

struct Request {
    verb: Verb,
    name: &'static str,
    source: &'static str,
    key: &'static str,
}

impl Rights {
    fn permit(&self, &Request { verb, name, source, key }: &Request) -> bool {
        let [configure, write, read, write_key, read_key] =
            self.0.each_ref().map(|it| |name| it.is_match(name).unwrap_or(false));
        match verb {
            Verb::Declare | Verb::DeclareExchange => configure(name),
            Verb::Get | Verb::Purge | Verb::Consume => read(name),
            Verb::Publish => write(name) && (name != NAMES[0] || write_key(key)),
            Verb::Bind | Verb::Unbind | Verb::BindExchange => {
                write(name) && read(source) && (source != NAMES[0] || read_key(key))
            }
        }
    }
}

impl Request {
    fn draw(context: &Context) -> Self {
        use Verb::{Bind, BindExchange, Consume, Declare, DeclareExchange, Get, Publish, Purge, Unbind};
        let verb = context.pick(&[
            Declare,
            Get,
            Purge,
            Consume,
            Publish,
            Publish,
            Bind,
            Unbind,
            BindExchange,
            DeclareExchange,
        ]);
        let [name, source, key] = [(); 3].map(|()| context.pick(&NAMES));
        Self { verb, name, source, key }
    }

    async fn check(&self, connection: &mut Connection<'_>, rights: &Rights) -> Result {
        let code = if rights.permit(self) { OK } else { 403 };
        let [name, source, key] = [self.name, self.source, self.key].map(Into::into);
        let request = match self.verb {
            Verb::Get => return expect_code(connection.get(self.name, true).await, code),
            Verb::Publish => {
                return expect_code(
                    connection.publish(&Message { exchange: self.name, ..Message::to(self.key, 1) }).await,
                    code,
                );
            }
            Verb::Declare => method!(Queue queue::Declare { queue: name, durable: true }),
            Verb::Purge => method!(Queue queue::Purge { queue: name }),
            Verb::Consume => method!(Basic basic::Consume { queue: name, no_ack: true }),
            Verb::Bind => method!(Queue queue::Bind { queue: name, exchange: source, routing_key: key }),
            Verb::Unbind => method!(Queue queue::Unbind { queue: name, exchange: source, routing_key: key }),
            Verb::BindExchange => {
                method!(Exchange exchange::Bind { destination: name, source: source, routing_key: key })
            }
            Verb::DeclareExchange => method!(Exchange exchange::Declare { exchange: name, kind: "topic".into() }),
        };
        expect_code(
            connection
                .log(&format!("{:?} {} (source {}, key {})", self.verb, self.name, self.source, self.key))
                .call(request)
                .await,
            code,
        )
    }
}
