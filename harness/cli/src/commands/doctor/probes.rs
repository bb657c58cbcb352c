//! Tries each feature, and chooses the remedy if it fails.

use std::{
    env,
    net::{Ipv4Addr, TcpListener, TcpStream},
    os::unix::fs::PermissionsExt,
    process::Command,
};

use ferret_app::services::{Installation, install_command};
use ferret_live::{erlang_release, output_of, preload_library, rabbitmq_in, rabbitmq_version};
use ferret_scenario::{Scenario, catalog::Store};
use ferret_virtual_time::{
    NoLayer, ProbeError, check_support, installed_rabbitmq, probe_image, probe_isolation, probe_snapshots,
};

use super::{Diagnosis, Feature, machine::Machine, remedies};

const INSTALL_RABBITMQ: &str = "install RabbitMQ with its Erlang. This needs no root:
micromamba create -y -p ~/rabbitmq -c conda-forge rabbitmq-server=4.2.5
export RABBITMQ_HOME=~/rabbitmq/lib/rabbitmq";
const CORRECT_HOME: &str = "set RABBITMQ_HOME to the folder that contains sbin/rabbitmq-server, or unset it";

/// Why a feature is unavailable, and the remedy.
struct Failure {
    detail: String,
    remedy: String,
}

impl Failure {
    fn new(detail: impl ToString, remedy: impl Into<String>) -> Self {
        Self { detail: detail.to_string(), remedy: remedy.into() }
    }
}

pub(super) fn diagnose(feature: Feature, machine: &Machine) -> Diagnosis {
    let result = match feature {
        Feature::Simulation => simulation(),
        Feature::VirtualTime => virtual_time(machine),
        Feature::Snapshots => snapshots(machine),
        Feature::Isolation => isolation(machine),
        Feature::Images => images(machine),
        Feature::Live => loopback(),
        Feature::Preload => preload(),
        Feature::Rabbitmq => rabbitmq(),
        Feature::RabbitmqSim => simulated_rabbitmq(machine),
        Feature::Python => python(),
        Feature::Postgres => server(Store::Postgres),
        Feature::Mysql => server(Store::Mysql),
        Feature::Redis => server(Store::Redis),
        Feature::Mongodb => server(Store::Mongodb),
    };
    result.unwrap_or_else(|Failure { detail, remedy }| Diagnosis::Unavailable { detail, remedy })
}

fn ok(detail: &str) -> Diagnosis {
    Diagnosis::Ok { detail: detail.to_owned() }
}

fn temporary_folder() -> Result<(), Failure> {
    let remedy = "set TMPDIR to a folder that you can write to";
    tempfile::tempdir()
        .map(drop)
        .map_err(|error| Failure::new(format!("cannot create a temporary folder: {error}"), remedy))
}

fn simulation() -> Result<Diagnosis, Failure> {
    let remedy = "use a build that is linked dynamically with glibc, such as the tarball";
    ferret_sim::run_isolated(0, || ok("the simulator controls its clocks and randomness"))
        .map_err(|error| Failure::new(error, remedy))
}

fn virtual_time(machine: &Machine) -> Result<Diagnosis, Failure> {
    temporary_folder()?;
    let caveats = ferret_virtual_time::probe().map_err(|why| Failure::new(why, remedies::for_tracing(machine)))?;
    if caveats.is_empty() {
        return Ok(ok("a program slept for an hour of virtual time"));
    }
    Ok(Diagnosis::Limited {
        detail: format!("programs run in virtual time, but may not replay exactly: {}", caveats.join("; ")),
        remedy: for_replay(machine),
    })
}

/// A kernel can also limit replay where it allows namespaces.
fn for_replay(machine: &Machine) -> String {
    if lacks_namespaces() { remedies::for_namespaces(machine) } else { remedies::for_replay(machine) }
}

fn lacks_namespaces() -> bool {
    matches!(probe_isolation(), Err(ProbeError::SharedFiles(NoLayer::Namespaces)))
}

fn snapshots(machine: &Machine) -> Result<Diagnosis, Failure> {
    probe_snapshots().map_err(|why| match why {
        ProbeError::Snapshot(_) | ProbeError::Restore(_) | ProbeError::UnfinishedCopy => {
            let remedy =
                if lacks_namespaces() { remedies::for_namespaces(machine) } else { remedies::for_snapshots(machine) };
            Failure::new(why, remedy)
        }
        _ => Failure::new(why, "make `virtual-time` work first"),
    })?;
    let is_set = |name: &&str| env::var_os(name).is_some_and(|value| !value.is_empty());
    Ok(match ["FERRET_NO_SNAPSHOTS", "FERRET_SUPERVISOR_LOG"].into_iter().find(is_set) {
        Some(name) => Diagnosis::Limited {
            detail: format!("snapshots work here, but {name} switches them off"),
            remedy: "unset that variable".to_owned(),
        },
        None => ok("a program with two threads was saved, and its copy woke up"),
    })
}

fn isolation(machine: &Machine) -> Result<Diagnosis, Failure> {
    let Err(why) = probe_isolation() else {
        return Ok(ok("a program's file and its connection stayed inside its run"));
    };
    let remedy = match why {
        ProbeError::SharedFiles(NoLayer::Namespaces) => remedies::for_namespaces(machine),
        ProbeError::SharedFiles(NoLayer::Overlays(_)) | ProbeError::LeakedFile => remedies::for_overlays(machine),
        _ => return Err(Failure::new(why, "make `virtual-time` work first")),
    };
    Ok(Diagnosis::Limited { detail: format!("`outside` closes the network, but {why}"), remedy })
}

fn images(machine: &Machine) -> Result<Diagnosis, Failure> {
    if probe_isolation().is_err() {
        return Err(Failure::new("an image needs private files in each run", "make `isolation` work first"));
    }

    let remedy = remedies::for_image_cache(machine);
    let store = ferret_app::images::Store::of_user().map_err(|why| Failure::new(why, remedy))?;
    let mounted = store.with_trial_root(probe_image).map_err(|why| Failure::new(why, remedy))?;
    mounted.map_err(|why| Failure::new(why, remedy))?;
    Ok(ok("a folder of the image cache was mounted as a container (no engine or registry was asked)"))
}

fn loopback() -> Result<Diagnosis, Failure> {
    temporary_folder()?;
    let connected = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|port| TcpStream::connect(port.local_addr()?));
    let remedy = "enable the loopback interface: ip link set lo up";
    connected.map_err(|error| Failure::new(format!("cannot use a port of 127.0.0.1: {error}"), remedy))?;
    Ok(ok("ports of 127.0.0.1 accept connections, and Warren is built in"))
}

fn preload() -> Result<Diagnosis, Failure> {
    temporary_folder()?;
    let remedy = "use 64-bit Linux with glibc, with /proc mounted and memfd_create allowed. `ferret run` simulates these \
                  faults without the library";
    preload_library().map_err(|why| Failure::new(why, remedy))?;
    Ok(ok("the library for disk and clock faults changed a program's clock"))
}

fn rabbitmq() -> Result<Diagnosis, Failure> {
    let wrong_home = env::var_os("RABBITMQ_HOME")
        .filter(|home| !home.is_empty() && rabbitmq_in(home.as_ref()).is_none())
        .map(|home| format!("RABBITMQ_HOME is {}, which has no rabbitmq-server", home.display()));
    let Some(server) = ferret_live::rabbitmq_installed() else {
        return Err(match wrong_home {
            Some(why) => Failure::new(why, CORRECT_HOME),
            None => Failure::new("no rabbitmq-server is in RABBITMQ_HOME, PATH or /usr/lib/rabbitmq", INSTALL_RABBITMQ),
        });
    };
    if !server.metadata().is_ok_and(|file| file.permissions().mode() & 0o111 != 0) {
        return Err(Failure::new(format!("{} is not executable", server.display()), INSTALL_RABBITMQ));
    }
    let Some(version) = rabbitmq_version(&server) else {
        return Ok(Diagnosis::Limited {
            detail: format!("found {}, but no RabbitMQ plugins beside it, so it was not checked", server.display()),
            remedy: "set RABBITMQ_HOME to the folder that contains sbin and plugins".to_owned(),
        });
    };
    let found = format!("found RabbitMQ {version} at {}", server.display());
    let erlang =
        erlang_release(&server).map_err(|why| Failure::new(format!("{found}, but {why}"), INSTALL_RABBITMQ))?;
    let detail = format!("{found}, with Erlang/OTP {erlang} (no node was started)");
    Ok(match wrong_home {
        Some(why) => Diagnosis::Limited { detail: format!("{why}; {detail}"), remedy: CORRECT_HOME.to_owned() },
        None if version.split('.').map_while(|part| part.parse::<u32>().ok()).lt([3, 13]) => Diagnosis::Limited {
            detail: format!("{detail}; Ferret is tested with 3.13 and later"),
            remedy: INSTALL_RABBITMQ.to_owned(),
        },
        None => Diagnosis::Ok { detail },
    })
}

fn simulated_rabbitmq(machine: &Machine) -> Result<Diagnosis, Failure> {
    let version = installed_rabbitmq(None).map_err(|why| Failure::new(why, "make `rabbitmq` work first"))?;
    let text = "version = 1\nname = 'doctor'\nrun.duration = '1s'\ncluster = { nodes = 3, broker = 'rabbitmq' }";
    let scenario = Scenario::parse_for_application("RabbitMQ", text).expect("the scenario is valid");
    check_support(&scenario).map_err(|why| Failure::new(why, "make `rabbitmq` and `virtual-time` work first"))?;
    let detail = format!("RabbitMQ {version} can run in virtual time (no node was started)");
    Ok(match snapshots(machine) {
        Ok(Diagnosis::Ok { .. }) => Diagnosis::Ok { detail },
        _ => Diagnosis::Limited {
            detail: format!("{detail}, but without snapshots every run boots the cluster"),
            remedy: "make `snapshots` work".to_owned(),
        },
    })
}

fn python() -> Result<Diagnosis, Failure> {
    let evaluate = |code: &str| {
        let mut python = Command::new("python3");
        // Python would import modules from the current folder.
        python.args(["-c", &format!("import sys; sys.path = [p for p in sys.path if p]; {code}")]);
        output_of(python)
    };
    let python =
        evaluate("print(sys.version.split()[0])").map_err(|why| Failure::new(why, "install Python 3 and pika"))?;
    let pika = evaluate("import pika; print(pika.__version__)")
        .map_err(|why| Failure::new(why, "python3 -m pip install pika"))?;
    Ok(ok(&format!("Python {python} with pika {pika}")))
}

fn server(kind: Store) -> Result<Diagnosis, Failure> {
    let remedy = install_command(kind);
    let found = Installation::find(kind)
        .map_err(|missing| Failure::new(format!("there is no program `{}`", missing.program), remedy))?;
    let mut command = Command::new(&found.server);
    command.arg("--version");
    let output = output_of(command).map_err(|why| Failure::new(why, remedy))?;
    let mut words = output.split_whitespace().map(|word| word.trim_start_matches(['v', '=']));
    let version = words.find(|word| word.starts_with(|c: char| c.is_ascii_digit())).unwrap_or_default();
    let detail = format!(
        "found {} {version} at {} (no server was started)",
        found.kind.descriptor().title,
        found.server.display()
    );
    Ok(Diagnosis::Ok { detail })
}
