//! Finds the local process at the other end of a TCP connection, through `/proc`.

use std::{cmp::Reverse, fs, path::Path};

use ferret_app::Process;

/// The process that has connected from `client_port` to `server_port`. `None` if it is another user's.
pub fn connected(client_port: u16, server_port: u16) -> Option<Process> {
    let local = format!(":{client_port:04X}");
    let remote = format!(":{server_port:04X}");
    let socket = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().find_map(|table| {
        fs::read_to_string(table).ok()?.lines().filter(|line| line.contains(&local)).find_map(|line| {
            let [_, from, to, _, _, _, _, _, _, inode, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
                return None;
            };
            (from.ends_with(&local) && to.ends_with(&remote)).then(|| format!("socket:[{inode}]"))
        })
    })?;
    let entries = fs::read_dir("/proc").ok()?.flatten();
    let mut pids: Vec<u32> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    // The application is among the newest processes.
    pids.sort_unstable_by_key(|pid| Reverse(*pid));
    let pid = pids.into_iter().find(|pid| {
        let mut files = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.any(|file| fs::read_link(file.path()).is_ok_and(|target| target == Path::new(&socket)))
    })?;
    Some(Process { pid: Some(pid), name: name(pid)? })
}

/// Returns the program and its script. Other arguments are left out because they can hold passwords.
fn name(pid: u32) -> Option<String> {
    let program = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?;
    let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    let mut files = arguments.split('\0').skip(1).map(|word| Path::new(&format!("/proc/{pid}/cwd")).join(word));
    let script = files.find(|file| file.is_file()).and_then(|file| Some(format!(" {}", file.file_name()?.display())));
    let script = script.filter(|script| script.trim() != program.trim());
    Some(format!("{}{}", program.trim_end(), script.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn the_owner_of_a_connection_is_found_by_its_ports() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap().port();
        // The child of another test has a copy of the socket between its fork and its exec.
        let mut owners = (0..1000).map(|_| super::connected(client, server.port()).and_then(|process| process.pid));
        assert!(owners.any(|owner| owner == Some(std::process::id())));
        assert_eq!(super::connected(client, 1), None);
    }
}
