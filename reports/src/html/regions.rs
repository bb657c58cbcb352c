//! Markers around the parts of a run's page that are rendered from events. With them, a page can be updated for a new
//! verdict without the event log.
//!
//! Untrusted text cannot forge a marker, because `<` is always escaped.

use maud::{Markup, PreEscaped, Render, html};

const BEGIN: &str = "<!--events-->";
const END: &str = "<!--/events-->";

/// Encloses `content` in markers.
pub(super) fn region(content: impl Render) -> Markup {
    html! { (PreEscaped(BEGIN)) (content) (PreEscaped(END)) }
}

/// Copies the regions of `old` into `fresh`. Returns `None` if the pages have different numbers of regions.
pub(super) fn refill(fresh: &str, old: &str) -> Option<String> {
    let mut out = String::with_capacity(old.len() + 1024);
    let mut fresh = fresh;
    let mut old = old;
    while let Some((outside, rest)) = fresh.split_once(BEGIN) {
        out.push_str(outside);
        let (_, rest) = rest.split_once(END)?;
        fresh = rest;
        let (_, rest) = old.split_once(BEGIN)?;
        let (kept, rest) = rest.split_once(END)?;
        old = rest;
        out.extend([BEGIN, kept, END]);
    }
    out.push_str(fresh);
    (!old.contains(BEGIN)).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_come_from_the_old_page_and_the_rest_from_the_new() {
        let old = html! { "old" (region("one")) "middle" (region("two")) "end" };
        let fresh = html! { "new" (region("")) "centre" (region("")) "last" };
        let expected = html! { "new" (region("one")) "centre" (region("two")) "last" };
        assert_eq!(refill(&fresh.0, &old.0), Some(expected.0));
    }

    #[test]
    fn another_kind_of_page_is_not_refilled() {
        assert_eq!(refill(&region("").0, "nothing"), None);
        assert_eq!(refill("nothing", &region("").0), None);
    }
}
