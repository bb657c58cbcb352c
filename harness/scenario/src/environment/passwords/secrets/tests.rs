use super::*;
use crate::{
    Scenario,
    environment::{passwords::MaskedStream, variables::tests::application_with},
};

fn secrets(process: &str, inherited: &[(&str, &str)]) -> Secrets {
    let text = format!(
        "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\n[[processes]]\nname = 'p'\n{process}"
    );
    let application = Scenario::parse("s.toml", &text).unwrap().application;
    let inherited = inherited.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    Secrets::with_environment(&application, &[], &Environment::with_inherited(&application, inherited).unwrap())
}

#[test]
fn the_secrets_of_files_defaults_and_the_cluster_are_known() {
    let files = [
        ("values", "A_PASS=sesame1\nPW=sesame2\nLOGIN=sesame3\nMODE=ordinary"),
        ("exported", "URL=pg://me:${PW}@db\nAPI_TOKEN='sesame${4}'\nLEVEL=1"),
    ];
    let rest = "env-file = ['exported']\nenv.B = '${A_PASS:-sesame5} ${MODE}'\n\
                [application]\nvariables = ['values']\n[cluster]\nnodes = 1\npassword = '$LOGIN'";
    let (_folder, application) = application_with(&files, rest);
    let masked = Secrets::of(&application, &[]).mask("sesame1 sesame2 sesame3 sesame${4} sesame5 ordinary");
    assert_eq!(masked, "PASSWORD ".repeat(5) + "ordinary");
    let settings: String = public_settings(&application).into_values().collect();
    assert!(settings.contains("LEVEL=1\nMODE=ordinary") && !settings.contains("sesame"), "{settings}");
}

#[test]
fn keys_and_the_secret_parts_of_other_variables_are_known() {
    let variables = [
        ("STRIPE_KEY", "sesame1"),
        ("HEADERS", "Authorization=Bearer sesame2,team=billing"),
        ("DATABASE", "Host=db;Pwd=sesame3;Port=1"),
        ("ROUTING_KEY", "billing"),
    ];
    let masked = secrets("command = ['a']", &variables).mask("sesame1 sesame2 sesame3 Bearer billing");
    assert_eq!(masked, "PASSWORD PASSWORD PASSWORD Bearer billing");
}

#[test]
fn the_path_of_a_source_file_is_not_masked() {
    let secrets = secrets("command = ['a']", &[("DB_PASSWORD", "invoicing"), ("API_TOKEN", "x7Kq92")]);
    for path in ["invoicing/worker.py:3", "File \"/srv/invoicing.py\", line 3", "file:///srv/invoicing/a.mjs"] {
        assert_eq!(secrets.mask(path), path);
    }
    for text in ["login invoicing", "/invoicing/orders", "http://host/invoicing/a.js", "GET /x7Kq92/a.php"] {
        assert!(secrets.mask(text).contains(MASK), "{text}");
    }
}

#[test]
fn a_password_in_the_body_of_a_load_is_known() {
    let load = r#"[[load]]
        http = "POST http://p/login"
        json = '{"user": "someone", "password": "sesame1"}'"#;
    assert_eq!(secrets(&format!("command = ['a']\n{load}"), &[]).mask("someone sesame1"), "someone PASSWORD");
}

#[test]
fn a_password_in_a_shell_script_ends_at_an_operator() {
    let secrets = secrets("command = ['sh', '-c', 'export A_TOKEN=sesame1; (app --password sesame2)&& b']", &[]);
    assert_eq!(secrets.mask("sesame1 sesame2"), "PASSWORD PASSWORD");
}

#[test]
fn a_secret_is_masked_by_line_encoded_and_cut_off() {
    let secrets = secrets("command = ['a']", &[("JWT_SECRET", "one/1234\n two\"5678\n"), ("HOME", "/home/me")]);
    for (text, masked) in [
        ("key: two\"5678.", "key: PASSWORD."),
        (r#"{"key": "one/1234\n two\"5678"}"#, r#"{"key": "PASSWORD"}"#),
        ("?key=one%2F1234%0A%20two%225678", "?key=PASSWORD"),
        ("(`key one/1…`)", "(`key PASSWORD…`)"),
        ("one… one/1 /home/me", "one… one/1 /home/me"),
    ] {
        assert_eq!(secrets.mask(text), masked);
    }
}

#[test]
fn passwords_of_urls_options_and_expanded_variables_are_secrets() {
    let process = "command = ['a', '--password', 'option 1', 'pg://me:url%402@h', 'pg://public:public@h']\n\
                   env = { DB_PASSWORD = '${PW}' }";
    let secrets = secrets(process, &[("PW", "expanded"), ("DATABASE_URL", "pg://me:inherited@h")]);
    assert_eq!(secrets.mask("option 1 url%402 expanded inherited public"), "PASSWORD ".repeat(4) + "public");
}

#[test]
fn a_secret_that_contains_another_is_masked_as_a_whole() {
    let secrets = secrets("command = ['a']", &[("A_TOKEN", "abcdef"), ("B_TOKEN", "abcdef ghi")]);
    assert_eq!(secrets.mask("TOKEN=abcdef ghi"), "TOKEN=PASSWORD");
}

/// Returns the secrets of an application that has opened these files.
fn of_files(files: &[(&str, &str)]) -> Secrets {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(folder.path().join(name), text).unwrap();
    }
    Secrets::default().with_files(files.iter().map(|(name, _)| folder.path().join(name)).collect())
}

#[test]
fn a_token_of_a_variable_is_masked_whatever_its_name() {
    let process = "command = ['a']\nenv.CHAT = 'https://chat.invalid/hooks/h3Xw81bQz5?team=billing'";
    let secrets = secrets(process, &[("PARTNER", "7001:x7Kq92pLm4"), ("QUEUE", "orders.v2")]);

    assert_eq!(secrets.mask("POST /hooks/h3Xw81bQz5?team=billing"), "POST /hooks/PASSWORD?team=billing");
    assert_eq!(secrets.mask("/bot7001:x7Kq92pLm4/send x7Kq92pLm4"), "/botPASSWORD/send PASSWORD");
    assert_eq!(secrets.mask("order-2 in orders.v2 at chat.invalid"), "order-2 in orders.v2 at chat.invalid");
}

#[test]
fn a_password_with_punctuation_is_masked_as_a_whole() {
    let password = r#"p9"Xw<7&Lk\z4 Qe81Vb"#;
    let in_json = serde_json::json!({ "a": password }).to_string();

    for secrets in [secrets("command = ['a']", &[("SIGNING", password)]), of_files(&[("a.json", &in_json)])] {
        assert_eq!(secrets.mask_values(&format!("sent {password}.")), "sent PASSWORD.");
    }
}

#[test]
fn the_secret_of_a_webhook_is_masked_in_its_host_and_in_its_path() {
    let hooks = [("A", "https://eo4x9k2m7q1z8w3v.hooks.invalid"), ("B", "https://hooks.invalid/in/red-fox-runs-far")];
    let masked = secrets("command = ['a']", &hooks).mask_values(&format!("{} {}", hooks[0].1, hooks[1].1));
    assert_eq!(masked, "https://PASSWORD.hooks.invalid https://hooks.invalid/in/PASSWORD");
}

#[test]
fn a_token_among_the_arguments_is_masked() {
    let secrets = secrets("command = ['a', '--who=x7Kq92pLm4', 'order12345']", &[]);
    assert_eq!(secrets.mask_values("x7Kq92pLm4 order12345"), "PASSWORD order12345");
}

#[test]
fn a_token_in_a_cell_of_a_database_is_masked() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("keys?.db");
    let script = "create table keys (name, value, owner); insert into keys values ('maps', 'x7Kq92pLm4', 'alice')";
    rusqlite::Connection::open(&path).unwrap().execute_batch(script).unwrap();

    assert_eq!(Secrets::default().with_files([path].into()).mask_values("maps x7Kq92pLm4"), "maps PASSWORD");
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
}

#[test]
fn a_line_that_is_shown_during_the_run_has_no_token_of_any_origin() {
    let line = "order-2 at /tmp/a with x7Kq92pLm4";
    assert_eq!(Secrets::default().mask_all_tokens(line), "order-2 at /tmp/a with PASSWORD");
    assert_eq!(Secrets::default().mask(line), line);
}

#[test]
fn a_token_is_masked_in_base64_and_in_hexadecimal() {
    let secrets = secrets("command = ['a']", &[("PARTNER", "x7Kq92pLm4")]);

    assert_eq!(secrets.mask_values("bWU6eDdLcTkycExtNA=="), "bWU6PASSWORDA==");
    assert_eq!(secrets.mask_values("0x78374b713932704c6d34"), "0xPASSWORD");
}

#[test]
fn a_path_of_the_machine_is_no_secret() {
    let secrets = secrets("command = ['a']", &[("PATH", "/tmp/x7Kq92pLm4/bin:/usr/bin"), ("HOOK", "/h/h3Xw81bQz5")]);
    assert_eq!(secrets.mask("x7Kq92pLm4 h3Xw81bQz5"), "x7Kq92pLm4 PASSWORD");
}

#[test]
fn a_password_is_not_masked_within_a_longer_word() {
    let secrets = secrets("command = ['a']", &[("DB_PASSWORD", "postgres"), ("PIN", "123456"), ("A_TOKEN", "x7Kq")]);

    for text in ["sqlalchemy.dialects.postgresql", "mypostgres", "1767123456000", "x7Kqueue"] {
        assert_eq!(secrets.mask_values(text), text);
    }
    assert_eq!(secrets.mask_values("as postgres, 123456, x7Kq"), "as PASSWORD, PASSWORD, PASSWORD");
    assert_eq!(secrets.mask_values(r"a\npostgres %3Apostgres -ppostgres"), r"a\nPASSWORD %3APASSWORD -pPASSWORD");
}

#[test]
fn a_password_that_is_no_word_is_masked_before_any_text() {
    let secrets = secrets("command = ['a']", &[("A_PASSWORD", "open-sesame"), ("B_PASSWORD", "hunter2")]);
    assert_eq!(secrets.mask_values("open-sesamels: ahunter2"), "PASSWORDls: aPASSWORD");
}

#[test]
fn the_tokens_of_settings_code_and_bare_files_are_masked() {
    let secrets = of_files(&[
        ("settings.json", r#"{"maps": "x7Kq92pLm4", "password": "hunter", "partner": "blue-heron-at-dawn"}"#),
        ("worker.py", "class Base64Reader:\n    KEY = 'h3Xw81bQz5'\n    FIRST = 'order12345'"),
        ("partner", "Summer2024\n"),
    ]);

    for secret in ["x7Kq92pLm4", "hunter", "blue-heron-at-dawn", "h3Xw81bQz5", "Summer2024"] {
        assert_eq!(secrets.mask_values(secret), MASK, "{secret}");
    }
    assert_eq!(secrets.mask_values("Base64Reader order12345 maps"), "Base64Reader order12345 maps");
}

#[test]
fn only_a_record_or_a_phrase_can_be_shown_to_be_public() {
    let files = [("orders.csv", "id,key\nx7Kq92pLm4,h3Xw81bQz5\n"), (".env", "A=order-events-retry\nB=b5Tr07kWv2")];
    let secrets = of_files(&files).except(|value, origin| origin >= Origin::Record && value != "h3Xw81bQz5");

    let masked = secrets.mask_values("x7Kq92pLm4 order-events-retry h3Xw81bQz5 b5Tr07kWv2");
    assert_eq!(masked, "x7Kq92pLm4 order-events-retry PASSWORD PASSWORD");
}

#[test]
fn the_hashes_of_settings_keep_a_token_whose_name_is_harmless() {
    let (_folder, application) = application_with(&[("exported", "BUILD=x7Kq92pLm4")], "env-file = ['exported']");
    let settings: String = public_settings(&application).into_values().collect();
    assert_eq!(settings, "BUILD=x7Kq92pLm4\n");
}

#[test]
fn a_stream_is_masked_wherever_its_writes_end() {
    let secrets = secrets("command = ['a']", &[("PARTNER", "x7Kq92pLm4x7")]);
    let text = b"sent x7Kq92pLm4x7 to x7Kq and x7Kq92pLm4x7";

    for length in 1..text.len() {
        let mut stream = MaskedStream::new(secrets.clone());
        let mut written: Vec<u8> = text.chunks(length).flat_map(|chunk| stream.write(chunk)).collect();
        written.extend(stream.finish());
        assert_eq!(String::from_utf8(written).unwrap(), "sent PASSWORD to x7Kq and PASSWORD", "{length}");
    }
}
