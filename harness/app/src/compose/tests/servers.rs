//! The images that become the cluster or a ready-made service.

use super::{Converted, convert, convert_for_host};

fn services(services: &str, files: &[(&str, &str)]) -> Converted {
    convert_for_host(&[&[("compose.yaml", format!("services: {{ {services} }}").as_str())], files].concat())
}

#[test]
fn a_broker_has_the_login_of_its_image() {
    for (service, cluster) in [
        ("image: masstransit/rabbitmq", "{ nodes = 1 }"),
        (
            "image: 'rabbitmq@sha256:1', environment: [RABBITMQ_DEFAULT_USER=guest, RABBITMQ_DEFAULT_VHOST=/]",
            "{ nodes = 1 }",
        ),
        (
            "image: rabbitmq, environment: [RABBITMQ_DEFAULT_USER=$U]",
            "{ nodes = 1, user = '${U}', password = 'guest' }",
        ),
        (
            "image: docker.io/bitnami/rabbitmq:4",
            "{ nodes = 1, plugins = ['rabbitmq_management'], user = 'user', \
             password = '${RABBITMQ_PASSWORD}' }",
        ),
        (
            "build: mq",
            "{ nodes = 1, user = 'a', password = '${RABBITMQ_PASSWORD}', vhost = 'v', \
             rabbitmq-conf-file = 'mq/rabbitmq.conf', definitions = 'mq/b.json' }",
        ),
    ] {
        let files = [
            ("mq/Dockerfile", "FROM rabbitmq:4\nCOPY . /etc/rabbitmq/"),
            (
                "mq/rabbitmq.conf",
                "default_user = a\ndefault_pass = b\ndefault_vhost = v\nload_definitions = /etc/rabbitmq/b.json",
            ),
            ("mq/a.json", ""),
            ("mq/b.json", ""),
        ];
        let converted = services(&format!("mq: {{ {service} }}"), &files);
        converted.expect("cluster", cluster);
        converted.expect("hosts", "{ mq = ['cluster'] }");
    }
}

#[test]
fn several_brokers_are_the_nodes() {
    let converted =
        services("a: { image: rabbitmq }, rabbitmq: { image: rabbitmq }, c: { image: kbudde/rabbitmq-exporter }", &[]);
    converted.expect("cluster", "{ nodes = 2 }");
    converted.expect("hosts", "{ a = ['n1'], rabbitmq = ['n2'], c = [] }");
}

#[test]
fn a_server_keeps_its_login_and_options() {
    for (service, expected) in [
        (
            "image: postgres, command: postgres -c fsync=off -p 5433",
            "{ kind = 'postgres', port = 5433, args = ['-c', 'fsync=off'] }",
        ),
        ("image: postgres, command: postgres -c port=5433", "{ kind = 'postgres', port = 5433 }"),
        ("image: mysql, command: -P3307", "{ kind = 'mysql', port = 3307 }"),
        (
            "image: redis/redis-stack, environment: [REDIS_ARGS=--appendonly yes --requirepass $P]",
            "{ kind = 'redis', password = '${P}', args = ['--appendonly', 'yes'] }",
        ),
        ("image: postgres, command: -c config_file=/etc/a.conf", "{ kind = 'postgres' }"),
        (
            "image: mysql, command: --default-authentication-plugin a --max_connections=9",
            "{ kind = 'mysql', args = ['--max_connections=9'] }",
        ),
        ("image: postgres, env_file: .env", "{ kind = 'postgres', user = 'u', password = '${POSTGRES_PASSWORD}' }"),
        (
            "image: mariadb, environment: [MARIADB_ROOT_PASSWORD=$R, MYSQL_DATABASE=d]",
            "{ kind = 'mysql', password = '${R}', database = 'd' }",
        ),
        (
            "image: mysql, environment: [MYSQL_ROOT_PASSWORD=$R, MYSQL_USER=u, MYSQL_PASSWORD=$P]",
            "{ kind = 'mysql', user = 'u', password = '${P}', root-password = '${R}' }",
        ),
        (
            "image: redis, command: redis-server --requirepass x --dir /data --save ''",
            "{ kind = 'redis', password = '${S_PASSWORD}', args = ['--save', ''] }",
        ),
        (
            "image: valkey/valkey, environment: [P=$Q], command: [sh, -c, 'exec valkey-server --requirepass \"$$P\"']",
            "{ kind = 'valkey', password = '${Q}' }",
        ),
        ("image: redis, environment: [REDIS_PASSWORD=x]", "{ kind = 'redis' }"),
        ("image: bitnami/redis, environment: [REDIS_PASSWORD=$P]", "{ kind = 'redis', password = '${P}' }"),
        (
            "image: postgres, volumes: ['./a.sql:/docker-entrypoint-initdb.d/2.sql', './b.sql:/docker-entrypoint-initdb.d/1.sql']",
            "{ kind = 'postgres', init = ['b.sql', 'a.sql'] }",
        ),
        (
            "image: mongo, environment: [MONGO_INITDB_ROOT_USERNAME=u, MONGO_INITDB_ROOT_PASSWORD=$P]",
            "{ kind = 'mongodb', user = 'u', password = '${P}' }",
        ),
        (
            "image: mongo, command: mongod --bind_ip_all --replSet a --keyFile /key",
            "{ kind = 'mongodb', args = ['--replSet', 'a'] }",
        ),
        ("image: mongo, command: mongosh --host db", ""),
        ("image: mongo-express", ""),
        ("image: postgres, command: psql -h db", ""),
    ] {
        let files = [(".env", "POSTGRES_USER=u\nPOSTGRES_PASSWORD=p"), ("a.sql", ""), ("b.sql", "")];
        services(&format!("s: {{ {service} }}"), &files).expect("services/s", expected);
    }
}

#[test]
fn a_password_can_come_from_a_secret() {
    let compose = "
services:
  a: { image: postgres, secrets: [a], environment: [POSTGRES_PASSWORD_FILE=/run/secrets/a] }
  b: { image: postgres, secrets: [b], environment: [POSTGRES_PASSWORD_FILE=/run/secrets/b] }
secrets: { a: { file: a.txt }, b: { environment: B } }";
    let converted = convert(&[("compose.yaml", compose), ("a.txt", "word\n")]);
    assert!(converted.output.secrets.as_ref().unwrap().ends_with("A_PASSWORD=\"word\"\n"));
    converted.expect("services/b/password", "'${B}'");
}

#[test]
fn a_server_listens_on_its_published_port_if_only_the_code_can_have_that() {
    let convert = |worker: &str| {
        let db = "db: { image: postgres, ports: ['5433:5432'] }";
        services(&format!("{db}, worker: {{ build: ., network_mode: host, command: work{worker} }}"), &[])
    };
    convert("").expect("services/db/port", "5433");
    convert(", environment: ['DB=localhost:5433']").expect("processes/worker/env/DB", "'db:5432'");
    convert("}, other: { build: ., command: work").expect_note("db", "Connect to db:5432, not to port 5433");
}
