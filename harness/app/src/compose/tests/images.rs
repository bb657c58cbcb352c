//! The services that run from their images.

use super::{Converted, Request, UseImages, convert, secrets::expand, try_with_images};
use crate::compose::LocalImage;

const DOCKERFILE: (&str, &str) = ("Dockerfile", "FROM python\nENV A=1\nCMD serve");
const PROJECT: &str = "mq: { image: 'rabbitmq:4' }, db: { image: postgres }, api: { build: . }, \
                       pdf: { image: acme/pdf-exporter }, ui: { image: adminer }";

/// Converts `services` on a machine that has the images `present`.
fn with_present(services: &str, present: &[&str], use_images: UseImages) -> Converted {
    let compose = format!("services: {{ {services} }}");
    let files = [("compose.yaml", compose.as_str()), DOCKERFILE, ("redis.conf", "port 6380"), ("a.sh", "")];
    let request = Request { use_images, ..Request::default() };
    Converted::new(try_with_images(&files, request, &|name| present.contains(&name).then(LocalImage::default)))
}

fn images(services: &str) -> Converted {
    with_present(services, &[], UseImages::Always)
}

fn with_local(compose: &str, local: &LocalImage) -> Converted {
    Converted::new(try_with_images(&[("compose.yaml", compose)], Request::default(), &|_| Some(local.clone())))
}

#[test]
fn an_image_is_used_if_it_is_present_or_the_only_way() {
    let none_present = with_present(PROJECT, &[], UseImages::IfPresent);
    assert_eq!(none_present.output.images, ["pdf"]);
    none_present.expect("cluster/image", "'rabbitmq:4'");
    none_present.expect_note("pdf", "The first run downloads it");
    none_present.expect_note("db, api", "--images");

    let all_present = with_present(PROJECT, &["postgres", "shop-api", "adminer"], UseImages::IfPresent);
    assert_eq!(all_present.output.images, ["db", "api", "pdf"]);
    all_present.expect("processes/api", "{ name = 'api', image = 'shop-api', restart = 'on-failure' }");
    all_present.expect_note("ui", "Not started");
}

#[test]
fn an_option_asks_for_all_images_or_for_none() {
    let always = images(PROJECT);
    assert_eq!(always.output.images, ["db", "api", "pdf"]);
    always.expect_note("api", "Ferret builds none. Run:\ndocker compose build");

    let never = with_present(PROJECT, &["postgres", "shop-api"], UseImages::Never);
    assert!(!never.output.scenario.contains("image ="));
    never.expect_note("pdf", "`--host`");
}

#[test]
fn a_built_image_is_found_under_the_name_that_its_builder_gives() {
    for name in ["shop-api", "shop_api", "localhost/shop_api", "acme/twin", "localhost/acme/twin"] {
        let services = "api: { build: . }, twin: { build: ., image: acme/twin }";
        with_present(services, &[name], UseImages::IfPresent).expect("processes/api/image", &format!("'{name}'"));
    }
}

#[test]
fn a_mounted_script_runs_in_the_image_of_its_product() {
    let services = "a: { image: shop/a }, b: { image: shop/b, command: /a.sh, volumes: ['./a.sh:/a.sh'] }";
    assert_eq!(with_present(services, &[], UseImages::IfPresent).output.images, ["a", "b"]);
}

#[test]
fn a_service_that_cannot_work_is_left_out() {
    for (keys, note) in [
        ("image: '${REPO}/shop:${TAG}'", "`image` (compose.yaml:1) names no image"),
        ("image: traefik, volumes: ['/run/docker.sock:/run/docker.sock']", "In place of a proxy"),
        ("image: haproxy, ports: [5672]", "In place of a proxy"),
    ] {
        let converted = images(&format!("a: {{ {keys} }}"));
        converted.expect("hosts/a", "[]");
        converted.expect_note("a", note);
    }
}

#[test]
fn the_settings_of_a_service_are_carried_over() {
    for (keys, key, expected) in [
        ("entrypoint: ''", "entrypoint", "[]"),
        ("entrypoint: ['']", "entrypoint", "[]"),
        ("entrypoint: tini --, command: /app/a", "entrypoint", "['tini', '--']"),
        ("entrypoint: [sh, -c], command: ['a $${B} c']", "command", "['a $B c']"),
        ("command: '-v ${A:--b -c} $UNSET ${D:-e}'", "command", "['-v', '-b', '-c', '${D}']"),
        ("command: npm start, environment: [PATH=/a, UNSET]", "env", "{ PATH = '/a' }"),
        ("user: '${U:-5}:0'", "user", "'5:0'"),
        ("user: '$U:$G'", "user", "'0:0'"),
        ("working_dir: /app", "folder", "'/app'"),
        ("ports: ['80:8000']", "port", "8000"),
        ("scale: 2", "count", "2"),
        ("healthcheck: { test: curl localhost }", "ready", "{ command = ['curl', 'localhost'], required = false }"),
        ("healthcheck: { disable: true }", "ready", "{ started = true }"),
    ] {
        images(&format!("a: {{ image: a, {keys} }}")).expect(&format!("processes/a/{key}"), expected);
    }
}

#[test]
fn a_server_is_a_helper_that_is_ready_when_its_clients_can_use_it() {
    for (keys, ready) in [
        ("image: postgres, healthcheck: { test: pg_isready }", "{ port = 5432 }"),
        ("image: postgres, command: -c port=5433", "{ port = 5433 }"),
        ("image: mysql, environment: [MYSQL_TCP_PORT=3307]", "{ port = 3307 }"),
        ("image: redis, command: /a.conf, volumes: ['./redis.conf:/a.conf']", "{ port = 6380 }"),
        ("image: redis, command: sh -c 'redis-server --port $$P'", "{ required = false }"),
        (
            "image: mongo, healthcheck: { test: [CMD, a, rs.initiate()] }",
            "{ command = ['a', 'rs.initiate()'], required = false }",
        ),
        ("image: minio/minio, command: 'server --address :9010'", "{ port = 9010 }"),
        ("image: elasticsearch, healthcheck: { test: probe }", "{ command = ['probe'], required = false }"),
        ("image: elasticsearch, environment: [http.port=9201]", "{ required = false }"),
    ] {
        let converted = images(&format!("a: {{ {keys} }}"));
        converted.expect("processes/a/role", "'helper'");
        converted.expect("processes/a/restart", "'always'");
        converted.expect("processes/a/ready", ready);
    }
}

#[test]
fn a_server_is_recognized_by_the_program_of_its_image() {
    let local = LocalImage { command: vec!["postgres".into()], ..LocalImage::default() };
    let converted = with_local("services: { a: { image: acme/db }, b: { image: acme/db, command: work } }", &local);
    converted.expect("processes/a/ready", "{ port = 5432 }");
    converted.expect("processes/b/role", "");
}

#[test]
fn a_one_shot_service_is_a_job() {
    for (name, keys, role) in [
        ("db-migrate", "image: shop", "'job'"),
        ("buckets", "image: minio/mc", "'job'"),
        ("tables", "image: postgres, command: psql -h db", "'job'"),
        ("migration-worker", "image: shop", ""),
        ("setup", "image: shop, restart: always", ""),
        ("cassandra-seed", "image: cassandra", "'helper'"),
    ] {
        images(&format!("{name}: {{ {keys} }}")).expect(&format!("processes/{name}/role"), role);
    }
}

#[test]
fn a_helper_waits_only_for_servers_and_jobs() {
    let services = "db: { image: postgres }, init: { image: a, depends_on: [db] }, api: { image: a }, \
                    login: { image: keycloak, depends_on: [init, db] }, mock: { image: wiremock, depends_on: [api] }";
    let converted = with_present(services, &[], UseImages::IfPresent);
    converted.expect("processes/login/depends-on", "['init', 'db']");
    converted.expect("processes/init/depends-on", "['db']");
    converted.expect("processes/mock/role", "");
}

#[test]
fn mounts_become_volumes_and_files() {
    let compose = "services:
  a:
    image: a
    volumes:
      - /var/run/docker.sock:/var/run/docker.sock
      - .:/app:ro,z
      - /app/node_modules
      - { type: volume, source: data, target: /data, read_only: true, volume: { subpath: a } }
      - { type: bind, source: logs, target: /logs }
      - bound:/bound
    tmpfs: /run:size=1m
    secrets: [file, variable, outside]
    devices: [/dev/fuse]
volumes: { bound: { driver_opts: { o: bind, device: ./b } } }
secrets: { file: { file: key }, variable: { environment: KEY }, outside: { external: true } }";
    let converted = convert(&[("compose.yaml", compose), ("key", "")]);

    let volumes = "['.:/app:ro', '/app/node_modules', 'data:/data:ro', './logs:/logs', './b:/bound', \
                   'tmpfs:/run', './key:/run/secrets/file:ro']";
    converted.expect("processes/a/volumes", volumes);
    converted.expect("processes/a/files", "{ '/run/secrets/variable' = '${KEY}' }");
    converted.expect_note("a", "/var/run/docker.sock (compose.yaml:5) is not mounted");
    converted.expect_note("a", "/data (compose.yaml:8) is mounted without `subpath`");
    converted.expect_note("a", "/logs (compose.yaml:9) is an empty folder");
    converted.expect_note("a", "/run/secrets/outside (compose.yaml:12) is not mounted");
    converted.expect_note("a", "`devices` (compose.yaml:13)");
}

#[test]
fn volumes_from_shares_anonymous_volumes_and_those_of_the_image() {
    let compose = "services: { a: { image: a, volumes: [/x], tmpfs: /t }, b: { image: b, volumes_from: ['a:ro'] } }";
    let converted = with_local(compose, &LocalImage { volumes: vec!["/www".into()], ..LocalImage::default() });
    converted.expect("processes/a/volumes", "['a-www:/www', 'a-x:/x', 'tmpfs:/t']");
    converted.expect("processes/b/volumes", "['a-www:/www:ro', 'a-x:/x:ro']");
    converted.expect("processes/b/depends-on", "['a']");
}

#[test]
fn a_secret_in_an_inline_config_is_moved() {
    for content in [
        "db:\n  password: hunter\n",
        "default_pass = hunter",
        "requirepass hunter",
        "CREATE USER a PASSWORD 'hunter';",
        "url=amqp://a:hunter@mq",
        "BEGIN PRIVATE KEY\nhunter",
    ] {
        let json = serde_json::Value::from(content);
        let compose =
            format!("services: {{ a: {{ image: a, configs: [c] }} }}\nconfigs: {{ c: {{ content: {json} }} }}");
        let converted = convert(&[("compose.yaml", &compose)]);

        assert!(!converted.output.scenario.contains("hunter"), "{}", converted.output.scenario);
        let written = converted.get("processes/a/files").unwrap()["/c"].as_str().unwrap();
        assert_eq!(expand(&converted, written), content);
    }
}
