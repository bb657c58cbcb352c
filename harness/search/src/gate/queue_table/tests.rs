mod baseline;

use ferret_engine::{RunOptions, blank_record};
use ferret_record::{DownSpan, FaultRecord, Figures, Outage, QueueFigures};
use ferret_scenario::failures::{Answers, ClusterLayout, Inquiry, QueueAnswer, Request};

use ferret_scenario::failures::{Change, Correction};

use super::{advice::AdviceSearch, *};

const DEFINITIONS: &str = r#"{"queues": [{"name": "mail"}, {"name": "orders", "type": "quorum"}]}"#;

fn plan() -> FailurePlan {
    plan_of(DEFINITIONS)
}

fn plan_of(definitions: &str) -> FailurePlan {
    plan_with(definitions, &ClusterLayout::default())
}

/// The node answers with the `type` of each queue.
fn plan_with(definitions: &str, layout: &ClusterLayout) -> FailurePlan {
    let mut answers = Answers { version: "4.2.5".to_owned(), default_replicas: 3, ..Answers::default() };
    let file: serde_json::Value = serde_json::from_str(definitions).unwrap();
    for queue in file["queues"].as_array().unwrap() {
        let kind = queue["type"].as_str().unwrap_or("classic");
        let replicas = if kind == "classic" { 1 } else { 3 };
        let answer = QueueAnswer { module: format!("rabbit_{kind}_queue"), replicas, ..QueueAnswer::default() };
        answers.hosts.entry("/".into()).or_default().queues.insert(queue["name"].as_str().unwrap().into(), answer);
    }

    let request = Request { definitions, ..Request::new(layout) };
    Inquiry::new(request).unwrap().plan(request, answers).unwrap()
}

/// A run in which n1 is killed from 5 s to 20 s. `mail` stops until 22 s, and `orders` for `seed` seconds.
fn killed(seed: u64) -> RunResult {
    let scenario = Scenario::parse("kill.toml", &plan().scenarios[0].text).unwrap();
    let mut record = blank_record(&scenario, seed, &RunOptions::default());
    let nodes = vec!["n1".to_owned(); 2];
    record.faults =
        vec![FaultRecord { nodes, began_ns: Some(5 * SECOND), ended_ns: Some(20 * SECOND), ..Default::default() }];

    let mut figures = Figures::default();
    for (queue, seconds) in [("mail", 17), ("orders", seed)] {
        let publish_outage = Some(LongestOutage { length_ns: seconds * SECOND, unended_ns: None });
        figures.queues.push(QueueFigures { queue: queue.into(), publish_outage, ..QueueFigures::default() });
        let to_ns = (5 + seconds) * SECOND;
        figures.outages.push(Outage { queue: queue.into(), service: Service::Confirms, from_ns: 5 * SECOND, to_ns });
    }
    record.figures = Some(figures);
    record
}

fn violate(record: &mut RunResult, invariant: Invariant, change: impl FnOnce(&mut InvariantResult)) {
    let mut result = InvariantResult::holding(invariant.name(), "", 1, "messages").violated(None, String::new());
    change(&mut result);
    record.invariants.push(result);
}

fn ten_seconds() -> Threshold {
    let (comparison, limit) = ferret_scenario::limit(Metric::UnavailableMax, "< 10s").ok().unwrap();
    Threshold { metric: Metric::UnavailableMax, comparison, limit, text: "< 10s".into() }
}

/// Returns the first cell of `mail` and of `orders`, each as its word and its figures.
fn cells(records: &[RunResult], thresholds: &[Threshold]) -> [String; 2] {
    let table = queue_table(&plan(), records, thresholds);
    ["mail", "orders"].map(|queue| {
        let cell = &table.rows.iter().find(|row| row.queues == [queue]).unwrap().cells[0];
        format!("{}: {}", cell.word(), cell.figures().join(", "))
    })
}

/// Checks only the first column, because the others have no runs.
fn verdict_of_kills(table: &QueueTable) -> Verdict {
    let mut table = table.clone();
    table.rows.iter_mut().for_each(|row| row.cells.truncate(1));
    check_queue_table(&table, 1).verdict
}

#[test]
fn a_cell_has_the_worst_of_its_own_queue() {
    let mut lossy = killed(1);
    violate(&mut lossy, Invariant::NoConfirmedLoss, |it| it.finding.cases_by_queue = [("mail".into(), 4)].into());
    let records = [killed(3), lossy, killed(2)];
    assert_eq!(cells(&records, &[]), ["loses: 4, 0, 0, 0, 17.0 s+, ?", "ok: 0, 0, 0, 0, 3.0 s, ?"]);

    let table = queue_table(&plan(), &records, &[]);
    let [mail, orders] = &table.rows[..] else { panic!("{table:?}") };
    assert_eq!((mail.cells[0].seeds, mail.cells[0].worst_run.as_ref().unwrap().seed), (3, 1));
    assert!(mail.advice.is_none() && orders.advice.is_none(), "no run has tested a change");
    assert_eq!(orders.cells[1].verdict, Verdict::Incomplete);
    let damage = table.worst_damage(Verdict::Violated);
    assert_eq!(damage, ["queue mail loses 4 confirmed messages when its node is killed"]);
}

#[test]
fn a_cell_counts_the_lost_messages_that_were_unacked() {
    let mut lossy = killed(1);
    violate(&mut lossy, Invariant::SettleApplied, |it| it.finding.cases_by_queue = [("mail".into(), 2)].into());
    assert_eq!(cells(&[lossy], &[]), ["loses: 2, 0, 0, 0, 17.0 s+, ?", "ok: 0, 0, 0, 0, 1.0 s, ?"]);
}

#[test]
fn a_violation_without_a_queue_counts_for_all() {
    let words = |queues: &[&str]| {
        let mut record = killed(1);
        let queues = queues.iter().map(ToString::to_string).collect();
        violate(&mut record, Invariant::PublisherOrder, |result| result.finding.subjects.queues = queues);
        cells(&[record], &[]).map(|cell| cell.split(':').next().unwrap().to_owned())
    };
    assert_eq!(words(&["orders"]), ["stops", "violated"]);
    assert_eq!(words(&[]), ["violated", "violated"]);
}

#[test]
fn a_time_fails_only_against_a_limit() {
    assert_eq!(cells(&[killed(1)], &[ten_seconds()]), ["too slow: 0, 0, 0, 0, 17.0 s+, ?", "ok: 0, 0, 0, 0, 1.0 s, ?"]);
}

#[test]
fn the_headline_of_a_loss_also_counts_the_slow_cells() {
    let mut lossy = killed(12);
    violate(&mut lossy, Invariant::NoConfirmedLoss, |it| it.finding.cases_by_queue = [("mail".into(), 4)].into());

    let damage = queue_table(&plan(), &[lossy], &[ten_seconds()]).worst_damage(Verdict::Violated);
    assert_eq!(damage, ["queue mail loses 4 confirmed messages when its node is killed (and 1 more failed cell)"]);
}

#[test]
fn the_replay_of_a_cell_has_the_thresholds_that_it_crosses() {
    let mut record = killed(1);
    record.replay = "ferret run kill.toml".to_owned();

    let table = queue_table(&plan(), &[record], &[ten_seconds()]);
    let replay = |queue: &str| {
        let row = table.rows.iter().find(|row| row.queues == [queue]).unwrap();
        row.cells[0].worst_run.clone().unwrap().replay
    };
    assert_eq!(replay("mail"), "ferret run kill.toml --threshold 'unavailable.max < 10s'");
    assert_eq!(replay("orders"), "ferret run kill.toml");
}

#[test]
fn a_failure_that_hits_other_nodes_than_planned_proves_nothing() {
    let verdict = |record: RunResult| verdict_of_kills(&queue_table(&plan(), &[record], &[]));
    let mut spread = killed(1);
    spread.faults[0].nodes.push("n2".to_owned());
    assert_eq!([verdict(killed(1)), verdict(spread)], [Verdict::Pass, Verdict::Vacuous]);
}

#[test]
fn only_a_run_without_missing_messages_has_a_delivery_outage() {
    let with_outage = |seed, length_ns| {
        let mut record = killed(seed);
        let mail = &mut record.figures.as_mut().unwrap().queues[0];
        mail.delivery_outage = Some(LongestOutage { length_ns, unended_ns: None });
        record
    };
    let complete = with_outage(1, 17 * SECOND);
    let mut lossy = with_outage(2, SECOND / 100);
    violate(&mut lossy, Invariant::NoConfirmedLoss, |it| it.finding.cases_by_queue = [("mail".into(), 4)].into());
    let mut expired = with_outage(3, SECOND / 100);
    expired.figures.as_mut().unwrap().queues[0].undelivered = 4;

    let records = [complete, lossy, expired];
    let cells = cells_by_seed(&plan(), 0, "kill", &records);
    let outages: Vec<_> = cells.iter().map(|cell| cell.delivery_outage.map(|outage| outage.length_ns)).collect();
    assert_eq!(outages, [Some(17 * SECOND), None, None]);
}

/// Returns a run in which each named queue has lost and dropped these numbers of messages.
fn with_counts(counts: &[(&str, u64, u64)]) -> RunResult {
    let mut record = killed(1);
    let figures = record.figures.as_mut().unwrap();
    figures.account = Some(Default::default());
    for &(queue, lost, dropped) in counts {
        figures.queues.retain(|figures| figures.queue != queue);
        figures.queues.push(QueueFigures { queue: queue.into(), lost, dropped, ..QueueFigures::default() });
    }
    record
}

#[test]
fn a_failed_drain_leaves_the_loss_unknown_beside_another_violation() {
    let with_unchecked = |unchecked| {
        let mut record = with_counts(&[("mail", 0, 0)]);
        let mail = record.figures.as_mut().unwrap().queues.last_mut().unwrap();
        mail.unchecked = unchecked;
        violate(&mut record, Invariant::Liveness, |_| {});
        record
    };

    assert_eq!(cells(&[with_unchecked(0)], &[])[0], "violated: 0, 0, 0, 0, ?, ?");
    assert_eq!(cells(&[with_unchecked(0), with_unchecked(155)], &[])[0], "violated: ?, ?, 0, 0, ?, ?");
    assert_eq!(cells(&[with_unchecked(155)], &[])[1], "violated: 0, 0, 0, 0, 1.0 s, ?");
}

#[test]
fn a_ttl_does_not_hide_a_loss_that_its_copy_has() {
    let plan = plan_of(r#"{"queues": [{"name": "mail", "arguments": {"x-message-ttl": 15000}}]}"#);
    let word_and_counts = |lost_by_copy| {
        let table = queue_table(&plan, &[with_counts(&[("mail", 0, 10), ("mail.copy", lost_by_copy, 0)])], &[]);
        let cell = table.rows[0].cells[0].clone();
        (cell.word(), cell.lost, cell.dropped)
    };
    assert_eq!(word_and_counts(7), ("loses", 7, 10));
    assert_eq!(word_and_counts(0), ("drops", 0, 10));
}

/// Returns the table after a search in which `mail` loses 4 messages, and the number of rounds. `after` gives the run
/// of each round.
fn advised(plan_of: impl Fn() -> FailurePlan, after: impl Fn(&Correction) -> RunResult) -> (QueueTable, usize) {
    let plan = plan_of();
    let table = queue_table(&plan, &[with_counts(&[("mail", 4, 0)])], &[]);

    let mut rounds = 0;
    let result = AdviceSearch::new(&plan, &table).run(|round| {
        rounds += 1;
        assert_eq!(Vec::from_iter(&round.failures), ["kill"]);
        Ok::<_, ()>((plan_of(), queue_table(&plan, &[after(&round.correction)], &[])))
    });
    (result.unwrap().0, rounds)
}

#[test]
fn advice_is_offered_only_if_it_has_helped_and_the_verdict_stays() {
    let (helped, rounds) = advised(plan, |_| with_counts(&[("mail", 0, 0)]));
    assert_eq!(rounds, 1);
    assert!(helped.rows[0].advice_lines()[0].ends_with("That needs a new queue."));
    assert!(helped.rows[0].advice_lines()[1].starts_with("kill: loses (lost 4) becomes ok"));
    assert_eq!(helped.worst_damage(Verdict::Violated)[1], r#"Tested change: `"x-queue-type": "quorum"`"#);
    assert_eq!(verdict_of_kills(&helped), Verdict::Violated);

    let (unhelped, _) = advised(plan, |_| with_counts(&[("mail", 2, 0)]));
    assert_eq!(unhelped.rows[0].advice, None);
    assert_eq!(unhelped.advice_summary(), ["No change that Ferret has tried helps mail."]);
}

#[test]
fn advice_is_withheld_if_the_queue_then_refuses_publishes() {
    let (table, _) = advised(plan, |_| {
        let mut run = with_counts(&[("mail", 0, 0)]);
        let account = run.figures.as_mut().unwrap().account.as_mut().unwrap();
        account.queues.insert("mail".to_owned(), [(Fate::Nacked, 7)].into());
        run
    });
    assert_eq!(table.rows[0].advice, None);
    assert!(table.advice_summary()[0].ends_with("mail refuses 7 publishes in kill."), "{:?}", table.advice_summary());
}

#[test]
fn advice_has_only_the_changes_that_the_cells_need() {
    let plan = || {
        plan_of(
            r#"{"queues": [{"name": "orders", "type": "quorum"},
                {"name": "mail", "arguments": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders"}}]}"#,
        )
    };
    let change = |needs_strategy: bool| {
        let (table, _) = advised(plan, |correction| {
            let has_strategy = correction.definitions.as_ref().unwrap().contains("at-least-once");
            with_counts(&[("mail", u64::from(needs_strategy && !has_strategy), 0)])
        });
        table.rows[0].proof.clone().unwrap().change
    };
    assert_eq!(change(false), Change::QuorumType.line());
    assert_eq!(change(true), [Change::QuorumType, Change::AtLeastOnce].map(Change::line).join(" and "));
}

#[test]
fn a_pass_names_its_drops_its_longest_outage_and_the_untested_queues() {
    let plan = plan_of(
        r#"{"queues": [{"name": "mail"}, {"name": "orders", "type": "quorum"}, {"name": "a", "auto_delete": true},
                       {"name": "b", "durable": false}]}"#,
    );
    let table = queue_table(&plan, &[with_counts(&[("orders", 0, 3)])], &[]);
    assert_eq!(
        table.summary_of_pass(),
        [
            "2 queues tested, and no confirmed message lost",
            "Dropped: up to 3 of orders in kill",
            "Longest outage: 17.0 s+, of mail in kill"
        ]
    );
    assert_eq!(table.untested_summary().unwrap(), "1 durable queue was not tested");
}

#[test]
fn a_cell_has_the_counts_of_the_account() {
    let counts = |lost, dropped| {
        let mut record = killed(1);
        let figures = record.figures.as_mut().unwrap();
        figures.account = Some(Default::default());
        figures.queues[0] = QueueFigures { lost, dropped, undelivered: 99, ..figures.queues[0].clone() };

        let table = queue_table(&plan(), &[record], &[]);
        let cell = &table.rows.iter().find(|row| row.tested == "mail").unwrap().cells[0];
        (cell.lost, cell.dropped, verdict_of_kills(&table))
    };
    assert_eq!(counts(3, 4), (3, 4, Verdict::Violated));
    assert_eq!(counts(0, 4), (0, 4, Verdict::Pass));
}

#[test]
fn a_table_with_missing_runs_does_not_pass() {
    let table = queue_table(&plan(), &[killed(1)], &[]);
    assert_eq!(check_queue_table(&table, 1).verdict, Verdict::Incomplete);
    assert_eq!(verdict_of_kills(&table), Verdict::Pass);
}

#[test]
fn a_queue_stops_in_an_upgrade_if_it_waits_for_one_node() {
    let plan = plan_with(DEFINITIONS, &ClusterLayout { from: Some("rabbitmq:4.2.5".into()), ..Default::default() });
    let word_after = |outage_seconds| {
        let mut record = killed(outage_seconds);
        record.scenario.name = "upgrade".to_owned();
        record.faults[0].nodes = ["n1", "n2", "n3"].map(String::from).into();
        record.faults[0].ended_ns = Some(35 * SECOND);
        let down = DownSpan { node: "n1".into(), from_ns: 6 * SECOND, to_ns: Some(9 * SECOND), how: "stopped".into() };
        record.timeline.down.push(down);

        let table = queue_table(&plan, &[crate::results::slim(record)], &[]);
        let orders = table.rows.iter().find(|row| row.tested == "orders").unwrap();
        orders.cells.last().unwrap().word().to_owned()
    };

    assert_eq!(word_after(4), "stops");
    assert_eq!(word_after(2), "ok");
}

/// Returns the table of a gate that has selected the first `count` scenarios, and has run only `kill`.
fn filtered_table(count: usize) -> QueueTable {
    let plan = plan();
    let selected: Vec<_> =
        plan.scenarios[..count].iter().map(|it| Scenario::parse("s.toml", &it.text).unwrap()).collect();
    let mut table = queue_table(&plan, &[killed(1)], &[]);
    remove_unselected_failures(&mut table, &plan, &selected);
    table
}

#[test]
fn failures_outside_the_filter_are_listed_as_not_tested() {
    let table = filtered_table(1);
    assert_eq!(check_queue_table(&table, 1).verdict, Verdict::Pass);
    assert_eq!(table.failures.iter().map(|it| &it.name).collect::<Vec<_>>(), ["kill"]);
    assert!(table.omissions()[0].starts_with("power-loss, cut-off, "), "{table:?}");
}

#[test]
fn a_filter_excuses_neither_a_missing_run_nor_an_empty_table() {
    assert_eq!(check_queue_table(&filtered_table(2), 1).verdict, Verdict::Incomplete);
    assert_eq!(check_queue_table(&filtered_table(0), 1).verdict, Verdict::Incomplete);
}
