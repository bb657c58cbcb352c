//! Makes the port of a dead node refuse connections.
//!
//! An application dials a port of the proxy, not the node's own. That [`Port`] listens only while the node does, so a
//! TCP health check or a client's failover sees what it would see without Ferret.

#![expect(clippy::disallowed_types, reason = "a live run is not deterministic")]

use std::{
    io,
    net::{Shutdown, SocketAddr},
    os::fd::OwnedFd,
};

use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::watch,
    task::AbortHandle,
};

use crate::{
    backend::POLL_INTERVAL,
    real::{sleep, spawn},
};

const BACKLOG: u32 = 1_024;

/// Whether a node listens for clients.
pub struct Listening {
    /// The node's own AMQP address.
    address: String,
    state: watch::Sender<bool>,
    /// The task that waits for a restarted node's port.
    probe: Option<AbortHandle>,
}

impl Listening {
    pub fn new(address: String) -> Self {
        Self { address, state: watch::Sender::new(true), probe: None }
    }

    pub fn open(&self) {
        self.state.send_replace(true);
    }

    pub fn close(&self) {
        self.probe.iter().for_each(AbortHandle::abort);
        self.state.send_replace(false);
    }

    /// Counts a node that was started again as listening once its own port accepts a connection.
    pub fn await_restart(&mut self) {
        if *self.state.borrow() {
            return;
        }
        self.close();
        let address = self.address.clone();
        let state = self.state.clone();
        self.probe = Some(spawn(async move {
            while TcpStream::connect(&address).await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
            state.send_replace(true);
        }));
    }

    /// Opens a port that follows this node.
    pub fn open_port(&self) -> io::Result<Port> {
        let reservation = bound_to(SocketAddr::from(([127, 0, 0, 1], 0)))?;
        let mut port = Port {
            address: reservation.local_addr()?,
            _reservation: reservation,
            listener: None,
            node: self.state.subscribe(),
        };
        port.follow_node()?;
        Ok(port)
    }
}

pub struct Port {
    address: SocketAddr,
    /// Never listens. It keeps the kernel from giving the port to another socket while there is no listener.
    _reservation: TcpSocket,
    listener: Option<TcpListener>,
    node: watch::Receiver<bool>,
}

impl Port {
    pub fn number(&self) -> u16 {
        self.address.port()
    }

    /// Waits for a client. Calls `refusing` periodically while the port is closed.
    ///
    /// # Errors
    /// If the cluster has been dropped, or a connection cannot be accepted.
    pub async fn accept(&mut self, refusing: impl Fn()) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            // If no socket is available now, the next pass tries again.
            let _ = self.follow_node();
            let accept = async {
                match &self.listener {
                    Some(listener) => Some(listener.accept().await),
                    None => {
                        refusing();
                        sleep(POLL_INTERVAL).await;
                        None
                    }
                }
            };
            tokio::select! {
                biased;
                changed = self.node.changed() => changed.map_err(io::Error::other)?,
                accepted = accept => if let Some(accepted) = accepted { return accepted },
            }
        }
    }

    /// Closes the port until `is_refusing` no longer holds. The next [`Self::accept`] opens it again.
    pub async fn refuse_while(&mut self, is_refusing: impl Fn() -> bool) {
        self.stop_listening();
        while is_refusing() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// A child process has a copy of the listener between its fork and its exec, so closing it is not enough.
    fn stop_listening(&mut self) {
        if let Some(Ok(listener)) = self.listener.take().map(TcpListener::into_std) {
            // Other systems than Linux refuse this call for a listener.
            let _ = std::net::TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both);
        }
    }

    fn follow_node(&mut self) -> io::Result<()> {
        let is_listening = *self.node.borrow_and_update();
        if !is_listening {
            self.stop_listening();
        } else if self.listener.is_none() {
            self.listener = Some(bound_to(self.address)?.listen(BACKLOG)?);
        }
        Ok(())
    }
}

/// With `SO_REUSEADDR`, Linux lets several sockets bind one port, if at most one of them listens.
fn bound_to(address: SocketAddr) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::{os::fd::AsFd, rc::Rc};

    use tokio::{sync::Notify, task::LocalSet};

    use super::*;

    #[tokio::test]
    async fn a_port_refuses_connections_until_its_node_listens_again() {
        let test = async {
            let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let mut listening = Listening::new(node.local_addr().unwrap().to_string());
            let mut port = listening.open_port().unwrap();
            let address = port.address;
            let listener = port.listener.as_ref().unwrap();
            let _copy_in_child = cfg!(target_os = "linux").then(|| listener.as_fd().try_clone_to_owned().unwrap());
            let closed = Rc::new(Notify::new());
            let notify = Rc::clone(&closed);
            spawn(async move { while port.accept(|| notify.notify_one()).await.is_ok() {} });
            TcpStream::connect(address).await.unwrap();

            listening.close();
            closed.notified().await;
            assert_eq!(TcpStream::connect(address).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);

            listening.await_restart();
            node.accept().await.unwrap();
            while TcpStream::connect(address).await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        LocalSet::new().run_until(test).await;
    }
}
