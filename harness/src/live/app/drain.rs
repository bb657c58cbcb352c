//! Empties the application's queues at the end, so that what never arrived is known to be lost, and not just late.

use std::{path::Path, time::Duration};

use amq_protocol::types::FieldTable;
use warren::platform::{NodeId, Platform, real::RealPlatform};

use crate::{
    history::Settle,
    scenario::QueueKind,
    workload::{
        link::{LinkEvent, LinkSetup},
        native::NativeLink,
    },
};

/// A node that has just started takes clients in a moment.
const PATIENCE: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// How the broker answers for a queue that is not there, or is exclusive to somebody.
const GONE: [&str; 2] = ["channel closed: 404", "channel closed: 405"];

/// Takes all messages out of `queues`, through the node at `address`, which may be a URL. `folder` is for the client,
/// which writes nothing.
///
/// # Errors
/// In words: why not.
pub async fn drain(address: &str, queues: &[String], folder: &Path) -> Result<(), String> {
    let platform = RealPlatform::new(NodeId(0), folder).map_err(|error| error.to_string())?;
    'queues: for queue in queues {
        let setup = LinkSetup {
            queue: queue.clone(),
            declare: false,
            kind: QueueKind::Quorum,
            group_size: None,
            arguments: FieldTable::default(),
            tells_attached: false,
            confirms: false,
            prefetch: 0,
            shares_prefetch: false,
            transactions: false,
        };
        let patience = platform.now() + PATIENCE;
        let mut link = loop {
            match NativeLink::open(&platform, address, &setup).await {
                Ok(link) => break link,
                Err(why) if platform.now() >= patience => return Err(why),
                Err(_) => platform.sleep(PAUSE).await,
            }
        };
        link.get(queue, false);
        loop {
            match link.next().await {
                LinkEvent::Got(Some(incoming)) => {
                    link.settle(incoming.tag, Settle::Ack { multiple: false });
                    link.get(queue, false);
                }
                LinkEvent::Got(None) => break,
                // The link has ended with it: nobody would answer a goodbye.
                LinkEvent::Closed(reason) if GONE.iter().any(|gone| reason.starts_with(gone)) => continue 'queues,
                LinkEvent::Closed(reason) => return Err(reason),
                _ => {}
            }
        }
        link.close().await;
    }
    Ok(())
}
