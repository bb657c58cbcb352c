//! Runs one line with RabbitMQ's tools, as the process of a simulated machine.
//!
//! Each line has a separate supervisor, so it can stop the node that its step names. It reaches the nodes over
//! Erlang's distribution protocol, as on a real machine. It does not see their files.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::pending,
    io,
    os::unix::process::ExitStatusExt,
    path::Path,
    rc::Rc,
    time::Duration,
};

use ferret_events::{Nanos, nanos};
use ferret_rabbitmq::{
    epmd::{self, PortMapper},
    settings::node_name,
};
use ferret_record::CommandRecord;
use ferret_run::{Command, Operation};
use ferret_scenario::faults::runbook::mask_passwords;
use ferret_sim::{SimPlatform, entropy::EPOCH, without_watchdog};
use ferret_supervisor::{ConnectionId, Disk, Event, ProcessId, Program, Session, Setup};
use tokio::sync::Notify;
use warren_platform::Platform;

use super::{
    Cluster, Installation,
    files::{RESOLVER_FILE, RESOLVER_SETTINGS},
    image::CONTAINER_NAME,
    ports::{accept_connections, serve_port_mapper},
    vm::{self, COOKIE, ERLANG_FLAGS, Ports, VmError},
};
use crate::driver::{Connection, Driver, Observer};

/// A longer output is cut.
const OUTPUT_BYTES_MAX: usize = 16 << 10;
/// The real tool would change its own copy of the file, and report success.
const PLUGINS_SCRIPT: &str = r#"#!/bin/sh
case " $* " in *" enable "* | *" disable "* | *" set "*)
    echo "Ferret: a line cannot change the plugins of a node. List them in \`plugins\` under [cluster]" >&2
    exit 69
esac
PATH=${PATH#*:} exec rabbitmq-plugins "$@"
"#;

/// The commands of one run.
#[derive(Default)]
pub(super) struct Commands {
    /// The address of each tool, by its Erlang name.
    pub addresses: BTreeMap<String, String>,
    periods: Vec<Period>,
}

struct Period {
    began: Nanos,
    /// `None` also for a command that has timed out, because its request may still take effect.
    ended: Option<Nanos>,
}

impl Commands {
    pub fn is_any_running(&self) -> bool {
        self.periods.iter().any(|period| period.ended.is_none())
    }

    /// Returns the start of the first command whose effect a node may report at `now`.
    pub fn earliest_cause(&self, now: Nanos) -> Option<Nanos> {
        const REPORT_DELAY_MAX: Nanos = Nanos(2_000_000_000);
        let is_recent = |period: &&Period| period.ended.is_none_or(|ended| now.since(ended) <= REPORT_DELAY_MAX);
        self.periods.iter().find(is_recent).or(self.periods.last()).map(|period| period.began)
    }
}

struct Shell {
    cluster: Rc<Cluster>,
    platform: SimPlatform,
    driver: Rc<Driver>,
    process: ProcessId,
    ports: Ports,
    mapper: RefCell<PortMapper>,
    has_connected: Cell<bool>,
    output: RefCell<Vec<u8>>,
    exit_code: Cell<Option<i32>>,
    exited: Notify,
}

pub(super) async fn run(cluster: Rc<Cluster>, platform: SimPlatform, command: Command) -> CommandRecord {
    let line = cluster.line_of(&command);
    let began = platform.nanos();
    let number = cluster.commands.borrow().periods.len();
    cluster.commands.borrow_mut().periods.push(Period { began, ended: None });

    let shell = match without_watchdog(|| Shell::start(&cluster, &platform, &command, &line)) {
        Ok(shell) => shell,
        Err(error) => return fail(&cluster, &line, error).await,
    };
    shell.mapper.borrow_mut().skip_registrations(number as u32);
    let mut failure = None;
    tokio::select! {
        biased;
        () = shell.exited.notified() => cluster.commands.borrow_mut().periods[number].ended = Some(platform.nanos()),
        () = platform.sleep(command.timeout) => {}
        error = shell.driver.run(&platform, &shell) => failure = Some(error),
    }
    // The summary of a failed session says whether the run can be repeated without snapshots.
    cluster.add_summary(shell.driver.call(Session::finish));
    if let Some(error) = failure {
        return fail(&cluster, &line, error.into()).await;
    }

    CommandRecord {
        node: command.node.to_string(),
        line: mask_passwords(line.trim()),
        exit_code: shell.exit_code.get(),
        lasted_ns: platform.nanos().since(began).0,
        output: mask_passwords(&plain_text(&String::from_utf8_lossy(&shell.output.borrow()))),
    }
}

async fn fail(cluster: &Cluster, line: &str, error: VmError) -> CommandRecord {
    cluster.fail(format!("`{}`: {error}", mask_passwords(line)));
    pending().await
}

impl Shell {
    fn start(
        cluster: &Rc<Cluster>,
        platform: &SimPlatform,
        command: &Command,
        line: &str,
    ) -> Result<Rc<Self>, VmError> {
        let installation = cluster.installation.of_node(command.is_upgraded);
        // The user's line can read the files beside the scenario. The layer keeps it from changing them.
        let is_users = matches!(command.operation, Operation::Line(_));
        let folder = cluster.folder.as_deref().filter(|_| is_users && installation.image.is_none());

        // A tool draws its Erlang name, and two that run at once must differ.
        let slot = u64::from(command.slot);
        let mut setup =
            Setup { start_seed: slot, epoch: EPOCH + Duration::from_secs(slot), ..cluster.setup(installation) };
        setup.has_layer |= is_users;
        setup.pinned_folders.extend(folder.map(Path::to_owned));
        let key = format!("{} {is_users} {folder:?}", installation.server.display());
        let mut session = Session::new(setup, &cluster.shared.tool_snapshots, &key, cluster.reuse);

        let ports = Ports::open(&mut session)?;
        let mut program = shell_program(&mut session, installation, command, &ports)?;
        if folder.is_some() {
            program.folder = session.pinned_paths()?.pop().unwrap_or(program.folder);
        }

        // `rabbitmqctl shutdown` waits until no process has the id of the node, which is that of a first program.
        let with_line =
            |line: &str| Program { words: ["/bin/sh", "-c", line].map(Into::into).into(), ..program.clone() };
        session.dedicate();
        session.spawn(with_line(":"))?;
        let process = session.spawn(with_line(line))?;

        let peers = ports.peers.iter().map(|(peer, port)| (peer.to_string(), *port)).collect::<BTreeMap<_, _>>();
        let clock = platform.clone();
        let began = platform.now();
        Ok(Rc::new(Self {
            cluster: Rc::clone(cluster),
            platform: platform.clone(),
            driver: Driver::new(session, move || Nanos(nanos(clock.now() - began))),
            process,
            mapper: PortMapper::new(ports.mapper, peers).into(),
            ports,
            has_connected: Cell::new(false),
            output: RefCell::default(),
            exit_code: Cell::new(None),
            exited: Notify::new(),
        }))
    }

    async fn serve_outgoing(&self, port: u16, id: ConnectionId) -> io::Result<()> {
        let connection = Connection::new(&self.driver, id, &self.platform);
        if let Some(address) = self.ports.peer_address(port) {
            return connection.relay_to(&address).await;
        }

        self.driver.change(|session| session.accept(id));
        serve_port_mapper(connection, |request| {
            if let Some((name, port)) = epmd::registration(request) {
                let address = format!("{}:{port}", self.platform.name());
                self.cluster.commands.borrow_mut().addresses.insert(name.to_owned(), address);
            }
            self.mapper.borrow_mut().answer(request)
        })
        .await
    }
}

/// Returns a program without its words.
fn shell_program(
    session: &mut Session,
    installation: &Installation,
    command: &Command,
    ports: &Ports,
) -> Result<Program, VmError> {
    let data = session.data_folder()?;
    let mut files = Disk::default();
    files.add_file(RESOLVER_FILE, 0o644, RESOLVER_SETTINGS.as_bytes());
    files.add_file(".erlang.cookie", 0o400, COOKIE.as_bytes());
    files.add_file("bin/rabbitmq-plugins", 0o755, PLUGINS_SCRIPT.as_bytes());
    session.import_disk(&files);

    let mut env = vm::erlang_variables(installation, &installation.paths_in(session)?, &data, ports.mapper);
    env.insert("ERL_INETRC".to_owned(), data.join(RESOLVER_FILE).display().to_string());
    env.insert("RABBITMQ_CTL_ERL_ARGS".to_owned(), format!("{ERLANG_FLAGS} +P 32768 +Q 1024"));
    env.insert("RABBITMQ_NODENAME".to_owned(), node_name(command.node));
    Ok(Program {
        name: "operator".to_owned(),
        words: Vec::new(),
        env,
        container: installation.image.as_ref().map(|_| CONTAINER_NAME.to_owned()),
        folder: data,
    })
}

impl Observer for Shell {
    fn on_event(self: &Rc<Self>, event: Event) {
        match event {
            Event::Connected { port, connection } => {
                // Until here, the line has done the same in every run.
                if !self.has_connected.replace(true) {
                    self.driver.call(Session::save);
                }
                let shell = Rc::clone(self);
                self.platform.spawn("relay", async move { drop(shell.serve_outgoing(port, connection).await) });
            }
            Event::Output(_, bytes) => {
                let mut output = self.output.borrow_mut();
                let space = OUTPUT_BYTES_MAX.saturating_sub(output.len());
                output.extend(bytes.into_iter().take(space));
            }
            Event::Exited(process, status) if process == self.process => {
                const SIGNAL_BASE: i32 = 128;
                self.exit_code.set(status.code().or(status.signal().map(|signal| SIGNAL_BASE + signal)));
                self.exited.notify_one();
            }
            Event::Exited(..) | Event::Synced(_) | Event::Readable(_) => {}
        }
    }

    fn on_listen(self: &Rc<Self>, port: u16) {
        let shell = Rc::clone(self);
        self.platform
            .spawn("listener", async move { drop(accept_connections(&shell.driver, &shell.platform, port).await) });
    }
}

/// Removes the escape sequences that the tools print even without a terminal: colours, and the lines of a table.
fn plain_text(output: &str) -> String {
    let line_of = |code| match code {
        'q' => '-',
        'x' => '|',
        _ => '+',
    };
    let mut parts = output.split('\x1b');
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_at_checked(2) {
            Some(("(0", lines)) => text.extend(lines.chars().map(line_of)),
            Some(("(B", rest)) => text += rest,
            _ => text += part.split_once('m').map_or(part, |(_, rest)| rest),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colours_and_the_lines_of_a_table_become_plain_text() {
        let output = "\x1b[1mName\x1b[0m\n\x1b(0lqqk\x1b(B\n\x1b(0x\x1b(B max \x1b(0x\x1b(B";
        assert_eq!(plain_text(output), "Name\n+--+\n| max |");
    }
}
