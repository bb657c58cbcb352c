//! Tests that use `ferret-upgrades` to upgrade a cluster from the older Warren to the current one.

use std::{fmt::Debug, process::Command};

use warren::platform as today;
use warren_4a93df2::platform as older;

/// Runs the upgrade scenarios with seed 1 and returns the exit code and stdout.
fn run_upgrades(options: &[&str]) -> (Option<i32>, String) {
    let scenarios = concat!(env!("CARGO_MANIFEST_DIR"), "/../../scenarios/upgrades");
    let program = Command::new(env!("CARGO_BIN_EXE_ferret-upgrades"))
        .args(["run", scenarios, "--seed", "1"])
        .args(options)
        .output()
        .expect("it was built");
    (program.status.code(), String::from_utf8_lossy(&program.stdout).into_owned())
}

#[test]
#[ignore = "second tier: the older broker"]
fn a_mixed_version_cluster_works_unless_new_features_start_early() {
    let (code, stdout) = run_upgrades(&[]);
    assert_eq!(code, Some(0), "{stdout}");
    let (code, stdout) = run_upgrades(&["--sabotage", "matching"]);
    assert_eq!((code, stdout.contains("replica-agreement")), (Some(100), true), "{stdout}");
}

/// Observations of older nodes are converted through their encoding, so both versions must encode them identically.
#[test]
#[ignore = "second tier: the older broker"]
fn observations_encode_identically_in_both_versions() {
    fn encoded(observation: impl serde::Serialize + Debug) -> Vec<u8> {
        postcard::to_stdvec(&observation).expect("it has no map of unknown length")
    }
    let now = today::Chaos::ALL.map(today::Chaos::name);
    let then = older::Chaos::ALL.map(older::Chaos::name);
    assert_eq!(now[..then.len()], then);
    assert_eq!(
        encoded(older::Observation::GivenUp {
            group: older::GroupId(3),
            message: 7,
            reason: warren_4a93df2::queue::Reason::Expired,
        }),
        encoded(today::Observation::GivenUp {
            group: today::GroupId(3),
            message: 7,
            reason: warren::queue::Reason::Expired
        })
    );
    // `Fatal` is the older enum's last variant, so this detects a variant inserted before it.
    let reason = || "no room".to_owned();
    assert_eq!(
        encoded(older::Observation::Fatal { reason: reason() }),
        encoded(today::Observation::Fatal { reason: reason() })
    );
}
