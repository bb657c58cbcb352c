//! Tests that the same seed gives the same clocks, randomness and trace.

use std::{
    collections::hash_map::RandomState,
    hash::BuildHasher,
    time::{Instant, SystemTime},
};

use ferret_sim::{
    Bandwidth, ClockRate, Reorder, SimError, SimPlatform, TraceEvent, TraceMode, World, WorldConfig, entropy,
    first_difference, run_isolated,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use warren_platform::{Disk, File, Listener, OpenMode, Platform};

use crate::{machine, millis, seconds, world};

/// Reads randomness, the wall clock and the monotonic clock through the C library.
#[expect(clippy::disallowed_methods, reason = "the test checks that the simulation intercepts these calls")]
fn read_entropy_and_clocks() -> (u64, SystemTime, Instant) {
    (RandomState::new().hash_one(1), SystemTime::now(), Instant::now())
}

#[test]
fn isolated_runs_get_deterministic_randomness_and_clocks() {
    let first = run_isolated(7, read_entropy_and_clocks).unwrap();
    let second = run_isolated(7, read_entropy_and_clocks).unwrap();
    assert_eq!(first, second);
    assert_eq!(first.1, SystemTime::UNIX_EPOCH + entropy::EPOCH);
    assert_ne!(run_isolated(8, read_entropy_and_clocks).unwrap().0, first.0, "another seed gives other random numbers");
    let real = read_entropy_and_clocks();
    assert_ne!((real.0, real.1), (first.0, first.1));
    assert!(read_entropy_and_clocks().2 >= real.2, "real time advances outside the simulation");
}

#[test]
fn the_clocks_of_the_c_library_follow_virtual_time() {
    let elapsed = run_isolated(1, || {
        let world = world(WorldConfig::default());
        let (_, wall, instant) = read_entropy_and_clocks();
        world.run_for(seconds(3)).unwrap();
        let (_, wall_after, instant_after) = read_entropy_and_clocks();
        (wall_after.duration_since(wall).unwrap(), instant_after - instant)
    });
    assert_eq!(elapsed.unwrap(), (seconds(3), seconds(3)));
}

#[test]
fn a_thread_with_a_ticket_shares_the_clock_of_its_simulation() {
    let shared = run_isolated(1, || {
        let ticket = entropy::ticket().expect("inside a simulation");
        let world = world(WorldConfig::default());
        world.run_for(seconds(2)).unwrap();
        let (_, wall, instant) = read_entropy_and_clocks();
        std::thread::scope(|scope| {
            let other = scope.spawn(move || {
                let _entered = ticket.enter();
                read_entropy_and_clocks()
            });
            let other = other.join().unwrap();
            (other.1, other.2) == (wall, instant)
        })
    });
    assert_eq!(shared, Ok(true));
    assert!(entropy::ticket().is_none());
}

#[test]
fn a_panic_in_an_isolated_run_is_an_error_with_its_message() {
    let result: Result<(), SimError> = run_isolated(1, || panic!("no such {}", "luck"));
    assert_eq!(result.unwrap_err().to_string(), "the simulation panicked in task `simulation`: no such luck");
}

/// Runs an echo server that also writes the data to disk and fsyncs it.
async fn echo(platform: SimPlatform) {
    let mut listener = platform.listen("server:1").await.unwrap();
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        let node = platform.clone();
        platform.spawn("echo", async move {
            let file = node.disk().open("echo", OpenMode::CreateIfMissing).await.unwrap();
            let mut buffer = vec![0; 3_000];
            while let Ok(count @ 1..) = stream.read(&mut buffer).await {
                file.write_at(node.random() % 10_000, &buffer[..count]).await.unwrap();
                if file.sync().await.is_err() || stream.write_all(&buffer[..count]).await.is_err() {
                    return;
                }
            }
        });
    }
}

/// Runs an echo client forever, reconnecting after each failure. `RandomState` adds randomness that does not come
/// from the platform API.
async fn echo_client(platform: SimPlatform) {
    loop {
        platform.sleep(millis(20)).await;
        let Ok(mut stream) = platform.connect("server:1").await else { continue };
        let mut buffer = vec![0; 3_000];
        loop {
            let count = (RandomState::new().hash_one(platform.random()) % 2_900 + 1) as usize;
            let both = async {
                stream.write_all(&buffer[..count]).await?;
                stream.read(&mut buffer).await
            };
            let answered = tokio::select! {
                biased;
                result = both => result.is_ok_and(|count| count > 0),
                () = platform.sleep(millis(500)) => false,
            };
            platform.trace(count as u64, answered.into());
            if !answered {
                break;
            }
        }
    }
}

/// Runs the echo workload under many kinds of fault. Returns `((trace hash, event count), events)`.
fn run_with_faults(seed: u64, trace: TraceMode) -> ((u64, u64), Vec<TraceEvent>) {
    let run = move || {
        let latency = millis(1)..millis(12);
        let config = WorldConfig { seed, loss: 0.03, duplicate: 0.03, latency, trace, ..WorldConfig::default() };
        let world = world(config);
        let server = machine(&world, "server", echo);
        let clients: Vec<_> = ["c1", "c2", "c3"].into_iter().map(|name| machine(&world, name, echo_client)).collect();
        world.run_for(seconds(3)).unwrap();
        world.set_extra_latency(server, clients[0], millis(5)..millis(80));
        world.set_reorder(clients[1], server, Some(Reorder { share: 0.2, delay: millis(10)..millis(50) }));
        let bandwidth = Bandwidth { bytes_per_second: 100_000, queue_bytes: 20_000 };
        world.set_bandwidth(server, clients[2], Some(bandwidth));
        world.set_poll_cost(server, std::time::Duration::from_micros(700));
        world.set_clock_rate(clients[2], ClockRate::Drift(-200_000));
        world.disk(server).set_misdirections(3);
        world.disk(server).rot(2);
        world.run_for(seconds(2)).unwrap();
        world.set_poll_cost(server, std::time::Duration::ZERO);
        world.set_clock_rate(clients[2], ClockRate::Frozen);
        world.jump_wall_clock(clients[0], 1_000_000_000);
        world.cut(server, clients[0]);
        world.pause(clients[1]);
        world.run_for(seconds(2)).unwrap();
        world.uncut(server, clients[0]);
        world.resume(clients[1]);
        world.power_off(server);
        world.run_for(seconds(1)).unwrap();
        world.disk(server).wipe();
        world.set_clock_rate(clients[2], ClockRate::Drift(0));
        world.start(server);
        world.kill(clients[2]);
        world.run_for(seconds(1)).unwrap();
        world.start(clients[2]);
        world.reset_streams(server, clients[2]);
        world.run_for(seconds(3)).unwrap();
        (world.trace_hash(), world.take_trace())
    };
    run_isolated(seed, run).unwrap()
}

#[test]
fn the_same_seed_gives_the_same_trace_hash_and_another_seed_another() {
    let (first, _) = run_with_faults(1, TraceMode::HashOnly);
    assert!(first.1 > 3_000, "{} events", first.1);
    for _ in 0..3 {
        assert_eq!(run_with_faults(1, TraceMode::HashOnly).0, first);
    }
    assert_ne!(run_with_faults(2, TraceMode::HashOnly).0.0, first.0);
}

#[test]
#[ignore = "second tier: slow"]
fn recording_changes_nothing_and_shows_the_first_event_that_differs() {
    let (hash, first) = run_with_faults(1, TraceMode::Record);
    assert_eq!(hash, run_with_faults(1, TraceMode::HashOnly).0);
    assert_eq!(hash.1, first.len() as u64);
    let (_, second) = run_with_faults(1, TraceMode::Record);
    assert_eq!(first_difference(&first, &second), None);
    let mut changed = second.clone();
    changed[100].b ^= 1;
    let divergence = first_difference(&first, &changed).unwrap();
    assert_eq!((divergence.position, divergence.first), (100, Some(first[100])));
    assert!(divergence.to_string().starts_with("event 100: first run 0.0"), "{divergence}");
    let divergence = first_difference(&first, &first[..50]).unwrap();
    assert_eq!((divergence.position, divergence.second), (50, None));
}

#[test]
fn dropping_a_world_leaks_nothing() {
    let seen = std::rc::Rc::new(());
    let by_sink = seen.clone();
    let by_process = seen.clone();
    let world = World::new(WorldConfig::default(), std::rc::Rc::new(move |_, _, _| drop(by_sink.clone())));
    let server = machine(&world, "server", echo);
    machine(&world, "c1", move |platform| {
        let held = by_process.clone();
        async move {
            echo_client(platform).await;
            drop(held);
        }
    });
    world.run_for(seconds(1)).unwrap();
    world.disk(server).set_fault(ferret_sim::DiskFault::StallSync);
    world.run_for(seconds(1)).unwrap();
    drop(world);
    assert_eq!(std::rc::Rc::strong_count(&seen), 1, "a sweep of many seeds must not leak memory");
}
