//! Tests of assertions inside the application. The lines are written as by a program without an SDK.

use super::{BOTH, Shop};

const LOST_ACK: &str = "{ before = { acked = 2 }, lose-ack = { process = 'billing' } }";

/// Declares two assertions, and evaluates the first for each order. As in several SDKs, each start truncates the file.
const ASSERTIONS: &str = r#"
import json
LINES = open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "w", buffering=1)
def emit(kind, message, condition, **fields):
    fields |= {"assert_type": kind, "message": message, "condition": condition}
    fields["location"] = {"file": os.path.abspath(__file__), "begin_line": 7}
    LINES.write(json.dumps({"antithesis_assert": fields}) + "\n")
emit("always", "refunds are positive", False, hit=False)
emit("sometimes", "an order is refunded", False, hit=False)
def observe(order):
    is_new = order not in read("seen")
    append("seen", order)
    emit("sometimes", "an order arrives again", not is_new)
    emit("always", "each order arrives once", is_new or "STRICT" not in os.environ, details={"order": order})
"#;

fn with_assertions(shop: Shop) -> Shop {
    let shop = shop.replace("shop.toml", "cluster =", "application.ignore-data = ['files:seen']\ncluster =");
    let shop = shop.replace("shop.py", "\ndef main(", &format!("{ASSERTIONS}\ndef main("));
    shop.replace("shop.py", "channel.receive()", "channel.receive(); observe(order)")
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failed_assertion_fails_the_run_although_its_process_is_killed_afterwards() {
    let kill = "{ after = { acked = 4 }, kill = { process = 'billing' } }";
    let shop = with_assertions(Shop::with_steps(&format!("{LOST_ACK}, {kill}")));
    for verb in BOTH {
        let output = shop.run(&format!("ferret {verb} shop.toml"), 0);
        for text in [
            "reached: \"an order arrives again\" in 1 of 1 run",
            "no run reached the situation \"an order is refunded\"",
            "no run reached the assertion \"refunds are positive\" at shop.py:7",
        ] {
            assert!(output.contains(text), "{verb} lacks {text}: {output}");
        }
        shop.expect(&format!("STRICT=1 ferret {verb} shop.toml"), 100, "Details: {\"order\":\"order-2\"}");
        for file in ["junit.xml", "summary.md", "report.html"] {
            assert!(shop.result(file).contains("shop.py:7 was false"), "{verb}: {file}");
        }
    }
}

#[test]
#[ignore = "second tier: many runs"]
fn an_assertion_is_explored_and_shrunk_like_a_check() {
    let shop =
        with_assertions(Shop::with_steps(&format!("{{ before = {{ published = 1 }}, nack = {{}} }}, {LOST_ACK}")));
    shop.expect("STRICT=1 ferret shrink shop.toml --invariant assert:each-order-arrives-once", 100, "2 faults → 1");
    let output = shop.run("STRICT=1 ferret explore shop.toml --max-fail 1 -v", 100);
    assert!(output.contains("at shop.py:7 was false (assert:each-order-arrives-once)"), "{output}");
    assert!(output.contains("not tested: no run reached the assertion \"refunds are positive\""), "{output}");
}

#[test]
#[ignore = "second tier: real processes"]
fn in_virtual_time_a_second_program_cannot_erase_a_failure() {
    let failure = r#"{"antithesis_assert": {"assert_type": "reachability", "must_hit": false, "message": "m"}}"#;
    let shop = Shop::with("[[processes]]\nname = 'script'\ncommand = ['sh', 'script.sh']");
    shop.0.write("script.sh", &format!("f=$ANTITHESIS_OUTPUT_DIR/sdk.jsonl; echo '{failure}' > $f; : > $f"));
    shop.expect("ferret run shop.toml --seeds 1..3", 100, "3 runs: 3 violated");
    shop.0.write("script.sh", "echo 'balance < 0' >> $ANTITHESIS_OUTPUT_DIR/sdk.jsonl");
    for verb in BOTH {
        shop.expect(&format!("ferret {verb} shop.toml"), 102, "script wrote `balance < 0`");
    }
}
