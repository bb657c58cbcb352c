//! Finds the descriptors that a call or an epoll instance watches, and replaces a descriptor.

use std::{fs, io};

use crate::{
    guest::{Caller, Sysno, abi::PollEntry, call::WaitKind, memory::field, x86_64::EpollEvent},
    programs::Context,
    wait::{Wait, select_bytes, select_sets},
};

/// A descriptor that an epoll instance watches.
pub(super) struct Registration {
    epoll: u64,
    pub fd: u64,
    pub events: u32,
    pub data: u64,
}

/// Moves descriptor `new` to the number `fd`, and keeps the flags and epoll registrations of `fd`.
pub(super) fn replace_descriptor(context: &mut Context, fd: u64, new: u64) -> io::Result<()> {
    let caller = context.caller;
    let mut registrations = Vec::new();
    for entry in fs::read_dir(format!("/proc/{}/fd", caller.tid))? {
        let Ok(epoll) = entry?.file_name().to_string_lossy().parse() else { continue };
        registrations.extend(epoll_registrations(caller, epoll).into_iter().filter(|it| it.fd == fd));
    }
    let flags = caller.fd_flags(fd);
    caller.require(Sysno::fcntl, &[new, libc::F_SETFL as u64, flags as u64])?;
    caller.require(Sysno::dup3, &[new, fd, (flags & libc::O_CLOEXEC) as u64])?;
    caller.require(Sysno::close, &[new])?;
    for Registration { epoll, events, data, .. } in registrations {
        let event = context.put(EpollEvent { events, data })?;
        caller.inject(Sysno::epoll_ctl, &[epoll, libc::EPOLL_CTL_ADD as u64, fd, event.address()])?;
    }
    Ok(())
}

pub(super) fn watched_descriptors(wait: &Wait) -> Vec<u64> {
    let caller = &wait.caller;
    match wait.kind {
        WaitKind::Connect => vec![caller.args[0]],
        WaitKind::Transfer => wait
            .progress
            .iter()
            .flat_map(|progress| progress.transfer.source.into_iter().chain([progress.transfer.fd]))
            .collect(),
        WaitKind::Epoll => epoll_registrations(caller, caller.args[0]).into_iter().map(|it| it.fd).collect(),
        WaitKind::Poll => {
            let entries = caller.pointer::<PollEntry>(0);
            let read_fd = |index: u32| caller.read(field!(entries.element(index.into()), PollEntry.fd));
            (0..caller.args[1] as u32).flat_map(read_fd).map(u64::from).collect()
        }
        WaitKind::Select => {
            let length = select_bytes(caller);
            let sets: Vec<_> = select_sets(caller).into_iter().flat_map(|set| caller.read_bytes(set, length)).collect();
            let is_set = |fd: &usize| sets.iter().any(|set| set[fd / 8] >> (fd % 8) & 1 == 1);
            (0..8 * length).filter(is_set).map(|fd| fd as u64).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns nothing if `epoll` is another kind of descriptor.
pub(super) fn epoll_registrations(caller: &Caller, epoll: u64) -> Vec<Registration> {
    let parse = |line: &str| {
        let mut values = line.strip_prefix("tfd:")?.split_whitespace().step_by(2);
        let mut next = |radix| u64::from_str_radix(values.next()?, radix).ok();
        Some(Registration { epoll, fd: next(10)?, events: next(16)? as u32, data: next(16)? })
    };
    caller.proc_file(&format!("fdinfo/{}", epoll as i32)).lines().filter_map(parse).collect()
}
