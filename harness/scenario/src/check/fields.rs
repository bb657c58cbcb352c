//! Validates single values of a scenario file: names, references, rates, sizes and durations.

use std::{
    collections::BTreeMap,
    ops::{Range, RangeInclusive},
    time::Duration,
};

use super::{Checker, line_of};
use crate::{
    BODY_BYTES_MIN, NAME_BYTES_MAX, Placement, Spread, Target,
    file::PublishersTable,
    syntax::{self, ValueError},
    target::TargetScope,
    values::Field,
};

/// The minimum body size in bytes. The body must have room for the message id.
const BODY_MIN: u64 = BODY_BYTES_MIN as u64;
/// The largest body, in bytes.
const BODY_MAX: u64 = 16 * 1024 * 1024;

impl Checker<'_> {
    pub(crate) fn name(&mut self, field: &Field<String>, kind: &str) -> String {
        let Field(Some(at)) = field else { return String::new() };
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let node_like = at.value.strip_prefix('n').is_some_and(|rest| rest.parse::<u64>().is_ok());
        // The name is also used as a directory name.
        let good = (1..=NAME_BYTES_MAX).contains(&at.value.len()) && !at.value.starts_with('.');
        if !good || !at.value.chars().all(allowed) {
            let message = format!("`{}` is not a valid name for {kind}", at.value);
            let label = format!("1 to {NAME_BYTES_MAX} letters, digits, `-`, `_` and `.`, not beginning with `.`");
            self.problems.add(&at.span, message, label, None);
        } else if node_like {
            let message = format!("`{}` is not a valid name for {kind}", at.value);
            self.problems.add(&at.span, message, "reserved for nodes", Some("choose another name".into()));
        }
        at.value.clone()
    }

    /// Validates a queue or exchange name. It is only used over AMQP, so almost any text is allowed.
    pub(crate) fn amqp_name(&mut self, field: &Field<String>, kind: &str) -> String {
        let Field(Some(at)) = field else { return String::new() };
        if !(1..=NAME_BYTES_MAX).contains(&at.value.len()) || at.value.contains(char::is_control) {
            let message = format!("`{}` is not a valid name for {kind}", at.value);
            let label = format!("1 to {NAME_BYTES_MAX} bytes, without control characters");
            self.problems.add(&at.span, message, label, None);
        }
        at.value.clone()
    }

    pub(crate) fn check_unique(&mut self, seen: &mut BTreeMap<String, usize>, field: &Field<String>, what: &str) {
        let Field(Some(at)) = field else { return };
        if let Some(offset) = seen.insert(at.value.clone(), at.span.start) {
            let first = line_of(self.text, offset);
            let message = format!("there are two {what}s called `{}`", at.value);
            let help = format!("the first is in line {first}; choose another name here");
            self.problems.add(
                &at.span,
                message.replace("group of clientss", "groups of clients"),
                "duplicate name",
                Some(help),
            );
        }
    }

    pub(crate) fn queue(&mut self, field: &Field<String>) -> usize {
        let Field(Some(at)) = field else { return 0 };
        self.queue_indexes.get(&at.value).copied().unwrap_or_else(|| {
            let help = crate::text::problem::suggestion(&at.value, &names_in_order(&self.queue_indexes));
            self.problems.add(&at.span, format!("unknown queue `{}`", at.value), "no such `[[queues]]`", Some(help));
            0
        })
    }

    pub(crate) fn rate(&mut self, field: &Field<f64>) -> f64 {
        let Field(Some(at)) = field else { return 1.0 };
        if !(at.value >= 0.001 && at.value <= 100_000.0) {
            let help = "write messages per virtual second and client, such as `rate = 100`".to_owned();
            let label = "must be from 0.001 to 100000";
            self.problems.add(&at.span, "`rate` is out of range", label, Some(help));
        }
        at.value
    }

    pub(crate) fn body(&mut self, table: &PublishersTable) -> Spread<u64> {
        let Field(Some(at)) = &table.body else { return Spread::exactly(128) };
        match syntax::size_range(&at.value.0) {
            Ok(spread) if spread.min >= BODY_MIN && spread.max <= BODY_MAX => spread,
            Ok(_) => {
                let help =
                    format!("the body must hold the message id: write at least `\"{BODY_MIN}B\"`, at most `\"16MiB\"`");
                let label = format!("{BODY_MIN}B to 16MiB");
                self.problems.add(&at.span, "`body` is out of range", label, Some(help));
                Spread::exactly(128)
            }
            Err(error) => {
                self.report_invalid(&at.span, "invalid size", error);
                Spread::exactly(128)
            }
        }
    }

    pub(crate) fn placement(&mut self, field: &Field<crate::values::TargetText>, roles: TargetScope<'_>) -> Placement {
        match field {
            Field(None) => Placement::Spread,
            Field(Some(at)) if at.value.0 == "spread" => Placement::Spread,
            Field(Some(at)) => Placement::At(roles.target(&at.value.0, &at.span, self.problems).unwrap_or(Target::Any)),
        }
    }

    pub(crate) fn duration<T: AsRef<str>>(
        &mut self,
        field: &Field<T>,
        default: Spread<Duration>,
        bounds: RangeInclusive<Duration>,
    ) -> Duration {
        let Field(Some(at)) = field else { return default.min };
        match syntax::duration(at.value.as_ref()) {
            Ok(duration) => {
                self.check_bounds(&at.span, Spread::exactly(duration), bounds);
                duration
            }
            Err(error) => {
                self.report_invalid(&at.span, "invalid duration", error);
                default.min
            }
        }
    }

    pub(crate) fn duration_range<T: AsRef<str>>(
        &mut self,
        field: &Field<T>,
        default: Spread<Duration>,
        bounds: RangeInclusive<Duration>,
    ) -> Spread<Duration> {
        let Field(Some(at)) = field else { return default };
        match syntax::duration_range(at.value.as_ref()) {
            Ok(spread) => {
                self.check_bounds(&at.span, spread, bounds);
                spread
            }
            Err(error) => {
                self.report_invalid(&at.span, "invalid duration", error);
                default
            }
        }
    }

    fn check_bounds(&mut self, span: &Range<usize>, spread: Spread<Duration>, bounds: RangeInclusive<Duration>) {
        let (min, max) = bounds.into_inner();
        if spread.min < min || spread.max > max {
            let label = format!("must be between {min:?} and {max:?}");
            self.problems.add(span, "this duration is out of range", label, None);
        }
    }

    pub(crate) fn report_invalid(&mut self, span: &Range<usize>, message: &str, error: ValueError) {
        self.problems.add(span, message, error.label, Some(error.help));
    }
}

/// Returns the names of an index in the order of the file.
pub(crate) fn names_in_order(indexes: &BTreeMap<String, usize>) -> Vec<&str> {
    let mut names = Vec::from_iter(indexes.keys().map(String::as_str));
    names.sort_by_key(|name| indexes[*name]);
    names
}
