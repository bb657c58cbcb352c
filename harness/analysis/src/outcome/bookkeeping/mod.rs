//! The one list of names. It guesses which differences a correct system has after a retry or a crash.
//!
//! A guess excuses nothing. It sorts the lines that a command suggests. With `compare-data = "lenient"`, it also makes
//! the difference a warning.

mod logs;

use std::collections::BTreeSet;

use ferret_scenario::{catalog::celery, text::wildcard::matches};

use crate::outcome::{Difference, EXPIRY, Kind, Outcome, Row, TableId, TableKind, times::Reading, tokens::tokens};

/// A column with one of these words in its name describes the handling of the work, and not its result.
const COLUMN_WORDS: &str = "attempt attempts retry retries tries redelivered elapsed latency took pid hostname";
const COLUMNS: &str = "last_error delivery_count delivery_tag consumer_tag duration_ms worker worker_id worker_name \
                       locked_by claimed_by handled_by processed_by";
/// Each attempt may have another id in a column with one of these in its name.
const ATTEMPT_ID_WORDS: [&str; 4] = ["request", "trace", "correlation", "message"];
/// A table with one of these words in its name records what has happened, or each attempt.
const LOG_TABLE_WORDS: &str = "log logs audit";
const ATTEMPT_TABLE_WORDS: &str = "attempt attempts retries";
/// A crash leaves a file with one of these words in its path.
const LEFTOVER_FILE_WORDS: &str = "tmp temp partial staging new swp";
/// The temporary files, and the files of tools and of a container's system. Each path is matched with a leading `/`.
const SCRATCH_FILES: &str = "*.pid *.lock *.lck *.tmp *.temp *.part *~ *.tmp.* *.tmp-* *.pyc *.profraw *.gcda *.lcov \
                             *.coverprofile */.coverage* */cover.out */coverage.* */coverage/* */coverage-*-*-*.json \
                             */htmlcov/* */covcounters.* */covmeta.* */jacoco* */.nyc_output/* */.cache/* */.npm/* \
                             */node_modules/* */.pytest_cache/* */celerybeat-schedule* */etc/* */run/* */var/cache/* \
                             */var/lock/* */var/log/*";
/// A key that lives longer is data, and no cache.
const CACHE_SECONDS_MAX: f64 = 7.0 * 86_400.0;

/// The facts of a run that the guesses need.
pub(crate) struct Guesser<'a> {
    pub run: &'a Outcome,
    pub usual: &'a Outcome,
    pub has_crash: bool,
    /// Whether work waits in a dead-letter queue. Its handler may have recorded the failure.
    pub has_parked_work: bool,
    /// The numbers that a sequence has given to one row without faults, and in the run. They differ only if the
    /// experiment could not advance that sequence.
    pub renumbered: BTreeSet<(String, String)>,
}

impl Guesser<'_> {
    pub fn note_renumbering(&mut self, difference: &Difference) {
        let Some(table) = self.usual.tables.get(&difference.table) else { return };
        for column in difference.columns.iter().filter(|column| table.generated.contains(column)) {
            if let Some((expected, actual)) = difference.values(column) {
                self.renumbered.insert((expected.to_owned(), actual.to_owned()));
            }
        }
    }

    /// Fills in [`Difference::bookkeeping`], and moves those columns to the end.
    pub fn sort(&self, difference: &mut Difference) {
        let is_whole_row = self.is_row(difference);
        let patterns = difference.patterns().into_iter().enumerate();
        let guessed = patterns.filter(|(index, _)| {
            is_whole_row || difference.columns.get(*index).is_some_and(|column| self.is_cell(difference, column))
        });
        difference.bookkeeping = guessed.map(|(_, pattern)| pattern).collect::<BTreeSet<_>>();

        let Difference { table, columns, bookkeeping, .. } = difference;
        columns.sort_by_cached_key(|column| bookkeeping.contains(&format!("{table}.{column}")));
    }

    /// Returns whether any difference of the table is probably bookkeeping.
    pub fn is_table(&self, id: &TableId) -> bool {
        let is_of_files = |outcome: &&Outcome| outcome.tables.get(id).is_some_and(|it| it.kind == TableKind::Files);
        let is_scratch = |outcome: &Outcome| {
            let path = outcome.rows(id).first().and_then(|row| row.get("path")).unwrap_or(&id.name);
            is_scratch_path(path) || logs::is_log(outcome.rows(id))
        };
        celery::is_table(&id.name) || [self.usual, self.run].into_iter().filter(is_of_files).any(is_scratch)
    }

    fn is_row(&self, difference: &Difference) -> bool {
        let name = &difference.table.name;
        let is_extra = difference.kind == Kind::Extra;
        let is_more = is_extra || difference.kind == Kind::Repeated;
        if self.is_table(&difference.table) || (self.has_parked_work && is_extra) {
            return true;
        }

        // A log that has the same entry twice may show repeated work.
        let is_new_log_entry = is_extra && has_word(&snake_case(name), LOG_TABLE_WORDS);
        match difference.table_kind {
            TableKind::Rows => is_new_log_entry || (is_more && has_word(&snake_case(name), ATTEMPT_TABLE_WORDS)),
            TableKind::Keys => is_new_log_entry || self.is_of_cache(difference),
            TableKind::Files => self.is_leftover_file(difference),
            // A queue with a generated name belongs to one client.
            TableKind::Messages => name.contains('*'),
            TableKind::Calls | TableKind::Answers => false,
        }
    }

    fn is_cell(&self, difference: &Difference, column: &str) -> bool {
        if difference.kind == Kind::WrongReference {
            let name = snake_case(column);
            return is_column(column) || ATTEMPT_ID_WORDS.iter().any(|word| name.contains(word));
        }

        let Some((expected, actual)) = difference.values(column) else { return is_column(column) };
        let is_expiry = difference.table_kind == TableKind::Keys && column == EXPIRY;
        is_column(column) || is_expiry || self.is_renumbered(expected, actual)
    }

    fn is_renumbered(&self, expected: &str, actual: &str) -> bool {
        let expected = tokens(expected);
        let actual = tokens(actual);
        let number = |token: &str| token.trim_start_matches('0').to_owned();
        let mut changed = expected.iter().zip(&actual).filter(|(one, other)| one != other).peekable();
        expected.len() == actual.len()
            && changed.peek().is_some()
            && changed.all(|(one, other)| self.renumbered.contains(&(number(one), number(other))))
    }

    /// A cache may lack an entry, a lock may be left, and a rate limit may count more. A stale value is wrong.
    fn is_of_cache(&self, difference: &Difference) -> bool {
        let expires_soon = |row: &Row| {
            let expiry = row.get(EXPIRY).and_then(|text| Reading::DateAndTime.seconds(text));
            expiry
                .is_some_and(|expiry| expiry <= self.run.period.ended.max(self.usual.period.ended) + CACHE_SECONDS_MAX)
        };
        let is_harmless = match difference.kind {
            Kind::Missing | Kind::Repeated | Kind::Extra => true,
            Kind::Different => difference.may_be_repeated_work(),
            Kind::WrongReference | Kind::Hashed => false,
        };
        is_harmless && difference.actual.iter().chain(&difference.expected).all(expires_soon)
    }

    /// A crash leaves the file that was about to be renamed.
    fn is_leftover_file(&self, difference: &Difference) -> bool {
        let path = difference.row().get("path").unwrap_or(&difference.table.name);
        let is_hidden = path.rsplit('/').next().is_some_and(|file| file.starts_with('.'));
        let has_random_part = path.split(|c: char| !c.is_alphanumeric()).any(is_random_suffix);
        let is_new = difference.kind == Kind::Extra && self.usual.rows(&difference.table).is_empty();
        is_new && ((is_hidden && self.has_crash) || has_random_part || has_word(path, LEFTOVER_FILE_WORDS))
    }
}

fn is_scratch_path(path: &str) -> bool {
    let rooted = format!("/{}", path.trim_start_matches('/'));
    SCRATCH_FILES.split(' ').any(|pattern| matches(pattern, &rooted)) || path.split('/').any(is_temporary_name)
}

pub(crate) fn is_column(column: &str) -> bool {
    let name = snake_case(column);
    COLUMNS.split(' ').any(|known| known == name) || has_word(&name, COLUMN_WORDS)
}

/// Recognizes the names that mktemp and the temporary-file libraries of Python and Rust choose.
fn is_temporary_name(name: &str) -> bool {
    let Some(rest) = name.trim_start_matches('.').strip_prefix("tmp") else { return false };
    let random = rest.trim_start_matches('.').split('.').next().unwrap_or_default();
    random.len() == 8 || (random.len() >= 4 && random.contains(|c: char| c.is_uppercase() || c.is_numeric()))
}

fn is_random_suffix(word: &str) -> bool {
    word.len() >= 8 && word.matches(char::is_numeric).count() >= 3
}

fn has_word(name: &str, words: &str) -> bool {
    name.split(|c: char| !c.is_alphanumeric()).any(|own| words.split(' ').any(|word| word == own))
}

/// Returns `order_id` for `body.orderId`.
fn snake_case(column: &str) -> String {
    let mut name = String::new();
    let mut is_after_lowercase = false;
    for c in column.rsplit('.').next().unwrap_or(column).chars() {
        if c.is_uppercase() && is_after_lowercase {
            name.push('_');
        }
        name.push(if c == '-' { '_' } else { c.to_ascii_lowercase() });
        is_after_lowercase = c.is_lowercase();
    }
    name
}
