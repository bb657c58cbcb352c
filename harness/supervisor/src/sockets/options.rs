//! Socket options. The supervisor stores the options that Unix sockets lack.

use std::{collections::BTreeMap, io, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Direction, Phase, Sockets, TcpSocket};
use crate::{
    guest::{Caller, FileId, Sysno, call::Unit, failure},
    programs::Context,
};

const OPTION_BYTES_MAX: u32 = 256;
/// The smallest buffer that Linux gives a socket.
const BUFFER_BYTES_MIN: usize = 4608;
/// The largest `SO_SNDBUF` and `SO_RCVBUF` that counts.
const BUFFER_BYTES_MAX: usize = 8 << 20;

/// The options of a TCP socket that decide when it gives up on a silent peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TcpTimeouts {
    /// `None` without `SO_KEEPALIVE`.
    pub keep_alive: Option<KeepAlive>,
    /// `TCP_USER_TIMEOUT`.
    pub user_timeout: Option<Duration>,
}

/// `TCP_KEEPIDLE`, `TCP_KEEPINTVL` and `TCP_KEEPCNT`, or Linux's defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepAlive {
    pub idle: Duration,
    pub interval: Duration,
    pub probes: u32,
}

/// The values that the program has set.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Options(BTreeMap<Key, Vec<u8>>);

/// The name of an option.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Key {
    level: i32,
    option: i32,
}

impl Key {
    /// Returns the option of a `setsockopt` or `getsockopt` call.
    fn of(caller: &Caller) -> Self {
        Self { level: caller.args[1] as i32, option: caller.args[2] as i32 }
    }

    /// Returns whether Unix sockets lack the option.
    fn is_emulated(self) -> bool {
        self.level != libc::SOL_SOCKET || self.option == libc::SO_REUSEPORT
    }

    /// Applies Linux's limits to the emulated options that have an effect.
    fn allows(self, value: &[u8]) -> bool {
        let allowed = match (self.level, self.option) {
            (libc::IPPROTO_TCP, libc::TCP_KEEPIDLE | libc::TCP_KEEPINTVL) => 1..=32_767,
            (libc::IPPROTO_TCP, libc::TCP_KEEPCNT) => 1..=127,
            (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => 0..=i32::MAX,
            _ => return true,
        };
        value.first_chunk().is_some_and(|bytes| allowed.contains(&i32::from_ne_bytes(*bytes)))
    }

    fn timeout_direction(self) -> Option<Direction> {
        match (self.level, self.option) {
            (libc::SOL_SOCKET, libc::SO_RCVTIMEO) => Some(Direction::Receive),
            (libc::SOL_SOCKET, libc::SO_SNDTIMEO) => Some(Direction::Send),
            _ => None,
        }
    }
}

impl Options {
    /// Sets the options on the program's descriptor `fd`, as far as its socket has them.
    pub(super) fn apply(&self, context: &mut Context, fd: u64) -> io::Result<()> {
        for (key, value) in &self.0 {
            let address = context.put_bytes(value)?.address();
            let args = [fd, key.level as u64, key.option as u64, address, value.len() as u64];
            context.caller.inject(Sysno::setsockopt, &args)?;
        }
        Ok(())
    }

    fn get(&self, level: i32, option: i32) -> Option<&Vec<u8>> {
        self.0.get(&Key { level, option })
    }

    /// Returns the value of an integer option, or Linux's default.
    fn int(&self, level: i32, option: i32) -> u32 {
        let stored = self.get(level, option).and_then(|value| value.first_chunk());
        match (stored, level, option) {
            (Some(bytes), ..) => u32::from_ne_bytes(*bytes),
            (None, libc::IPPROTO_TCP, libc::TCP_MAXSEG) => 536,
            (None, libc::IPPROTO_TCP, libc::TCP_KEEPIDLE) => 7200,
            (None, libc::IPPROTO_TCP, libc::TCP_KEEPINTVL) => 75,
            (None, libc::IPPROTO_TCP, libc::TCP_KEEPCNT) => 9,
            (None, ..) => 0,
        }
    }

    pub(super) fn is_set(&self, level: i32, option: i32) -> bool {
        self.int(level, option) != 0
    }

    /// Returns the size that results from `SO_SNDBUF` or `SO_RCVBUF`, if the program has set it. Linux doubles it.
    pub(super) fn buffer_bytes(&self, option: i32) -> Option<usize> {
        let bytes = 2 * self.int(libc::SOL_SOCKET, option) as usize;
        self.get(libc::SOL_SOCKET, option).map(|_| bytes.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX))
    }

    /// Returns whether `SO_LINGER` is on with a time of zero.
    pub(super) fn resets_on_close(&self) -> bool {
        let time = self.get(libc::SOL_SOCKET, libc::SO_LINGER).and_then(|value| value.get(4..8));
        self.is_set(libc::SOL_SOCKET, libc::SO_LINGER) && time == Some(&[0; 4])
    }

    pub(super) fn timeouts(&self) -> TcpTimeouts {
        let tcp = |option| self.int(libc::IPPROTO_TCP, option);
        let keep_alive = KeepAlive {
            idle: Duration::from_secs(tcp(libc::TCP_KEEPIDLE).into()),
            interval: Duration::from_secs(tcp(libc::TCP_KEEPINTVL).into()),
            probes: tcp(libc::TCP_KEEPCNT),
        };
        let user_timeout = Duration::from_millis(tcp(libc::TCP_USER_TIMEOUT).into());
        TcpTimeouts {
            keep_alive: self.is_set(libc::SOL_SOCKET, libc::SO_KEEPALIVE).then_some(keep_alive),
            user_timeout: Some(user_timeout).filter(|timeout| !timeout.is_zero()),
        }
    }
}

impl Sockets {
    pub(super) fn set_option(&mut self, caller: &Caller, file: FileId) -> io::Result<i64> {
        let key = Key::of(caller);
        if let Some(direction) = key.timeout_direction() {
            self.timeouts.insert((file, direction), caller.read_time(caller.pointer(3), Unit::Micros)?);
        }
        let Some(id) = self.find(file) else { return caller.execute() };
        let length = (caller.args[4] as u32).min(OPTION_BYTES_MAX);
        let value = caller.read_bytes(caller.pointer(3), length as usize)?;
        if !key.allows(&value) {
            return Ok(failure(libc::EINVAL));
        }
        let result = if key.is_emulated() { 0 } else { caller.execute()? };
        if result == 0 {
            self[id].options.0.insert(key, value);
            self.bridge.note_option(id);
        }
        Ok(result)
    }
}

pub(super) fn get_option(caller: &Caller, socket: &mut TcpSocket) -> io::Result<i64> {
    let key = Key::of(caller);
    let int = |value: i32| value.to_ne_bytes().to_vec();
    let mut value = match (key.level, key.option) {
        (libc::SOL_SOCKET, libc::SO_DOMAIN) => int(socket.family),
        (libc::SOL_SOCKET, libc::SO_PROTOCOL) => int(libc::IPPROTO_TCP),
        (libc::SOL_SOCKET, libc::SO_ERROR) => int(socket.error.take().unwrap_or(0)),
        (libc::IPPROTO_TCP, libc::TCP_INFO) => {
            let mut info = vec![0; OPTION_BYTES_MAX as usize];
            info[0] = tcp_state(socket.phase);
            info
        }
        _ if key.is_emulated() => {
            socket.options.0.get(&key).cloned().unwrap_or_else(|| int(socket.options.int(key.level, key.option) as i32))
        }
        _ => return caller.execute(),
    };
    let length = caller.pointer::<u32>(4);
    value.truncate(caller.read(length)? as usize);
    caller.write_bytes(caller.pointer(3), &value)?;
    caller.write(length, value.len() as u32).map(|()| 0)
}

/// Returns `tcpi_state`, the only field of `TCP_INFO` that is reported.
fn tcp_state(phase: Phase) -> u8 {
    match phase {
        Phase::JustConnected | Phase::Connected => 1,
        Phase::Connecting => 2,
        Phase::Unconnected | Phase::JustFailed | Phase::Broken => 7,
        Phase::Listening => 10,
    }
}
