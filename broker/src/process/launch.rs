//! Starts a node on the real platform, and runs it until it fails or is asked to stop.

use std::{
    future::Future,
    io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    pin::Pin,
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::sync::oneshot;

use super::stop_signal;
use crate::{
    node::{self, Config, NodeError},
    platform::real::{Identity, RealPlatform, Secret},
};

/// Everything that a node needs to start on a real machine.
pub struct Launch {
    pub config: Config,
    pub data_folder: PathBuf,
    pub tls_listeners: Vec<TlsListener>,
    /// The secret that authenticates and encrypts connections between nodes. Without one, anyone who reaches the
    /// cluster port controls the node.
    pub secret: Option<Secret>,
}

/// A listen address that requires TLS, and its certificate.
pub struct TlsListener {
    pub address: String,
    pub identity: Identity,
}

/// The reason why a node could not start or continue.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    #[error("cannot start: {0}")]
    Runtime(io::Error),
    #[error("cannot use the data folder {}: {error}", folder.display())]
    DataFolder { folder: PathBuf, error: io::Error },
    #[error(transparent)]
    Node(NodeError),
}

impl Launch {
    /// A node without TLS for its clients.
    pub fn new(config: Config, data_folder: &Path, secret: Option<Secret>) -> Self {
        Self { config, data_folder: data_folder.to_owned(), tls_listeners: Vec::new(), secret }
    }

    /// Runs the node until it fails or `stop` yields a shutdown reason. The node then shuts down gracefully. A second
    /// signal aborts the shutdown, which is safe because all acknowledged data is on disk.
    ///
    /// If the node has to start again with a higher
    /// session number, the program is executed again with the same arguments and process id.
    ///
    /// # Errors
    /// Fails if the node cannot start or continue.
    pub fn run(self, stop: impl Future<Output = &'static str>) -> Result<(), LaunchError> {
        run_boxed(self, Box::pin(stop))
    }
}

/// Runs the node. This function is not generic, so the real platform is compiled once, in this crate.
fn run_boxed(launch: Launch, stop: Pin<Box<dyn Future<Output = &'static str> + '_>>) -> Result<(), LaunchError> {
    let Launch { config, data_folder, tls_listeners, secret } = launch;
    raise_file_limit();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(LaunchError::Runtime)?;
    let tasks = tokio::task::LocalSet::new();
    let end = tasks.block_on(&runtime, async {
        let platform = RealPlatform::new(config.node, &data_folder)
            .map_err(|error| LaunchError::DataFolder { folder: data_folder.clone(), error })?;
        let platform = match secret {
            Some(secret) => platform.with_secret(config.cluster_address.clone(), secret),
            None => platform,
        };
        tracing::info!("{} starts, with its data in {}", config.node, data_folder.display());
        let platform =
            tls_listeners.into_iter().fold(platform, |platform, tls| platform.with_tls(tls.address, tls.identity));
        let (stopping_tx, stopping_rx) = oneshot::channel();
        let stop = async {
            let reason = stop.await;
            tracing::info!("stopping on {reason}");
            stopping_tx.send(()).ok();
        };
        let second_signal = async {
            match stopping_rx.await {
                Ok(()) => stop_signal().await,
                Err(_) => std::future::pending().await,
            }
        };
        tokio::select! {
            end = node::run_until(platform, config, stop) => {
                if let Err(error) = &end
                    && error.needs_restart()
                {
                    tracing::warn!("{error}");
                    tracing::error!("cannot execute the program again: {}", execute_again());
                }
                end.map(|()| tracing::info!("stopped")).map_err(LaunchError::Node)
            }
            reason = second_signal => {
                tracing::warn!("received {reason} during the shutdown: stopping immediately");
                Ok(())
            }
        }
    });
    // Do not wait for blocking tasks: a hung fsync must not prevent the process from exiting.
    runtime.shutdown_background();
    end
}

/// Replaces this process with a new one of the same program. Returns only if that fails.
fn execute_again() -> io::Error {
    match std::env::current_exe() {
        Ok(program) => std::process::Command::new(program).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    }
}

/// Raises the soft limit on file descriptors to the hard limit. Most systems default to about 1,000.
fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
}
