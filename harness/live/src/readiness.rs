//! Detects when a started node serves clients.
//!
//! A process runs long before its node has rejoined the cluster. An open port is not enough either: a container
//! runtime accepts connections for a node that is down, and RabbitMQ opens its AMQP port before its API works.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::Path,
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::{
    http_api::{ApiError, HttpApi},
    mask_urls_in,
    real::sleep,
};

pub(super) const OVERVIEW: &str = "/api/overview?columns=rabbitmq_version";
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
const TAIL_LINES: usize = 15;
const TAIL_BYTES: u64 = 64 << 10;
const LINE_CHARS_MAX: usize = 300;

/// The addresses of a node. Network faults do not affect them.
pub(super) struct Probe {
    pub(super) amqp: String,
    /// Set for RabbitMQ nodes that Ferret has started.
    pub(super) api: Option<HttpApi>,
}

impl Probe {
    pub(super) async fn is_serving(&self) -> bool {
        let handshake = async {
            let mut stream = TcpStream::connect(&self.amqp).await?;
            stream.write_all(b"AMQP\0\0\x09\x01").await?;
            stream.read_u8().await
        };
        let answers = tokio::select! {
            first_byte = handshake => first_byte.is_ok(),
            () = sleep(PROBE_TIMEOUT) => false,
        };
        match &self.api {
            Some(api) if answers => {
                matches!(api.get(OVERVIEW, PROBE_TIMEOUT).await, Ok(_) | Err(ApiError::Status { status: ..500, .. }))
            }
            _ => answers,
        }
    }
}

/// The last lines of a node's log, under a heading, to append to a message. Empty if there are none.
pub(super) fn log_tail(log: &Path) -> String {
    let read = || -> io::Result<Vec<u8>> {
        let mut file = File::open(log)?;
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_BYTES)))?;
        file.read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let text = mask_urls_in(&String::from_utf8_lossy(&read().unwrap_or_default()));
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    if lines.is_empty() {
        return String::new();
    }
    let mut tail = format!("\nThe last lines of {}:", log.display());
    for line in &lines[lines.len().saturating_sub(TAIL_LINES)..] {
        tail.push_str("\n  ");
        tail.extend(line.chars().filter(|character| !character.is_control()).take(LINE_CHARS_MAX));
    }
    tail
}
