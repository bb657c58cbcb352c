//! Decides which calls belong to a [prelude](super::prelude): those that neither observe nor affect another command.
//!
//! All of the caller's descriptors come from such calls, except the one for its output, which an image keeps.

use super::{Supervisor, prelude::Start};
use crate::{
    files::{Inquiry, is_null_device},
    guest::{
        Caller,
        call::{Call, FileCall, Reach, SocketCall, WaitKind},
        decode::reach_of_plain_call,
    },
};

const WRITING: i32 = libc::O_ACCMODE | libc::O_CREAT | libc::O_TRUNC;
const EXCLUSIVE: i32 = libc::O_CREAT | libc::O_EXCL;

/// How a call relates to the prelude.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Privacy {
    Private,
    /// The call is private, but no image may be possible after it.
    Creates,
    /// The prelude ends before the call.
    Shared,
}

impl Supervisor {
    pub(super) fn privacy(&mut self, start: &Start, caller: &Caller, call: Call) -> Privacy {
        let is_main_process = self.programs.command(self.scheduler.current().command()).main_process() == caller.pid;
        let reach = match call {
            Call::Plain => reach_of_plain_call(caller).unwrap_or(Reach::Others),
            Call::File(call) => return self.privacy_of_file_call(start, caller, call),
            Call::Socket(call) if !self.sockets.is_probe(caller, call) => Reach::Others,
            Call::Socket(SocketCall::Create) => return Privacy::Creates,
            Call::Futex if caller.args[1] as i32 & libc::FUTEX_PRIVATE_FLAG != 0 => Reach::Itself,
            Call::ExitProcess if !is_main_process => Reach::Itself,
            Call::ExitThread if !caller.is_main_thread() => Reach::Itself,
            Call::Socket(_)
            | Call::Transfer(_)
            | Call::Wait(WaitKind::Epoll | WaitKind::Poll | WaitKind::Select, _)
            | Call::Wait(WaitKind::Sleep { .. } | WaitKind::Child { .. }, _)
            | Call::Clock(_)
            | Call::Skip(_)
            | Call::Random
            | Call::SystemName
            | Call::Yield
            | Call::GetAffinity
            | Call::GetCpu => Reach::Itself,
            _ => Reach::Others,
        };
        match reach {
            Reach::Itself => Privacy::Private,
            Reach::NewProcess => Privacy::Creates,
            Reach::Path(at) => private_if(self.files.is_constant(caller, at, &start.files, Inquiry::Attributes)),
            Reach::Others => Privacy::Shared,
        }
    }

    fn privacy_of_file_call(&mut self, start: &Start, caller: &Caller, call: FileCall) -> Privacy {
        let own = &mut self.programs.command_mut(self.scheduler.current().command()).temporary_files;
        let at = match call {
            FileCall::List => return Privacy::Private,
            FileCall::ChangeEntry(_) => return Privacy::Shared,
            FileCall::Open(at, _)
            | FileCall::Stat(at, _)
            | FileCall::Access(at)
            | FileCall::Enter(at)
            | FileCall::Create(at)
            | FileCall::Remove(at)
            | FileCall::Resize(at)
            | FileCall::SetTimes { at, .. }
            | FileCall::SetAttributes { at, .. } => at,
        };
        let is_constant = |inquiry| self.files.is_constant(caller, at, &start.files, inquiry);
        let is_private = match call {
            FileCall::Open(_, flags) if flags & WRITING == 0 => is_constant(Inquiry::Contents),
            FileCall::Open(..) => is_null_device(caller, at),
            FileCall::Stat(..) | FileCall::Access(_) | FileCall::Enter(_) => is_constant(Inquiry::Attributes),
            _ => false,
        };
        if is_private {
            return Privacy::Private;
        }

        // A name in `TMPDIR` belongs to the command that has created it.
        let Some(entry) = self.files.temporary_entry(caller, at) else { return Privacy::Shared };
        if own.contains(&entry.top) {
            // A link or a special file could lead to other commands.
            return private_if(!matches!(call, FileCall::Create(_)) || caller.creates_folder());
        }
        let creates = match call {
            FileCall::Open(_, flags) => flags & EXCLUSIVE == EXCLUSIVE,
            FileCall::Create(_) => caller.creates_folder(),
            _ => false,
        };
        if creates && entry.is_top && !self.files.exists(&entry.top) {
            own.insert(entry.top);
            return Privacy::Creates;
        }
        Privacy::Shared
    }
}

fn private_if(is_private: bool) -> Privacy {
    if is_private { Privacy::Private } else { Privacy::Shared }
}
