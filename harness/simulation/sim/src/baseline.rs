//! Replays the packets of a recorded run on plain turmoil hosts, without broker or client logic.
//!
//! This is the performance baseline for the simulator. It models the send time and destination of each packet. It does
//! not model replies, payloads or faults. Packets that were dropped on a cut link are not sent.

use std::{
    cell::Cell,
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    rc::Rc,
    time::Duration,
};

use turmoil::net::UdpSocket;

use super::{LocalBoxFuture, SimError, TraceEvent, TraceKind};

fn port(machine: usize) -> u16 {
    u16::try_from(machine + 1).expect("a world has no more machines than a host has ports")
}

/// The send time and destination of every packet of a run, by sending machine.
#[derive(Clone, Debug)]
pub struct BareTraffic {
    tick: Duration,
    latency: Range<Duration>,
    /// When the run ended, in virtual nanoseconds.
    end: u64,
    sent: Vec<Vec<Packet>>,
    /// Machines with this index or higher share one turmoil host.
    shared_from: usize,
}

#[derive(Clone, Copy, Debug)]
struct Packet {
    at: u64,
    to: usize,
}

impl BareTraffic {
    /// Extracts the packets from the recorded trace of a run with `machines` machines.
    pub fn of(trace: &[TraceEvent], machines: usize, tick: Duration, latency: Range<Duration>) -> Self {
        let mut sent = vec![Vec::new(); machines];
        for event in trace {
            let copies = match event.kind {
                TraceKind::PacketSent | TraceKind::PacketHeldUp => 1,
                TraceKind::PacketDuplicated => 2,
                _ => 0,
            };
            if let Some(from) = event.machine {
                let packet = Packet { at: event.at.0, to: event.receiver() };
                sent[from.0 as usize].extend(std::iter::repeat_n(packet, copies));
            }
        }
        Self { tick, latency, end: trace.last().map_or(0, |last| last.at.0), sent, shared_from: machines }
    }

    /// Puts all machines after the first `nodes` on one host. These are clients, which send no packets to each other.
    #[must_use]
    pub fn with_clients_after(self, nodes: usize) -> Self {
        Self { shared_from: nodes.min(self.sent.len()), ..self }
    }

    /// Returns the total number of packets.
    pub fn packets(&self) -> u64 {
        self.sent.iter().map(|sent| sent.len() as u64).sum()
    }

    /// Replays all packets and returns how many arrived. Call it inside [`run_isolated`](super::run_isolated).
    ///
    /// # Errors
    /// Fails if turmoil reports an error.
    pub fn replay(&self) -> Result<u64, SimError> {
        let mut sim = turmoil::Builder::new()
            .rng_seed(1)
            .tick_duration(self.tick)
            .simulation_duration(Duration::MAX)
            .min_message_latency(self.latency.start)
            .max_message_latency(self.latency.end)
            .udp_capacity(self.packets() as usize + 1)
            .build();
        let arrived = Rc::new(Cell::new(0));
        let hosts: Vec<String> = (0..=self.shared_from).map(|number| format!("host-{number}")).collect();
        let host_of = |machine: usize| hosts[machine.min(self.shared_from)].as_str();
        let addresses: Rc<Vec<SocketAddr>> =
            Rc::new((0..self.sent.len()).map(|machine| (sim.lookup(host_of(machine)), port(machine)).into()).collect());
        for machine in 0..self.shared_from {
            let all = self.sent[machine..=machine].to_vec();
            sim.host(host_of(machine), host_main(machine, all, &addresses, &arrived));
        }
        if self.shared_from < self.sent.len() {
            let all = self.sent[self.shared_from..].to_vec();
            sim.host(host_of(self.shared_from), host_main(self.shared_from, all, &addresses, &arrived));
        }
        while (sim.elapsed().as_nanos() as u64) < self.end {
            sim.step().map_err(|error| SimError::Engine(error.to_string()))?;
        }
        Ok(arrived.get())
    }
}

/// Returns the main function of a turmoil host. It sends the packets in `sent`, one list per machine, starting at
/// machine `first`.
fn host_main(
    first: usize,
    sent: Vec<Vec<Packet>>,
    addresses: &Rc<Vec<SocketAddr>>,
    arrived: &Rc<Cell<u64>>,
) -> impl Fn() -> LocalBoxFuture<'static, turmoil::Result> + 'static {
    let addresses = Rc::clone(addresses);
    let arrived = Rc::clone(arrived);
    move || {
        let machines: Vec<_> = (first..)
            .zip(&sent)
            .map(|(machine, sent)| send_all(machine, sent.clone(), Rc::clone(&addresses), Rc::clone(&arrived)))
            .collect();
        Box::pin(async move {
            #[expect(clippy::disallowed_methods, reason = "runs below the platform layer, like the simulated kernels")]
            let running: Vec<_> = machines.into_iter().map(tokio::task::spawn_local).collect();
            for machine in running {
                machine.await??;
            }
            Ok(())
        })
    }
}

#[expect(clippy::disallowed_methods, reason = "runs below the platform layer, like the simulated kernels")]
async fn send_all(
    machine: usize,
    sent: Vec<Packet>,
    addresses: Rc<Vec<SocketAddr>>,
    arrived: Rc<Cell<u64>>,
) -> turmoil::Result {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port(machine))).await?;
    let began = tokio::time::Instant::now();
    let mut token = [0; 8];
    let mut due = sent.iter().peekable();
    loop {
        let next = due.peek().map_or(Duration::ZERO, |packet| Duration::from_nanos(packet.at));
        tokio::select! {
            biased;
            received = socket.recv_from(&mut token) => {
                received?;
                arrived.set(arrived.get() + 1);
            }
            () = tokio::time::sleep_until(began + next), if due.peek().is_some() => {
                let now = began.elapsed().as_nanos() as u64;
                while let Some(packet) = due.next_if(|packet| packet.at <= now) {
                    socket.try_send_to(&token, addresses[packet.to])?;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ferret_events::Nanos;

    use super::*;
    use crate::{MachineId, run_isolated};

    #[test]
    fn replay_delivers_sent_packets_and_skips_cut_packets() {
        let event = |at, kind, from, to: u64| TraceEvent {
            at: Nanos(at),
            machine: Some(MachineId(from)),
            kind,
            a: to << 48,
            b: 0,
        };
        let trace = [
            event(3_000_000, TraceKind::PacketSent, 0, 1),
            event(4_000_000, TraceKind::PacketDuplicated, 1, 0),
            event(5_000_000, TraceKind::PacketCut, 1, 0),
            event(90_000_000, TraceKind::PacketReceived, 1, 0),
        ];
        let traffic =
            BareTraffic::of(&trace, 2, Duration::from_millis(1), Duration::from_millis(1)..Duration::from_millis(5));
        assert_eq!(traffic.packets(), 3);
        let together = traffic.clone().with_clients_after(1);
        assert_eq!(run_isolated(1, || traffic.replay()), Ok(Ok(3)));
        assert_eq!(run_isolated(1, || together.replay()), Ok(Ok(3)));
    }
}
