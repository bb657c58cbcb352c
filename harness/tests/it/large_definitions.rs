//! Tests the commands that read a topology with many queues.

use std::{
    io::Read,
    process::{Command, Stdio},
};

use crate::workspace::Workspace;

const INCOMPLETE: i32 = 5;

#[test]
fn the_first_signal_ends_a_check() {
    let names = Vec::from_iter((0..1000).map(|number| format!("q{number}")));
    let queues = Vec::from_iter(names.iter().map(|name| format!("{{ name = '{name}', type = 'classic' }}")));
    let scenario = format!(
        "version = 1
         name = 's'
         cluster.nodes = 3
         run.duration = '1s'
         queues = [{}]
         exchanges = [{{ name = 'all', type = 'fanout', queues = {names:?} }}]
         publishers = [{{ name = 'p', queue = 'q0', exchange = 'all', rate = 1 }}]",
        queues.join(", ")
    );
    let workspace = Workspace::new(&[("s.toml", &scenario)]);

    // The warnings about the queues fill the pipe, so the command cannot end by itself.
    let mut child = workspace.command().args(["check", "s.toml"]).stdout(Stdio::piped()).spawn().unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    Command::new("sh").args(["-c", &format!("kill -TERM {}", child.id())]).status().unwrap();

    assert_eq!(child.wait().unwrap().code(), Some(INCOMPLETE));
}
