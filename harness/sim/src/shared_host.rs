//! The main task of a simulation, which starts the machines' kernels and delivers their packets.

use std::{
    cell::RefCell,
    future::poll_fn,
    mem,
    rc::{Rc, Weak},
    task::{Context, Poll, Waker},
};

use super::{
    machine::{KernelTimer, Machine},
    world::Shared,
};

/// The machines that run on the host.
#[derive(Default)]
pub(super) struct SharedHost {
    /// Machines whose kernels do not run yet.
    new: RefCell<Vec<Rc<Machine>>>,
    waker: RefCell<Option<Waker>>,
}

impl SharedHost {
    /// Adds a machine, which starts running at the next step.
    pub(super) fn add(&self, machine: Rc<Machine>) {
        self.new.borrow_mut().push(machine);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// The host's main task. It starts kernels and delivers packets until the simulation ends.
    pub(super) async fn run(self: Rc<Self>, world: Weak<Shared>) {
        let mut timer = world.upgrade().map(|world| KernelTimer::new(&world));
        poll_fn(|context| {
            self.spawn_new_kernels(context);
            if let Some(world) = world.upgrade()
                && let Some(timer) = &mut timer
            {
                deliver_packets(context, &world, timer);
            }
            Poll::Pending
        })
        .await
    }

    /// Spawns the kernel tasks of newly added machines.
    fn spawn_new_kernels(&self, context: &Context<'_>) {
        for machine in mem::take(&mut *self.new.borrow_mut()) {
            #[expect(clippy::disallowed_methods, reason = "these are kernels, below the platform")]
            tokio::task::spawn_local(machine.run());
        }
        *self.waker.borrow_mut() = Some(context.waker().clone());
    }
}

/// Delivers all packets that are due, and sets the timer for the next arrival.
fn deliver_packets(context: &mut Context<'_>, world: &Shared, timer: &mut KernelTimer) {
    world.transit.borrow_mut().set_delivery_waker(context.waker());
    loop {
        let now = world.now();
        while let Some((token, to)) = { world.transit.borrow_mut().arrive(now) } {
            world.machine(to).arrive(token);
        }
        let next = world.transit.borrow().next_arrival();
        if !timer.poll_deadline(world, next, context) {
            return;
        }
    }
}
