//! Reads the cluster's policies during a run, so that the ledger sees a policy that is set and removed within it.

use std::{mem, time::Duration};

use ferret_app::PolicyWatch;

use crate::{
    management::Management,
    real::{now, sleep},
};

/// The pause between two readings on a cluster that has other clients.
const SHARED_INTERVAL: Duration = Duration::from_millis(50);
/// The pause on a cluster that Ferret has started. Many such clusters can run at once, and the application is not given
/// the address of their API.
const OWN_INTERVAL: Duration = Duration::from_millis(250);
/// How soon a reading follows the first publish after a pause.
const REACTION_TIME: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until its task is dropped. A failed reading only makes the time of the next change less exact.
pub(super) async fn watch(management: Management, is_shared: bool, mut watch: PolicyWatch) {
    let interval = if is_shared { SHARED_INTERVAL } else { OWN_INTERVAL };
    let mut publishes = 0;
    loop {
        let asked = watch.now();
        let lists = tokio::join!(management.list("policies", TIMEOUT), management.list("operator-policies", TIMEOUT));
        if let (Some(policies), Some(operator_policies)) = lists {
            watch.record(asked, &policies, &operator_policies);
        }
        // A client can set a policy, publish a batch and remove the policy, all within one interval.
        let was_idle = mem::replace(&mut publishes, watch.publishes()) == publishes;
        let began = now();
        let has_resumed = || was_idle && watch.publishes() > publishes;
        while began.elapsed() < interval && !has_resumed() {
            sleep(if was_idle { REACTION_TIME } else { interval }).await;
        }
    }
}
