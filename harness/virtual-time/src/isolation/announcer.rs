//! Warns at the start of a run that its files are not isolated, so that the user can stop the command in time.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use ferret_supervisor::{Isolation, NoLayer};

const ALLOW_NAMESPACES: &str = "allow namespaces. `ferret doctor` prints the remedy for this machine";
pub const ALLOW_OVERLAYS: &str = "use Linux 5.11 or later, and load its module with `modprobe overlay`";

/// Prints each warning of a command once. The default value prints nothing.
#[derive(Default)]
pub struct Announcer {
    print: Option<fn(&str)>,
    printed: Mutex<BTreeSet<String>>,
}

impl Announcer {
    pub fn new(print: fn(&str)) -> Self {
        Self { print: Some(print), printed: Mutex::default() }
    }

    pub(crate) fn announce(&self, isolation: &Isolation) {
        if let Some(reason) = &isolation.no_layer {
            self.print_once(format!(
                "files are not isolated, because {reason}. Writes outside FERRET_DATA change your own files, source \
                 files keep their real times, and a run that sees a file of another run is undecided. To isolate them, {}",
                remedy(reason)
            ));
        }
    }

    fn print_once(&self, warning: String) {
        let Some(print) = self.print else { return };
        if self.printed.lock().unwrap_or_else(PoisonError::into_inner).insert(warning.clone()) {
            print(&warning);
        }
    }
}

pub(super) fn remedy(reason: &NoLayer) -> &'static str {
    match reason {
        NoLayer::Namespaces => ALLOW_NAMESPACES,
        NoLayer::Overlays(_) => ALLOW_OVERLAYS,
    }
}
