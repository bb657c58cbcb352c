//! The stacks of a failed run.

use super::{CRASH_AFTER_ACK, Shop};

const ACK_EARLY: &str = "MISTAKE=ack-early ferret";

/// Returns the place of the early ack, as a report names it.
fn early_ack(shop: &Shop) -> String {
    let line = shop.0.read("shop.py").lines().position(|line| line.contains("channel.ack(tag)")).unwrap() + 1;
    format!("shop.py:{line} in billing")
}

#[test]
#[ignore = "second tier: real processes"]
fn a_failed_run_names_the_line_at_its_failure_point_and_a_passing_run_has_no_stacks() {
    let shop = Shop::with_steps(CRASH_AFTER_ACK);
    for prefix in ["", "FERRET_NO_SNAPSHOTS=1 "] {
        let output = shop.run(&format!("{prefix}{ACK_EARLY} run shop.toml"), 100);
        let (at_fault, at_end) = output.split_once("billing at the end").unwrap();
        assert!(at_fault.contains("billing at the failure point") && at_fault.contains(&early_ack(&shop)), "{output}");
        assert!(at_end.contains(" in Channel."), "{output}");
        assert!(shop.result("report.html").contains(&early_ack(&shop)));
        assert_eq!(shop.record()["application"]["stacks"][0]["stacks"][0]["is_writing"], true);
    }
    shop.run("ferret run shop.toml", 0);
    assert_eq!(shop.record()["application"].get("stacks"), None);
}

#[test]
#[ignore = "second tier: real processes"]
fn a_cause_of_an_exploration_names_the_line_of_its_first_point() {
    let shop = Shop::with("");
    shop.expect(&format!("ORDERS=2 {ACK_EARLY} explore shop.toml"), 100, &early_ack(&shop));
    assert!(shop.result("report.html").contains(&early_ack(&shop)));
}

#[test]
#[ignore = "second tier: real processes"]
fn the_name_of_a_thread_shows_no_password_and_stays_text() {
    let rename =
        "import threading\nthreading.current_thread().name = '<img src=x> ' + os.environ['DB_PASSWORD']\nORDERS =";
    let shop = Shop::with_steps(CRASH_AFTER_ACK).replace("shop.py", "ORDERS =", rename);
    let output = shop.run(&format!("DB_PASSWORD=s3cr3t-w0rd {ACK_EARLY} run shop.toml"), 100);
    assert!(output.contains("thread <img src=x>") && !shop.result("report.html").contains("<img src=x>"), "{output}");
    for text in [output, shop.result("report.html"), shop.result("shop/seed-1/run.json")] {
        assert!(!text.contains("s3cr3t-w0rd"));
    }
}
