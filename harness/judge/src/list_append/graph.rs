//! The dependency graph of transactions, with cycle detection.

use std::collections::VecDeque;

/// Maximum number of nodes of a cycle from which to search for a shorter cycle.
const STARTS_MAX: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dependency {
    /// Write-read: the later transaction read a value that the earlier transaction appended to this list.
    WriteRead(u32),
    /// Write-write: the earlier transaction appended to this list before the later transaction did.
    WriteWrite(u32),
    /// Read-write: the earlier transaction did not observe the later transaction's append to this list.
    ReadWrite(u32),
    RealTime,
}

impl Dependency {
    pub fn describe(self, names: &[String]) -> String {
        match self {
            Self::WriteRead(list) => format!("which saw what it had appended to list {}", names[list as usize]),
            Self::WriteWrite(list) => format!("which appended to list {} after it", names[list as usize]),
            Self::ReadWrite(list) => format!("whose append to list {} it did not see", names[list as usize]),
            Self::RealTime => "which began after it had ended".to_owned(),
        }
    }
}

pub(super) struct Graph {
    /// The outgoing edges of each node.
    edges: Vec<Vec<(u32, Dependency)>>,
    /// The number of transaction nodes. Nodes with higher indices are auxiliary.
    transactions: usize,
}

impl Graph {
    pub fn new(transactions: usize) -> Self {
        Self { edges: vec![Vec::new(); transactions], transactions }
    }

    pub fn add_node(&mut self) -> u32 {
        self.edges.push(Vec::new());
        self.edges.len() as u32 - 1
    }

    /// Adds an edge, unless it is a self-loop.
    pub fn add(&mut self, from: u32, to: u32, dependency: Dependency) {
        if from != to {
            self.edges[from as usize].push((to, dependency));
        }
    }

    fn successors(&self, node: u32, real_time: bool) -> impl Iterator<Item = (u32, Dependency)> {
        self.edges[node as usize]
            .iter()
            .copied()
            .filter(move |(_, dependency)| real_time || *dependency != Dependency::RealTime)
    }

    /// Returns a short cycle, if any: each transaction with its dependency to the next. Real-time edges are followed
    /// only if `real_time` is set.
    pub fn cycle(&self, real_time: bool) -> Option<Vec<(u32, Dependency)>> {
        let core = self.trim(real_time);
        let mut at = core.iter().position(|is_in| *is_in)? as u32;
        // Every remaining node has a successor, so the walk eventually revisits a node.
        let mut visited = vec![false; self.edges.len()];
        while !std::mem::replace(&mut visited[at as usize], true) {
            at = self.successors(at, real_time).map(|(next, _)| next).find(|&next| core[next as usize])?;
        }
        let mut ring = vec![at];
        loop {
            let last = ring[ring.len() - 1];
            let next = self.successors(last, real_time).map(|(next, _)| next).find(|&next| core[next as usize])?;
            if next == at {
                break;
            }
            ring.push(next);
        }
        let starts = ring.iter().copied().filter(|node| (*node as usize) < self.transactions).take(STARTS_MAX);
        starts.filter_map(|start| self.shortest_cycle(start, &core, real_time)).min_by_key(Vec::len)
    }

    /// Repeatedly removes nodes with no predecessor or no successor. Returns for each node whether it remains.
    fn trim(&self, real_time: bool) -> Vec<bool> {
        let mut is_in = vec![true; self.edges.len()];
        let mut before = vec![0_u32; self.edges.len()];
        let nodes = 0..self.edges.len() as u32;
        nodes
            .clone()
            .flat_map(|node| self.successors(node, real_time))
            .for_each(|(next, _)| before[next as usize] += 1);
        let mut sources: Vec<u32> = nodes.clone().filter(|&node| before[node as usize] == 0).collect();
        while let Some(node) = sources.pop() {
            is_in[node as usize] = false;
            for (next, _) in self.successors(node, real_time) {
                before[next as usize] -= 1;
                if before[next as usize] == 0 {
                    sources.push(next);
                }
            }
        }
        // Now remove the nodes with no successor.
        let mut earlier: Vec<Vec<u32>> = vec![Vec::new(); self.edges.len()];
        let mut after = vec![0_u32; self.edges.len()];
        for node in nodes.clone().filter(|&node| is_in[node as usize]) {
            for (next, _) in self.successors(node, real_time).filter(|(next, _)| is_in[*next as usize]) {
                earlier[next as usize].push(node);
                after[node as usize] += 1;
            }
        }
        let mut sinks: Vec<u32> = nodes.filter(|&node| is_in[node as usize] && after[node as usize] == 0).collect();
        while let Some(node) = sinks.pop() {
            is_in[node as usize] = false;
            for &previous in &earlier[node as usize] {
                after[previous as usize] -= 1;
                if after[previous as usize] == 0 {
                    sinks.push(previous);
                }
            }
        }
        is_in
    }

    /// Returns the transactions on the shortest cycle through `start`.
    fn shortest_cycle(&self, start: u32, core: &[bool], real_time: bool) -> Option<Vec<(u32, Dependency)>> {
        let mut from: Vec<Option<(u32, Dependency)>> = vec![None; self.edges.len()];
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            for (next, dependency) in self.successors(node, real_time).filter(|(next, _)| core[*next as usize]) {
                if from[next as usize].is_none() {
                    from[next as usize] = Some((node, dependency));
                    queue.push_back(next);
                }
            }
            if from[start as usize].is_some() {
                break;
            }
        }
        let mut path = Vec::new();
        let mut at = start;
        loop {
            let (previous, dependency) = from[at as usize]?;
            if (previous as usize) < self.transactions {
                path.push((previous, dependency));
            }
            at = previous;
            if at == start {
                break;
            }
        }
        path.reverse();
        Some(path)
    }
}
