//! Wraps futures that may queue work for lapin, so that polling them notifies the pump.

use std::{
    pin::pin,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
};

use super::pipe::Pipe;

/// Runs `future`, and notifies the pump after each poll that follows a wake-up.
///
/// Spurious polls are skipped. The main future of a tokio runtime or local set is polled whenever any of its tasks is
/// woken, so each notification would otherwise cause another.
pub(super) async fn watched<F: Future>(link: Arc<Pipe>, future: F) -> F::Output {
    let flag = Arc::new(WakeFlag { woken: AtomicBool::new(true), outer: Mutex::new(Waker::noop().clone()) });
    let inner = Waker::from(flag.clone());
    let mut future = pin!(future);
    std::future::poll_fn(|cx| {
        flag.outer.lock().unwrap_or_else(PoisonError::into_inner).clone_from(cx.waker());
        if !flag.woken.swap(false, SeqCst) {
            return Poll::Pending;
        }
        let polled = future.as_mut().poll(&mut Context::from_waker(&inner));
        link.notify();
        polled
    })
    .await
}

/// A waker that records that it was woken, and forwards the wake-up to the polling task.
struct WakeFlag {
    woken: AtomicBool,
    outer: Mutex<Waker>,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, SeqCst);
        let outer = self.outer.lock().unwrap_or_else(PoisonError::into_inner).clone();
        outer.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_polls_after_a_wake_up_notify_the_pump() {
        let link = Arc::new(Pipe::default());
        let steps = Cell::new(0);
        let stepping = std::future::poll_fn(|cx| {
            steps.set(steps.get() + 1);
            if steps.get() == 1 {
                cx.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        });
        let mut watched = pin!(watched(link.clone(), stepping));
        let mut cx = Context::from_waker(Waker::noop());
        let mut notifications = Vec::new();
        for _ in 0..4 {
            assert!(watched.as_mut().poll(&mut cx).is_pending());
            notifications.push(link.take_notified(&cx));
        }
        assert_eq!(notifications, [true, true, false, false]);
        assert_eq!(steps.get(), 2);
    }
}
