//! Socket options. The supervisor stores the options that Unix sockets lack.

use std::{collections::BTreeMap, io, time::Duration};

use super::{Phase, TcpSocket};
use crate::{
    Supervisor,
    call::{Unit, failure},
    tracee::{Caller, FileId},
    x86_64::Sysno,
};

const OPTION_BYTES_MAX: u32 = 256;
/// The smallest buffer that Linux gives a socket.
const BUFFER_BYTES_MIN: usize = 4608;
/// The largest `SO_SNDBUF` and `SO_RCVBUF` that counts.
const BUFFER_BYTES_MAX: usize = 8 << 20;

/// The options of a TCP socket that decide when it gives up on a silent peer.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TcpTimeouts {
    /// `None` without `SO_KEEPALIVE`.
    pub keep_alive: Option<KeepAlive>,
    /// `TCP_USER_TIMEOUT`.
    pub user_timeout: Option<Duration>,
}

/// `TCP_KEEPIDLE`, `TCP_KEEPINTVL` and `TCP_KEEPCNT`, or Linux's defaults.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeepAlive {
    pub idle: Duration,
    pub interval: Duration,
    pub probes: u32,
}

/// The values that the program has set, by level and option.
#[derive(Clone, Default)]
pub(crate) struct Options(BTreeMap<(i32, i32), Vec<u8>>);

impl Options {
    /// Returns the value of an integer option, or Linux's default.
    fn int(&self, level: i32, option: i32) -> u32 {
        let stored = self.0.get(&(level, option)).and_then(|value| value.first_chunk());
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
        self.0.contains_key(&(libc::SOL_SOCKET, option)).then(|| bytes.clamp(BUFFER_BYTES_MIN, BUFFER_BYTES_MAX))
    }

    /// Returns whether `SO_LINGER` is on with a time of zero.
    pub(super) fn resets_on_close(&self) -> bool {
        let time = self.0.get(&(libc::SOL_SOCKET, libc::SO_LINGER)).and_then(|value| value.get(4..8));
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

impl Supervisor {
    pub(super) fn set_option(&mut self, caller: &Caller, file: FileId) -> io::Result<i64> {
        let [_, level, option, address, length, _] = caller.args;
        let key = (level as i32, option as i32);
        if let (libc::SOL_SOCKET, libc::SO_RCVTIMEO | libc::SO_SNDTIMEO) = key {
            self.network.timeouts.insert((file, key.1 == libc::SO_SNDTIMEO), caller.read_time(address, Unit::Micros)?);
        }
        let Some(id) = self.network.find(file) else { return caller.execute() };
        let value = caller.read(address, (length as u32).min(OPTION_BYTES_MAX) as usize)?;
        if !is_valid(key, &value) {
            return Ok(failure(libc::EINVAL));
        }
        let result = if is_emulated(key) { 0 } else { caller.execute()? };
        if result == 0 {
            self.network[id].options.0.insert(key, value);
            self.network.bridge.note_option(id);
        }
        Ok(result)
    }

    /// Sets options on the program's descriptor `fd`, as far as its socket has them.
    pub(crate) fn apply_options(&mut self, caller: &Caller, fd: u64, options: &Options) -> io::Result<()> {
        for ((level, option), value) in &options.0 {
            let args = [fd, *level as u64, *option as u64, self.scratch(caller, value)?, value.len() as u64];
            caller.inject(Sysno::setsockopt, &args)?;
        }
        Ok(())
    }
}

/// Returns whether Unix sockets lack an option.
fn is_emulated((level, option): (i32, i32)) -> bool {
    level != libc::SOL_SOCKET || option == libc::SO_REUSEPORT
}

/// Applies Linux's limits to the emulated options that have an effect.
fn is_valid(key: (i32, i32), value: &[u8]) -> bool {
    let allowed = match key {
        (libc::IPPROTO_TCP, libc::TCP_KEEPIDLE | libc::TCP_KEEPINTVL) => 1..=32_767,
        (libc::IPPROTO_TCP, libc::TCP_KEEPCNT) => 1..=127,
        (libc::IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => 0..=i32::MAX,
        _ => return true,
    };
    value.first_chunk().is_some_and(|bytes| allowed.contains(&i32::from_ne_bytes(*bytes)))
}

pub(super) fn get_option(caller: &Caller, socket: &mut TcpSocket) -> io::Result<i64> {
    let [_, level, option, output, length, _] = caller.args;
    let key = (level as i32, option as i32);
    let int = |value: i32| value.to_ne_bytes().to_vec();
    let mut value = match key {
        (libc::SOL_SOCKET, libc::SO_DOMAIN) => int(socket.family),
        (libc::SOL_SOCKET, libc::SO_PROTOCOL) => int(libc::IPPROTO_TCP),
        (libc::SOL_SOCKET, libc::SO_ERROR) => int(socket.error.take().unwrap_or(0)),
        (libc::IPPROTO_TCP, libc::TCP_INFO) => {
            let mut info = vec![0; OPTION_BYTES_MAX as usize];
            info[0] = tcp_state(socket.phase);
            info
        }
        _ if is_emulated(key) => {
            socket.options.0.get(&key).cloned().unwrap_or_else(|| int(socket.options.int(key.0, key.1) as i32))
        }
        _ => return caller.execute(),
    };
    value.truncate(caller.read_int(length)? as usize);
    caller.write(output, &value)?;
    caller.write(length, &(value.len() as u32).to_ne_bytes()).map(|()| 0)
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
