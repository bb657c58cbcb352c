//! Replaces a program's descriptor.

use std::io;

use crate::{
    guest::{Sysno, arch::EpollEvent},
    programs::Context,
    readiness::{Registration, epoll_registrations},
};

/// Moves descriptor `new` to the number `fd`, and keeps the flags and epoll registrations of `fd`.
pub(super) fn replace_descriptor(context: &mut Context, fd: u64, new: u64) -> io::Result<()> {
    let caller = context.caller;
    let mut registrations = Vec::new();
    for epoll in caller.descriptors()? {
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
