//! A simulated process and its tasks, from start to exit.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    future::Future,
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use tokio::{sync::Notify, task::AbortHandle};

use super::{
    super::{LocalBoxFuture, SimError, isolate::panic_message, log, processor::TaskSlot, watchdog::TaskLabel},
    Machine,
};

/// One incarnation of a machine's process. A restart creates a new `Process`.
pub(crate) struct Process {
    pub(crate) machine: Rc<Machine>,
    alive: Cell<bool>,
    tasks: RefCell<BTreeMap<u64, Rc<Task>>>,
    tasks_spawned: Cell<u64>,
    /// Notified when a graceful shutdown is requested.
    stop: Notify,
    /// The bytes of messages held in memory, as reported by the process.
    pub(crate) held_bytes: Cell<u64>,
}

/// The future of a task, owned here and not by the runtime, so that a kill drops it at once.
struct Task {
    future: RefCell<Option<LocalBoxFuture<'static, ()>>>,
    abort: OnceCell<AbortHandle>,
    /// The waker from the latest poll of this task's [`TaskWrapper`].
    waker: RefCell<Option<Waker>>,
    turn: Rc<TaskSlot>,
}

impl Process {
    pub(super) fn new(machine: Rc<Machine>) -> Self {
        Self {
            machine,
            alive: Cell::new(true),
            tasks: RefCell::default(),
            tasks_spawned: Cell::new(0),
            stop: Notify::new(),
            held_bytes: Cell::new(0),
        }
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.alive.get()
    }

    pub(crate) fn request_stop(&self) {
        self.stop.notify_one();
    }

    pub(crate) async fn stop_requested(&self) {
        self.stop.notified().await;
    }

    pub(crate) fn spawn(self: &Rc<Self>, name: &'static str, future: LocalBoxFuture<'static, ()>) -> AbortHandle {
        if !self.alive.get() {
            return self.machine.noop_abort_handle.get().expect("the kernel runs before the process").clone();
        }
        let number = self.tasks_spawned.get();
        self.tasks_spawned.set(number + 1);
        let task = Rc::new(Task {
            future: RefCell::new(Some(future)),
            abort: OnceCell::new(),
            waker: RefCell::default(),
            turn: Rc::default(),
        });
        self.tasks.borrow_mut().insert(number, Rc::clone(&task));
        let label = TaskLabel::new(self.machine.id, &self.machine.name, name);
        let wrapper = TaskWrapper { process: Rc::clone(self), number, name, label, task: Rc::clone(&task) };
        #[expect(clippy::disallowed_methods, reason = "this is the platform's spawn")]
        let handle = tokio::task::spawn_local(wrapper).abort_handle();
        task.abort.get_or_init(|| handle).clone()
    }

    pub(super) fn wake_all(&self) {
        for task in self.tasks.borrow().values() {
            if let Some(waker) = &*task.waker.borrow() {
                waker.wake_by_ref();
            }
        }
    }

    /// Drops all tasks. A task that is currently being polled is dropped when its poll returns.
    pub(super) fn end(&self) {
        self.alive.set(false);
        let tasks = mem::take(&mut *self.tasks.borrow_mut());
        for task in tasks.into_values() {
            let future = task.future.try_borrow_mut().ok().and_then(|mut slot| slot.take());
            drop(future);
            if let Some(abort) = task.abort.get() {
                abort.abort();
            }
        }
    }
}

/// The future that the runtime polls for a task. It does not poll the task while the process is paused or after it has
/// ended.
struct TaskWrapper {
    process: Rc<Process>,
    number: u64,
    name: &'static str,
    label: TaskLabel,
    task: Rc<Task>,
}

impl Future for TaskWrapper {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.process.machine.world.catch_panic(self.name, || self.poll_task(context)).unwrap_or(Poll::Ready(()))
    }
}

impl TaskWrapper {
    fn poll_task(&self, context: &mut Context<'_>) -> Poll<()> {
        let machine = &self.process.machine;
        if !self.process.alive.get() {
            return Poll::Ready(());
        }
        if crate::watchdog::must_skip_tasks() {
            return Poll::Pending;
        }
        if let Some(wakers) = &mut *machine.held.borrow_mut() {
            wakers.push(context.waker().clone());
            return Poll::Pending;
        }
        let mut counters = machine.counters.get();
        if machine.paused.get() {
            counters.polls_held += 1;
            machine.counters.set(counters);
            machine.paused_wakers.borrow_mut().push(context.waker().clone());
            return Poll::Pending;
        }
        if machine.processor.is_slow() && !machine.processor.admit(machine.now(), &self.task.turn, context.waker()) {
            machine.kernel.with(|stack| stack.wake_kernel());
            return Poll::Pending;
        }
        let mut known = self.task.waker.borrow_mut();
        if !known.as_ref().is_some_and(|waker| waker.will_wake(context.waker())) {
            *known = Some(context.waker().clone());
        }
        drop(known);
        counters.polls += 1;
        machine.counters.set(counters);
        let mut slot = self.task.future.borrow_mut();
        let Some(future) = slot.as_mut() else { return Poll::Ready(()) };
        self.label.mark_running();
        machine.running_task.set(self.name);
        log::set_current_machine(machine.id, machine.now());
        let polled = catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(context)));
        match polled {
            Ok(Poll::Pending) if self.process.alive.get() => Poll::Pending,
            Ok(_) => Poll::Ready(()),
            Err(panic) => {
                machine.world.fail(SimError::Panic {
                    machine: Some(machine.name.clone()),
                    task: self.name,
                    message: panic_message(&*panic),
                });
                Poll::Ready(())
            }
        }
    }
}

impl Drop for TaskWrapper {
    fn drop(&mut self) {
        let entry = self.process.tasks.borrow_mut().remove(&self.number);
        let future = self.task.future.take();
        self.process.machine.world.catch_panic(self.name, || drop(future));
        drop(entry);
    }
}
