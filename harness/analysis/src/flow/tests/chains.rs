//! Each chain from a damaged row to its deliveries has a run that gets a remedy, and a similar one that does not.

use std::collections::BTreeSet;

use ferret_record::Remedy;

use super::*;
use crate::flow::advice::{Damage, Effect, Place, Runs, Stores};

fn set(text: &str) -> BTreeSet<Word> {
    words(text).map(Word::of).collect()
}

/// The row has the words of `row`, and only the worker writes it.
fn damage(effect: Effect, row: &str) -> Damage {
    Damage {
        effect,
        place: Place::Store,
        words: set(row),
        wrong_value: BTreeSet::new(),
        usual_value: BTreeSet::new(),
        writers: ["worker".to_owned()].into(),
    }
}

/// The worker has another table with these words.
fn storing(text: &str) -> Stores {
    Stores { own_words: [("worker".to_owned(), set(text))].into(), ..Stores::default() }
}

fn usual() -> Script {
    script().done("m-1").done("m-2")
}

fn remedy(run: Script, damage: &Damage, stores: &Stores) -> Option<Remedy> {
    remedy_of_flows(&run.finish(), &usual().finish(), damage, stores)
}

fn remedy_of_flows(run: &Flow, usual: &Flow, damage: &Damage, stores: &Stores) -> Option<Remedy> {
    Some(Runs::new(run, usual).chain(damage, stores)?.advice?.remedy)
}

impl Script {
    fn done(self, body: &str) -> Self {
        self.deliver(body).settle(true)
    }

    fn message(mut self, change: impl FnOnce(&mut Message)) -> Self {
        change(self.flow.messages.last_mut().unwrap());
        self
    }

    fn crash(mut self, process: &str) -> Self {
        let now = self.now();
        for work in self.flow.works.iter_mut().filter(|work| work.ended.is_none()) {
            work.ended = Some(now);
        }
        for end in [Some("was killed".to_owned()), None] {
            self.flow.changes.push(ProcessChange {
                process: process.to_owned(),
                at_ns: now.at_ns,
                end,
                is_injected: true,
            });
        }
        self
    }
}

#[test]
fn a_repeat_is_blamed_only_on_a_consumer_that_writes_the_row() {
    let twice = || usual().done("m-2");
    let repeated = damage(Effect::Surplus, "m-2");
    assert_eq!(remedy(twice(), &repeated, &Stores::default()), Some(Remedy::SkipRepeats));

    let of_relay = Damage { writers: ["relay".to_owned()].into(), ..damage(Effect::Changed, "m-2") };
    assert_eq!(remedy(twice(), &of_relay, &Stores::default()), None);
    assert_eq!(remedy(twice(), &damage(Effect::Surplus, "m-1"), &Stores::default()), None);
}

#[test]
fn a_consumer_that_stores_the_id_is_told_to_guard_the_other_write() {
    let total = damage(Effect::Changed, "");
    assert_eq!(remedy(usual().done("m-2"), &total, &storing("m-1 m-2")), Some(Remedy::GuardEveryWrite));
    assert_eq!(remedy(usual().done("m-2"), &total, &storing("alice")), Some(Remedy::SkipRepeats));
}

#[test]
fn a_retry_is_blamed_only_if_it_has_a_new_id() {
    let retried = |id: &str| {
        let run =
            usual().message(|it| it.id = Some(Word::of("a"))).done("m-2").message(|it| it.id = Some(Word::of(id)));
        remedy(run, &damage(Effect::Surplus, "m-2"), &storing("m-2"))
    };
    assert_eq!(retried("b"), Some(Remedy::KeepMessageId));
    assert_eq!(retried("a"), Some(Remedy::GuardEveryWrite));

    let in_body = usual().done("m-2 event-9");
    assert_eq!(remedy(in_body, &damage(Effect::Surplus, "m-2"), &Stores::default()), Some(Remedy::KeepMessageId));
}

#[test]
fn a_further_id_among_equal_bodies_is_a_retry_with_a_new_id() {
    let with_ids = |ids: &[&str]| {
        let add = |script: Script, id: &&str| script.done("10 points").message(|it| it.id = Some(Word::of(id)));
        ids.iter().fold(script(), add).finish()
    };
    let total = damage(Effect::Changed, "");
    let remedy = |ids| remedy_of_flows(&with_ids(ids), &with_ids(&["a", "b"]), &total, &Stores::default());

    assert_eq!(remedy(&["a", "b", "c"]), Some(Remedy::KeepMessageId));
    assert_eq!(remedy(&["a", "b", "b"]), Some(Remedy::SkipRepeats));
    assert_eq!(remedy(&["c", "d"]), None);
}

#[test]
fn a_row_that_the_publisher_may_count_its_attempts_in_gets_no_remedy() {
    let run = || usual().message(|it| it.publisher = "relay".into()).done("m-2");
    let shared = Damage { writers: ["relay", "worker"].map(str::to_owned).into(), ..damage(Effect::Changed, "m-2") };
    assert_eq!(remedy(run(), &shared, &Stores::default()), None);
    assert_eq!(remedy(run(), &damage(Effect::Changed, "m-2"), &Stores::default()), Some(Remedy::SkipRepeats));
}

#[test]
fn an_ack_is_too_early_only_if_the_process_ended_after_it() {
    let missing = damage(Effect::Missing, "m-1");
    assert_eq!(remedy(usual().crash("worker"), &missing, &Stores::default()), Some(Remedy::AckAfterWork));
    assert_eq!(remedy(usual().crash("other"), &missing, &Stores::default()), None);

    let unsynced = Stores { has_lost_writes: true, ..Stores::default() };
    assert_eq!(remedy(usual().crash("worker"), &missing, &unsynced), Some(Remedy::SyncFirst));
}

#[test]
fn the_time_of_the_last_write_decides_whether_a_total_lacks_work_or_has_it_twice() {
    let after_write_at = |millis: u64| {
        let run = script().deliver("m-1").deliver("m-2").settle(true).wait(50).crash("worker").done("m-2");
        let stores =
            Stores { write_times: [("worker".to_owned(), vec![millis * 1_000_000])].into(), ..Stores::default() };
        remedy(run, &damage(Effect::Changed, ""), &stores)
    };
    assert_eq!(after_write_at(0), Some(Remedy::AckAfterWork));
    assert_eq!(after_write_at(20), Some(Remedy::SkipRepeats));
}

#[test]
fn a_skipped_redelivery_is_blamed_on_a_marker_only_if_the_id_is_stored() {
    let run = || script().done("m-1").deliver("m-2").crash("worker").done("m-2");
    let missing = damage(Effect::Missing, "m-2");
    assert_eq!(remedy(run(), &missing, &storing("m-1 m-2")), Some(Remedy::MarkWithWork));
    assert_eq!(remedy(run(), &missing, &storing("m-1")), Some(Remedy::SkipRepeats));
}

#[test]
fn a_message_that_was_never_published_needs_an_outbox_only_if_its_publisher_went_on() {
    let usual = usual().message(|it| it.publisher = "relay".into()).finish();
    let stores = Stores { write_times: [("relay".to_owned(), vec![0])].into(), ..Stores::default() };
    let remedy = |run: Script| remedy_of_flows(&run.finish(), &usual, &damage(Effect::Missing, "m-2"), &stores);

    assert_eq!(remedy(script().done("m-1").crash("relay")), Some(Remedy::Outbox));
    assert_eq!(remedy(script().done("m-1")), None);
}

#[test]
fn a_client_is_told_to_ask_again_only_if_the_server_has_replied() {
    // The reply does not have the words of the row.
    let with_reply = |mut flow: Flow| {
        flow.messages[1].has_reply_address = true;
        flow.messages.iter_mut().skip(2).for_each(|reply| reply.work = Some(1));
        flow
    };
    let mut reference = with_reply(usual().done("booked").finish());
    if let Origin::Delivery { queue, .. } = &mut reference.works[2].origin {
        *queue = "replies".to_owned();
    }
    let remedy = |run: Flow, row| remedy_of_flows(&run, &reference, &damage(Effect::Changed, row), &Stores::default());

    let mut unheard = usual();
    unheard.flow.messages.push(Message::default());
    assert_eq!(remedy(with_reply(unheard.finish()), "m-2"), Some(Remedy::RepeatRequests));
    assert_eq!(remedy(with_reply(usual().finish()), "m-2"), Some(Remedy::AckAfterConfirm));
    assert_eq!(remedy(with_reply(usual().finish()), "m-1"), None);
}

/// The worker sends a request for each id, and then gets the replies that are listed with it.
fn client(requests: &[(&str, &[(&str, &str)])]) -> Flow {
    let mut run = script();
    for (id, replies) in requests {
        let published = run.now();
        let correlation_id = Some(Word::of(id));
        let publisher = "worker".to_owned();
        run.flow.messages.push(Message {
            publisher,
            published,
            correlation_id,
            has_reply_address: true,
            ..Message::default()
        });

        for (id, body) in *replies {
            run = run.done(body).message(|reply| reply.correlation_id = Some(Word::of(id)));
        }
    }
    run.finish()
}

#[test]
fn a_client_is_told_to_match_its_replies_only_if_a_stale_one_explains_the_value() {
    let usual = client(&[("a", &[("a", "250")]), ("b", &[("b", "500")])]);
    let price = |wrong| Damage { wrong_value: set(wrong), usual_value: set("500"), ..damage(Effect::Changed, "") };
    let remedy = |run: &Flow, wrong| remedy_of_flows(run, &usual, &price(wrong), &Stores::default());

    let stale = client(&[("a", &[("a", "250")]), ("b", &[("a", "250"), ("b", "500")])]);
    assert_eq!(remedy(&stale, "250"), Some(Remedy::MatchReplies));

    // The client has used the right reply, and the server has counted the repeated request.
    let of_server = client(&[("a", &[("a", "250")]), ("b", &[("a", "260"), ("b", "510")])]);
    assert_eq!(remedy(&of_server, "510"), None);
    assert_eq!(remedy(&usual, "250"), None);
}
