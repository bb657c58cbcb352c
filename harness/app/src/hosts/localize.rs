//! Replaces the scenario's host names in a command of a live run, where everything listens on 127.0.0.1.
//!
//! The port of a node or of a ready-made service changes too. So a name is replaced only together with its port.
//! Otherwise the command would reach whatever has the usual port on the user's machine.

use std::collections::BTreeMap;

use ferret_scenario::{
    application::{Application, Machine},
    environment::Variables,
};

use super::AMQP_PORTS;
use crate::{Launch, processes::port_variable};

const LOCAL: &str = "127.0.0.1";
/// In `postgres:17`, a number below this is more likely a version than a port.
const FIRST_USER_PORT: u16 = 1024;
const SEPARATORS: [char; 6] = [',', ';', '=', ' ', '\'', '"'];

struct Localizer<'a> {
    application: &'a Application,
    machines: &'a BTreeMap<String, Vec<Machine>>,
    /// Ferret's variables for the command, which have the real ports.
    variables: &'a Variables,
}

pub(super) fn localize(
    launch: &mut Launch,
    variables: &Variables,
    application: &Application,
    machines: &BTreeMap<String, Vec<Machine>>,
) {
    let localizer = Localizer { application, machines, variables };
    for word in &mut launch.words {
        if let Some(text) = word.to_str() {
            *word = localizer.text(text).into();
        }
    }
    launch.env.values_mut().for_each(|value| *value = localizer.text(value));
    launch.env.extend(localizer.pairs(&launch.env));
}

impl Localizer<'_> {
    /// Replaces the hosts of the URLs in `text`, and each word of the form `host:port`.
    fn text(&self, text: &str) -> String {
        let mut result = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("://") {
            let scheme = &before[start_of_scheme(before)..];
            let next_url = after.find("://").map_or(after.len(), |at| start_of_scheme(&after[..at]));
            let end = after[..next_url].find(|c: char| "/?#".contains(c) || c.is_whitespace()).unwrap_or(next_url);
            let start = after[..end].rfind('@').map_or(0, |at| at + 1);
            let hosts = self.addresses(&after[start..end], Some(scheme));
            result += &format!("{}://{}{hosts}", self.addresses(before, None), &after[..start]);
            rest = &after[end..];
        }
        result + &self.addresses(rest, None)
    }

    fn addresses(&self, text: &str, scheme: Option<&str>) -> String {
        let replace = |word: &str| {
            let address = word.trim_end_matches(SEPARATORS);
            self.address(address, scheme) + &word[address.len()..]
        };
        text.split_inclusive(SEPARATORS).map(replace).collect()
    }

    /// Replaces `host:port`. In a URL with `scheme`, the port may be missing.
    fn address(&self, address: &str, scheme: Option<&str>) -> String {
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().ok()),
            None => (address, scheme.and_then(default_port)),
        };
        let is_address = |port: &u16| scheme.is_some() || *port >= FIRST_USER_PORT || self.is_usual_port(*port);
        match port.filter(is_address).and_then(|port| self.real_port(host, port)) {
            Some(port) => format!("{LOCAL}:{port}"),
            None if scheme.is_some() => self.unreachable(host).unwrap_or(host.to_owned()) + &address[host.len()..],
            None => address.to_owned(),
        }
    }

    /// A key of `[hosts]` may be the name of a real server. Returns a name for it that never resolves.
    fn unreachable(&self, host: &str) -> Option<String> {
        self.application.hosts.contains_key(host).then(|| format!("{host}.invalid"))
    }

    fn is_usual_port(&self, port: u16) -> bool {
        self.application.processes.iter().any(|process| process.port == Some(port))
    }

    /// Returns new values for pairs of variables such as `DB_HOST` and `DB_PORT`.
    fn pairs(&self, env: &Variables) -> Variables {
        let mut changed = Variables::new();
        for (name, host) in env {
            let Some(prefix) = name.strip_suffix("HOST").or_else(|| name.strip_suffix("HOSTNAME")) else { continue };
            let port_name = format!("{prefix}PORT");
            let port = env.get(&port_name).and_then(|port| port.parse().ok());
            if let Some(real) = port.and_then(|port| self.real_port(host, port)) {
                changed.extend([(name.clone(), LOCAL.to_owned()), (port_name, real.to_string())]);
            } else {
                changed.extend(self.unreachable(host).map(|host| (name.clone(), host)));
            }
        }
        changed
    }

    /// Returns the port of 127.0.0.1 that stands for `host:port`, if that is one of the scenario's servers.
    fn real_port(&self, host: &str, port: u16) -> Option<u16> {
        let processes = &self.application.processes;
        if ["localhost", LOCAL].contains(&host) {
            return match processes.iter().find(|process| process.port == Some(port)) {
                Some(group) => self.own_port(&group.instances()[0]),
                None => self.node_port(1, port),
            };
        }
        match self.machines.get(host)?.first()? {
            Machine::Node(node) => self.node_port(node.0, port),
            Machine::Process(name) => match processes.iter().find(|it| it.instances().contains(name))?.port {
                Some(usual) => self.own_port(name).filter(|real| [usual, *real].contains(&port)),
                None => Some(port),
            },
        }
    }

    fn own_port(&self, process: &str) -> Option<u16> {
        self.variables.get(&port_variable(process))?.parse().ok()
    }

    fn node_port(&self, number: u64, port: u16) -> Option<u16> {
        let url = self.variables.get("AMQP_URLS")?.split(',').nth(number as usize - 1)?;
        let real = url.rsplit_once(LOCAL)?.1.strip_prefix(':')?.split(['/', '?']).next()?;
        real.parse().ok().filter(|_| AMQP_PORTS.contains(&port))
    }
}

/// Returns where the scheme at the end of `text` begins.
fn start_of_scheme(text: &str) -> usize {
    text.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || c == '+').len()
}

fn default_port(scheme: &str) -> Option<u16> {
    Some(match scheme.split('+').next()? {
        "amqp" | "pyamqp" => AMQP_PORTS[0],
        "amqps" => AMQP_PORTS[1],
        "http" => 80,
        other => ferret_scenario::catalog::Store::with(|store| store.schemes, other)?.descriptor().port,
    })
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use ferret_scenario::Scenario;

    use super::*;

    fn variables(pairs: &[(&str, &str)]) -> Variables {
        pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    fn localized(env: &[(&str, &str)]) -> Variables {
        let text = "version = 1\nname = 's'\nrun = { duration = '5s' }\ncluster = { nodes = 2 }\n\
                    processes = [{ name = 'db', command = ['db'] }, { name = 'api', command = ['api'] }]\n\
                    hosts = { 'pay.example' = [] }";
        let mut scenario = Scenario::parse("s.toml", text).unwrap();
        scenario.application.processes[0].port = Some(5432);
        let ports = [("AMQP_URLS", "amqp://g:g@127.0.0.1:11/v,amqp://g:g@127.0.0.1:12"), ("FERRET_PORT_DB", "20")];
        let mut launch = Launch {
            name: "api".to_owned(),
            words: Vec::new(),
            env: variables(env),
            folder: ".".into(),
            is_attached: false,
            secrets: Default::default(),
            output: Rc::new(|_| {}),
        };
        localize(
            &mut launch,
            &variables(&ports),
            &scenario.application,
            &scenario.application.host_names(scenario.cluster),
        );
        launch.env
    }

    #[test]
    fn a_server_of_the_scenario_gets_its_real_address() {
        for (written, real) in [
            ("amqp://u:p@rabbitmq:5672/db", "amqp://u:p@127.0.0.1:11/db"),
            ("amqp://n1;amqp://n2/", "amqp://127.0.0.1:11;amqp://127.0.0.1:12/"),
            ("amqp://localhost", "amqp://127.0.0.1:11"),
            ("--url=postgresql+psycopg://db:db@db/db", "--url=postgresql+psycopg://db:db@127.0.0.1:20/db"),
            ("amqp://u:a,b@n2,localhost:5672", "amqp://u:a,b@127.0.0.1:12,127.0.0.1:11"),
            ("wait --for=localhost:5672 n2:5672", "wait --for=127.0.0.1:11 127.0.0.1:12"),
            ("https://pay.example/v1", "https://pay.example.invalid/v1"),
            ("localhost:5432", "127.0.0.1:20"),
            ("http://api:8000/orders", "http://127.0.0.1:8000/orders"),
        ] {
            assert_eq!(localized(&[("URL", written)])["URL"], real);
        }
        let pair = localized(&[("DB_HOST", "db"), ("DB_PORT", "5432")]);
        assert_eq!([&pair["DB_HOST"], &pair["DB_PORT"]], ["127.0.0.1", "20"]);
    }

    #[test]
    fn a_name_stays_unless_its_port_is_replaced_too() {
        for text in ["db", "db:1", "api:app", "api:17", "http://rabbitmq:15672", "http://example.com", "localhost:6379"]
        {
            assert_eq!(localized(&[("DB_HOST", text)])["DB_HOST"], text);
        }
    }
}
