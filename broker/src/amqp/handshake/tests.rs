use std::pin::pin;

use amq_protocol::protocol::connection::AMQPMethod as Method;
use tokio::io::{AsyncReadExt, DuplexStream};

use super::*;
use crate::platform::{NodeId, real::RealPlatform};

/// Accepts the user `guest` and the virtual hosts "/" and "shop". The field is the name in the client's certificate.
struct GuestOnly(Option<&'static str>);

impl Authenticator for GuestOnly {
    async fn is_valid_login(&self, name: &str, password: &[u8]) -> bool {
        (name, password) == ("guest", b"guest")
    }

    fn certificate_user(&self) -> Option<String> {
        self.0.map(str::to_owned)
    }

    async fn is_user(&self, name: &str) -> bool {
        name == "guest"
    }

    async fn check_vhost_access(&self, _: &str, vhost: &str) -> Result<(), VhostRefusal> {
        if ["/", "shop"].contains(&vhost) { Ok(()) } else { Err(VhostRefusal::NotFound { vhost: vhost.to_owned() }) }
    }
}

/// Runs a handshake with a client that sends `header` and then `replies` in order. Returns the broker's result and the
/// methods that the client received.
fn run_handshake(header: &[u8], replies: Vec<Method>) -> (Result<Negotiated, HandshakeError>, Vec<Method>) {
    run_handshake_with(GuestOnly(None), header, replies)
}

fn run_handshake_with(
    authenticator: GuestOnly,
    header: &[u8],
    replies: Vec<Method>,
) -> (Result<Negotiated, HandshakeError>, Vec<Method>) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let platform = RealPlatform::new(NodeId(1), folder.path()).expect("a platform");
    let (broker, client) = tokio::io::duplex(1 << 16);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(async {
        let broker = async {
            let (read, mut write) = tokio::io::split(broker);
            let config = AmqpConfig::default();
            let mut incoming = Incoming::new(platform.clone(), read, config.frame_max);
            accept(&mut incoming, &mut write, &config, &authenticator).await
        };
        tokio::join!(broker, run_client(platform.clone(), client, header, replies))
    })
}

async fn run_client(platform: RealPlatform, stream: DuplexStream, header: &[u8], replies: Vec<Method>) -> Vec<Method> {
    let (read, write) = tokio::io::split(stream);
    let mut write = pin!(write);
    write.write_all(header).await.expect("the broker reads");
    let mut incoming = Incoming::new(platform, read, 0);
    let mut received = Vec::new();
    let mut replies = replies.into_iter();
    while let Ok(Some(Frame::Method(0, AMQPClass::Connection(method)))) = incoming.frame().await {
        let last = matches!(method, Method::OpenOk(_));
        received.push(method);
        if last {
            break;
        }
        // tune-ok and open go out together, as clients send them.
        let count = if matches!(received.last(), Some(Method::Tune(_))) { 2 } else { 1 };
        for reply in replies.by_ref().take(count) {
            send(&mut write, reply).await.expect("the broker reads");
        }
    }
    received
}

fn start_ok(response: &[u8], capabilities: &[&str]) -> Method {
    let mut table = FieldTable::default();
    for name in capabilities {
        table.insert((*name).into(), AMQPValue::Boolean(true));
    }
    let mut client_properties = FieldTable::default();
    client_properties.insert("capabilities".into(), AMQPValue::FieldTable(table));
    Method::StartOk(connection::StartOk {
        client_properties,
        mechanism: "PLAIN".into(),
        response: response.to_vec().into(),
        locale: "en_US".into(),
    })
}

fn tune_ok(channel_max: u16, frame_max: u32, heartbeat: u16) -> Method {
    Method::TuneOk(connection::TuneOk { channel_max, frame_max, heartbeat })
}

fn open(virtual_host: &str) -> Method {
    Method::Open(connection::Open { virtual_host: virtual_host.into() })
}

const GUEST: &[u8] = b"\0guest\0guest";

fn code(result: &Result<Negotiated, HandshakeError>) -> Option<u16> {
    if let Err(HandshakeError::Refused(error)) = result { Some(error.code.number()) } else { None }
}

#[test]
fn a_client_with_the_right_password_agrees_on_the_lower_limits() {
    let replies =
        vec![start_ok(GUEST, &["consumer_cancel_notify", "connection.blocked"]), tune_ok(100, 8192, 7), open("/")];
    let (result, received) = run_handshake(&codec::PROTOCOL_HEADER, replies);
    let negotiated = Negotiated {
        client_name: None,
        library: String::new(),
        user: "guest".into(),
        vhost: "/".into(),
        frame_max: 8192,
        channel_max: 100,
        heartbeat: Duration::from_secs(7),
        consumer_cancel_notify: true,
        blocked_notify: true,
    };
    assert_eq!(result.expect("a connection"), negotiated);
    let [Method::Start(start), Method::Tune(tune), Method::OpenOk(_)] = received.as_slice() else {
        panic!("{received:?}")
    };
    assert_eq!(start.mechanisms.as_bytes(), b"PLAIN AMQPLAIN");
    assert!(has_capability(&start.server_properties, "publisher_confirms"));
    assert!(has_capability(&start.server_properties, "connection.blocked"));
    assert!(has_capability(&start.server_properties, "exchange_exchange_bindings"));
    assert_eq!((tune.channel_max, tune.frame_max, tune.heartbeat), (2047, 131_072, 60));
}

#[test]
fn an_amqp_0_9_client_is_accepted() {
    let replies = vec![start_ok(GUEST, &[]), tune_ok(2047, 131_072, 0), open("/")];
    assert_eq!(
        run_handshake(&codec::EARLIER_HEADER, replies).0.map(|negotiated| negotiated.user).ok().as_deref(),
        Some("guest")
    );
}

#[test]
fn a_failed_login_is_reported_only_to_clients_with_the_capability() {
    for response in [&b"\0guest\0wrong"[..], b"\0nobody\0guest", b"guest", b"\0guest\0guest\0"] {
        let refused =
            run_handshake(&codec::PROTOCOL_HEADER, vec![start_ok(response, &["authentication_failure_close"])]).0;
        assert_eq!(code(&refused), Some(403));
        let aborted = run_handshake(&codec::PROTOCOL_HEADER, vec![start_ok(response, &[])]).0;
        assert!(matches!(aborted, Err(HandshakeError::Aborted(_))));
    }
}

#[test]
fn external_logs_in_as_the_user_in_the_certificate() {
    for (certificate, accepted) in [(Some("guest"), true), (Some("nobody"), false), (None, false)] {
        let Method::StartOk(start_ok) = start_ok(b"", &["authentication_failure_close"]) else { unreachable!() };
        let start_ok = Method::StartOk(connection::StartOk { mechanism: "EXTERNAL".into(), ..start_ok });
        let replies = vec![start_ok, tune_ok(2047, 131_072, 0), open("/")];
        let (result, received) = run_handshake_with(GuestOnly(certificate), &codec::PROTOCOL_HEADER, replies);
        let Some(Method::Start(start)) = received.first() else { panic!("{received:?}") };
        assert_eq!(start.mechanisms.as_bytes().ends_with(b" EXTERNAL"), certificate.is_some());
        assert_eq!(result.as_ref().ok().map(|negotiated| negotiated.user.as_str()), accepted.then_some("guest"));
        assert!(accepted || code(&result) == Some(403));
    }
}

#[test]
fn amqplain_login_checks_the_password() {
    let with = |password: &[u8]| {
        let mut response = b"\x05LOGINS\0\0\0\x05guest\x08PASSWORDS\0\0\0\x05".to_vec();
        response.extend_from_slice(password);
        let Method::StartOk(start_ok) = start_ok(&response, &["authentication_failure_close"]) else { unreachable!() };
        let start_ok = Method::StartOk(connection::StartOk { mechanism: "AMQPLAIN".into(), ..start_ok });
        code(&run_handshake(&codec::PROTOCOL_HEADER, vec![start_ok, tune_ok(2047, 131_072, 0), open("/")]).0)
    };
    assert_eq!((with(b"guest"), with(b"wrong"), with(b"")), (None, Some(403), Some(403)));
}

#[test]
fn another_vhost_and_raised_limits_are_not_allowed() {
    let with =
        |tune_ok, open| code(&run_handshake(&codec::PROTOCOL_HEADER, vec![start_ok(GUEST, &[]), tune_ok, open]).0);
    assert_eq!(with(tune_ok(2047, 131_072, 0), open("/")), None);
    assert_eq!(with(tune_ok(2047, 131_072, 0), open("other")), Some(530));
    assert_eq!(with(tune_ok(2048, 131_072, 0), open("/")), Some(530));
    assert_eq!(with(tune_ok(0, 131_072, 0), open("/")), Some(530));
    assert_eq!(with(tune_ok(2047, 0, 0), open("/")), Some(530));
    assert_eq!(with(tune_ok(2047, 1000, 0), open("/")), Some(530));
}

#[test]
fn methods_out_of_order_are_invalid() {
    assert_eq!(code(&run_handshake(&codec::PROTOCOL_HEADER, vec![open("/")]).0), Some(503));
    assert_eq!(
        code(&run_handshake(&codec::PROTOCOL_HEADER, vec![start_ok(GUEST, &[]), open("/"), open("/")]).0),
        Some(503)
    );
}

#[test]
fn another_protocol_is_answered_with_ours_at_its_first_wrong_byte() {
    for header in [&b"AMQP\x00\x01\x00\x00"[..], b"GET", b"AMQP\x03"] {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let platform = RealPlatform::new(NodeId(1), folder.path()).expect("a platform");
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let answer = runtime.block_on(async {
            let (broker, mut client) = tokio::io::duplex(64);
            let (read, mut write) = tokio::io::split(broker);
            client.write_all(header).await.expect("the broker reads");
            let mut incoming = Incoming::new(platform, read, 4096);
            let result = accept(&mut incoming, &mut write, &AmqpConfig::default(), &GuestOnly(None)).await;
            assert!(matches!(result, Err(HandshakeError::Aborted(_))));
            let mut answer = [0; 8];
            client.read_exact(&mut answer).await.expect("an answer");
            answer
        });
        assert_eq!(answer, codec::PROTOCOL_HEADER);
    }
}
