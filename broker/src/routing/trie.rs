//! A trie that indexes bindings by a path of steps, such as the words of a topic pattern or header conditions.

use std::{
    collections::BTreeMap,
    hash::{BuildHasherDefault, DefaultHasher, Hash},
};

use indexmap::IndexMap;

use super::Destination;

#[derive(Clone, Debug)]
pub(super) struct Trie<Step> {
    nodes: Vec<Node<Step>>,
    /// Indexes of unused slots in `nodes`.
    free: Vec<usize>,
}

#[derive(Clone, Debug)]
pub(super) struct Node<Step> {
    /// The child node for each step. Lookup is O(1), and iteration order does not depend on the hashes.
    pub(super) next: IndexMap<Step, usize, BuildHasherDefault<DefaultHasher>>,
    /// The destinations of the paths that end at this node, each with its number of bindings.
    pub(super) destinations: BTreeMap<Destination, u32>,
}

/// The index of the root node.
pub(super) const ROOT: usize = 0;

impl<Step> Node<Step> {
    fn empty() -> Self {
        Self { next: IndexMap::default(), destinations: BTreeMap::new() }
    }

    fn is_empty(&self) -> bool {
        self.next.is_empty() && self.destinations.is_empty()
    }
}

impl<Step> Default for Trie<Step> {
    fn default() -> Self {
        Self { nodes: vec![Node::empty()], free: Vec::new() }
    }
}

impl<Step: Eq + Hash> Trie<Step> {
    pub(super) fn node(&self, index: usize) -> &Node<Step> {
        &self.nodes[index]
    }

    pub(super) fn add(&mut self, path: impl IntoIterator<Item = Step>, destination: &Destination) {
        let mut at = ROOT;
        for step in path {
            at = match self.nodes[at].next.get(&step) {
                Some(&next) => next,
                None => {
                    let new = self.free.pop().unwrap_or_else(|| {
                        self.nodes.push(Node::empty());
                        self.nodes.len() - 1
                    });
                    self.nodes[at].next.insert(step, new);
                    new
                }
            };
        }
        *self.nodes[at].destinations.entry(destination.clone()).or_default() += 1;
    }

    /// Undoes one call to [`Self::add`] and frees nodes that become empty.
    pub(super) fn remove(&mut self, path: impl IntoIterator<Item = Step>, destination: &Destination) {
        let mut at = ROOT;
        let mut taken = Vec::new();
        for step in path {
            let Some(&next) = self.nodes[at].next.get(&step) else { return };
            taken.push((at, step));
            at = next;
        }
        let destinations = &mut self.nodes[at].destinations;
        let Some(count) = destinations.get_mut(destination) else { return };
        *count -= 1;
        if *count == 0 {
            destinations.remove(destination);
        }
        while self.nodes[at].is_empty()
            && let Some((parent, step)) = taken.pop()
        {
            self.nodes[parent].next.swap_remove(&step);
            self.free.push(at);
            at = parent;
        }
    }

    /// Returns the number of nodes in use, including the root.
    #[cfg(test)]
    pub(super) fn node_count(&self) -> usize {
        self.nodes.len() - self.free.len()
    }
}
