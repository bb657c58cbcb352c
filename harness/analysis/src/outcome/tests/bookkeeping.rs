//! Each guess of the list has a case of real damage that fits it.

use super::constant;

/// The data without faults, and that of the run.
const GUESSED: [(&str, &str); 12] = [
    ("students !id attempts_left = a 2", "students !id attempts_left = a 1"),
    ("shifts !id worker = a ann", "shifts !id worker = a bob"),
    ("wallet_log wallet balance = a 500", "wallet_log wallet balance = a 500, a 1000"),
    ("exam_attempts student = a", "exam_attempts student = a, a"),
    ("celery_taskmeta !id result = a 5", "celery_taskmeta !id result = a 10"),
    ("files path line = seats.lock 1", "files path line = seats.lock 1, seats.lock 1"),
    ("files path line = app/var/log/bills x", ""),
    ("", "files path line = refunds-20260304.csv x"),
    ("", "files path line = new/refund x"),
    (r#"files path line = a {"severity":"critical","message":"warm"}"#, ""),
    ("cache !key value ttl = cart 1 2026-01-08~00:00:00", ""),
    ("stock #id name = 1 a", "stock #id name = 2 a"),
];

#[test]
fn a_guess_is_a_warning_and_counts_with_exact() {
    for (usual, run) in GUESSED {
        let mut shop = constant(usual);
        let differences = shop.judge(run).differences;
        assert!(
            differences.first().is_some_and(crate::outcome::Difference::is_bookkeeping),
            "{usual}: {differences:?}"
        );

        shop.rules.is_exact = false;
        assert_eq!(shop.accepts(run).bookkeeping.len(), 1, "{usual}");
    }
}

#[test]
fn damage_beside_bookkeeping_counts_without_exact() {
    let cases = [
        ("jobs !id attempts state = a 1 done", "jobs !id attempts state = a 2 new"),
        ("bills ref attempts = a 1", "bills ref attempts = a 1, a 2"),
        ("audit_log event = a", "audit_log event = a, a"),
        ("audit_log event = a", ""),
        ("", "files path line = out/a-copy.txt x"),
        ("", "files path line = out/.done x"),
        ("files path line = a 17,ERROR,3", ""),
        ("cache !key value ttl = k 2 2026-01-02~00:00:00", "cache !key value ttl = k 1 2026-01-02~00:00:00"),
        ("cache !key value ttl = k 2 2026-01-02~00:00:00", "cache !key value = k 2"),
        ("cache !key value ttl = k 2 2026-02-01~00:00:00", ""),
    ];
    for (usual, run) in cases {
        let mut shop = constant(usual);
        shop.rules.is_exact = false;
        assert!(!shop.judge(run).differences.is_empty(), "{usual}");
    }
}

#[test]
fn the_lines_of_logging_libraries_are_guessed() {
    for line in [
        "INFO:root:paid",
        "[00:00:00,123:~WARNING/MainProcess]~retry",
        "time=1~level=info~msg=paid",
        r#"{"level":30,"pid":7,"msg":"paid"}"#,
        r#"::1~-~-~[01/Jan/2026~00:00:00]~"POST~/orders~HTTP/1.1"~200~-"#,
    ] {
        assert!(constant("").judge(&format!("files path line = a {line}")).differences[0].is_bookkeeping(), "{line}");
    }
}

#[test]
fn the_offered_pattern_accepts_only_its_column() {
    let mut shop = constant("jobs !id version state = a 1 done");
    shop.rules.ignored = shop.judge("jobs !id version state = a 2 done").differences[0].patterns();
    assert_eq!(shop.rules.ignored, ["db:jobs.version"]);
    shop.accepts("jobs !id version state = a 2 done");
    shop.rejects("jobs !id version state = a 2 new", "jobs.state");
}
