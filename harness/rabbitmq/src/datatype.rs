//! The `datatype` of a key in a Cuttlefish schema, as far as Ferret can check a value against it.

/// The values that one key accepts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Datatype {
    words: Vec<String>,
    has_integers: bool,
}

impl Datatype {
    /// Reads the option `{datatype, …}` of a mapping. Returns `None` if the type allows more than words and integers.
    pub(crate) fn of_mapping(term: &str) -> Option<Self> {
        let code: String =
            term.lines().filter_map(|line| line.split('%').next()).flat_map(str::split_whitespace).collect();
        let (mapping, _) = code.split_once("]}.")?;
        let (_, rest) = mapping.split_once("{datatype,")?;
        let written = *split_terms(rest).first()?;

        let mut datatype = Self::default();
        for alternative in split_terms(written.strip_prefix('[').unwrap_or(written)) {
            let words = match alternative {
                "integer" => {
                    datatype.has_integers = true;
                    continue;
                }
                "flag" => "on,off",
                other => other.strip_prefix("{enum,[").or_else(|| other.strip_prefix("{atom,"))?,
            };
            datatype.words.extend(split_terms(words).into_iter().map(|word| word.trim_matches('\'').to_owned()));
        }
        Some(datatype)
    }

    pub(crate) fn allows(&self, value: &str) -> bool {
        self.words.iter().any(|word| word == value) || self.has_integers && value.parse::<i128>().is_ok()
    }

    /// Lists the allowed values, such as `` `infinity`, an integer ``.
    pub(crate) fn describe(&self) -> String {
        let words = self.words.iter().map(|word| format!("`{word}`"));
        Vec::from_iter(words.chain(self.has_integers.then(|| "an integer".to_owned()))).join(", ")
    }
}

/// Splits Erlang terms at their commas, up to the bracket that closes their list or tuple.
fn split_terms(text: &str) -> Vec<&str> {
    let mut terms = Vec::new();
    let mut start = 0;
    let mut depth = 0;
    for (at, character) in text.char_indices().chain([(text.len(), ']')]) {
        match character {
            '[' | '{' => depth += 1,
            ']' | '}' if depth > 0 => depth -= 1,
            ']' | '}' | ',' if depth == 0 => {
                terms.push(&text[start..at]);
                start = at + 1;
                if character != ',' {
                    break;
                }
            }
            _ => {}
        }
    }
    terms
}

#[cfg(test)]
mod tests {
    use super::*;

    fn datatype(options: &str) -> Option<Datatype> {
        Datatype::of_mapping(&format!(", \"key\", \"app.key\", [\n  %% {{datatype, flag}}\n  {options}\n]}}.\n"))
    }

    #[test]
    fn words_and_integers_are_checked() {
        let mode = datatype("{datatype, {enum, [ignore, pause_minority, 'a-b']}}").unwrap();
        assert!(mode.allows("pause_minority") && mode.allows("a-b"));
        assert!(!mode.allows("pause-minority") && !mode.allows("1"));

        let limit = datatype("{datatype, [{atom, infinity}, integer]}, {validators, [\"positive\"]}").unwrap();
        assert!(limit.allows("infinity") && limit.allows("-5") && !limit.allows("5s"));
        assert_eq!(limit.describe(), "`infinity`, an integer");
    }

    #[test]
    fn any_other_type_is_not_checked() {
        assert_eq!(datatype("{datatype, [integer, string]}"), None);
        assert_eq!(datatype("{datatype, {duration, ms}}"), None);
        assert_eq!(datatype("{default, 1}"), None);
    }
}
