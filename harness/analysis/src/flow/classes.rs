//! Groups work by its code path. Two works have the same path if they have the same name, and make the same writes
//! in the same order. Values and repetitions do not count, so a larger load adds no path. Neither do reads, the
//! filling of a cache, or a write that the process also makes in the background.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    flow::{Call, Flow, Origin},
    wire::{Protocol, RequestKind, Word},
};

/// Further paths of one name are counted as one, because they probably differ only in data.
pub(crate) const PATHS_MAX: usize = 8;

/// The work of one process group that has one name and one path.
#[derive(Debug)]
pub struct WorkClass {
    pub group: String,
    /// The task, the route or the queue.
    pub name: String,
    /// Whether the name is only that of a queue.
    pub is_unnamed: bool,
    /// How the path differs from the commonest one of that name: " (with INSERT refunds)". Empty for that one.
    pub difference: String,
    /// Indices into [`Flow::works`].
    pub works: Vec<usize>,
    /// Whether it has works with different paths, because their name has too many.
    pub is_mixed: bool,
    /// Whether only the first work of its name has this path, which adds writes to the commonest one.
    pub is_warm_up: bool,
}

/// A request without its values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Statement {
    pub server: String,
    pub name: String,
    pub shape: String,
}

impl Flow {
    /// Returns the classes in the order of their first work.
    pub fn work_classes(&self) -> Vec<WorkClass> {
        let calls = self.calls_by_work();
        let mut by_name: BTreeMap<_, BTreeMap<Vec<Statement>, Vec<usize>>> = BTreeMap::new();
        let background = self.background_writes();
        for (index, work) in self.works.iter().enumerate().filter(|(_, work)| !work.is_control()) {
            let mut path = self.path(&calls[index]);
            path.retain(|statement| !background.contains(&(&*work.peer.group, statement.clone())));
            let is_delivery = matches!(work.origin, Origin::Delivery { .. });
            let is_unnamed = is_delivery && self.message_of(work).is_none_or(|message| message.name.is_none());
            let paths = by_name.entry((&work.peer.group, self.name_of(work), is_unnamed)).or_default();
            paths.entry(path).or_default().push(index);
        }
        let mut classes = Vec::new();
        for ((group, name, is_unnamed), paths) in by_name {
            let mut paths = Vec::from_iter(paths);
            paths.sort_by_key(|(_, works)| (usize::MAX - works.len(), works[0]));
            let rare = paths.split_off(paths.len().min(PATHS_MAX));
            let class = |difference, works, is_mixed| WorkClass {
                group: group.clone(),
                name: name.to_owned(),
                is_unnamed,
                difference,
                works,
                is_mixed,
                is_warm_up: false,
            };
            let first_work = paths.iter().map(|(_, works)| works[0]).min().unwrap_or_default();
            let mut labels = BTreeSet::new();
            for (number, (path, works)) in (1..).zip(&paths) {
                let label = difference(path, &paths[0].0).filter(|label| labels.insert(label.clone()));
                let label = label.unwrap_or_else(|| format!("path {number}"));
                let label = if number == 1 { String::new() } else { format!(" ({label})") };
                let usual = &paths[0].0;
                let extends_usual = number > 1 && !usual.is_empty() && usual.iter().all(|write| path.contains(write));
                let is_warm_up = extends_usual && *works == [first_work];
                classes.push(WorkClass { is_warm_up, ..class(label, works.clone(), false) });
            }
            let others = BTreeSet::from_iter(rare.into_iter().flat_map(|(_, works)| works));
            if !others.is_empty() {
                classes.push(class(" (other paths)".to_owned(), Vec::from_iter(others), true));
            }
        }
        classes.sort_by_key(|class| class.works[0]);
        classes
    }

    /// Returns the distinct writes among the calls of one work.
    fn path(&self, calls: &[usize]) -> Vec<Statement> {
        let mut missed_keys = BTreeSet::new();
        let mut known = BTreeSet::new();
        let mut path = Vec::new();
        for call in calls.iter().map(|call| &self.calls[*call]) {
            let request = &call.request;
            if call.protocol == Protocol::Redis && request.kind == RequestKind::Read && call.rows() == Some(0) {
                missed_keys.extend(request.object());
            }

            let was_missed = request.object().is_some_and(|key| missed_keys.contains(key));
            let fills_cache = was_missed && matches!(request.verb(), "SET" | "SETEX" | "PSETEX");
            if call.may_write() && !fills_cache && known.insert(self.statement(call)) {
                path.push(self.statement(call));
            }
        }
        path
    }

    /// Returns the writes that a group makes more often outside its work than in it, after its start-up.
    fn background_writes(&self) -> BTreeSet<(&str, Statement)> {
        let mut surplus: BTreeMap<(&str, Statement), isize> = BTreeMap::new();
        for call in self.calls.iter().filter(|call| call.is_write() && call.sent.at_ns >= self.load_began_ns) {
            let count = surplus.entry((&call.client.group, self.statement(call))).or_default();
            *count += if call.work.is_none() { 1 } else { -1 };
        }
        surplus.into_iter().filter(|(_, count)| *count > 0).map(|(write, _)| write).collect::<BTreeSet<_>>()
    }

    /// Returns a call's request without its values. A path or a key can have a value that looks like a word, such as a
    /// user's name. It is recognised if the work's message has it too.
    pub fn statement(&self, call: &Call) -> Statement {
        let has_keys = matches!(call.protocol, Protocol::Http | Protocol::Redis);
        let words = call.work.filter(|_| has_keys).map_or(&[][..], |work| self.words_of(&self.works[work]));
        let without_values = |text: &str| {
            // The verb and the first part of a path or a key are constants.
            let constant = text.find(' ').map_or(text.len(), |verb| verb + 2);
            let mut result = String::new();
            for part in text.split_inclusive(['/', ':']) {
                let word = part.trim_end_matches(['/', ':']);
                let is_value = result.len() > constant && words.contains(&Word::of(word));
                result.extend(if is_value { ["*", &part[word.len()..]] } else { [part, ""] });
            }
            result
        };
        let request = &call.request;
        Statement {
            server: call.server.group.clone(),
            name: without_values(&request.name),
            // The length of an opaque request depends on its values.
            shape: without_values(if request.is_opaque() { &request.name } else { &request.shape }),
        }
    }
}

fn difference(path: &[Statement], usual: &[Statement]) -> Option<String> {
    let first_missing = |from: &[Statement], of: &[Statement]| {
        of.iter().find(|statement| !from.contains(statement)).map(|statement| statement.name.clone())
    };
    let added = first_missing(usual, path).map(|name| format!("with {name}"));
    added.or_else(|| first_missing(path, usual).map(|name| format!("without {name}")))
}
