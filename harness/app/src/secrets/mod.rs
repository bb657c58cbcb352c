//! Keeps an application's secrets out of everything that a run leaves.
//!
//! `ferret_scenario::environment` knows what a secret is. Here, `files` finds the files in which to look for more.
//! `results` and `packets` apply the masks. The data of the stores is compared before it is masked, so that a mask
//! cannot hide a difference.

mod files;
mod packets;
mod results;

use std::collections::BTreeSet;

use ferret_analysis::{
    flow::{Call, Word},
    ledger::{message::Properties, recording::Recording},
    wire::{Protocol, words},
};
use ferret_scenario::{
    Scenario,
    environment::passwords::{FileKind, Origin, Secrets},
};

pub use self::packets::mask_packets;
pub(crate) use self::{
    packets::mask_compressed_bodies,
    results::{mask_comparison, mask_results},
};

/// Returns the secrets that are known before a run. `attached` is the command after `--`. `url` is the cluster's.
pub fn secrets_of(scenario: &Scenario, attached: &[String], url: Option<&str>) -> Secrets {
    let words = Vec::from_iter(attached.iter().cloned().chain(url.map(str::to_owned)));
    let is_before_run = |kind| matches!(kind, FileKind::Settings | FileKind::Code);
    let secrets = Secrets::of(&scenario.application, &words).with_files(files::of(scenario, attached, is_before_run));

    // The record has the scenario's text, without the secrets of its variables. So the rest of that text is public.
    let text = scenario.text.clone();
    secrets.except(move |value, origin| !matches!(origin, Origin::Named | Origin::Variable) && text.contains(value))
}

/// Adds the files of records in the application's folders, for a host that cannot see which files a process opens.
pub(crate) fn with_all_records(secrets: Secrets, scenario: &Scenario, attached: &[String]) -> Secrets {
    secrets.with_files(files::of(scenario, attached, |kind| kind == FileKind::Records))
}

/// Leaves out the values that the traffic shows to be names, or ids of the load. `is_load` gets the name of a process.
pub(crate) fn without_public_values(
    secrets: &Secrets,
    recording: &Recording,
    calls: &[Call],
    is_load: impl Fn(&str) -> bool,
) -> Secrets {
    let mut names = BTreeSet::from_iter(recording.queues.iter().map(|queue| Word::of(&queue.name)));
    let mut of_load = BTreeSet::new();

    for publish in &recording.publishes {
        names.extend([Word::of(&publish.address.exchange.name), Word::of(&publish.address.key)]);
        if is_load(recording.client_name(publish.channel)) {
            let id = Properties::decode(&publish.properties).message_id.unwrap_or_default();
            of_load.extend(words(&id).chain(words(&String::from_utf8_lossy(&publish.body.head))).map(Word::of));
        }
    }

    for call in calls {
        if matches!(call.protocol, Protocol::Postgres | Protocol::MySql) {
            // The name of a statement has that of its table.
            names.extend(call.request.name.split([' ', '.']).map(Word::of));
        }
        if is_load(&call.client.process) {
            of_load.extend(&call.request.values);
        }
    }

    // A part of an id, such as the last group of a UUID, counts as a secret by itself. So it needs an exception too.
    let ids = secrets.values(Origin::Record).filter(|id| words(id).all(|word| of_load.contains(&Word::of(word))));
    let ids =
        BTreeSet::from_iter(ids.flat_map(|id| ferret_scenario::text::tokens::parts(id).chain([id])).map(str::to_owned));

    secrets.except(move |value, origin| match origin {
        Origin::Phrase => names.contains(&Word::of(value)),
        Origin::Record => ids.contains(value),
        Origin::Named | Origin::Variable | Origin::File => false,
    })
}
