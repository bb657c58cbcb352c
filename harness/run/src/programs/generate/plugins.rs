//! Draws shovels and federation links. Both ends are in the program's virtual host.

use serde_json::{Value as Json, json};

use super::{OWNER, Writer, merge};
use crate::programs::Verb;

const DIRECT: &str = "amqp:///{vhost}";
const OVER_NETWORK: &str = "amqp://localhost/{vhost}";
/// A link needs several round trips and fsyncs to start.
const START_MS: u64 = 400;

impl Writer<'_> {
    fn has_step(&self, request: &str) -> bool {
        self.steps.iter().any(|step| step.request() == request)
    }

    pub(super) fn change_shovel(&mut self) {
        let draws = self.draws;
        match draws.below(10) {
            _ if !self.has_step("set_parameter") && draws.one_in(3) => {
                self.raise_alarm();
                self.set_shovel();
                self.add(2, Verb::DeclareQueue, &["q2"], json!({ "passive": true }));
                self.clear_alarm();
            }
            _ if !self.has_step("set_parameter") => self.set_shovel(),
            0 | 1 => self.set_shovel(),
            2 | 3 => self.ctl(&["clear_parameter", "shovel", "s"], Json::Null),
            4 => self.ctl(&[draws.pick(&["restart_shovel", "delete_shovel"]), "s"], Json::Null),
            5 => self.ctl(&["shovel_status"], json!({ "without-output": true })),
            6 => self.ctl(&["list_parameters"], json!({ "without-output": true })),
            _ => self.add(2, Verb::DeclareQueue, &[draws.pick(&["q1", "q2"])], json!({ "passive": true })),
        }
    }

    fn set_shovel(&mut self) {
        let draws = self.draws;
        let uri = || draws.pick(&[DIRECT, DIRECT, OVER_NETWORK]);
        let mut keys = json!({ "src-uri": uri(), "src-queue": "q1", "dest-uri": uri() });
        let destination = match draws.below(6) {
            0 => json!({ "dest-exchange": "amq.direct", "dest-exchange-key": "q2" }),
            1 => json!({ "dest-queue": "q9" }),
            _ => json!({ "dest-queue": "q2" }),
        };
        merge(&mut keys, destination);

        let choices = json!({
            "ack-mode": ["on-publish", "no-ack"], "src-delete-after": ["queue-length", 2], "src-prefetch-count": [1],
            "dest-add-forward-headers": [true], "dest-add-timestamp-header": [true],
            "dest-publish-properties": [{ "delivery_mode": 1 }],
        });
        merge(&mut keys, draws.some_of(6, &choices));
        self.ctl(&["set_parameter", "shovel", "s"], keys);
        self.wait(START_MS);
    }

    pub(super) fn change_federation(&mut self) {
        let draws = self.draws;
        match draws.below(10) {
            _ if !self.has_step("set_parameter") => self.federate(),
            0 => self.federate(),
            1 | 2 => self.ctl(&["clear_parameter", "federation-upstream", "up"], Json::Null),
            3 => self.ctl(&["clear_policy", "federate"], Json::Null),
            4 => self.ctl(&["federation_status"], json!({ "without-output": true })),
            5 => self.consume_from(3, "q2"),
            _ => {
                let mut options = self.message();
                options["exchange"] = draws.pick(&["up", "q2"]).into();
                self.add(OWNER, Verb::Publish, &["a"], options);
            }
        }
    }

    /// The queue `q2` is downstream of `q1`. The exchange of the same name is downstream of the exchange `up`.
    fn federate(&mut self) {
        let draws = self.draws;
        for exchange in ["up", "q2"] {
            self.add(OWNER, Verb::DeclareExchange, &[exchange], Json::Null);
        }
        self.add(OWNER, Verb::Bind, &["q2", "q2"], json!({ "key": "a" }));

        let mut upstream = json!({ "uri": draws.pick(&[DIRECT, OVER_NETWORK]), "queue": "q1", "exchange": "up" });
        let choices = json!({ "ack-mode": ["on-publish", "no-ack"], "prefetch-count": [1], "max-hops": [2] });
        merge(&mut upstream, draws.some_of(6, &choices));
        self.ctl(&["set_parameter", "federation-upstream", "up"], upstream);

        let mut policy =
            draws.pick(&[json!({ "federation-upstream": "up" }), json!({ "federation-upstream-set": "all" })]);
        policy["--apply-to"] = draws.pick(&["queues", "exchanges"]).into();
        self.ctl(&["set_policy", "federate", "^q2$"], policy);
        self.wait(START_MS);
    }
}
