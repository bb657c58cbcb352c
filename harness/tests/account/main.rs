//! Tests the account against a known truth: a queue of Warren destroys known messages in a drawn scenario.
//!
//! `FERRET_ACCOUNT_SEEDS=0..5000` selects the scenarios. With `--nocapture`, the test prints how many of the destroyed
//! messages were not reported as lost.

mod data_loss;
mod draw;
mod recording;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use ferret_check::{CheckConfig, Invariant};
use ferret_events::{EventKind, History, MessageId, PublishOutcome};
use ferret_record::{Fate, InvariantResult, InvariantVerdict};
use ferret_run::{Destruction, simulate_losses};
use ferret_scenario::Scenario;
use rand::RngExt;
use warren_platform::LossPoint;

use self::draw::Drawn;

/// An unoptimized build takes about two seconds for a scenario.
const SAMPLE: Range<u64> = 0..24;

/// The invariants that report a lost message.
const LOSS_INVARIANTS: [Invariant; 3] = [Invariant::NoConfirmedLoss, Invariant::SettleApplied, Invariant::DeadLetter];

#[derive(Debug, Default)]
struct Totals {
    scenarios: u64,
    messages: u64,
    /// The destroyed messages that the broker had confirmed.
    destroyed: u64,
    /// Those of them that were not reported as lost, by their fate.
    unreported: BTreeMap<Fate, u64>,
    /// The same, from the clients' events alone.
    unreported_without_logs: BTreeMap<Fate, u64>,
    /// The scenarios that have destroyed a confirmed message.
    with_victims: u64,
    /// Those of them in which the clients' events leave no invariant violated or undecided.
    passing_without_control: u64,
    /// Those that also pass the control run, and their destroyed messages.
    passing: u64,
    destroyed_in_passing: u64,
    /// The messages whose fates from both adapters were compared.
    compared: u64,
    /// Those of them that the bounds of only one adapter can decide, by both fates.
    within_tolerance: BTreeMap<(Fate, Fate), u64>,
    failures: Vec<String>,
}

/// What Ferret makes of one history.
struct Judged {
    fates: BTreeMap<MessageId, Fate>,
    results: Vec<InvariantResult>,
}

impl Judged {
    fn of(history: &History) -> Self {
        let results = ferret_check::check(history, &CheckConfig::default(), &LOSS_INVARIANTS);
        Self { fates: ferret_check::fates_by_message(history), results }
    }

    fn with_fate(&self, wanted: Fate) -> BTreeSet<MessageId> {
        self.fates.iter().filter(|(_, fate)| **fate == wanted).map(|(id, _)| *id).collect()
    }

    fn passes(&self) -> bool {
        self.first_with(InvariantVerdict::Violated).or(self.first_with(InvariantVerdict::Undecided)).is_none()
    }

    fn first_with(&self, verdict: InvariantVerdict) -> Option<&InvariantResult> {
        self.results.iter().find(|result| result.verdict() == verdict)
    }
}

fn without_logs(history: &History) -> History {
    let mut of_clients = history.clone();
    of_clients.retain(|event| !matches!(event, EventKind::Observed { .. }));
    of_clients.conditions.unreceived.clear();
    of_clients
}

/// One drawn scenario, after its run.
struct Trial {
    drawn: Drawn,
    plan: Option<Destruction>,
    destroyed: BTreeSet<MessageId>,
    confirmed: BTreeSet<MessageId>,
    with_logs: Judged,
    without_logs: Judged,
    /// `None` if the proxy's recording would need the requests of an admin.
    through_proxy: Option<BTreeMap<MessageId, Fate>>,
    /// The run without the TTLs and limits that explain missing messages, if it has victims and passes otherwise.
    control: Option<Judged>,
}

impl Trial {
    fn run(seed: u64) -> Self {
        // Ferret refuses some draws, such as a publisher whose messages reach no queue.
        let valid = (0..).find_map(|attempt| {
            let mut drawn = draw::draw(seed * 1000 + attempt);
            if drawn.has_auto_acks {
                drawn.text.insert_str(0, "expect.fates.lost = ['*']\n");
            }
            Some((Scenario::parse("drawn.toml", &drawn.text).ok()?, drawn))
        });
        let (scenario, mut drawn) = valid.unwrap();

        let plan = (!seed.is_multiple_of(5)).then(|| {
            let (queue, point) = drawn.loss_points[drawn.rng.random_range(0..drawn.loss_points.len())].clone();
            Destruction { queue, point, one_in: drawn.rng.random_range(2..8) }
        });
        let (raw, destroyed) = simulate_losses(&scenario, seed, plan.clone());
        assert!(raw.failure.is_none(), "seed {seed}: {:?}", raw.failure);

        let of_clients = without_logs(&raw.history);
        let confirms = of_clients.events.iter().filter_map(|event| match event.kind {
            EventKind::PublishOutcome { message, outcome: PublishOutcome::Confirmed } => Some(message),
            _ => None,
        });

        let judged = Judged::of(&of_clients);
        let doubted = ferret_engine::doubted_discards(ferret_check::inferred_discards(&of_clients), true);
        let control = (judged.passes() && !destroyed.is_empty() && !doubted.is_empty()).then(|| {
            let (raw, _) = simulate_losses(&ferret_engine::without_rules(&scenario, &doubted), seed, plan.clone());
            Judged::of(&without_logs(&raw.history))
        });

        Self {
            confirmed: confirms.collect(),
            with_logs: Judged::of(&raw.history),
            without_logs: judged,
            control,
            through_proxy: (!drawn.has_admins).then(|| recording::fates(&drawn, &of_clients, &raw.faults)),
            drawn,
            plan,
            destroyed,
        }
    }

    /// A consumer without acks can lose messages too, if its connection ends.
    fn may_lose_others(&self) -> bool {
        self.drawn.has_auto_acks
    }

    fn check_no_false_loss(&self, judged: &Judged) -> Result<(), String> {
        if let Some(result) = judged.first_with(InvariantVerdict::Violated).filter(|_| self.destroyed.is_empty()) {
            return Err(format!("false alarm: {}", result.violation()));
        }

        let lost = judged.with_fate(Fate::Lost);
        match lost.difference(&self.destroyed).next() {
            Some(message) if !self.may_lose_others() => Err(format!("{message:?} was not destroyed, and is lost")),
            _ => Ok(()),
        }
    }

    fn check_losses_are_reported(&self) -> Result<(), String> {
        let judged = &self.with_logs;
        let lost = judged.with_fate(Fate::Lost);
        if !lost.is_empty() && !self.may_lose_others() && judged.first_with(InvariantVerdict::Violated).is_none() {
            return Err(format!("{} messages are lost, and no invariant is violated", lost.len()));
        }

        let unchecked = judged.with_fate(Fate::Unchecked);
        if self.destroyed.is_empty() && !unchecked.is_empty() {
            return Err(format!("nothing was destroyed, and {} messages are unchecked", unchecked.len()));
        }

        // A client can have got a second copy, or an admin can have deleted the queue. A dead letter can lack a route.
        let is_dead_letter = self.plan.as_ref().is_some_and(|plan| plan.point == LossPoint::DeadLetter);
        if self.drawn.has_faults || self.drawn.has_admins || is_dead_letter {
            return Ok(());
        }
        let mut owed = self.destroyed.intersection(&self.confirmed);
        match owed.find(|message| !lost.contains(message) && !unchecked.contains(message)) {
            Some(message) => Err(format!("{message:?} was destroyed, and is {:?}", judged.fates[message])),
            None => Ok(()),
        }
    }

    fn compare_adapters(&self, totals: &mut Totals) -> Result<(), String> {
        let Some(through_proxy) = self.through_proxy.as_ref() else { return Ok(()) };
        let mut lost = through_proxy.iter().filter(|(_, fate)| **fate == Fate::Lost).map(|(message, _)| message);
        if let Some(message) = lost.find(|message| !self.destroyed.contains(message) && !self.may_lose_others()) {
            return Err(format!("{message:?} was not destroyed, and is lost through the proxy"));
        }

        // The adapters have different bounds on the effects of a fault.
        if self.drawn.has_faults || self.drawn.has_auto_acks {
            return Ok(());
        }
        for (message, builtin) in &self.without_logs.fates {
            // The drain has ended by the logs, which neither adapter gets here.
            if *builtin == Fate::Unchecked {
                continue;
            }
            totals.compared += 1;
            let other = through_proxy[message];
            if other == *builtin {
                continue;
            }

            // The adapters have different bounds on times and clocks. So one can rule out a TTL or limit that the other
            // cannot.
            let is_inferred = |fate| match fate {
                Fate::Expired | Fate::Dropped | Fate::DeadLettered => true,
                Fate::Lost => self.destroyed.contains(message),
                _ => false,
            };
            if !is_inferred(*builtin) || !is_inferred(other) {
                return Err(format!("{message:?} is {builtin:?}, and {other:?} through the proxy"));
            }
            *totals.within_tolerance.entry((*builtin, other)).or_default() += 1;
        }
        Ok(())
    }

    fn add_to(&self, totals: &mut Totals) -> Result<(), String> {
        totals.scenarios += 1;
        totals.messages += self.with_logs.fates.len() as u64;
        for message in self.destroyed.intersection(&self.confirmed) {
            totals.destroyed += 1;
            let sides =
                [(&self.with_logs, &mut totals.unreported), (&self.without_logs, &mut totals.unreported_without_logs)];
            for (judged, unreported) in sides {
                if judged.fates[message] != Fate::Lost {
                    *unreported.entry(judged.fates[message]).or_default() += 1;
                }
            }
        }

        let victims = self.destroyed.intersection(&self.confirmed).count() as u64;
        totals.with_victims += u64::from(victims > 0);
        if victims > 0 && self.without_logs.passes() {
            totals.passing_without_control += 1;
            if self.control.as_ref().is_none_or(Judged::passes) {
                totals.passing += 1;
                totals.destroyed_in_passing += victims;
            }
        }

        self.check_no_false_loss(&self.with_logs)?;
        self.check_no_false_loss(&self.without_logs).map_err(|error| format!("without logs, {error}"))?;
        self.check_losses_are_reported()?;
        self.compare_adapters(totals)
    }
}

fn selected_seeds() -> Range<u64> {
    let Ok(text) = std::env::var("FERRET_ACCOUNT_SEEDS") else { return SAMPLE };
    let (first, end) = text.split_once("..").expect("FERRET_ACCOUNT_SEEDS has the form 0..5000");
    first.parse().unwrap()..end.parse().unwrap()
}

#[test]
fn exactly_the_destroyed_messages_are_lost_and_both_adapters_agree() {
    let seeds = selected_seeds();
    let next = AtomicU64::new(seeds.start);
    let totals = Mutex::new(Totals::default());

    let work = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds.end
        {
            let trial = Trial::run(seed);
            let mut totals = totals.lock().unwrap();
            if let Err(failure) = trial.add_to(&mut totals) {
                totals.failures.push(format!("seed {seed}: {failure}\n{:?}\n{}", trial.plan, trial.drawn.text));
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });

    let mut totals = totals.into_inner().unwrap();
    let failures = std::mem::take(&mut totals.failures);
    println!("{totals:?}");
    assert!(failures.is_empty(), "{} scenarios failed:\n{}", failures.len(), failures.join("\n"));
    assert!(totals.destroyed > 0 && totals.compared > 0, "the scenarios have tested nothing");
}
