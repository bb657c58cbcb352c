//! Passes each system call to its part, and handles those for randomness, CPUs and sending signals.

use std::io;

use super::{Flow, Supervisor};
use crate::{
    dotnet,
    files::{answer_statfs, can_sync, changes_disk},
    guest::{
        Caller, Pid,
        abi::PeerCredentials,
        call::{Call, SocketCall, WaitKind},
        decode::decode,
        invalid,
    },
    hosts::answer_uname,
    log::LoggedCall,
    sockets::socket_path,
    tally::CallKind,
    wait::Outcome,
};

impl Supervisor {
    /// Handles the call at whose entry the current thread has stopped.
    pub(super) fn dispatch(&mut self, caller: &Caller) -> io::Result<Flow> {
        let number = caller.registers.number();
        let call = decode(number, &caller.args);
        self.scheduler.note_call(number, caller.args);
        if self.scheduler.is_disk_stalled() && changes_disk(caller, call) {
            caller.registers.rewound().store(caller.tid)?;
            self.scheduler.wait_for_disk(&mut self.log);
            return Ok(Flow::Yield);
        }
        self.programs.process(caller.pid).cpuid_trap.before_call(caller)?;
        self.note_local_candidate(caller)?;
        self.log.enter_call(self.scheduler.current().name(), LoggedCall { number, fd: descriptor(caller, call) });
        let flow =
            self.handle(caller, call).or_else(|error| caller.answer_bad_argument(error).map(|()| Flow::Counted))?;
        self.tally.add_call(CallKind::of_call(call, flow == Flow::Quiet));
        Ok(flow)
    }

    fn handle(&mut self, caller: &Caller, call: Call) -> io::Result<Flow> {
        if matches!(call, Call::Plain | Call::SystemName | Call::Transfer(_) | Call::Wait(..) | Call::Socket(_)) {
            // The call may depend on this thread's own writes and closes.
            self.update_sockets();
        }
        if matches!(call, Call::Plain | Call::Unsavable(_))
            && let Some(identity) = &mut self.programs.process(caller.pid).identity
            && let Some(result) = identity.handle(caller)?
        {
            return caller.answer(result).map(|()| Flow::Quiet);
        }
        // A broker node bases its disk alarm on the real figures.
        if caller.asks_for_disk_space() && !self.programs.is_dedicated {
            return answer_statfs(caller).map(|()| Flow::Quiet);
        }

        let mut context = self.programs.context(caller, &self.clock, &mut self.report);
        match call {
            Call::Plain => return Ok(Flow::Quiet),
            Call::Unsavable(name) => {
                if caller.execute()? >= 0 {
                    context.command.unsaved_call = Some(name);
                }
                return Ok(Flow::Quiet);
            }
            Call::SystemName => return answer_uname(&context).map(|()| Flow::Quiet),
            Call::File(call) => {
                let outcome = self.files.handle(&mut context, call, &mut self.sockets.hosts)?;
                return self.finish(outcome).map(|()| Flow::Quiet);
            }
            Call::Socket(SocketCall::GetOption) if asks_for_peer(caller) => self.show_peer(caller)?,
            Call::Socket(call) => {
                self.relay_is_stale = true;
                if matches!(call, SocketCall::Bind)
                    && let Some(path) = socket_path(caller)
                {
                    self.files.prepare_entry(&path);
                }
                let outcome = self.sockets.handle(&mut context, call)?;
                self.finish(outcome)?;
            }
            Call::Clock(call) => {
                let cpu_time = self.programs.process(caller.pid).virtual_cpu_time();
                caller.answer(self.clock.handle(caller, call, cpu_time)?)?;
            }
            Call::Timer(call) => {
                let find_thread = |inner_id| self.scheduler.find(inner_id).map(|tracee| tracee.tid);
                caller.answer(self.timers.handle(&mut context, call, find_thread)?)?;
            }
            Call::Transfer(transfer) => return self.transfer(caller, transfer),
            Call::Wait(kind, timeout) => return self.wait_call(caller, kind, timeout),
            Call::Futex => return self.futex(caller),
            Call::Yield => return caller.answer(0).map(|()| Flow::Yield),
            Call::Kill { target, signal } => return self.send_signal(caller, target, signal),
            Call::Unsupported => return Err(io::Error::other("the call is not supported")),
            Call::Skip(result) => caller.answer(result)?,
            Call::Random => {
                caller.answer(context.command.write_random(caller, caller.pointer(0), caller.args[1])?)?
            }
            Call::SyncFile if !can_sync(caller) => {}
            Call::Sync | Call::SyncFile => {
                caller.answer(0)?;
                self.sync(caller, matches!(call, Call::SyncFile).then_some(caller.args[0]));
            }
            Call::GetAffinity if caller.args[1] < 8 => return Err(invalid()),
            Call::GetAffinity => {
                caller.write(caller.pointer::<u64>(2), 1)?;
                caller.answer(8)?;
            }
            Call::GetCpu if context.is_dotnet() => caller.answer(dotnet::GETCPU_RESULT)?,
            Call::GetCpu => {
                caller.write(caller.pointer::<u32>(0), 0)?;
                caller.write(caller.pointer::<u32>(1), 0)?;
                caller.answer(0)?;
            }
            Call::ExitThread => self.exit_thread(caller)?,
            Call::ExitProcess => self.programs.sample_cpu_time(caller.pid),
            Call::SystemV(call) => {
                u64::try_from(caller.execute()?).into_iter().for_each(|id| self.system_v.note(call, id))
            }
            Call::Share => context.command.note_shared_descriptor(),
            Call::Watch => {
                context.command.note_file_watch();
                self.files.note_watch(caller)?;
            }
            Call::ReadSignals => {
                context.command.reads_signals = true;
                return Ok(Flow::Quiet);
            }
            Call::SetOwner => context.command.note_kernel_signals(),
        }
        Ok(Flow::Counted)
    }

    /// Handles a container's `SO_PEERCRED`, with which a database identifies its local clients.
    fn show_peer(&mut self, caller: &Caller) -> io::Result<()> {
        if caller.execute()? != 0 || caller.read::<u32>(caller.pointer(4))? < size_of::<PeerCredentials>() as u32 {
            return Ok(());
        }

        let PeerCredentials { pid, .. } = caller.read(caller.pointer(3))?;
        let peer = self.scheduler.find(pid).map_or(caller.pid, |peer| peer.pid);
        // A command outside the containers counts as root.
        let mut shown = PeerCredentials { pid, user: 0, group: 0 };
        if let Some(identity) = &self.programs.process(peer).identity {
            shown.user = identity.user.effective;
            shown.group = identity.group.effective;
        }
        caller.write(caller.pointer(3), shown)
    }

    fn finish(&mut self, outcome: Outcome) -> io::Result<()> {
        match outcome {
            Outcome::Done => Ok(()),
            Outcome::Waits(wait) => self.begin_wait(wait),
        }
    }

    fn send_signal(&mut self, caller: &Caller, target: Pid, signal: i32) -> io::Result<Flow> {
        let receiver = self.scheduler.find(target).map(|tracee| tracee.pid);
        self.scheduler.note_signal(|thread| target < 1 || Some(thread.tracee().pid) == receiver);
        caller.execute()?;
        // Any other signal stops its receiver before it has an effect.
        Ok(if signal == libc::SIGKILL { Flow::Killed } else { Flow::Yield })
    }
}

fn asks_for_peer(caller: &Caller) -> bool {
    caller.view.is_some() && caller.args[1] as i32 == libc::SOL_SOCKET && caller.args[2] as i32 == libc::SO_PEERCRED
}

/// Returns the descriptor that the log shows for a call.
fn descriptor(caller: &Caller, call: Call) -> Option<i32> {
    match call {
        Call::Transfer(transfer) => Some(transfer.fd as i32),
        Call::Socket(SocketCall::Create) => None,
        Call::Socket(_) | Call::SyncFile | Call::Wait(WaitKind::Epoll, _) => Some(caller.args[0] as i32),
        _ => None,
    }
}
