//! When a socket of an application gives up on a silent peer.
//!
//! Warren and the built-in clients set the same options on every socket, which [`StreamConfig`](super::StreamConfig)
//! has. An application's socket has only the options that its program has set, and Linux's defaults otherwise. Without
//! keep-alive, an idle connection never times out.

use std::time::Duration;

use ferret_events::nanos;

/// The effect of `tcp_syn_retries = 6`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(127);
/// The effect of `tcp_retries2 = 15`.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(924_600);

/// The options of a socket. The default has none set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketTimeouts {
    pub keep_alive: Option<KeepAlive>,
    /// `TCP_USER_TIMEOUT`.
    pub user_timeout: Option<Duration>,
}

/// `TCP_KEEPIDLE`, `TCP_KEEPINTVL` and `TCP_KEEPCNT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeepAlive {
    pub idle: Duration,
    pub interval: Duration,
    pub probes: u32,
}

impl SocketTimeouts {
    /// Returns how long a SYN may stay unanswered, in nanoseconds.
    pub(super) fn connect(&self) -> u64 {
        nanos(self.user_timeout.unwrap_or(CONNECT_TIMEOUT))
    }

    /// Returns how long data may stay unacknowledged, in nanoseconds.
    pub(super) fn retransmission(&self) -> u64 {
        nanos(self.user_timeout.unwrap_or(RETRANSMISSION_TIMEOUT))
    }

    /// Returns whether the connection fails when the next keep-alive probe is due. As on Linux, the user timeout
    /// replaces the limit on probes, and applies only once a probe is unanswered.
    pub(super) fn ends_probing(&self, unanswered_probes: u32, silent_for: u64) -> bool {
        match self.user_timeout {
            Some(timeout) => unanswered_probes > 0 && silent_for >= nanos(timeout),
            None => self.keep_alive.is_some_and(|keep_alive| unanswered_probes >= keep_alive.probes),
        }
    }
}
