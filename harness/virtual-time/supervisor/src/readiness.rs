//! Finds the descriptors that a call or an epoll instance watches, and whether they are ready.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::retry_on_intr,
};

use crate::{
    guest::{Tracee, abi::PollEntry, call::WaitKind},
    wait::{FileKind, Wait, select_bytes, select_sets},
};

/// For more descriptors than this, an attempt of the call is cheaper than asking for each one.
const PROBES_MAX: usize = 16;

/// A descriptor that an epoll instance watches.
#[derive(Clone, Copy)]
pub(crate) struct Registration {
    pub epoll: u64,
    pub fd: u64,
    pub events: u32,
    pub data: u64,
    pub inode: u64,
}

/// A descriptor that a call waits for.
pub(crate) struct Interest {
    pub fd: u64,
    events: PollFlags,
}

/// A copy of a descriptor that a call waits for.
pub(crate) struct Probe {
    fd: OwnedFd,
    events: PollFlags,
}

impl Wait {
    /// Returns the descriptors that the call names. That of `epoll_wait` is the epoll instance.
    pub fn interests(&self) -> Vec<Interest> {
        let caller = &self.caller;
        let first = |events| vec![Interest { fd: caller.args[0], events }];
        match (self.kind, self.progress) {
            (WaitKind::Connect, _) => first(PollFlags::OUT),
            (WaitKind::Epoll | WaitKind::Accept, _) => first(PollFlags::IN),
            (WaitKind::Transfer, Some(progress)) => {
                let transfer = progress.transfer;
                let events = if transfer.writes { PollFlags::OUT } else { PollFlags::IN };
                let source = transfer.source.map(|fd| Interest { fd, events: PollFlags::IN });
                source.into_iter().chain([Interest { fd: transfer.fd, events }]).collect()
            }
            (WaitKind::Poll, _) => {
                let entries = caller.read_array::<PollEntry>(caller.pointer(0), caller.args[1] as u32 as usize);
                let entries = entries.unwrap_or_default().into_iter().filter(|entry| entry.fd as i32 >= 0);
                let events = |entry: PollEntry| PollFlags::from_bits_retain(entry.requested as u16);
                entries.map(|entry| Interest { fd: entry.fd.into(), events: events(entry) }).collect()
            }
            (WaitKind::Select, _) => {
                let length = select_bytes(caller);
                let mut interests = Vec::new();
                for (set, events) in
                    select_sets(caller).into_iter().zip([PollFlags::IN, PollFlags::OUT, PollFlags::PRI])
                {
                    let bits =
                        if set.is_null() { Vec::new() } else { caller.read_bytes(set, length).unwrap_or_default() };
                    let members = (0..8 * bits.len()).filter(|fd| bits[fd / 8] >> (fd % 8) & 1 == 1);
                    interests.extend(members.map(|fd| Interest { fd: fd as u64, events }));
                }
                interests
            }
            _ => Vec::new(),
        }
    }

    /// Returns whether another attempt of a parked call is certain to sleep, unless a signal is pending.
    ///
    /// This polls copies of the descriptors, which is much cheaper than the three ptrace stops of an attempt.
    pub fn would_still_sleep(&self) -> bool {
        let is_idle = |probe: &Probe| ready_events(&probe.fd, probe.events).is_ok_and(|events| events.is_empty());
        match self.probes.get() {
            Some(kept) => kept.as_ref().is_some_and(|probes| probes.iter().all(is_idle)),
            None => self.open_probes().is_some_and(|probes| probes.iter().all(is_idle)),
        }
    }

    /// Returns copies of the call's descriptors, and keeps them until the call ends. The kernel also keeps a file open
    /// while a call waits for it.
    pub fn kept_probes(&self) -> Option<&[Probe]> {
        self.probes.get_or_init(|| self.open_probes()).as_deref()
    }

    /// Returns `None` if only an attempt shows whether the call can finish.
    fn open_probes(&self) -> Option<Vec<Probe>> {
        let is_decided_by_poll = match self.progress {
            // A write can succeed although the socket does not count as writable.
            Some(progress) => {
                let is_read = !progress.transfer.writes && progress.transfer.splice_flags.is_none();
                is_read && matches!(progress.kind, FileKind::Socket | FileKind::Pipe)
            }
            None => matches!(self.kind, WaitKind::Poll | WaitKind::Select | WaitKind::Epoll | WaitKind::Accept),
        };
        let interests = is_decided_by_poll.then(|| self.interests()).filter(|all| all.len() <= PROBES_MAX)?;
        let open = |Interest { fd, events }| Some(Probe { fd: self.caller.duplicate(fd).ok()?, events });
        interests.into_iter().map(open).collect()
    }
}

/// Returns for each of `calls` whether none of its descriptors is ready. This takes one system call.
pub(crate) fn are_idle(calls: &[&[Probe]]) -> Vec<bool> {
    let mut fds: Vec<_> = calls.iter().copied().flatten().map(|probe| PollFd::new(&probe.fd, probe.events)).collect();
    let has_polled = retry_on_intr(|| poll(&mut fds, Some(&Timespec::default()))).is_ok();
    let mut results = fds.iter();
    let mut count_ready =
        |probes: &[Probe]| results.by_ref().take(probes.len()).filter(|fd| !fd.revents().is_empty()).count();
    calls.iter().map(|probes| count_ready(probes) == 0 && has_polled).collect()
}

/// Polls a descriptor without waiting. Errors and hang-ups are always reported.
pub(crate) fn ready_events(fd: impl AsFd, events: PollFlags) -> io::Result<PollFlags> {
    let mut fds = [PollFd::new(&fd, events)];
    retry_on_intr(|| poll(&mut fds, Some(&Timespec::default())))?;
    Ok(fds[0].revents())
}

/// Returns nothing if `epoll` is another kind of descriptor.
pub(crate) fn epoll_registrations(tracee: &Tracee, epoll: u64) -> Vec<Registration> {
    parse_registrations(epoll, &tracee.proc_file(&format!("fdinfo/{}", epoll as i32)))
}

/// Parses the lines of `fdinfo` such as `tfd: 5 events: 19 data: 5 pos:0 ino:2f1 sdev:9`.
pub(crate) fn parse_registrations(epoll: u64, info: &str) -> Vec<Registration> {
    let parse = |line: &str| {
        let words = line.strip_prefix("tfd:")?.split([' ', ':']).filter(|word| !word.is_empty());
        let mut values = words.step_by(2);
        let mut next = |radix| u64::from_str_radix(values.next()?, radix).ok();
        let fd = next(10)?;
        let events = next(16)? as u32;
        let data = next(16)?;
        let _position = next(10);
        Some(Registration { epoll, fd, events, data, inode: next(16)? })
    };
    info.lines().filter_map(parse).collect()
}
