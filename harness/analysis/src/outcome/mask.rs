//! Hides the parts of one column that have moved between two references. All other parts stay as they are.
//!
//! A mask has a *slot* for each position of a word in a value. So in `[#7] Re: order-7`, it can hide the first number
//! and compare the second.

use std::collections::{BTreeMap, BTreeSet};

use crate::outcome::{
    draws::Draws,
    times::Reading,
    tokens::{Words, token_ranges, tokens},
};

/// Two random texts of this length are not equal by chance. A shorter one can equal a result.
pub(crate) const ID_BYTES_MIN: usize = 6;
/// No usual id is longer.
const ID_BYTES_MAX: usize = 64;
/// Two references differ this much by their timing alone.
const TIMING_SECONDS: f64 = 4.0;
/// A few draws show only a part of their range.
const JITTER_FACTOR: f64 = 4.0;
/// These stand for hidden tokens. A cell contains no NUL.
const TIME: &str = "\0time";
const SEQUENCE: &str = "\0sequence";
const RANDOM: &str = "\0random";

/// The values of one cell in a reference and in its shifted twin. `None` is null.
pub(crate) struct Observation<'a> {
    pub before: Option<&'a str>,
    pub after: Option<&'a str>,
    pub shift: &'a Shift,
}

/// How the second reference of an experiment differs from the first.
#[derive(Default)]
pub(crate) struct Shift {
    pub clock_seconds: f64,
    /// Set if the twin has advanced sequences. Nothing else is learned from it.
    pub sequences: Option<Renumbering>,
}

/// The numbers that sequences have given in the first reference, and in the second.
#[derive(Default)]
pub(crate) struct Renumbering {
    pub before: BTreeSet<u64>,
    pub after: BTreeSet<u64>,
}

#[derive(Default)]
pub(crate) struct Mask {
    /// By the punctuation of a value: a slot for each of its words.
    slots: BTreeMap<Vec<String>, Vec<Slot>>,
    /// Whether the punctuation varies too. Each value is then one word.
    is_undivided: bool,
    /// Whether a cell was null in only one of the references. Nothing is compared then.
    pub is_optional: bool,
}

/// A value without its hidden parts.
#[derive(Default)]
pub(crate) struct Masked {
    pub text: String,
    pub times: Vec<Time>,
    pub ids: Vec<Id>,
    /// Whether a hidden number is far from all that the references have drawn.
    pub has_outlier: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct Time {
    pub reading: Reading,
    pub seconds: f64,
    /// How far its period may vary, as with a random jitter.
    pub jitter_seconds: f64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Id {
    Sequence(u64),
    Random(String),
}

#[derive(Default)]
struct Slot {
    /// The words that have not moved.
    fixed: BTreeSet<String>,
    /// By the position of a token in a word that has moved.
    motions: BTreeMap<usize, Motion>,
    /// Set if a word has a random id. Any token but these may be a part of it.
    around_id: Option<BTreeSet<String>>,
    /// The length of the shortest word that has moved.
    bytes_min: usize,
    /// Whether the id is a plain number or a long text, and so may be a result or contain one.
    has_doubtful_id: bool,
    /// The most by which a time has missed the shift of the clock.
    deviation_seconds: f64,
    /// By the position of a token: the numbers that the references have there.
    draws: BTreeMap<usize, Draws>,
}

#[derive(Clone, Copy, PartialEq)]
enum Motion {
    Clock(Reading),
    Sequence,
    /// A short random value, or one that depends on the timing.
    Draw,
}

struct WordPair<'a> {
    before: &'a str,
    after: &'a str,
    shift: &'a Shift,
}

impl Observation<'_> {
    fn is_evidence(&self) -> bool {
        let Some(renumbering) = &self.shift.sequences else { return true };
        let Some((before, after)) = self.before.map(Words::of).zip(self.after.map(Words::of)) else { return false };
        let mut words = before.words.iter().zip(&after.words);
        before.punctuation == after.punctuation
            && words.any(|(one, other)| !renumbering.positions(one, other).is_empty())
    }
}

impl Mask {
    /// Returns `None` if nothing has moved.
    pub fn learn(observations: &[Observation<'_>]) -> Option<Self> {
        let observations: Vec<_> = observations.iter().filter(|it| it.is_evidence()).collect();

        // Values that only change places depend on the order of the work, which other references vary.
        if have_same_items(observations.iter().map(|it| (it.before, it.after))) {
            return None;
        }
        if observations.iter().any(|it| it.before.is_some() != it.after.is_some()) {
            return Some(Self { is_optional: true, ..Self::default() });
        }

        let values = || observations.iter().filter_map(|it| Some((it.before?, it.after?, it.shift)));
        let is_undivided = values().any(|(one, other, _)| Words::of(one).punctuation != Words::of(other).punctuation);
        let mut mask = Self { is_undivided, ..Self::default() };

        let mut pairs: BTreeMap<Vec<&str>, Vec<Vec<WordPair<'_>>>> = BTreeMap::new();
        for (before, after, shift) in values() {
            let before = mask.words(before);
            let after = mask.words(after);
            let slots = pairs.entry(before.punctuation).or_default();
            slots.resize_with(before.words.len(), Vec::new);
            for (slot, (before, after)) in slots.iter_mut().zip(before.words.into_iter().zip(after.words)) {
                slot.push(WordPair { before, after, shift });
            }
        }

        for (punctuation, slots) in pairs {
            let punctuation = punctuation.into_iter().map(str::to_owned).collect();
            mask.slots.insert(punctuation, slots.iter().map(|pairs| Slot::learn(pairs)).collect());
        }
        Some(mask)
    }

    /// Returns whether a hidden part may be a result, and not only a time or an id.
    pub fn may_hide_result(&self) -> bool {
        self.is_optional
            || self.is_undivided
            || self.slots.values().flatten().any(|it| it.has_doubtful_id || it.has_draws())
    }

    /// Returns whether the column has a part that follows the clock or a sequence.
    pub fn follows_run(&self) -> bool {
        self.slots.values().flatten().flat_map(|slot| slot.motions.values()).any(|motion| *motion != Motion::Draw)
    }

    pub fn apply(&self, value: &str) -> Masked {
        let Words { words, punctuation } = self.words(value);
        let key: Vec<String> = punctuation.iter().map(|text| (*text).to_owned()).collect();
        let Some(slots) = self.slots.get(&key) else { return Masked { text: value.to_owned(), ..Masked::default() } };

        let mut masked = Masked { text: punctuation[0].to_owned(), ..Masked::default() };
        for ((word, slot), after) in words.into_iter().zip(slots).zip(&punctuation[1..]) {
            slot.apply(word, &mut masked);
            masked.text += after;
        }
        masked
    }

    fn words<'a>(&self, value: &'a str) -> Words<'a> {
        if self.is_undivided { Words::undivided(value) } else { Words::of(value) }
    }
}

impl Slot {
    fn learn(pairs: &[WordPair<'_>]) -> Self {
        let mut slot = Self::default();
        let (of_sequences, pairs): (Vec<_>, Vec<_>) = pairs.iter().partition(|it| it.shift.sequences.is_some());
        let is_permutation = have_same_items(pairs.iter().map(|pair| (pair.before, pair.after)));
        let (fixed, mut moved): (Vec<_>, Vec<_>) =
            pairs.into_iter().partition(|it| is_permutation || it.before == it.after);
        let has_majority_moved = moved.len() > fixed.len();

        let mut around_id = BTreeSet::new();
        let mut first_id = None;
        for pair in &moved {
            if let Some(position) = slot.add_motions(pair, &mut around_id) {
                first_id = Some(first_id.unwrap_or(position).min(position));
            }
        }
        let is_drawn = slot.has_draws() && has_majority_moved;
        for pair in moved.iter().chain(fixed.iter().filter(|_| is_drawn)) {
            slot.add_draws(pair);
        }

        // With other random numbers, the rows may also have got their sequence numbers in another order.
        for pair in of_sequences {
            let positions = pair.shift.sequences.iter().flat_map(|it| it.positions(pair.before, pair.after));
            for position in positions {
                slot.motions.insert(position, Motion::Sequence);
                moved.push(pair);
            }
        }

        if let Some(first_id) = first_id {
            // The number of an id's tokens varies, so the positions after it do too.
            slot.motions.retain(|position, _| *position < first_id);
            slot.around_id = Some(around_id);
        }

        let moved_words: BTreeSet<&str> = moved.iter().flat_map(|pair| [pair.before, pair.after]).collect();
        slot.bytes_min = moved_words.iter().map(|word| word.len()).min().unwrap_or(0);

        // If most rows have drawn another short value, the others have drawn the same one by chance.
        if !is_drawn {
            let words = fixed.iter().map(|pair| pair.before).filter(|word| !moved_words.contains(word));
            slot.fixed = words.map(str::to_owned).collect::<BTreeSet<_>>();
        }
        slot
    }

    fn has_draws(&self) -> bool {
        self.motions.values().any(|motion| *motion == Motion::Draw)
    }

    fn add_draws(&mut self, pair: &WordPair<'_>) {
        for (position, token) in [pair.before, pair.after].into_iter().flat_map(|it| tokens(it).into_iter().enumerate())
        {
            if self.motions.get(&position) == Some(&Motion::Draw) {
                self.draws.entry(position).or_default().add(token);
            }
        }
    }

    /// Adds the tokens that have not moved to `unmoved`. Returns the position at which the word has a random id.
    fn add_motions(&mut self, pair: &WordPair<'_>, unmoved: &mut BTreeSet<String>) -> Option<usize> {
        let before = tokens(pair.before);
        let after = tokens(pair.after);
        let others = after.iter().collect::<BTreeSet<_>>();
        let moved_bytes: usize = before.iter().filter(|token| !others.contains(token)).map(|token| token.len()).sum();
        self.has_doubtful_id |= moved_bytes > ID_BYTES_MAX;

        if before.len() != after.len() || before == after {
            unmoved.extend(before.iter().filter(|token| others.contains(token)).map(|token| (*token).to_owned()));
            return Some(before.iter().zip(&after).take_while(|(one, other)| one == other).count());
        }

        let mut draws = Vec::new();
        for (position, (before, after)) in before.iter().zip(&after).enumerate() {
            if before == after {
                unmoved.insert((*before).to_owned());
            } else if let Some((reading, deviation)) = Reading::that_follows(before, after, pair.shift.clock_seconds) {
                self.add_motion(position, Motion::Clock(reading));
                self.deviation_seconds = self.deviation_seconds.max(deviation);
            } else {
                draws.push(position);
            }
        }

        // A fraction is long, but it is more likely an amount or a duration than an id.
        let bytes = |position: &usize| before[*position].len().max(after[*position].len());
        let id_bytes: usize = draws.iter().filter(|position| !before[**position].contains(['.', ':'])).map(bytes).sum();
        if id_bytes >= ID_BYTES_MIN {
            self.has_doubtful_id |=
                pair.before.len().min(pair.after.len()) >= ID_BYTES_MIN && pair.before.parse::<f64>().is_ok();
            return draws.first().copied();
        }
        for position in draws {
            self.add_motion(position, Motion::Draw);
        }
        None
    }

    fn add_motion(&mut self, position: usize, motion: Motion) {
        let known = self.motions.entry(position).or_insert(motion);
        if *known != motion {
            *known = Motion::Draw;
        }
    }

    fn apply(&self, word: &str, masked: &mut Masked) {
        let has_moved = !self.motions.is_empty() || self.around_id.is_some();
        if !has_moved || self.fixed.contains(word) {
            masked.text += word;
            return;
        }

        // A much shorter word, such as `null`, is no other draw of the id.
        let around_id = self.around_id.as_ref().filter(|_| 2 * word.len() >= self.bytes_min);
        let mut end = 0;
        let mut id_start = None;
        for (position, range) in token_ranges(word).into_iter().enumerate() {
            let token = &word[range.clone()];
            let placeholder = self.motions.get(&position).and_then(|motion| self.hide(*motion, token, masked));
            masked.has_outlier |=
                placeholder == Some(RANDOM) && self.draws.get(&position).is_some_and(|draws| draws.is_outlier(token));
            if placeholder.is_none() && around_id.is_some_and(|known| !known.contains(token)) {
                // The joiners next to an id may be a part of it.
                id_start.get_or_insert(range.start);
            } else {
                match id_start.take() {
                    Some(start) => masked.add_id(&word[start..end]),
                    // A drawn number can have either sign.
                    None if placeholder == Some(RANDOM) => masked.text += word[end..range.start].trim_end_matches('-'),
                    None => masked.text += &word[end..range.start],
                }
                masked.text += placeholder.unwrap_or(token);
            }
            end = range.end;
        }

        match id_start {
            Some(start) => masked.add_id(&word[start..end]),
            None => masked.text += &word[end..],
        }
    }

    /// Returns the placeholder, or `None` if the token has another form than those that have moved.
    fn hide(&self, motion: Motion, token: &str, masked: &mut Masked) -> Option<&'static str> {
        match motion {
            Motion::Clock(reading) => {
                let jitter_seconds = JITTER_FACTOR * (self.deviation_seconds - TIMING_SECONDS).max(0.0);
                masked.times.push(Time { reading, seconds: reading.seconds(token)?, jitter_seconds });
                Some(TIME)
            }
            Motion::Sequence => {
                masked.ids.push(Id::Sequence(token.parse().ok()?));
                Some(SEQUENCE)
            }
            Motion::Draw => Some(RANDOM),
        }
    }
}

impl Masked {
    fn add_id(&mut self, id: &str) {
        self.text += RANDOM;
        self.ids.push(Id::Random(id.to_owned()));
    }
}

impl Renumbering {
    /// Returns the positions of the tokens that have moved with a sequence.
    fn positions(&self, before: &str, after: &str) -> Vec<usize> {
        let is_in = |numbers: &BTreeSet<u64>, token: &str| token.parse().is_ok_and(|number| numbers.contains(&number));
        let pairs = tokens(before).into_iter().zip(tokens(after)).enumerate();
        let moved =
            pairs.filter(|(_, (one, other))| one != other && is_in(&self.before, one) && is_in(&self.after, other));
        moved.map(|(position, _)| position).collect()
    }
}

/// Returns whether the second items of the pairs are the first ones in some order.
fn have_same_items<T: Ord>(pairs: impl Iterator<Item = (T, T)>) -> bool {
    let (mut first, mut second): (Vec<T>, Vec<T>) = pairs.filter(|(one, other)| one != other).unzip();
    first.sort();
    second.sort();
    first == second
}
