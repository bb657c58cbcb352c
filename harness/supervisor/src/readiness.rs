//! Finds the descriptors that a call or an epoll instance watches, and whether they are ready.
//!
//! The supervisor polls its own copies of the descriptors, which is much cheaper than the stops of an attempt.

use std::{io, os::fd::AsFd, rc::Rc};

use rustix::{
    buffer::spare_capacity,
    event::{PollFd, PollFlags, Timespec, epoll, poll},
    io::retry_on_intr,
};
use serde::{Deserialize, Serialize};

use crate::{
    guest::{
        Caller, Sysno, Tracee, abi::PollEntry, arch::EpollEvent, call::WaitKind, descriptors::Description, effort,
        memory::to_bytes,
    },
    wait::{FileKind, Wait, select_bytes, select_sets},
};

/// For more descriptors than this, an attempt of the call is cheaper than asking for each one.
const PROBES_MAX: usize = 64;
/// Linux refuses an `epoll_wait` for more events.
const EVENTS_MAX: i32 = i32::MAX / size_of::<EpollEvent>() as i32;
/// No program has more descriptors ready at once, so a larger buffer would only cost time.
const RETURNED_EVENTS_MAX: usize = 1 << 16;

/// A descriptor that an epoll instance watches.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Registration {
    pub epoll: u64,
    pub fd: u64,
    pub events: u32,
    pub data: u64,
    pub inode: u64,
}

/// A descriptor that a call waits for.
#[derive(Clone, Copy)]
pub(crate) struct Interest {
    pub fd: u64,
    events: PollFlags,
}

/// An [`Interest`] whose descriptor has a copy.
struct Probe<'a> {
    owner: &'a Tracee,
    description: Rc<Description>,
    events: PollFlags,
}

/// What the supervisor has found by polling in place of a program.
pub(crate) enum Polled {
    /// The call would sleep.
    Idle,
    /// The call has this result, and its output is in the program's memory.
    Finished(i64),
    /// Only an attempt gives the result.
    Unknown,
}

impl Wait {
    /// Returns the descriptors that the call names, or `None` if its arguments are invalid. That of `epoll_wait` is the
    /// epoll instance.
    pub fn interests(&self) -> Option<&[Interest]> {
        self.interests.get_or_init(|| self.read_interests().ok()).as_deref()
    }

    fn read_interests(&self) -> io::Result<Vec<Interest>> {
        let caller = &self.caller;
        let first = |events| vec![Interest { fd: caller.args[0], events }];
        Ok(match (self.kind, self.progress) {
            (WaitKind::Connect, _) => first(PollFlags::OUT),
            (WaitKind::Epoll | WaitKind::Accept, _) => first(PollFlags::IN),
            (WaitKind::Transfer, Some(progress)) => {
                let transfer = progress.transfer;
                let events = if transfer.writes { PollFlags::OUT } else { PollFlags::IN };
                let source = transfer.source.map(|fd| Interest { fd, events: PollFlags::IN });
                source.into_iter().chain([Interest { fd: transfer.fd, events }]).collect()
            }
            (WaitKind::Poll, _) => self.poll_entries()?.iter().filter_map(interest_of).collect(),
            (WaitKind::Select, _) => select_interests(caller)?,
            _ => Vec::new(),
        })
    }

    /// Returns the argument of `poll`, as it was at the start of the call.
    fn poll_entries(&self) -> io::Result<&[PollEntry]> {
        /// A process cannot have more descriptors, unless the machine's settings are changed.
        const ENTRIES_MAX: usize = 1 << 20;

        if let Some(entries) = self.poll_entries.get() {
            return Ok(entries);
        }
        let count = self.caller.args[1] as u32 as usize;
        if count > ENTRIES_MAX {
            return Err(crate::guest::invalid());
        }
        let entries = self.caller.read_array(self.caller.pointer(0), count)?;
        Ok(self.poll_entries.get_or_init(|| entries))
    }

    /// Returns whether a new call can be polled before its first attempt. A signal mask may unblock a pending signal.
    pub fn only_polls(&self) -> bool {
        let Caller { args, registers, .. } = &self.caller;
        match Sysno::new(registers.number() as usize) {
            Some(Sysno::poll | Sysno::select | Sysno::epoll_wait) => true,
            Some(Sysno::epoll_pwait | Sysno::epoll_pwait2) => args[4] == 0,
            Some(Sysno::ppoll) => args[3] == 0,
            // The argument points to the address of the mask.
            Some(Sysno::pselect6) => args[5] == 0 || self.caller.read::<u64>(self.caller.pointer(5)).ok() == Some(0),
            _ => false,
        }
    }

    /// Does the work of the call as far as that is possible without the program.
    ///
    /// The thread must have no pending signal. A poll of a `signalfd` looks at Ferret's signals, and an epoll instance
    /// would then drop its event.
    pub fn poll(&self) -> io::Result<Polled> {
        let mut probes = Vec::new();
        if self.add_probes(&mut probes).is_none() {
            return Ok(Polled::Unknown);
        }
        if self.kind == WaitKind::Epoll {
            return take_events(&self.caller, &probes[0]);
        }

        let Ok(ready) = poll_probes(&probes) else { return Ok(Polled::Unknown) };
        let count = ready.iter().filter(|events| !events.is_empty()).count();
        if self.kind == WaitKind::Poll {
            self.write_poll_results(&ready)?;
        }
        Ok(match count {
            0 => Polled::Idle,
            _ if self.kind == WaitKind::Poll => Polled::Finished(count as i64),
            _ => Polled::Unknown,
        })
    }

    /// `ready` has a value for each interest. A call that times out must also find its old results cleared.
    fn write_poll_results(&self, ready: &[PollFlags]) -> io::Result<()> {
        let given = self.poll_entries()?;
        let is_unchanged = ready.iter().all(PollFlags::is_empty) && given.iter().all(|entry| entry.returned == 0);
        if is_unchanged {
            return Ok(());
        }

        // Another thread may have changed the requests meanwhile. Linux then still writes only the results.
        let array = self.caller.pointer::<PollEntry>(0);
        let mut entries = self.caller.read_array(array, given.len())?;
        let mut results = ready.iter();
        for (entry, original) in entries.iter_mut().zip(given) {
            let events = interest_of(original).and_then(|_| results.next());
            entry.returned = events.map_or(0, |events| events.bits() as i16);
        }
        self.caller.write_bytes(array.cast(), &to_bytes(&entries))
    }

    /// Appends a probe for each interest. Returns `None` if only an attempt shows whether the call can finish.
    fn add_probes<'a>(&'a self, probes: &mut Vec<Probe<'a>>) -> Option<()> {
        let is_decided_by_poll = match self.progress {
            // A write can succeed although the socket does not count as writable.
            Some(progress) => {
                let is_read = !progress.transfer.writes && progress.transfer.splice_flags.is_none();
                is_read && matches!(progress.kind, FileKind::Socket | FileKind::Pipe)
            }
            None => matches!(self.kind, WaitKind::Poll | WaitKind::Select | WaitKind::Epoll | WaitKind::Accept),
        };
        if !is_decided_by_poll {
            return None;
        }

        let owner = &self.caller.tracee;
        for &Interest { fd, events } in self.interests().filter(|all| all.len() <= PROBES_MAX)? {
            let description = owner.describe(fd)?;
            description.copy(owner)?;
            probes.push(Probe { owner, description, events });
        }
        Some(())
    }
}

impl Probe<'_> {
    fn request(&self) -> PollFd<'_> {
        PollFd::from_borrowed_fd(self.description.copy(self.owner).expect("a probe has a copy"), self.events)
    }
}

fn interest_of(entry: &PollEntry) -> Option<Interest> {
    let events = PollFlags::from_bits_retain(entry.requested as u16);
    (entry.fd as i32 >= 0).then_some(Interest { fd: entry.fd.into(), events })
}

fn select_interests(caller: &Caller) -> io::Result<Vec<Interest>> {
    let count = usize::try_from(caller.args[0] as i32).map_err(|_| crate::guest::invalid())?;
    let length = select_bytes(caller);
    let mut interests = Vec::new();
    for (set, events) in select_sets(caller).into_iter().zip([PollFlags::IN, PollFlags::OUT, PollFlags::PRI]) {
        if set.is_null() {
            continue;
        }
        let bits = caller.read_bytes(set, length)?;
        let members = (0..count.min(8 * length)).filter(|fd| bits[fd / 8] >> (fd % 8) & 1 == 1);
        interests.extend(members.map(|fd| Interest { fd: fd as u64, events }));
    }
    Ok(interests)
}

/// Executes the caller's `epoll_wait` on a copy of its epoll instance.
fn take_events(caller: &Caller, instance: &Probe) -> io::Result<Polled> {
    let capacity = caller.args[2] as i32;
    if !(1..=EVENTS_MAX).contains(&capacity) || caller.pointer::<u8>(1).is_null() {
        return Ok(Polled::Unknown);
    }

    effort::note_own_call();
    let mut events = Vec::with_capacity(RETURNED_EVENTS_MAX.min(capacity as usize));
    let request = instance.request();
    if epoll::wait(request.as_fd(), spare_capacity(&mut events), Some(&Timespec::default())).is_err() {
        return Ok(Polled::Unknown);
    }
    if events.is_empty() {
        return Ok(Polled::Idle);
    }

    let convert = |event: &epoll::Event| EpollEvent { events: { event.flags }.bits(), data: { event.data }.u64() };
    write_events(caller, events.iter().map(convert).collect())?;
    Ok(Polled::Finished(events.len() as i64))
}

/// Writes the results of `epoll_wait`, sorted. The kernel's order depends on earlier events, which a snapshot lacks.
pub(crate) fn write_events(caller: &Caller, mut events: Vec<EpollEvent>) -> io::Result<()> {
    events.sort_by_key(|event| (event.data, event.events));
    caller.write_bytes(caller.pointer(1), &to_bytes(&events))
}

/// Returns for each of `waits` whether it is certain to sleep. This takes one system call.
pub(crate) fn are_idle(waits: &[&Wait]) -> Vec<bool> {
    let mut probes = Vec::with_capacity(2 * waits.len());
    let mut ranges = Vec::with_capacity(waits.len());
    for wait in waits {
        let start = probes.len();
        ranges.push(wait.add_probes(&mut probes).map(|()| start..probes.len()));
    }

    let Ok(ready) = poll_probes(&probes) else { return vec![false; waits.len()] };
    ranges.into_iter().map(|range| range.is_some_and(|range| ready[range].iter().all(PollFlags::is_empty))).collect()
}

fn poll_probes(probes: &[Probe]) -> io::Result<Vec<PollFlags>> {
    if probes.is_empty() {
        return Ok(Vec::new());
    }

    effort::note_own_call();
    let mut requests: Vec<_> = probes.iter().map(Probe::request).collect();
    retry_on_intr(|| poll(&mut requests, Some(&Timespec::default())))?;
    Ok(requests.iter().map(PollFd::revents).collect())
}

/// Polls a descriptor without waiting. Errors and hang-ups are always reported.
pub(crate) fn ready_events(fd: impl AsFd, events: PollFlags) -> io::Result<PollFlags> {
    effort::note_own_call();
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
