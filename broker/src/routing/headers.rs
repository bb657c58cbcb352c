//! The headers exchange, which matches binding arguments against message headers.
//!
//! The conditions of all bindings are stored in one trie. Routing visits only the paths that the message satisfies.

use std::collections::BTreeSet;

use super::{
    Arguments, Destination, Refusal, Value,
    trie::{ROOT, Trie},
};

const MATCH: &str = "x-match";

/// Validates the `x-match` argument of a binding.
///
/// # Errors
/// Returns 406 with RabbitMQ's text for an unknown value.
pub(crate) fn check(arguments: &Arguments) -> Result<(), Refusal> {
    match arguments.get(MATCH) {
        None => Ok(()),
        Some(Value::Text(mode)) if [&b"all"[..], b"any", b"all-with-x", b"any-with-x"].contains(&mode.as_slice()) => {
            Ok(())
        }
        Some(other) => Err(Refusal::precondition_failed(format!(
            "Invalid x-match field value \"{other}\"; expected all, any, all-with-x, or any-with-x"
        ))),
    }
}

/// A required header name and value. `Value::Void` requires only that the header is present.
type Condition = (String, Value);

#[derive(Clone, Debug, Default)]
pub(super) struct Headers(Trie<Condition>);

impl Headers {
    pub(super) fn add(&mut self, arguments: &Arguments, destination: &Destination) {
        paths(arguments).into_iter().for_each(|path| self.0.add(path, destination));
    }

    /// Undoes one call to [`Self::add`].
    pub(super) fn remove(&mut self, arguments: &Arguments, destination: &Destination) {
        paths(arguments).into_iter().for_each(|path| self.0.remove(path, destination));
    }

    /// Returns the destinations of the bindings that match `headers`.
    pub(super) fn matching(&self, headers: &Arguments) -> BTreeSet<&Destination> {
        let satisfied =
            |(name, value): (&String, &Value)| [(name.clone(), Value::Void), (name.clone(), value.canonical())];
        let satisfied: BTreeSet<Condition> = headers.iter().flat_map(satisfied).collect();
        let mut found = BTreeSet::new();
        let mut left = vec![ROOT];
        while let Some(place) = left.pop() {
            let node = self.0.node(place);
            found.extend(node.destinations.keys());
            // Either set can be large, so iterate over the smaller set and look up in the larger.
            if node.next.len() < satisfied.len() {
                left.extend(node.next.iter().filter(|(step, _)| satisfied.contains(step)).map(|(_, next)| next));
            } else {
                left.extend(satisfied.iter().filter_map(|step| node.next.get(step)));
            }
        }
        found
    }
}

/// Converts a binding's arguments into trie paths. A message matches if it satisfies every condition of any one path.
/// Names that start with `x-` are ignored unless `x-match` ends in `-with-x`.
fn paths(arguments: &Arguments) -> Vec<Vec<Condition>> {
    let mode = arguments.get(MATCH).and_then(Value::as_text).unwrap_or("all");
    let with_x = mode.ends_with("-with-x");
    let wanted = arguments.iter().filter(|(name, _)| *name != MATCH && (with_x || !name.starts_with("x-")));
    let conditions = wanted.map(|(name, value)| (name.clone(), value.canonical()));
    if mode.starts_with("any") { conditions.map(|one| vec![one]).collect() } else { vec![conditions.collect()] }
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::{btree_map, vec},
        prelude::*,
        sample::select,
    };

    use super::*;

    fn matches(arguments: &Arguments, headers: &Arguments) -> bool {
        let mut index = Headers::default();
        index.add(arguments, &Destination::Queue("q".into()));
        !index.matching(headers).is_empty()
    }

    /// A reference implementation that matches a single binding without the trie.
    fn naive(arguments: &Arguments, headers: &Arguments) -> bool {
        let mode = arguments.get(MATCH).and_then(Value::as_text).unwrap_or("all");
        let with_x = mode.ends_with("-with-x");
        let mut wanted = arguments.iter().filter(|(name, _)| *name != MATCH && (with_x || !name.starts_with("x-")));
        let holds = |(name, wanted): (&String, &Value)| {
            headers.get(name).is_some_and(|value| *wanted == Value::Void || wanted.canonical() == value.canonical())
        };
        if mode.starts_with("any") { wanted.any(holds) } else { wanted.all(holds) }
    }

    fn tables() -> impl Strategy<Value = Arguments> {
        let values = vec![Value::Void, Value::Integer(1), Value::Float(1f64.to_bits()), Value::text("1")];
        btree_map(select(["a", "b", "c", "x-d"].map(str::to_owned).to_vec()), select(values), 0..4)
    }

    proptest! {
        #[test]
        fn the_trie_agrees_with_a_linear_scan_as_bindings_are_removed(
            bindings in vec((tables(), select(vec!["all", "any", "all-with-x", "any-with-x"]), "[p-z]"), 0..16),
            headers in tables(),
        ) {
            let mut index = Headers::default();
            let mut left = Vec::new();
            for (mut arguments, how, queue) in bindings {
                arguments.insert(MATCH.to_owned(), Value::text(how));
                let to = Destination::Queue(queue);
                index.add(&arguments, &to);
                left.push((arguments, to));
            }
            while !left.is_empty() {
                let expected = left.iter().filter(|(arguments, _)| naive(arguments, &headers)).map(|(_, to)| to);
                prop_assert_eq!(index.matching(&headers), expected.collect::<BTreeSet<_>>());
                let (arguments, to) = left.swap_remove(0);
                index.remove(&arguments, &to);
            }
            prop_assert_eq!(index.0.node_count(), 1);
        }
    }

    fn table(fields: &[(&str, Value)]) -> Arguments {
        fields.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
    }

    #[test]
    fn all_requires_every_header_and_any_requires_one() {
        let format = ("format", Value::text("pdf"));
        let size = ("size", Value::Integer(4));
        let with = |mode: &str| table(&[(MATCH, Value::text(mode)), format.clone(), size.clone()]);
        for (headers, all, any) in [
            (table(&[format.clone(), size.clone(), ("more", Value::Void)]), true, true),
            (table(std::slice::from_ref(&format)), false, true),
            (table(&[("format", Value::text("zip"))]), false, false),
        ] {
            assert_eq!((matches(&with("all"), &headers), matches(&with("any"), &headers)), (all, any));
        }
        assert!(matches(&table(&[]), &table(&[])), "no arguments match everything");
        assert!(
            !matches(&table(&[(MATCH, Value::text("any"))]), &table(&[])),
            "`any` without conditions matches nothing"
        );
    }

    #[test]
    fn void_tests_presence_and_x_headers_need_with_x() {
        let headers = table(&[("x-kind", Value::text("a")), ("owner", Value::Integer(1))]);
        assert!(matches(&table(&[("owner", Value::Void)]), &headers));
        let wanted = |mode: &str| table(&[(MATCH, Value::text(mode)), ("x-kind", Value::text("b"))]);
        assert!(matches(&wanted("all"), &headers));
        assert!(!matches(&wanted("all-with-x"), &headers));
        assert!(check(&wanted("some")).is_err());
        let owner = |number: f64| table(&[("owner", Value::Float(number.to_bits()))]);
        assert!(matches(&owner(1.0), &headers) && !matches(&owner(1.5), &headers), "numbers are equal in any form");
    }
}
