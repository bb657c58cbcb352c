//! The dependency graph of transactions, with cycle detection.

use std::collections::VecDeque;

/// Maximum number of nodes of a cycle from which to search for a shorter cycle.
const STARTS_MAX: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Why {
    /// Write-read: the later transaction read a value that the earlier transaction appended to this list.
    Seen(u32),
    /// Write-write: the earlier transaction appended to this list before the later transaction did.
    AppendedBefore(u32),
    /// Read-write: the earlier transaction did not observe the later transaction's append to this list.
    Missed(u32),
    Time,
}

impl Why {
    pub fn describe(self, names: &[String]) -> String {
        match self {
            Self::Seen(list) => format!("which saw what it had appended to list {}", names[list as usize]),
            Self::AppendedBefore(list) => format!("which appended to list {} after it", names[list as usize]),
            Self::Missed(list) => format!("whose append to list {} it did not see", names[list as usize]),
            Self::Time => "which began after it had ended".to_owned(),
        }
    }
}

pub(super) struct Graph {
    /// The outgoing edges of each node.
    edges: Vec<Vec<(u32, Why)>>,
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
    pub fn add(&mut self, from: u32, to: u32, why: Why) {
        if from != to {
            self.edges[from as usize].push((to, why));
        }
    }

    fn after(&self, node: u32, in_time: bool) -> impl Iterator<Item = (u32, Why)> {
        self.edges[node as usize].iter().copied().filter(move |(_, why)| in_time || *why != Why::Time)
    }

    /// Returns a short cycle, if any: each transaction with its dependency to the next. Real-time edges are followed
    /// only if `real_time` is set.
    pub fn cycle(&self, in_time: bool) -> Option<Vec<(u32, Why)>> {
        let core = self.core(in_time);
        let mut at = core.iter().position(|is_in| *is_in)? as u32;
        // Every remaining node has a successor, so the walk eventually revisits a node.
        let mut visited = vec![false; self.edges.len()];
        while !std::mem::replace(&mut visited[at as usize], true) {
            at = self.after(at, in_time).map(|(next, _)| next).find(|&next| core[next as usize])?;
        }
        let mut ring = vec![at];
        loop {
            let last = ring[ring.len() - 1];
            let next = self.after(last, in_time).map(|(next, _)| next).find(|&next| core[next as usize])?;
            if next == at {
                break;
            }
            ring.push(next);
        }
        let starts = ring.iter().copied().filter(|node| (*node as usize) < self.transactions).take(STARTS_MAX);
        starts.filter_map(|start| self.shortest(start, &core, in_time)).min_by_key(Vec::len)
    }

    /// Repeatedly removes nodes with no predecessor or no successor. Returns for each node whether it remains.
    fn core(&self, in_time: bool) -> Vec<bool> {
        let mut is_in = vec![true; self.edges.len()];
        let mut before = vec![0_u32; self.edges.len()];
        let nodes = 0..self.edges.len() as u32;
        nodes.clone().flat_map(|node| self.after(node, in_time)).for_each(|(next, _)| before[next as usize] += 1);
        let mut firsts: Vec<u32> = nodes.clone().filter(|&node| before[node as usize] == 0).collect();
        while let Some(node) = firsts.pop() {
            is_in[node as usize] = false;
            for (next, _) in self.after(node, in_time) {
                before[next as usize] -= 1;
                if before[next as usize] == 0 {
                    firsts.push(next);
                }
            }
        }
        // Now remove the nodes with no successor.
        let mut earlier: Vec<Vec<u32>> = vec![Vec::new(); self.edges.len()];
        let mut after = vec![0_u32; self.edges.len()];
        for node in nodes.clone().filter(|&node| is_in[node as usize]) {
            for (next, _) in self.after(node, in_time).filter(|(next, _)| is_in[*next as usize]) {
                earlier[next as usize].push(node);
                after[node as usize] += 1;
            }
        }
        let mut lasts: Vec<u32> = nodes.filter(|&node| is_in[node as usize] && after[node as usize] == 0).collect();
        while let Some(node) = lasts.pop() {
            is_in[node as usize] = false;
            for &previous in &earlier[node as usize] {
                after[previous as usize] -= 1;
                if after[previous as usize] == 0 {
                    lasts.push(previous);
                }
            }
        }
        is_in
    }

    /// Returns the transactions on the shortest cycle through `start`.
    fn shortest(&self, start: u32, core: &[bool], in_time: bool) -> Option<Vec<(u32, Why)>> {
        let mut from: Vec<Option<(u32, Why)>> = vec![None; self.edges.len()];
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front() {
            for (next, why) in self.after(node, in_time).filter(|(next, _)| core[*next as usize]) {
                if from[next as usize].is_none() {
                    from[next as usize] = Some((node, why));
                    queue.push_back(next);
                }
            }
            if from[start as usize].is_some() {
                break;
            }
        }
        let mut way = Vec::new();
        let mut at = start;
        loop {
            let (previous, why) = from[at as usize]?;
            if (previous as usize) < self.transactions {
                way.push((previous, why));
            }
            at = previous;
            if at == start {
                break;
            }
        }
        way.reverse();
        Some(way)
    }
}
