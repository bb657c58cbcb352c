//! Adds and removes bindings, including the cleanup when a queue or an exchange is deleted.

use super::{Kind, MetaState, hash_of, refuse_default_exchange};
use crate::routing::{Binding, Destination, Exchange, MetaOutcome, Refusal, headers};

impl MetaState {
    pub(super) fn bind(&mut self, exchange: &str, binding: &Binding) -> Result<MetaOutcome, Refusal> {
        refuse_default_exchange(exchange)?;
        if !self.exchanges.contains_key(exchange) {
            return Err(Refusal::no_exchange(exchange));
        }
        match &binding.to {
            Destination::Queue(queue) if !self.queues.contains_key(queue) => return Err(Refusal::no_queue(queue)),
            Destination::Exchange(name) => {
                refuse_default_exchange(name)?;
                if !self.exchanges.contains_key(name) {
                    return Err(Refusal::no_exchange(name));
                }
            }
            Destination::Queue(_) => {}
        }
        headers::check(&binding.arguments)?;
        self.insert_binding(exchange, binding);
        Ok(MetaOutcome::Done)
    }

    /// Removes a binding. As in RabbitMQ, this succeeds if the binding does not exist.
    pub(super) fn unbind(&mut self, exchange: &str, binding: &Binding) -> Result<MetaOutcome, Refusal> {
        refuse_default_exchange(exchange)?;
        self.remove_binding(exchange, binding);
        Ok(MetaOutcome::Done)
    }

    pub(super) fn insert_binding(&mut self, exchange: &str, binding: &Binding) {
        let source = self.exchanges.get_mut(exchange).expect("the source exchange exists");
        if source.bind(binding) {
            self.hash = self.hash.wrapping_add(hash_of(&(Kind::Binding, exchange, binding)));
            self.binding_sources.entry(binding.to.clone()).or_default().insert(exchange.to_owned());
        } else {
            planted!(self.bug, {}, BoundTwice => source.add_to_index(binding));
        }
    }

    /// Removes a binding. Also deletes an auto-delete exchange that has no bindings left.
    pub(super) fn remove_binding(&mut self, exchange: &str, binding: &Binding) {
        let Some(source) = self.exchanges.get_mut(exchange) else { return };
        if !source.unbind(binding) {
            return;
        }
        let unused = source.spec.auto_delete && source.bindings().is_empty();
        if source.bindings_to(&binding.to).is_empty() {
            self.remove_binding_source(exchange, &binding.to);
        }
        self.hash = self.hash.wrapping_sub(hash_of(&(Kind::Binding, exchange, binding)));
        if unused {
            self.remove_exchange(exchange);
        }
    }

    pub(super) fn remove_bindings_to(&mut self, to: &Destination) {
        for exchange in self.binding_sources.remove(to).unwrap_or_default() {
            let bindings_of = |exchange: &Exchange| {
                planted!(
                    self.bug,
                    exchange.bindings_to(to),
                    UnbindsNeighbours => exchange.bindings_sharing_keys_with(to)
                )
            };
            let bindings = self.exchanges.get(&exchange).map(bindings_of).unwrap_or_default();
            for binding in bindings {
                self.remove_binding(&exchange, &binding);
            }
        }
    }

    pub(super) fn remove_binding_source(&mut self, exchange: &str, to: &Destination) {
        if let Some(exchanges) = self.binding_sources.get_mut(to) {
            exchanges.remove(exchange);
            if exchanges.is_empty() {
                self.binding_sources.remove(to);
            }
        }
    }
}
