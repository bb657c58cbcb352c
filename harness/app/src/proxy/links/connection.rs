//! Moves bytes between the two sockets of a connection and its relay.

use std::{
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use ferret_analysis::ledger::recording::Time;
use ferret_events::nanos;
use tokio::io::ReadBuf;

use super::{
    Link,
    relay::{Input, Relay, Side},
};
use crate::proxy::machine::{Network, Stream};

const READ_BYTES: usize = 64 << 10;

/// The proxy's socket to one of the two processes. Dropping it closes the connection.
pub trait LinkStream: Stream {
    /// Ends the connection with an error for the process.
    fn abort(self: Box<Self>, cause: Abort);

    /// Returns after how long the process's socket fails if no packet reaches it. `None` if it never does, or if that
    /// is not known.
    fn timeout(&self, _has_unacknowledged_data: bool) -> Option<Duration> {
        None
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abort {
    Reset,
    TimedOut,
}

struct Sockets {
    /// By [`Side`]. `None` after an abort.
    streams: [Option<Box<dyn LinkStream>>; 2],
    buffer: Vec<u8>,
}

/// Why the pump has stopped.
enum Stop {
    Ended,
    /// It must run again at this time, even if no socket is ready.
    NewAlarm(Option<Time>),
}

impl Link {
    /// Relays one connection until it ends.
    pub async fn relay(self, client: Box<dyn LinkStream>, server: Box<dyn LinkStream>, network: Rc<dyn Network>) {
        let links = Rc::clone(&self.links);
        let relay = links.add_relay(self, Rc::clone(&network));
        let mut sockets = Sockets { streams: [Some(client), Some(server)], buffer: vec![0; READ_BYTES] };
        let mut alarm: Option<Time> = None;
        loop {
            let wait = alarm.map(|at| Duration::from_nanos(at.saturating_sub(links.now())));
            let pumped = poll_fn(|cx| match sockets.pump(&mut relay.borrow_mut(), cx) {
                Stop::NewAlarm(new) if new == alarm => Poll::Pending,
                stop => Poll::Ready(stop),
            });
            let stop = tokio::select! {
                biased;
                stop = pumped => stop,
                () = async { network.sleep(wait.unwrap_or_default()).await }, if wait.is_some() => Stop::NewAlarm(None),
            };
            match stop {
                Stop::Ended => return,
                Stop::NewAlarm(new) => alarm = new,
            }
        }
    }
}

impl Sockets {
    fn pump(&mut self, relay: &mut Relay, cx: &mut Context<'_>) -> Stop {
        relay.waker.clone_from(cx.waker());
        loop {
            relay.advance();
            let mut has_progressed = false;
            for side in Side::BOTH {
                has_progressed |= self.write(relay, side, cx);
            }
            if relay.must_reset() {
                self.streams.iter_mut().filter_map(Option::take).for_each(|stream| stream.abort(Abort::Reset));
                return Stop::Ended;
            }
            if relay.is_closed() {
                return Stop::Ended;
            }
            for side in Side::BOTH {
                has_progressed |= self.read(relay, side, cx);
            }
            if !has_progressed {
                let now = relay.link().links.now();
                let timeouts = Side::BOTH.map(|side| self.time_out(relay, side, now));
                return Stop::NewAlarm(timeouts.into_iter().chain([relay.next_due(now)]).flatten().min());
            }
        }
    }

    /// Passes on the output and the FIN of one side. Returns whether anything has changed.
    fn write(&mut self, relay: &mut Relay, from: Side, cx: &mut Context<'_>) -> bool {
        let Some(stream) = &mut self.streams[from.other() as usize] else { return false };
        let stream = Pin::new(&mut **stream);
        if relay.must_shut_down(from) {
            relay.pipe(from).is_shut_down = stream.poll_shutdown(cx).is_ready();
            return relay.pipe(from).is_shut_down;
        }
        let pipe = relay.pipe(from);
        if pipe.output.is_empty() {
            return false;
        }
        match stream.poll_write(cx, pipe.output.make_contiguous()) {
            Poll::Pending => return false,
            Poll::Ready(Ok(count @ 1..)) => drop(pipe.output.drain(..count)),
            Poll::Ready(_) => {
                pipe.is_broken = true;
                pipe.output.clear();
            }
        }
        true
    }

    fn read(&mut self, relay: &mut Relay, from: Side, cx: &mut Context<'_>) -> bool {
        let Some(stream) = self.streams[from as usize].as_mut().filter(|_| relay.wants_input(from)) else {
            return false;
        };
        let mut buffer = ReadBuf::new(&mut self.buffer);
        match Pin::new(&mut **stream).poll_read(cx, &mut buffer) {
            Poll::Pending => return false,
            Poll::Ready(Ok(())) if buffer.filled().is_empty() => relay.end_input(from, Input::Ended),
            Poll::Ready(Ok(())) => relay.receive(from, buffer.filled()),
            Poll::Ready(Err(_)) => relay.end_input(from, Input::Failed),
        }
        true
    }

    /// Fails a socket that has had no packet for too long. Otherwise returns when that will be.
    fn time_out(&mut self, relay: &mut Relay, side: Side, now: Time) -> Option<Time> {
        let since = relay.stalled_since?;
        let stream = &mut self.streams[side as usize];
        let unacknowledged_since = relay.pipe(side).oldest_time();
        let timeout = stream.as_ref()?.timeout(unacknowledged_since.is_some())?;
        let at = since.max(unacknowledged_since.unwrap_or(0)) + nanos(timeout);
        if now < at {
            return Some(at);
        }
        stream.take()?.abort(Abort::TimedOut);
        relay.give_up(side);
        None
    }
}
