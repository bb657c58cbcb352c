//! Finds the rows of two tables that correspond, although some of their values differ.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::outcome::{Row, tokens::tokens};

/// A row is compared with at most this many others for each of its rarest tokens, which keeps the time linear.
const CANDIDATES_MAX: usize = 30;
const RARE_TOKENS_MAX: usize = 3;
/// An equal sequence number only breaks a tie, because it can belong to another row.
const GENERATED_WEIGHT: f64 = 1e-3;

/// The positions of rows in the left and in the right table.
#[derive(Default)]
pub(crate) struct Pairing {
    /// The rows that are equal, have the same key, or share tokens.
    pub similar: Vec<(usize, usize)>,
    pub left: BTreeSet<usize>,
    pub right: BTreeSet<usize>,
}

/// A token in its column.
type Feature<'a> = (&'a str, &'a str);

impl Pairing {
    /// `key` is empty unless it identifies a row in both tables.
    pub fn of(left: &[&Row], right: &[&Row], key: &[String], generated: &[String]) -> Self {
        let mut pairing = Self {
            similar: Vec::new(),
            left: (0..left.len()).collect::<BTreeSet<_>>(),
            right: (0..right.len()).collect::<BTreeSet<_>>(),
        };
        pairing.pair_equal(|index| left[index], |index| right[index]);

        if !key.is_empty() {
            let key_of = |row: &Row| Vec::from_iter(key.iter().map(|column| row.get(column).cloned()));
            pairing.pair_equal(|index| key_of(left[index]), |index| key_of(right[index]));
        }
        pairing.pair_by_tokens(left, right, generated);
        pairing
    }

    /// Also pairs the remaining rows, in their order.
    pub fn completed(mut self) -> Self {
        self.pair_equal(|_| (), |_| ());
        self
    }

    fn pair_equal<T: Ord>(&mut self, of_left: impl Fn(usize) -> T, of_right: impl Fn(usize) -> T) {
        let mut waiting: BTreeMap<T, VecDeque<usize>> = BTreeMap::new();
        for &right in &self.right {
            waiting.entry(of_right(right)).or_default().push_back(right);
        }
        for left in self.left.clone() {
            if let Some(right) = waiting.get_mut(&of_left(left)).and_then(VecDeque::pop_front) {
                self.pair(left, right);
            }
        }
    }

    fn pair_by_tokens(&mut self, left: &[&Row], right: &[&Row], generated: &[String]) {
        let left_features = self.left.iter().map(|index| (*index, features(left[*index]))).collect::<BTreeMap<_, _>>();
        let right_features =
            self.right.iter().map(|index| (*index, features(right[*index]))).collect::<BTreeMap<_, _>>();
        let weights = weights(left_features.values(), right_features.values(), generated);

        let mut holders: BTreeMap<Feature<'_>, BTreeSet<usize>> = BTreeMap::new();
        for (index, features) in &right_features {
            for feature in features.iter().filter(|feature| weights.contains_key(*feature)) {
                holders.entry(*feature).or_default().insert(*index);
            }
        }

        for (index, own) in &left_features {
            let mut shared: Vec<_> =
                own.iter().filter(|it| holders.get(*it).is_some_and(|it| !it.is_empty())).collect();
            shared.sort_by(|one, other| weights[*other].total_cmp(&weights[*one]));
            let score = |candidate: usize| -> f64 {
                shared.iter().filter(|it| right_features[&candidate].contains(**it)).map(|it| weights[*it]).sum()
            };

            let rarest = shared.iter().take(RARE_TOKENS_MAX);
            let candidates = rarest.flat_map(|feature| holders[*feature].iter().copied().take(CANDIDATES_MAX));
            let scored = candidates.map(|candidate| (score(candidate), candidate));
            let Some((_, best)) = scored.min_by(|one, other| other.0.total_cmp(&one.0)) else { continue };

            self.pair(*index, best);
            for feature in &right_features[&best] {
                holders.entry(*feature).and_modify(|rows| _ = rows.remove(&best));
            }
        }
    }

    fn pair(&mut self, left: usize, right: usize) {
        self.left.remove(&left);
        self.right.remove(&right);
        self.similar.push((left, right));
    }
}

fn features(row: &Row) -> BTreeSet<Feature<'_>> {
    row.iter()
        .flat_map(|(column, text)| tokens(text).into_iter().map(|token| (column.as_str(), token)))
        .collect::<BTreeSet<_>>()
}

/// Weighs the tokens that both sides have. A rare one counts more. So does one of a column that mostly agrees, because
/// a small random number can be equal by chance.
fn weights<'a: 'b, 'b>(
    left: impl Iterator<Item = &'b BTreeSet<Feature<'a>>>,
    right: impl Iterator<Item = &'b BTreeSet<Feature<'a>>>,
    generated: &[String],
) -> BTreeMap<Feature<'a>, f64> {
    let mut counts: BTreeMap<Feature<'a>, (u32, u32)> = BTreeMap::new();
    for feature in left.flatten() {
        counts.entry(*feature).or_default().0 += 1;
    }
    for feature in right.flatten() {
        counts.entry(*feature).or_default().1 += 1;
    }

    let mut agreements: BTreeMap<&str, (u32, u32)> = BTreeMap::new();
    for ((column, _), (left, right)) in &counts {
        let (common, all) = agreements.entry(column).or_default();
        *common += left.min(right);
        *all += left.max(right);
    }

    let mut weights = BTreeMap::new();
    for (feature @ (column, _), (left, right)) in counts.into_iter().filter(|(_, (left, right))| left.min(right) > &0) {
        let (common, all) = agreements[column];
        let scale = if generated.iter().any(|name| name == column) { GENERATED_WEIGHT } else { 1.0 };
        weights.insert(feature, scale * f64::from(common) / f64::from(all) / f64::from(left.max(right)));
    }
    weights
}
