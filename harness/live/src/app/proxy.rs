//! The proxy between the application and a node. It splits both streams into frames for a [`Tracker`].

use std::{cell::RefCell, pin::pin, rc::Rc, time::Duration};

use bytes::{Buf, BytesMut};
use tokio::{
    io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use warren::amqp::codec::PROTOCOL_HEADER;
use warren_platform::NodeId;

use super::{
    process::{self, Process},
    recording::Recorder,
    tls::Tls,
    tracker::{self, Tracker},
};
use crate::real::{sleep, spawn};

const READ_BYTES: usize = 16 * 1024;
/// A write that takes longer means that the receiver does not read its socket.
const UNREAD_AFTER: Duration = Duration::from_millis(200);

/// Opens a port for the application's clients of `node`, which is reached at `entrance`. The port also accepts TLS.
pub async fn open(recorder: &Rc<Recorder>, node: NodeId, entrance: String, tls: &Tls) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let (recorder, tls) = (Rc::clone(recorder), tls.clone());
    spawn(async move {
        while let Ok((client, from)) = listener.accept().await {
            let (recorder, entrance, tls) = (Rc::clone(&recorder), entrance.clone(), tls.clone());
            spawn(async move {
                recorder.write().dials += 1;
                // This fails only for a closed stream, which the first read reports.
                let _ = client.set_nodelay(true);
                let owner = Box::new(move || process::connected(from.port(), address.port()));
                serve(Tracker::new(&recorder, node, Origin::Application(owner)), tls.accept(client).await, &entrance)
                    .await;
            });
        }
    });
    Ok(address.to_string())
}

/// The source of a connection.
pub enum Origin {
    /// The function finds the process. It is slow, so it is not called for failed attempts to connect.
    Application(Box<dyn Fn() -> Option<Process>>),
    Drain,
}

/// A recorded connection to `entrance` for a client in this process.
pub fn connect(tracker: Tracker, entrance: &str) -> io::DuplexStream {
    let ((near, far), entrance) = (io::duplex(READ_BYTES), entrance.to_owned());
    spawn(async move { serve(tracker, far, &entrance).await });
    near
}

async fn serve(mut tracker: Tracker, mut client: impl AsyncRead + AsyncWrite + Unpin, entrance: &str) {
    let mut header = [0; PROTOCOL_HEADER.len()];
    if client.read_exact(&mut header).await.is_err() {
        return;
    }
    if let [b'A', b'M', b'Q', b'P', _, 1, 0, 0] = header {
        tracker.speaks_amqp_1();
        // Both protocols refuse a version by answering with the supported one.
        let _ = client.write_all(&PROTOCOL_HEADER).await;
        let _ = client.shutdown().await;
        return;
    }
    let recorder = tracker.recorder();
    let connected = async {
        let mut broker = TcpStream::connect(entrance).await?;
        broker.set_nodelay(true)?;
        broker.write_all(&header).await.map(|()| broker)
    };
    let Ok(broker) = connected.await else { return tracker.closed(recorder.now(), false) };
    let ((client_in, client_out), (broker_in, broker_out)) = (io::split(client), broker.into_split());
    let tracker = RefCell::new(tracker);
    let upstream = |frame: &[u8], out: &mut Vec<u8>| tracker.borrow_mut().client_sent(recorder.now(), frame, out);
    let downstream = |frame: &[u8], out: &mut Vec<u8>| tracker.borrow_mut().broker_sent(recorder.now(), frame, out);
    let set_unread = |is_unread| tracker.borrow().set_unread(recorder.now(), is_unread);
    let client_left = tokio::select! {
        source_ended = forward(client_in, broker_out, upstream, |_| {}) => source_ended,
        source_ended = forward(broker_in, client_out, downstream, set_unread) => !source_ended,
    };
    tracker.borrow_mut().closed(recorder.now(), client_left);
}

/// Forwards frames as `rewrite` writes them. Returns whether the source ended, rather than the destination.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    rewrite: impl Fn(&[u8], &mut Vec<u8>),
    set_unread: impl Fn(bool),
) -> bool {
    let (mut buffer, mut out) = (BytesMut::with_capacity(READ_BYTES), Vec::new());
    while let Ok(1..) = from.read_buf(&mut buffer).await {
        out.clear();
        while let Some(frame) = tracker::next_frame(&buffer) {
            rewrite(frame, &mut out);
            buffer.advance(frame.len());
        }
        // TLS buffers writes until a flush.
        let mut write = pin!(async { to.write_all(&out).await.is_ok() && to.flush().await.is_ok() });
        let written = tokio::select! {
            biased;
            written = &mut write => written,
            () = sleep(UNREAD_AFTER) => {
                set_unread(true);
                write.await.then(|| set_unread(false)).is_some()
            }
        };
        if !written {
            return false;
        }
        buffer.reserve(READ_BYTES);
    }
    true
}
