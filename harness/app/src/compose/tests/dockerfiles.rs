//! The commands, variables and paths that come from a Dockerfile.

use super::{Converted, convert, convert_for_host};

/// Converts a service `a` that builds the folder `api`, and has the further `keys`.
fn build(dockerfile: &str, keys: &str, files: &[(&str, &str)]) -> Converted {
    let build = if keys.contains("build:") { "" } else { "build: api," };
    let compose = format!("services: {{ a: {{ {build} {keys} }} }}");
    convert(&[&[("compose.yaml", compose.as_str()), ("api/Dockerfile", dockerfile)], files].concat())
}

#[test]
fn the_entrypoint_and_the_command_combine_as_in_docker() {
    for (dockerfile, keys, command) in [
        ("ENTRYPOINT [\"a\"]\nCMD [\"b\"]", "", "['a', 'b']"),
        ("CMD [\"b\"]\nentrypoint [\"a\"]", "command: c", "['a', 'c']"),
        ("ENTRYPOINT [\"a\"]\nCMD [\"b\"]", "entrypoint: c", "['c']"),
        ("ENTRYPOINT [\"a\"]", "entrypoint: [], command: c", "['c']"),
        ("ENTRYPOINT a b\nCMD c", "command: d", "['a', 'b']"),
        ("CMD b\nFROM base\nENTRYPOINT [\"a\"]", "", "['a']"),
        ("CMD a \\\n# why\n\n  b", "", "['a', 'b']"),
        ("CMD a -p ${PORT:-80}", "", "['sh', '-c', 'exec a -p ${PORT:-80}']"),
        ("SHELL [\"bash\", \"-c\"]\nFROM base\nCMD source a", "", "['bash', '-c', 'source a']"),
        ("FROM gcr.io/distroless/java21\nCMD [\"a.jar\"]", "", "['java', '-jar', 'a.jar']"),
        ("CMD a && b", "", "['sh', '-c', 'a && b']"),
        ("CMD a\nRUN <<EOF\nCMD b\nEOF", "", "['a']"),
        ("ENTRYPOINT [\"/sbin/tini\", \"--\"]\nCMD [\"a\"]", "", "['a']"),
    ] {
        build(&format!("FROM python AS base\n{dockerfile}"), keys, &[]).expect("processes/a/command", command);
    }
}

#[test]
fn variables_have_dockers_order_of_precedence() {
    let dockerfile = r#"
ARG BASE=python
ARG MODE=dev
FROM $BASE AS base
ARG MODE
ARG LEVEL=1
ENV A=1 B="1 2" C='$A' D=$A
ENV OLD 1 2 3
ENV E=${A}x F=${UNSET:-$MODE} G=$LEVEL PATH=/opt/bin:$PATH FILE=image OWN=image
CMD a
FROM base AS other
ENV A=2"#;
    let keys =
        "build: { context: api, target: base, args: ['LEVEL=${X:-5}'] }, env_file: a.env, environment: [OWN=own]";
    let expected = "{ A = '1', B = '1 2', C = '$$A', D = '', OLD = '1 2 3', E = '1x', F = 'dev', \
                    G = '${X:-5}', OWN = 'own' }";
    build(dockerfile, keys, &[("a.env", "FILE=file")]).expect("processes/a/env", expected);
}

#[test]
fn paths_lead_to_the_files_of_the_project() {
    let files =
        [("api/src/main.py", ""), ("api/run.sh", "#!/usr/bin/env bash\n"), ("api/target/a-1.jar", ""), ("other/x", "")];
    for (dockerfile, keys, folder, command) in [
        ("WORKDIR /app\nCOPY . .\nCMD python /app/src/main.py", "", "api", "['python', './src/main.py']"),
        ("WORKDIR /app\nCOPY src .\nCMD python main.py", "", "api/src", "['python', 'main.py']"),
        ("COPY . /app\nWORKDIR /app\nWORKDIR src\nCMD a", "", "api/src", "['a']"),
        ("WORKDIR /app\nCOPY src/main.py ./\nCMD python main.py", "", "api/src", "['python', 'main.py']"),
        ("WORKDIR /app\nCOPY . .\nCMD a", "volumes: ['./other:/app']", "other", "['a']"),
        ("COPY target/*.jar app.jar\nCMD java -jar app.jar", "", "api", "['java', '-jar', 'target/a-1.jar']"),
        ("COPY . .\nCOPY run.sh /usr/local/bin/\nCMD run.sh /dev/null", "", "api", "['bash', './run.sh', '/dev/null']"),
        ("WORKDIR /app\nCOPY . .\nCMD cd /app/src && a", "", "api", "['sh', '-c', 'cd ./src && a']"),
        ("WORKDIR /app\nCOPY . .\nCMD cd src; sh /app/run.sh", "", "api", "['sh', '-c', 'cd src; sh ../run.sh']"),
        (
            "WORKDIR /b\nCOPY src src\nFROM java\nCOPY --from=0 /b/target/b-1.jar b.jar\nCMD java b.jar",
            "",
            "api",
            "['java', 'target/b-1.jar']",
        ),
        ("WORKDIR /b\nCOPY . .\nFROM alpine\nCOPY --from=0 /b/out/shop /shop\nCMD /shop", "", "api", "['./out/shop']"),
    ] {
        let converted = build(&format!("FROM python\n{dockerfile}"), keys, &files);
        converted.expect("processes/a/folder", &format!("'{folder}'"));
        converted.expect("processes/a/command", command);
    }
}

#[test]
fn state_in_a_named_volume_moves_to_the_data_folder() {
    let keys =
        "volumes: ['state:/data'], environment: [DB=sqlite:////data/a.db, PYTHONPATH=/app, PREFIX=/app/v1, VHOST=/]";
    let converted = build("FROM python\nWORKDIR /app\nCOPY . .\nCMD a", keys, &[]);
    let env = "{ DB = 'sqlite:///${FERRET_DATA}/state/a.db', PYTHONPATH = '.', PREFIX = '/app/v1', VHOST = '/' }";
    converted.expect("processes/a/env", env);
    converted.expect("processes/a/setup", "['mkdir', '-p', '${FERRET_DATA}/state']");
}

#[test]
fn the_steps_of_the_build_are_named() {
    let dockerfile = "FROM golang AS build\nRUN --mount=type=cache,target=/c go build -o /out/a && rm -r x\n\
                      FROM node AS unused\nRUN npm ci\n\
                      FROM debian\nRUN apt-get update && apt-get install curl\nCOPY --from=build /out/a /a\nCMD /a";
    let converted = build(dockerfile, "", &[]);
    converted.expect_note("a", "on the host:\ngo build -o /out/a\napt-get install curl");
    converted.expect_note("a", "/a does not exist");
}

#[test]
fn a_health_check_asks_its_own_process() {
    let dockerfile = "FROM a\nCMD a\nHEALTHCHECK --interval=5s CMD curl http://localhost:80 || exit 1";
    build(dockerfile, "", &[]).expect("processes/a/ready/command", "['sh', '-c', 'curl http://a:80 || exit 1']");
    build(dockerfile, "healthcheck: { disable: true }", &[]).expect("processes/a/ready", "");
    let group = build(dockerfile, "scale: 2, healthcheck: { test: [CMD-SHELL, nc -z 127.0.0.1 80] }", &[]);
    group.expect("processes/a/ready/command", "['nc', '-z', 'a', '80']");
}

#[test]
fn a_service_runs_on_the_host_only_if_the_project_has_its_code() {
    let compose = "
services:
  built: { build: api, image: shop }
  same-image: { image: shop, command: work }
  mounted: { image: node, working_dir: /app, volumes: ['./api:/app'], command: npm start }
  proxy: { image: nginx, volumes: ['./api/a.conf:/etc/a.conf'], command: nginx -c /etc/a.conf }
  site: { build: site }
  remote: { build: 'https://example.com/a.git' }";
    let files = [
        ("compose.yaml", compose),
        ("api/Dockerfile", "FROM a\nCMD a"),
        ("api/a.conf", ""),
        ("site/Dockerfile", "FROM nginx"),
    ];
    let converted = convert_for_host(&files);
    assert_eq!(converted.output.processes, ["built", "same-image", "mounted"]);
    converted.expect("hosts", "{ proxy = [], site = [], remote = [] }");
    converted.expect_note("site", "The command is that of nginx");
    converted.expect_note("remote", "The Dockerfile is not in the project");
}

#[test]
fn the_folders_of_the_project_stay_in_the_search_path() {
    let dockerfile = "FROM a\nWORKDIR /app\nCOPY . .\nENV PATH=/app/bin:/opt/bin:$PATH HOME=/app\nUSER a\nCMD start";
    let converted = build(dockerfile, "", &[("api/bin/start", "")]);
    converted.expect("processes/a/command", "['bin/start']");
    converted.expect("processes/a/env", "{ PATH = 'bin:${PATH}' }");
    converted.expect_note("a", "USER (api/Dockerfile:5), HOME, /opt/bin in PATH.");
}

#[test]
fn a_path_of_the_image_in_a_script_is_named() {
    let dockerfile = "FROM a\nCOPY a.sh /start.sh\nCOPY b.sh /wait.sh\nCOPY c /usr/bin/probe\nCMD /start.sh";
    let converted = build(dockerfile, "", &[("api/a.sh", "set -e\n/wait.sh"), ("api/b.sh", "probe"), ("api/c", "")]);
    converted.expect_note("a", "api/a.sh:2 uses /wait.sh, which on this machine is api/b.sh");
    converted.expect_note("a", "api/b.sh:1 uses probe, which on this machine is api/c");
}
