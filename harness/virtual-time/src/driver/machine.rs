//! A machine of the simulated network that runs the tasks which it is given.

use std::{cell::OnceCell, io, rc::Rc, time::Duration};

use ferret_app::{Network, Stream};
use ferret_run::{SimBackend, client_address};
use ferret_sim::{LocalBoxFuture, SimPlatform};
use tokio::sync::mpsc;
use warren_platform::{NodeId, Platform};

pub struct Machine {
    /// Set before the first task runs.
    platform: Rc<OnceCell<SimPlatform>>,
    /// A task can be spawned only during a tick, so the machine's main task does it.
    tasks: mpsc::UnboundedSender<LocalBoxFuture<'static, ()>>,
}

impl Machine {
    /// The faults of the network reach the machine, but no fault stops it.
    pub fn add(backend: &mut SimBackend<'_>, name: &str) -> Rc<Self> {
        let platform = Rc::new(OnceCell::new());
        let (tasks, queued) = mpsc::unbounded_channel();
        let once = std::cell::Cell::new(Some((Rc::clone(&platform), queued)));
        backend.add_client(name, move |platform| {
            let (shared, mut queued) = once.take().expect("the machine starts once");
            shared.get_or_init(|| platform.clone());
            Box::pin(async move {
                while let Some(task) = queued.recv().await {
                    platform.spawn("bridge", task);
                }
            })
        });
        Rc::new(Self { platform, tasks })
    }

    /// Only a task of this machine may call this.
    pub fn platform(&self) -> SimPlatform {
        self.platform.get().expect("the machine has started").clone()
    }
}

impl Network for Machine {
    fn connect(&self, node: NodeId) -> LocalBoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let platform = self.platform();
        Box::pin(async move { Ok(Box::new(platform.connect(&client_address(node)).await?) as _) })
    }

    fn spawn(&self, task: LocalBoxFuture<'static, ()>) {
        // This fails only after the end of the simulation.
        let _ = self.tasks.send(task);
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        Box::pin(self.platform().sleep(duration))
    }
}
