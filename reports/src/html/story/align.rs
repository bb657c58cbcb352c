//! Aligns the arrows of two runs, as a diff aligns lines, and decides which arrows are folded.

use crate::{Arrow, ArrowKind};

/// About this many rows fit on the first screen of a laptop.
const ROWS_MAX: usize = 18;
/// The number of rows that stay visible on each side of a marked row, if there is no room for more.
const CONTEXT_MIN: usize = 3;
const CONTEXT_MAX: usize = 12;

/// The arrows of both runs at one height of the diagram. A side with several arrows is drawn folded.
#[derive(Debug, Default)]
pub(super) struct Row<'a> {
    pub(super) this_run: Vec<&'a Arrow>,
    pub(super) without_faults: Vec<&'a Arrow>,
}

impl<'a> Row<'a> {
    /// Returns the step of the run without faults, if this run lacks it and that is a marked difference.
    pub(super) fn missing(&self) -> Option<&'a Arrow> {
        self.without_faults.first().copied().filter(|arrow| self.this_run.is_empty() && arrow.difference.is_some())
    }

    fn arrows(&self) -> impl Iterator<Item = &'a Arrow> {
        self.this_run.iter().chain(&self.without_faults).copied()
    }

    /// A marked row is never folded.
    fn is_marked(&self) -> bool {
        self.arrows().any(|arrow| {
            let is_disturbed = arrow.fault.is_some() || arrow.is_lost || arrow.arrived_ns.is_some();
            is_disturbed || arrow.difference.is_some() || arrow.kind == ArrowKind::Process
        })
    }

    fn is_minor(&self) -> bool {
        !self.is_marked() && self.arrows().all(|arrow| arrow.kind == ArrowKind::Minor)
    }
}

pub(super) fn rows<'a>(this_run: &'a [Arrow], without_faults: &'a [Arrow]) -> Vec<Row<'a>> {
    let pairs = pair(this_run, without_faults);
    let is_minor: Vec<bool> = pairs.iter().map(Row::is_minor).collect();
    let rows = merge(&pairs, &is_minor);

    let mut marks: Vec<usize> = (0..rows.len()).filter(|index| rows[*index].is_marked()).collect();
    if marks.is_empty() {
        marks.push(rows.len().saturating_sub(1));
    }
    let with_context = |context: usize| {
        let is_far = |index: usize| marks.iter().all(|mark| mark.abs_diff(index) > context);
        // A minor row joins an adjacent fold, so that two folds never follow each other.
        let is_foldable = |index: usize| {
            let has_far_neighbour = is_far(index.saturating_sub(1)) || is_far(index + 1);
            is_far(index) || (rows[index].is_minor() && has_far_neighbour)
        };
        merge(&rows, &(0..rows.len()).map(is_foldable).collect::<Vec<_>>())
    };
    let contexts = [usize::MAX].into_iter().chain((CONTEXT_MIN..=CONTEXT_MAX).rev());
    contexts.map(with_context).find(|rows| rows.len() <= ROWS_MAX).unwrap_or_else(|| with_context(CONTEXT_MIN))
}

/// Merges adjacent rows that are `foldable`.
fn merge<'a>(rows: &[Row<'a>], foldable: &[bool]) -> Vec<Row<'a>> {
    let mut merged: Vec<Row<'a>> = Vec::new();
    for (index, row) in rows.iter().enumerate() {
        let continues = index > 0 && foldable[index - 1] && foldable[index];
        let mut target = merged.pop_if(|_| continues).unwrap_or_default();
        target.this_run.extend(&row.this_run);
        target.without_faults.extend(&row.without_faults);
        merged.push(target);
    }
    merged
}

/// Pairs the arrows along their heaviest common subsequence. Of two equal choices, the earlier arrow is paired.
fn pair<'a>(left: &'a [Arrow], right: &'a [Arrow]) -> Vec<Row<'a>> {
    // `best[i][j]` is the weight of the best pairing of `left[i..]` with `right[j..]`.
    let mut best = vec![vec![0; right.len() + 1]; left.len() + 1];
    for i in (0..left.len()).rev() {
        for j in (0..right.len()).rev() {
            let paired = weight(&left[i], &right[j]) + best[i + 1][j + 1];
            best[i][j] = paired.max(best[i + 1][j]).max(best[i][j + 1]);
        }
    }
    let mut rows = Vec::new();
    let mut i = 0;
    let mut j = 0;
    while i < left.len() || j < right.len() {
        let gain = left.get(i).zip(right.get(j)).map_or(0, |(left, right)| weight(left, right));
        let is_pair = gain > 0 && best[i][j] == gain + best[i + 1][j + 1];
        let takes_left = is_pair || (i < left.len() && best[i][j] == best[i + 1][j]);
        let mut row = Row::default();
        if takes_left {
            row.this_run.push(&left[i]);
            i += 1;
        }
        if is_pair || !takes_left {
            row.without_faults.push(&right[j]);
            j += 1;
        }
        rows.push(row);
    }
    rows
}

/// Returns 0 for different steps. A repeated request weighs least, so that its first attempt gets the partner.
fn weight(left: &Arrow, right: &Arrow) -> u32 {
    if !is_same_step(left, right) {
        0
    } else if left.difference.is_some() || right.difference.is_some() {
        1
    } else if left.kind == ArrowKind::Minor {
        2
    } else {
        8
    }
}

fn is_same_step(left: &Arrow, right: &Arrow) -> bool {
    let has_same_ends = left.from == right.from && left.to == right.to;
    has_same_ends && left.operation == right.operation && step_name(left) == step_name(right)
}

/// Returns the name of an arrow's request or message. An arrow that an earlier version stored has only its label.
fn step_name(arrow: &Arrow) -> &str {
    if arrow.operation.is_some() { &arrow.name } else { &arrow.label }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferret_record::ArrowOperation::{Ack, Publish};

    /// Each word is an arrow. A lower-case word is minor, `!` marks a fault, and `+` marks a difference.
    fn arrows(text: &str) -> Vec<Arrow> {
        let arrow = |word: &str| Arrow {
            label: word.trim_end_matches(['!', '+']).to_owned(),
            kind: if word.starts_with(char::is_lowercase) { ArrowKind::Minor } else { ArrowKind::Write },
            fault: word.ends_with('!').then(String::new),
            difference: word.ends_with('+').then(String::new),
            ..Arrow::default()
        };
        text.split_whitespace().map(arrow).collect()
    }

    fn layout(this_run: &str, without_faults: &str) -> String {
        let labels = |side: &[&Arrow]| side.iter().map(|arrow| arrow.label.as_str()).collect::<String>();
        let describe = |row: &Row<'_>| format!("{}|{}", labels(&row.this_run), labels(&row.without_faults));
        rows(&arrows(this_run), &arrows(without_faults)).iter().map(describe).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_repeated_or_missing_step_has_no_partner() {
        assert_eq!(layout("D P! D P+ C", "D P C"), "D|D P|P D| P| C|C");
        assert_eq!(layout("D P! A", "D P C+ A"), "D|D P|P |C A|A");
    }

    #[test]
    fn steps_are_paired_by_their_operation_and_not_by_their_label() {
        let step = |label, operation| {
            let mut arrows = arrows(label);
            arrows[0].operation = Some(operation);
            arrows
        };

        assert_eq!(rows(&step("A", Ack), &step("B", Ack)).len(), 1);
        assert_eq!(rows(&step("A", Ack), &step("A", Publish)).len(), 2);
    }

    #[test]
    fn minor_arrows_are_folded_unless_they_are_marked() {
        assert_eq!(layout("a b c! d e W f g+", "a b c d e W f"), "ab|ab c|c de|de W|W f|f g|");
    }

    #[test]
    fn a_long_story_is_folded_far_from_its_marks() {
        let filler = "W ".repeat(30);
        let rows = layout(&format!("{filler} P! {filler} Q+"), "");
        let fold = |arrows: usize| format!("{}|", "W".repeat(arrows));
        let context = "W| W| W| W|";
        assert_eq!(rows, format!("{} {context} P| {context} {} {context} Q|", fold(26), fold(22)));
    }
}
