//! The traits that a backend implements for the proxy: a network, and control of the process behind a connection.

use std::{io, process::ExitStatus, time::Duration};

use ferret_engine::LocalBoxFuture;
use ferret_record::LostWrites;
use tokio::io::{AsyncRead, AsyncWrite};
use warren_platform::NodeId;

/// A started command with its descendants. Dropping it kills them.
pub trait Child {
    fn signal(&self, signal: Signal);

    /// Returns the exit status once the command has exited and its output has been passed on.
    fn status(&self) -> Option<ExitStatus>;

    /// Returns the timeouts that the command's threads wait for, if they are known.
    fn sleeps(&self) -> Vec<Sleep> {
        Vec::new()
    }

    /// Returns how long ago this or an earlier start of the command has written files, oldest first, if that is known.
    fn write_ages(&self) -> Vec<Duration> {
        Vec::new()
    }

    /// Marks the command as a process of the scenario, whose connections to the others pass through their links.
    fn join_links(&self) {}

    /// Begins or ends a stall of the command's disk. Meanwhile, each thread that changes or syncs a regular file or a
    /// folder waits. Returns false if the host cannot do that.
    fn set_disk_stalled(&self, _is_stalled: bool) -> bool {
        false
    }

    /// Returns the number of calls that have had to wait for the disk since this start of the command.
    fn stalled_calls(&self) -> u64 {
        0
    }

    /// Undoes the unsynced writes of the killed processes with these names, which include this command's. They count as
    /// one machine.
    fn lose_unsynced(&self, _processes: &[String]) -> LostWrites {
        LostWrites::default()
    }

    /// Notes that an event of the command has just fired the trigger of a fault. A replay can stop here for its stacks.
    fn note_trigger(&self, _fault: u32) {}

    /// Returns whether the command is computing or waiting for a CPU.
    fn is_busy(&self) -> bool {
        false
    }
}

/// A thread's blocking call with a timeout.
#[derive(Clone, Copy, Debug)]
pub struct Sleep {
    pub remaining: Duration,
    /// The call also ends at input, as in an event loop. Its timeout is then often only that of a heartbeat.
    pub waits_for_io: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    Terminate,
    Kill,
    Pause,
    Resume,
}

pub trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// The machine on which a proxy runs.
pub trait Network {
    /// Connects to the node's AMQP port, through the faults of the network.
    fn connect(&self, node: NodeId) -> LocalBoxFuture<'static, io::Result<Box<dyn Stream>>>;

    fn spawn(&self, task: LocalBoxFuture<'static, ()>);

    /// Waits on the machine's clock. A simulation must know every timer, or it would skip the tick in which it fires.
    #[expect(clippy::disallowed_methods, reason = "this is the timer of a live run")]
    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    /// Returns the idle time after which the client's socket sends a TCP keep-alive, if it is known to do so.
    fn client_keep_alive(&self) -> Option<Duration> {
        None
    }
}
