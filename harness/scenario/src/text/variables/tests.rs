use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_pcg::Pcg64Mcg;

use super::*;

fn environment(name: &str) -> Option<String> {
    let variables = [("SET", "one"), ("EMPTY", ""), ("DOLLAR", "${SET}")];
    variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
}

fn read(text: &str) -> Result<BTreeMap<String, String>, EnvFileError> {
    EnvFile::parse(text)?.resolve(&environment)
}

#[test]
fn references_expand_as_in_compose() {
    let cases = [
        ("$SET/${SET}s $SETs", "one/ones "),
        ("$$SET $${SET} $$$SET", "$SET ${SET} $one"),
        ("5$ $1 $(date) $", "5$ $1 $(date) $"),
        ("${SET:-d} ${EMPTY:-d} ${UNSET:-d}", "one d d"),
        ("${SET-d} ${EMPTY-d} ${UNSET-d}", "one  d"),
        ("${SET:+a} ${EMPTY:+a} ${UNSET:+a}", "a  "),
        ("${SET+a} ${EMPTY+a} ${UNSET+a}", "a a "),
        ("${SET:?why}${EMPTY?why}", "one"),
        ("${UNSET:-${EMPTY:-$SET}!}", "one!"),
        ("${SET:-${UNSET:?not evaluated}}", "one"),
        ("${UNSET:-{\"a\": {}}} {x}}", "{\"a\": {}} {x}}"),
        ("${UNSET:-amqp://a:b@c:1/?x=-+}", "amqp://a:b@c:1/?x=-+"),
        ("$DOLLAR", "${SET}"),
    ];
    for (text, expected) in cases {
        assert_eq!(interpolate(text, &environment).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn a_bad_reference_is_an_error() {
    let missing = |name: &str, reason: &str| TemplateError::Missing { name: name.into(), reason: reason.into() };
    let cases = [
        ("${SET", TemplateError::Unclosed),
        ("${SET:-${A}", TemplateError::Unclosed),
        ("${}", TemplateError::BadReference),
        ("${1A}", TemplateError::BadReference),
        ("${SET/a/b}", TemplateError::BadReference),
        ("${SET:=a}", TemplateError::BadReference),
        ("${UNSET?}", missing("UNSET", "")),
        ("${EMPTY:?unlike $SET}", missing("EMPTY", "unlike ${SET}")),
        (&"${A:-".repeat(100_000), TemplateError::TooDeep),
    ];
    for (text, expected) in cases {
        assert_eq!(interpolate(text, &environment), Err(expected));
    }
}

#[test]
fn a_template_lists_its_nested_references() {
    let template = Template::parse("a${A:-$B}$$C${D}").unwrap();
    let names: Vec<&str> = template.references().iter().map(|reference| reference.name.as_str()).collect();
    assert_eq!(names, ["A", "B", "D"]);
    assert_eq!(template.as_literal(), None);
    assert_eq!(Template::parse("a$$b").unwrap().as_literal(), Some("a$b"));
}

#[test]
fn values_of_a_file_read_as_in_compose() {
    let cases = [
        ("A=b", "b"),
        ("  export A = b c  ", "b c"),
        ("A: b", "b"),
        ("A=", ""),
        ("A= # comment", ""),
        ("A=b # comment", "b"),
        ("A=b# c", "b# c"),
        ("A=#b", "#b"),
        ("A=b=c\"d\"", "b=c\"d\""),
        ("A=\"b # c\" # comment", "b # c"),
        ("A=\"b\";", "b"),
        ("A='$SET ${SET}'", "$SET ${SET}"),
        (r"A='it\'s\t'", r"it's\t"),
        (r"A=b\tc", r"b\tc"),
        (r#"A="\"b\"\t\n\\n\d\$SET $SET\\""#, "\"b\"\t\n\\n\\d$SET one\\"),
        ("A='b\n# c\nD=e'", "b\n# c\nD=e"),
        ("\u{feff}# comment\r\n\r\nA=\"b\r\nc\"\r\n", "b\nc"),
        ("# comment\rA=b\rA=${A}c\n", "bc"),
        ("A='b\rc'\n", "b\rc"),
        ("A=b\nA=${A}c", "bc"),
    ];
    for (text, expected) in cases {
        assert_eq!(read(text), Ok(BTreeMap::from([("A".to_owned(), expected.to_owned())])), "{text}");
    }
}

#[test]
fn the_environment_sets_bare_names_and_takes_precedence_in_references() {
    let variables = read("EMPTY\nUNSET # comment\nSET=two\nexport=$SET\nexported.a-b[0]=1").unwrap();
    let variables: Vec<String> = variables.iter().map(|(name, value)| format!("{name}={value}")).collect();
    assert_eq!(variables, ["EMPTY=", "SET=two", "export=one", "exported.a-b[0]=1"]);
}

#[test]
fn an_error_in_a_file_has_its_line_and_no_value() {
    let cases = [
        ("two words=hunter2", EnvFileErrorKind::BadName),
        ("=hunter2", EnvFileErrorKind::BadName),
        ("hunter2!", EnvFileErrorKind::BadName),
        ("A=\"hunter2\nB=c", EnvFileErrorKind::UnclosedQuote),
        ("A='a'hunter2'", EnvFileErrorKind::TextAfterQuote),
        ("A=hunter2\0", EnvFileErrorKind::ZeroByte),
        ("A=a${hunter2", TemplateError::Unclosed.into()),
    ];
    for (text, kind) in cases {
        let error = read(&format!("# comment\nFIRST='a\nb'\n\n{text}\n")).unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
        assert_eq!(error, EnvFileError { line: 5, kind });
    }
}

#[test]
fn values_that_multiply_are_refused() {
    let doubling = |times: usize| format!("A=ab\n{}", "A=$A$A\n".repeat(times));
    assert_eq!(read(&doubling(100)).unwrap_err().kind, TemplateError::TooLong.into());
    let copies = doubling(18) + &"B=$A\n".repeat(1000);
    assert_eq!(read(&copies).unwrap_err().kind, EnvFileErrorKind::TooLarge);
}

fn random_text(random: &mut Pcg64Mcg) -> String {
    let pieces = [
        "$", "${", "${SET", "${A:-", "{", "}", "}", ":", "-", "?", "+", "SET", "A", "A=", "é", " ", "\n", "#", "'",
        "\"", "\\", "export ",
    ];
    (0..random.random_range(0..12)).map(|_| *pieces.choose(random).unwrap()).collect()
}

#[test]
fn a_written_template_parses_to_itself() {
    let mut random = Pcg64Mcg::seed_from_u64(1);
    let mut with_references = 0;
    for _ in 0..20_000 {
        let text = random_text(&mut random);
        assert_eq!(interpolate(&Template::literal(&text).to_string(), &environment).as_ref(), Ok(&text));
        let Ok(template) = Template::parse(&text) else { continue };
        with_references += usize::from(template.as_literal().is_none());
        assert_eq!(Template::parse(&template.to_string()), Ok(template), "{text}");
    }
    assert!(with_references > 500, "{with_references}");
}

#[test]
fn any_value_survives_double_quotes_and_any_text_reads_alike_with_other_line_ends() {
    let mut random = Pcg64Mcg::seed_from_u64(2);
    for _ in 0..20_000 {
        let text = random_text(&mut random);
        let quoted = text.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
        assert_eq!(read(&format!("A=\"{quoted}\"\n")).unwrap()["A"], text);
        assert_eq!(read(&text.replace('\n', "\r\n")), read(&text));
        assert_eq!(read(&text.replace('\n', "\r")), read(&text));
    }
}
