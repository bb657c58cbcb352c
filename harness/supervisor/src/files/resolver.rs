//! Replaces the files from which programs resolve host names.
//!
//! The C library, Go and c-ares all read `/etc/hosts`. Each `open` gets the run's names, followed by the machine's
//! entries. UTS and mount namespaces for each process could do this too, but Docker refuses them by default.

use std::{io, path::Path};

use super::{Files, root::LastLink};
use crate::{
    clock::Nanos,
    guest::file_id,
    hosts::{HOSTS_FILE, Hosts},
    programs::Context,
    wait::Outcome,
};

const SETTINGS_FILE: &str = "/etc/host.conf";
/// Without this, the C library returns only the first address of a name.
const SETTINGS: &str = "multi on\n";

impl Files {
    /// If `path` is one of the files, opens its replacement.
    pub(super) fn open_resolver_file(
        &mut self,
        context: &mut Context,
        path: &Path,
        flags: i32,
        hosts: &mut Hosts,
    ) -> io::Result<Option<Outcome>> {
        let contents = match path.to_str() {
            _ if flags & libc::O_ACCMODE != libc::O_RDONLY => return Ok(None),
            Some(HOSTS_FILE) => hosts.read_file(context.command.name(), context.caller.view.is_some()),
            Some(SETTINGS_FILE) => SETTINGS.to_owned(),
            _ => return Ok(None),
        };
        let Some(opened) = self.fixed.open_text(context, &contents, flags)? else { return Ok(None) };
        self.times.note_creation(opened.file, context.clock.wall());
        Ok(Some(opened.outcome))
    }

    /// Makes the hosts file look changed. Go's resolver reads it again only then.
    pub fn note_new_hosts(&mut self, time: Nanos) {
        self.hosts_changed_at = Some(time);
        let of_containers = self.layer.iter().flat_map(|layer| layer.views()).map(|view| &view.root);
        for root in of_containers.chain([&self.root]) {
            if let Ok(metadata) = root.reach(&root.resolve(HOSTS_FILE.as_ref(), LastLink::Follow)).metadata() {
                self.times.note_write(file_id(&metadata), time);
            }
        }
    }
}
