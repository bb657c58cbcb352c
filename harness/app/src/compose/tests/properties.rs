//! Seeded tests with arbitrary input.

use ferret_scenario::text::variables::Template;
use proptest::{
    collection::vec,
    prelude::*,
    sample::select,
    test_runner::{Config, RngSeed},
};

use super::{
    Request,
    secrets::{expand, with_keys},
    try_convert,
};
use crate::compose::words::split;

/// Joins pieces that mean something to one of the parsers.
fn text() -> impl Strategy<Value = String> {
    let pieces = "a|é|B|1| |\n|\t|'|\"|\\|$|${A}|${A:-|}|=|:|/|/app|..|*|@|#|;|&&|<<E|[|]|://|amqp://|postgres://|u:p@|@tcp(|\
                  password|--password|-p|mysql|sh -c |--from=0 |localhost|\u{7f}|\u{1b}";
    vec(select(pieces.split('|').collect::<Vec<_>>()), 0..10).prop_map(|pieces| pieces.concat())
}

fn json(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\u{7f}', "\\u007f")
}

fn assert_toml_or_error(files: &[(&str, String)]) {
    match try_convert(files, Request::default()) {
        Ok(output) => assert!(output.scenario.parse::<toml::Table>().is_ok(), "{}", output.scenario),
        Err(error) => assert!(!error.to_string().contains(char::is_control), "{error}"),
    }
}

proptest! {
    #![proptest_config(Config { cases: 300, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn any_service_gives_toml_or_an_error(
        name in text(),
        image in select(vec!["build: .", "image: redis", "image: postgres", "image: rabbitmq", "image: minio"]),
        key in select(vec![
            "command", "entrypoint", "volumes", "ports", "hostname", "working_dir", "env_file", "user", "tmpfs", "x",
        ]),
        value in text(),
        variable in text(),
    ) {
        let keys = format!("{image}, {key}: {}, environment: [{}]", json(&value), json(&variable));
        let compose = format!("services: {{ {}: {{ {keys} }} }}", json(&name));
        assert_toml_or_error(&[("compose.yaml", compose), ("Dockerfile", "FROM a\nCOPY . /app\nCMD a".to_owned())]);
    }

    #[test]
    fn any_dockerfile_gives_toml_or_an_error(
        lines in vec((select(vec!["FROM", "ARG", "ENV", "COPY", "WORKDIR", "RUN", "CMD", "HEALTHCHECK"]), text()), 0..6),
    ) {
        let dockerfile: String = lines.iter().map(|(keyword, rest)| format!("{keyword} {rest}\n")).collect();
        let compose = "services: { a: { build: ., entrypoint: , command: } }".to_owned();
        assert_toml_or_error(&[("compose.yaml", compose), ("Dockerfile", format!("FROM a\nCMD a\n{dockerfile}"))]);
    }

    #[test]
    fn any_procfile_gives_toml_or_an_error(command in text(), url in text()) {
        assert_toml_or_error(&[("Procfile", format!("web: a{command}")), (".env", format!("A='redis://{url}'"))]);
    }

    #[test]
    fn a_variable_keeps_its_value(name in select(vec!["X", "PASSWORD"]), value in text()) {
        let converted = with_keys(&format!("environment: {{ {name}: {} }}", json(&value.replace('$', "$$"))));
        let written = converted.get(&format!("processes/a/env/{name}")).unwrap().as_str().unwrap();
        prop_assert_eq!(expand(&converted, written), value);
    }

    #[test]
    fn quoted_words_split_into_themselves(words in vec(text(), 0..4)) {
        let quoted: Vec<String> = words.iter().map(|word| format!("'{}'", word.replace('\'', "'\\''"))).collect();
        let split = split(&Template::literal(&quoted.join(" "))).unwrap();
        prop_assert_eq!(split.words, Vec::from_iter(words.iter().map(|word| Template::literal(word))));
    }
}
