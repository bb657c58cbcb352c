//! The fault `deploy`: a new process of a group starts beside an old one, which is then stopped permanently.
//!
//! The replacement is a separate instance, with another name and ports, so the findings distinguish the two.

use std::rc::Rc;

use ferret_analysis::ledger::recording::Time;

use super::{
    Services,
    instance::{Instance, State},
    port_variable,
};
use crate::{
    host::Host,
    proxy::{
        amqp::{
            Proxy,
            interceptor::{Interceptor, Owner},
        },
        links::Links,
        machine::Signal,
    },
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Replacement {
    None,
    Wanted,
    Added,
}

impl Instance {
    /// Returns false if the process is not running, or has a replacement already.
    pub fn ask_for_replacement(&mut self) -> bool {
        let is_possible = self.state == State::Running && self.attached.is_none() && !self.is_replaced();
        if is_possible {
            self.replacement = Replacement::Wanted;
        }
        is_possible
    }

    pub fn is_replaced(&self) -> bool {
        self.replacement != Replacement::None
    }

    /// Stops a process that has a replacement.
    pub fn make_way(&mut self, now: Time) {
        match self.state {
            State::Running => _ = self.end(now, Signal::Terminate, None, "was replaced"),
            State::Waiting | State::Due(_) => self.state = State::Down,
            State::Stopping(_) | State::Finished | State::Down => {}
        }
        self.restarts = Some(false);
    }
}

impl Services {
    /// Adds an instance for each one that has asked for a replacement. The next poll starts it.
    pub async fn add_replacements<H: Host>(
        &mut self,
        host: &mut H,
        interceptor: &Rc<Interceptor>,
        links: &Links,
    ) -> Result<(), H::Error> {
        while let Some(old) = self.instances.iter_mut().find(|it| it.replacement == Replacement::Wanted) {
            old.replacement = Replacement::Added;
            let name = format!("{}-new", old.owner.name);
            let owner = Owner::new(&name, &old.owner.group, true);
            let mut variables = old.variables.clone();
            variables.extend(host.open_ports(Proxy { interceptor: Rc::clone(interceptor), owner: Rc::clone(&owner) })?);
            let public = host.free_ports(1).await?[0];
            let port = old.spec.port.filter(|_| self.launcher.hosts.has_addresses()).unwrap_or(public);
            self.launcher.hosts.add_replacement(&old.owner.name, &name);
            if port != public {
                self.launcher.hosts.forward(public, &name, port);
            }
            variables.extend([("FERRET_PROCESS".to_owned(), name), ("FERRET_PORT".to_owned(), port.to_string())]);
            self.launcher.variables.insert(port_variable(&old.owner.name), public.to_string());
            links.add_process(&owner);
            let mut new = Instance::new(&old.spec, owner, variables, self.launcher.new_output());
            new.state = State::Due(self.launcher.recorder.now());
            self.instances.push(new);
        }
        Ok(())
    }
}
