//! Recognizes the paths of source files in stacks and in the output of processes.

use std::ops::Range;

const EXTENSIONS: &str = "c cc cjs cpp cs erl ex exs go groovy java js jsx kt mjs php py rb rs scala sh ts tsx";

/// Returns the path of a source file that includes `place`, if `text` has one.
pub(super) fn source_path_around(text: &str, place: Range<usize>) -> Option<&str> {
    let before = text[..place.start].trim_end_matches(is_in_path);
    let after = text[place.end..].trim_start_matches(is_in_path);
    let path = text[before.len()..text.len() - after.len()].trim_end_matches('.');

    let is_in_url = before.ends_with([':', '@']) && !before.ends_with("file:");
    let (stem, extension) = path.rsplit_once('.')?;
    let is_in_stem = place.end <= before.len() + stem.len();
    (!is_in_url && is_in_stem && EXTENSIONS.split(' ').any(|known| known == extension)).then_some(path)
}

fn is_in_path(c: char) -> bool {
    c.is_alphanumeric() || "/._-".contains(c)
}
