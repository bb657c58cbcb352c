//! A setting that cannot stay as it is gets a replacement or a note.

use super::convert;

#[test]
fn the_lost_settings_of_a_ready_made_server_are_named() {
    let compose = "services:
  db:
    image: mysql
    environment: { MYSQL_DATABASE: shop, TZ: Asia/Tokyo }
    volumes: ['./a.cnf:/etc/mysql/conf.d/a.cnf', 'data:/var/lib/mysql']
    configs: [{ source: schema, target: /docker-entrypoint-initdb.d/1.sql }]
    ulimits:
      nofile: 10
configs: { schema: { content: create table a } }";
    let converted = convert(&[("compose.yaml", compose), ("a.cnf", "")]);

    converted
        .expect_note("db", "over: TZ, /etc/mysql/conf.d/a.cnf (compose.yaml:5), /docker-entrypoint-initdb.d/1.sql");
    converted.expect_note("db", "`ulimits` (compose.yaml:7) is not carried over");
}

#[test]
fn an_inline_configuration_of_the_broker_is_read() {
    let compose = r#"
services:
  mq: { image: rabbitmq, environment: [RABBITMQ_PLUGINS=a], configs: [{ source: a, target: /etc/rabbitmq/conf.d/a.conf }] }
configs: { a: { content: "default_vhost = shop\nheartbeat = 5" } }"#;
    let converted = convert(&[("compose.yaml", compose)]);

    converted.expect("cluster/vhost", "'shop'");
    converted.expect_note("mq", "Not carried over: heartbeat, RABBITMQ_PLUGINS.");
}

#[test]
fn a_published_port_is_replaced_or_named() {
    let compose = "services:
  db: { image: postgres, ports: ['5433:5432'] }
  a: { image: a, network_mode: host, env_file: a.env, environment: [DB_HOST=localhost, DB_PORT=5433] }
  cache: { image: redis, ports: ['6379:6379'] }
  c: { image: c, network_mode: host, command: 'localhost:6379' }
  b: { image: b, environment: ['DB=host.docker.internal:5433', 'OWN=localhost:5433'] }";
    let converted = convert(&[("compose.yaml", compose), ("a.env", "URL=postgres://localhost:5433/a")]);

    converted.expect("processes/a/env/URL", "'postgres://db:5432/a'");
    converted.expect_note("a", "DB_PORT has the published port 5433. Connect to db:5432");
    converted.expect("processes/c/command", "['cache:6379']");
    converted.expect("processes/b/env", "{ DB = 'db:5432', OWN = 'localhost:5433' }");
}
