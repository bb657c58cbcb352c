//! A graph of what comes before what, and the cycles in it.

use std::collections::VecDeque;

/// So many nodes of a cycle are asked for a shorter one.
const STARTS_MAX: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Why {
    /// The later one saw in this list what the earlier one appended.
    Seen(u32),
    /// The earlier one appended first.
    AppendedBefore(u32),
    /// The earlier one did not see what the later one appended.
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
    /// Per node: what comes after it.
    edges: Vec<Vec<(u32, Why)>>,
    /// The first nodes; others only stand between them.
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

    /// Nothing comes before itself.
    pub fn add(&mut self, from: u32, to: u32, why: Why) {
        if from != to {
            self.edges[from as usize].push((to, why));
        }
    }

    fn after(&self, node: u32, in_time: bool) -> impl Iterator<Item = (u32, Why)> {
        self.edges[node as usize].iter().copied().filter(move |(_, why)| in_time || *why != Why::Time)
    }

    /// A short cycle: its transactions, each with the reason why it comes before the next. `in_time`: whether it
    /// matters when they ran.
    pub fn cycle(&self, in_time: bool) -> Option<Vec<(u32, Why)>> {
        let core = self.core(in_time);
        let mut at = core.iter().position(|is_in| *is_in)? as u32;
        // Every node that is left has another one after it, so a walk comes back to where it was.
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

    /// The nodes that have others before and after them, when all that have not are taken away one after the other.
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
        // The same from behind.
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

    /// The shortest way from a transaction back to itself, by the transactions on it.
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
