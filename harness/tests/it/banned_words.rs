//! Checks user-facing text (output, help, manual and schemas) for banned words.
//!
//! These words were once used in a project-specific sense that confused readers. The test scans the string literals of
//! all sources, because most output comes from them.

use crate::style::files;

/// Banned words, each with suggested replacements.
const BANNED: [(&str, &str); 18] = [
    ("mend", "fix"),
    ("mends", "fixes"),
    ("mended", "fixed"),
    ("tell", "print, report, distinguish"),
    ("tells", "prints, reports, shows"),
    ("telling", "reporting"),
    ("told", "printed, reported, received"),
    ("notice", "detect"),
    ("notices", "detects"),
    ("noticed", "detected"),
    ("former", "earlier, the previous run's"),
    ("foreign", "another program's"),
    ("promised", "acknowledged, voted"),
    ("owe", "must"),
    ("owes", "must"),
    ("owed", "due"),
    ("not asked", "vacuous"),
    ("none of ours", "another program's"),
];

/// Returns the banned words in `text`, each with its replacements. A hyphenated name counts as one word.
fn find_banned(text: &str) -> Vec<String> {
    let is_part = |c: char| c.is_alphanumeric() || "-_{}".contains(c);
    let stands_alone = |at: usize, word: &str| {
        let before = text[..at].chars().next_back();
        let after = text[at + word.len()..].chars().next();
        !before.is_some_and(is_part) && !after.is_some_and(is_part)
    };
    let lower = text.to_ascii_lowercase();
    let is_in = |word: &str| lower.match_indices(word).any(|(at, _)| stands_alone(at, word));
    BANNED.iter().filter(|(word, _)| is_in(word)).map(|(word, instead)| format!("`{word}`: {instead}")).collect()
}

/// Returns the string literals before a file's unit tests, with their line numbers. Skips comments and character
/// literals.
fn literals(source: &str) -> Vec<(usize, &str)> {
    let source = source.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(next) = source[at..].find(['"', '\'', '/']) {
        at += next;
        let rest = &source[at..];
        if rest.starts_with("//") {
            at += rest.find('\n').unwrap_or(rest.len());
        } else if let Some(inside) = rest.strip_prefix('"') {
            let hashes = source[..at].bytes().rev().take_while(|byte| *byte == b'#').count();
            let is_raw = source[..at - hashes].ends_with('r');
            let length = if is_raw {
                inside.find(&format!("\"{}", "#".repeat(hashes)))
            } else {
                let mut escaped = false;
                inside.find(|c: char| {
                    let ends = c == '"' && !escaped;
                    escaped = c == '\\' && !escaped;
                    ends
                })
            };
            let length = length.expect("a literal has an end");
            found.push((source[..at].matches('\n').count() + 1, &inside[..length]));
            at += length + 2;
        } else if rest.starts_with("'\\") {
            at += 3 + rest[3..].find('\'').map_or(0, |end| end + 1);
        } else if rest.starts_with('\'') && rest.chars().nth(2) == Some('\'') {
            at += rest.char_indices().nth(3).map_or(rest.len(), |(end, _)| end);
        } else {
            at += 1;
        }
    }
    found
}

#[test]
fn literals_are_found_and_words_in_names_are_not() {
    let source = "// \"mend\"\nf('\"', '\\'', \"a \\\"b\\\"\", r#\"told \"you\"\"#); fn g<'a>() {}\n\"x\"\n\
                  #[cfg(test)]\nmod tests { \"told\" }";
    assert_eq!(literals(source), [(2, "a \\\"b\\\""), (2, "told \"you\""), (3, "x")]);
    assert_eq!(find_banned("Recommended: promise-before-told, {told}, formerly"), Vec::<String>::new());
    assert_eq!(find_banned("It is Mended."), ["`mended`: fixed"]);
}

#[test]
fn user_facing_text_has_no_banned_words() {
    let mut found = Vec::new();
    let mut scan =
        |place: String, text: &str| found.extend(find_banned(text).iter().map(|word| format!("{place} {word}")));
    for (file, text) in files("rs") {
        if file.iter().any(|part| part == "src") && !file.iter().any(|part| part == "tests" || part == "tests.rs") {
            literals(&text).into_iter().for_each(|(line, text)| scan(format!("{}:{line}", file.display()), text));
        }
    }
    for verb in ferret_cli::verbs() {
        scan(format!("ferret {verb} --help"), &ferret_cli::help(Some(&verb)));
    }
    for (path, text) in crate::manual::pages() {
        text.lines().zip(1..).for_each(|(text, line)| scan(format!("{}:{line}", path.display()), text));
    }
    for (what, schema) in [("scenario", ferret_scenario::schema()), ("gate", ferret_search::gate::schema())] {
        scan(format!("ferret schema {what}"), &serde_json::to_string(&schema).expect("it is JSON"));
    }
    assert!(found.is_empty(), "replace these banned words:\n{}", found.join("\n"));
}
