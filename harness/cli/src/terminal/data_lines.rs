//! Formats the block of `ignore-data` lines with which a command ends.

use std::collections::BTreeMap;

use ferret_record::{DataGuess, DataLine};
use ferret_scenario::text::{toml_writer, visible::escape_line};

/// Returns nothing if there are no lines. The comments are not wrapped, so that the block stays valid TOML.
pub(crate) fn data_block(lines: &[DataLine]) -> String {
    if lines.is_empty() {
        return String::new();
    }

    let mut groups: BTreeMap<DataGuess, Vec<&DataLine>> = BTreeMap::new();
    for line in lines {
        groups.entry(line.guess).or_default().push(line);
    }

    let mut text = "\nIf a difference is intended, add its line under [application]:\nignore-data = [\n".to_owned();
    for (guess, lines) in groups {
        text += &format!("  # {}\n", guess.heading());
        for line in &lines {
            text += &format!("  {},  # {}\n", quoted(&line.pattern), escape_line(&line.example));
        }

        let growing: Vec<String> = lines.iter().filter(|it| it.may_repeat).map(|it| quoted(&it.pattern)).collect();
        if !growing.is_empty() {
            text +=
                &format!("  # or, to allow only more rows or greater numbers: may-repeat = [{}]\n", growing.join(", "));
        }
    }
    text + "]\n"
}

fn quoted(pattern: &str) -> String {
    toml_writer::string(pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_of_a_table_replaces_that_of_its_column_unless_that_is_damage() {
        let count = |guess| {
            let mut of_column = DataLine::new("db:log.at".to_owned(), guess, String::new(), false);
            of_column.table = Some("db:log".to_owned());
            DataLine::merged([
                of_column,
                DataLine::new("db:log".to_owned(), DataGuess::Bookkeeping, String::new(), true),
            ])
            .len()
        };
        assert_eq!(count(DataGuess::Bookkeeping), 1);
        assert_eq!(count(DataGuess::Damage), 2);
    }

    #[test]
    fn the_block_is_toml_whatever_the_data_contains() {
        let line = |pattern: &str, guess| DataLine::new(pattern.to_owned(), guess, "a\n] # \"b\"".to_owned(), true);
        let lines = [line("db:a\".b", DataGuess::Damage), line("db:jobs.attempts", DataGuess::Bookkeeping)];

        let block = data_block(&lines);
        let table: toml::Table = block[block.find("ignore-data").unwrap()..].parse().unwrap();
        assert_eq!(table["ignore-data"], toml::Value::from(vec!["db:jobs.attempts", "db:a\".b"]));
    }
}
