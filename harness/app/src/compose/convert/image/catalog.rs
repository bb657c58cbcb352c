//! Recognizes servers, tools and one-shot jobs, mostly by the names of well-known images.

use crate::compose::{
    convert::container::{Container, Role, image_name},
    draft::Restart,
    url::ServerKind,
    words::script_index,
};

/// User interfaces for administrators, and the collectors and stores of telemetry.
const TOOLS: &str = "adminer akhq alertmanager alloy apm-server aspire-dashboard autoheal cadvisor certbot cerebro \
    cloudbeaver cloudflared dejavu dozzle elasticvue filebeat flower grafana grafana-enterprise grafana-oss jaeger \
    kafdrop kafka-ui kibana loki metricbeat mongo-express netdata ngrok opensearch-dashboards opentelemetry-collector \
    opentelemetry-collector-contrib otel-lgtm pgadmin pgadmin4 pghero pgweb phpmyadmin phpredisadmin portainer \
    portainer-ce prometheus promtail redis-commander redisinsight seq swagger-ui tempo watchtower zipkin zipkin-slim";
/// All images of these owners are such tools.
const TOOL_OWNERS: &str = "datadog datadoghq grafana instana jaegertracing newrelic portainer prom prometheuscommunity";
/// The subjects of Prometheus exporters. An image such as `invoice-exporter` is part of the application.
const EXPORTED: &str =
    "blackbox celery elasticsearch kafka memcached mongodb mysqld nginx node postgres rabbitmq redis statsd";

const JOB_IMAGES: &str = "dbmate flyway liquibase mc migrate";
/// The last words of the names of one-shot services, such as `db-init`.
const JOB_NAMES: &str =
    "createbucket createbuckets init initdb migrate migration migrations migrator seed seeder setup";

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|known| known == word)
}

/// Returns whether a service takes no part in the application's work.
pub(super) fn is_tool(container: &Container<'_>) -> bool {
    let image = &container.image.base;
    let name = image_name(image);
    let subject = name.split(['-', '_']).next().unwrap_or_default();
    let is_exporter = name.ends_with("exporter") && is_among(subject, EXPORTED);
    let has_tool_owner = image.rsplit('/').nth(1).is_some_and(|owner| is_among(owner, TOOL_OWNERS));
    is_among(name, TOOLS)
        || is_exporter
        || has_tool_owner
        || ferret_scenario::catalog::celery::is_dashboard(&container.command_text())
}

/// Returns whether a proxy takes its routes from Docker, or would hide which process uses the broker.
pub(super) fn is_unusable_proxy(container: &Container<'_>, all: &[Container<'_>]) -> bool {
    let service = container.service;
    let asks_docker = service.binds.iter().any(|bind| bind.host.ends_with("docker.sock"));
    let has_amqp_port = service.declared_ports().contains(&ServerKind::RabbitMq.usual_port());
    let needs_broker = container.dependencies(all).any(|other| other.role == Role::Server(ServerKind::RabbitMq));
    container.is_proxy() && (asks_docker || has_amqp_port || needs_broker)
}

/// Returns the port on which a well-known server listens by default.
pub(super) fn usual_port(container: &Container<'_>) -> Option<u16> {
    if let Some(kind) = container.server_kind {
        return Some(kind.usual_port());
    }
    Some(match image_name(&container.image.base) {
        "azure-sql-edge" | "mssql-server-linux" => 1433,
        "server" if container.image.base.contains("mssql/") => 1433,
        "azurite" => 10_000,
        "cassandra" | "scylla" => 9042,
        "clickhouse" | "clickhouse-server" => 8123,
        "cockroach" => 26_257,
        "consul" => 8500,
        "couchdb" => 5984,
        "dragonfly" | "keydb" => 6379,
        "dynamodb-local" => 8000,
        "elasticsearch" | "elasticsearch-oss" | "opensearch" => 9200,
        "etcd" => 2379,
        "influxdb" => 8086,
        "kafka" | "cp-kafka" | "redpanda" => 9092,
        "keycloak" | "wiremock" => 8080,
        "localstack" => 4566,
        "mailcatcher" | "maildev" | "mailhog" | "mailpit" => 1025,
        "meilisearch" => 7700,
        "memcached" => 11_211,
        "minio" => 9000,
        "mockserver" => 1080,
        "nats" => 4222,
        "neo4j" => 7687,
        "qdrant" => 6333,
        "solr" => 8983,
        "typesense" => 8108,
        "vault" => 8200,
        "zookeeper" | "cp-zookeeper" => 2181,
        _ => return None,
    })
}

pub(super) fn is_server(container: &Container<'_>, all: &[Container<'_>]) -> bool {
    usual_port(container).is_some() && !has_job_name(container) && !is_client_script(container, all)
}

/// Returns whether a service seems to end by itself, although no `depends_on` waits for that.
pub(super) fn is_one_shot(container: &Container<'_>, all: &[Container<'_>]) -> bool {
    const ENDLESS: [&str; 6] = ["tail -f", "sleep inf", "while true", "while :", "sentinel", "--watch"];
    let service = container.service;
    let command = container.command_text();
    let stays_up = service.restart == Some(Restart::Always)
        || !service.declared_ports().is_empty()
        || service.health_check.as_ref().is_some_and(|check| !check.is_empty())
        || ENDLESS.iter().any(|words| command.contains(words));
    if stays_up {
        return false;
    }

    has_job_name(container)
        || is_among(image_name(&container.image.base), JOB_IMAGES)
        || container.is_client_of_server_image()
        || is_client_script(container, all)
}

fn has_job_name(container: &Container<'_>) -> bool {
    // `cassandra-seed` with the image's own command is a server.
    let runs_server = usual_port(container).is_some() && container.words.is_empty();
    let last_word = container.service.name.rsplit(['-', '_', '.']).next().unwrap_or_default();
    is_among(last_word, JOB_NAMES) && !runs_server
}

/// Returns whether a server's image runs a script against another service of that image, as one that creates topics.
fn is_client_script(container: &Container<'_>, all: &[Container<'_>]) -> bool {
    let is_other_server = container.server_kind.is_none() && usual_port(container).is_some();
    let needs_twin = container.dependencies(all).any(|other| other.image.base == container.image.base);
    is_other_server && needs_twin && script_index(&container.words).is_some()
}
