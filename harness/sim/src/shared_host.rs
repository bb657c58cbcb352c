//! The one host of turmoil's, on which all machines run, and the network between them.
//!
//! Turmoil wakes each host at every tick and looks at every pair of them, which would be most of the work where little
//! happens. So there is one host, whose runtime goes from event to event. Each machine has its own kernel, process,
//! disk and clocks, and its own links on our wire.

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
    /// Lets a machine run here from the next step on.
    pub(super) fn add(&self, machine: Rc<Machine>) {
        self.new.borrow_mut().push(machine);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// The host's software, for as long as the world lasts.
    pub(super) async fn run(self: Rc<Self>, world: Weak<Shared>) -> turmoil::Result {
        let mut timer = world.upgrade().map(|world| KernelTimer::new(&world));
        poll_fn(|context| {
            self.begin(context);
            if let (Some(world), Some(timer)) = (world.upgrade(), &mut timer) {
                carry(context, &world, timer);
            }
            Poll::Pending
        })
        .await
    }

    /// Lets the kernels of new machines run.
    fn begin(&self, context: &Context<'_>) {
        for machine in mem::take(&mut *self.new.borrow_mut()) {
            #[expect(clippy::disallowed_methods, reason = "these are kernels, below the platform")]
            tokio::task::spawn_local(machine.run());
        }
        *self.waker.borrow_mut() = Some(context.waker().clone());
    }
}

/// Lets everything arrive that is there by now, and sets the timer for the next.
fn carry(context: &mut Context<'_>, world: &Shared, timer: &mut KernelTimer) {
    world.flight.borrow_mut().set_carrier(context.waker());
    loop {
        world.read_clock();
        let now = world.now();
        while let Some((token, to)) = { world.flight.borrow_mut().arrive(now) } {
            world.machine(to).arrive(token);
        }
        let next = world.flight.borrow().next();
        if !timer.fires(now, next, context) {
            return;
        }
    }
}
