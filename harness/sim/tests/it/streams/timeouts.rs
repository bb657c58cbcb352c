//! Tests the timeouts of an application's socket, which has only the options that its program has set.

use ferret_sim::{KeepAlive, SocketTimeouts};

use super::*;

const KEEP_ALIVE: KeepAlive = KeepAlive { idle: Duration::from_secs(30), interval: Duration::from_secs(5), probes: 3 };

/// Partitions the client from its server at `cut_at`. The client connects after 1 s, writes at `writes_at`, and reads.
/// Returns its error and the whole seconds until then.
fn failure(timeouts: SocketTimeouts, cut_at: u64, writes_at: Option<u64>) -> Option<(ErrorKind, u64)> {
    // The server sends no probes of its own.
    let streams = StreamConfig { user_timeout: seconds(9999), keep_alive_idle: seconds(9999), ..Default::default() };
    let world = world(WorldConfig { streams, tick: millis(50), ..WorldConfig::default() });
    let server = machine(&world, "server", |platform| {
        accept_all(platform, |_, mut stream| async move { _ = stream.read_u64().await })
    });
    let failed = Recorded::new();
    let recorded = failed.clone();
    let client = machine(&world, "client", move |platform| {
        let failed = recorded.clone();
        async move {
            platform.sleep(seconds(1)).await;
            let converse = async {
                let mut stream = platform.dial("server:5000")?;
                stream.socket().set_timeouts(timeouts);
                stream.connected().await?;
                if let Some(time) = writes_at {
                    platform.sleep(seconds(time - 1)).await;
                    stream.write_u8(1).await?;
                }
                stream.read_u8().await
            };
            failed.push((converse.await.unwrap_err().kind(), platform.now().as_secs()));
            std::future::pending().await
        }
    });
    run(&world, seconds(cut_at));
    partition(&world, client, server);
    run(&world, seconds(if writes_at.is_some() && timeouts.user_timeout.is_none() { 950 } else { 150 }));
    failed.last()
}

#[test]
fn without_options_only_unanswered_segments_time_out() {
    assert_eq!(failure(SocketTimeouts::default(), 2, None), None);
    assert_eq!(failure(SocketTimeouts::default(), 0, None), Some((ErrorKind::TimedOut, 1 + 127)));
    assert_eq!(failure(SocketTimeouts::default(), 2, Some(10)), Some((ErrorKind::TimedOut, 10 + 924)));
}

#[test]
fn keep_alive_ends_an_idle_connection_after_its_unanswered_probes() {
    let timeouts = SocketTimeouts { keep_alive: Some(KEEP_ALIVE), user_timeout: None };
    // The probe at 31 s is answered.
    assert_eq!(failure(timeouts, 40, None), Some((ErrorKind::TimedOut, 31 + 30 + 3 * 5)));
}

#[test]
fn the_user_timeout_limits_data_and_probes_but_not_idleness() {
    let timeouts = SocketTimeouts { keep_alive: None, user_timeout: Some(seconds(7)) };
    assert_eq!(failure(timeouts, 2, None), None);
    assert_eq!(failure(timeouts, 2, Some(10)), Some((ErrorKind::TimedOut, 10 + 7)));
    let timeouts = SocketTimeouts { keep_alive: Some(KEEP_ALIVE), ..timeouts };
    assert_eq!(failure(timeouts, 2, None), Some((ErrorKind::TimedOut, 1 + 30 + 5)));
}
