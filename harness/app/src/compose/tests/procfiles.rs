//! Procfiles, and the servers that their `.env` names.

use super::{convert, error};

#[test]
fn a_typical_procfile() {
    let procfile =
        "# Heroku\nrelease: python migrate.py\nweb: gunicorn -b 0.0.0.0:$PORT shop\n\nworker: celery -A shop worker\n";
    let env = "DATABASE_URL=postgres://shop:p%40ss@localhost:5433/shop\nREDIS_URL=redis://localhost/0\n\
               RESULTS_URL=redis://127.0.0.1/1\nCLOUDAMQP_URL=amqps://abc:word@mq.example.com/abc\n";
    let output = convert(&[("Procfile", procfile), (".env", env)]).output;
    insta::assert_snapshot!(output.scenario + "\n---\n" + &output.secrets.unwrap());
}

#[test]
fn ports_count_from_that_of_the_env_file() {
    let converted = convert(&[("Procfile", "admin: serve $PORT\nweb: serve"), (".env", "PORT=3000")]);
    converted.expect("processes/web/port", "3000");
    converted.expect("processes/web/env", "");
    converted.expect("processes/admin/env", "{ PORT = '3100' }");
}

#[test]
fn no_url_leads_to_a_real_server() {
    let env =
        "A=amqp://guest:guest@localhost:5673/%2F\nB=mysql://root:word@192.0.2.1:3307/shop\nC=redis://cache.example.com";
    let converted = convert(&[("Procfile", "worker: work"), (".env", env)]);
    let expected = "{ A = 'amqp://guest:guest@rabbitmq/%2F', B = 'mysql://root:${MYSQL_PASSWORD}@mysql:3307/shop' }";
    converted.expect("processes/worker/env", expected);
    converted.expect("hosts", "{ 'cache.example.com' = ['redis'] }");
    converted.expect("cluster", "{ nodes = 1 }");
}

#[test]
fn a_line_that_is_no_process_is_reported() {
    assert!(error(&[("Procfile", "web: a\nrun b")]).starts_with("Procfile:2: expected `name: command`"));
    assert!(error(&[("Procfile", "web: a\nweb: b")]).starts_with("Procfile:2: the key `web` occurs twice"));
    assert!(error(&[("Procfile", "web: a"), (".env", "A='b")]).starts_with(".env:1: the value has no closing quote"));
}

#[test]
fn npm_keeps_its_files_in_the_data_folder() {
    let converted = convert(&[("Procfile", "worker: npm start\nother: node other.js")]);
    converted.expect("processes/worker/env/npm_config_cache", "'${FERRET_DATA}/npm'");
    converted.expect("processes/other/env", "");
}
