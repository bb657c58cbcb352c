//! Draws the records of a [`Journal`] that a power loss undoes.
//!
//! A partial loss keeps a prefix of the changes, and draws a [`Fate`] for each file.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Range,
    path::PathBuf,
    sync::Arc,
};

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::{Change, Inode, Journal, Removed, Write, journal::Record};
use crate::clock::Nanos;

/// A disk writes this many bytes atomically.
const SECTOR_BYTES: u64 = 4096;

/// The effect of a power loss.
#[derive(Default)]
pub(crate) struct Loss {
    /// In the order in which they must be applied.
    pub steps: Vec<Undo>,
    /// The number of written bytes that are lost.
    pub bytes: u64,
    /// The number of changes that are undone.
    pub changes: u64,
}

/// How much of the journal a power loss undoes.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Extent {
    Everything,
    Part,
}

/// A step that undoes a record. It has no effect if its file no longer exists.
pub(crate) enum Undo {
    /// Removes an entry and those below it.
    Remove(PathBuf),
    /// Gives a node its name back. The saved contents apply only if it has no other name.
    Restore(PathBuf, Removed),
    Move {
        from: PathBuf,
        to: PathBuf,
    },
    Resize {
        file: Inode,
        size: u64,
    },
    /// Replaces bytes, but never extends the file.
    Write {
        file: Inode,
        offset: u64,
        bytes: Vec<u8>,
    },
}

/// What happens to the unsynced writes of one file.
#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Lost,
    /// A prefix of the appended bytes survives. Each overwritten sector has the contents of some earlier moment.
    Torn,
    Kept,
}

/// A [`Change::Resize`] that is lost.
struct LostResize {
    position: u64,
    old_size: u64,
    old_tail: Arc<[u8]>,
}

impl Journal {
    /// Draws the effect of a power loss at `now`, and empties the journal.
    pub fn lose_power(&mut self, extent: Extent, random: &mut Pcg64Mcg, now: Nanos) -> Loss {
        self.expire(now);
        let loses_all = extent == Extent::Everything;
        if !loses_all {
            let first_lost = self.changes.get(random.random_range(0..=self.changes.len())).map(|it| it.position);
            self.commit(|change| first_lost.is_none_or(|position| change.position < position));
        }
        let committed_end = self.changes.front().map_or(self.end(), |change| change.position);
        let mut loss = Loss::default();
        let mut resizes: BTreeMap<Inode, Vec<LostResize>> = BTreeMap::new();
        for Record { position, action, .. } in mem::take(&mut self.changes).into_iter().rev() {
            loss.changes += u64::from(!matches!(action, Change::Flush(_)));
            match action {
                Change::Create(path) => loss.steps.push(Undo::Remove(path)),
                Change::Remove(path, removed) => loss.steps.push(Undo::Restore(path, removed)),
                Change::Rename { from, to, replaced, .. } => {
                    loss.steps.push(Undo::Move { from: to.clone(), to: from });
                    loss.steps.extend(replaced.map(|replaced| Undo::Restore(to, replaced)));
                }
                Change::Resize { file, old_size, old_tail } => {
                    resizes.entry(file).or_default().push(LostResize { position, old_size, old_tail });
                }
                Change::Flush(_) => {}
            }
        }
        for (file, resizes) in resizes {
            resizes.into_iter().for_each(|resize| self.undo_resize(file, &resize, &mut loss));
        }
        for (file, writes) in mem::take(&mut self.writes) {
            let writes = Vec::from(writes);
            let fate =
                if loses_all { Fate::Lost } else { [Fate::Lost, Fate::Torn, Fate::Kept][random.random_range(0..3)] };
            let size = surviving_size(&writes, committed_end, fate, random);
            let survives = || fate == Fate::Kept || (fate == Fate::Torn && random.random_bool(0.5));
            loss.undo_writes(file, &writes, size, survives);
        }
        loss
    }

    /// Undoes a resize, and all later writes to its file.
    fn undo_resize(&mut self, file: Inode, resize: &LostResize, loss: &mut Loss) {
        if let Some(writes) = self.writes.get_mut(&file) {
            let later = Vec::from(writes.split_off(writes.partition_point(|write| write.position < resize.position)));
            if writes.is_empty() {
                self.writes.remove(&file);
            }
            if let Some(first) = later.first() {
                loss.undo_writes(file, &later, first.action.old_size, || false);
            }
        }
        let offset = resize.old_size - resize.old_tail.len() as u64;
        loss.steps.push(Undo::Resize { file, size: resize.old_size });
        loss.steps.push(Undo::Write { file, offset, bytes: resize.old_tail.to_vec() });
    }
}

impl Loss {
    /// Cuts a file back to `size`, and undoes the latest writes to each sector until `survives` returns true.
    fn undo_writes(&mut self, file: Inode, writes: &[Record<Write>], size: u64, mut survives: impl FnMut() -> bool) {
        let mut settled_sectors = BTreeSet::new();
        for write in writes.iter().rev().map(|record| &record.action) {
            let end = write.offset + write.length;
            self.bytes += end.saturating_sub(size.max(write.offset));
            for part in split_by_sector(write.offset..end.min(size)) {
                let sector = part.start / SECTOR_BYTES;
                // ext4 writes appended data before the size that shows it.
                let is_appended = part.end > write.offset + write.old_bytes.len() as u64;
                if settled_sectors.contains(&sector) || is_appended || survives() {
                    settled_sectors.insert(sector);
                    continue;
                }
                let old = &write.old_bytes[(part.start - write.offset) as usize..(part.end - write.offset) as usize];
                self.steps.push(Undo::Write { file, offset: part.start, bytes: old.to_vec() });
                self.bytes += old.len() as u64;
            }
        }
        if writes.iter().any(|write| write.action.new_size() > size) {
            self.steps.push(Undo::Resize { file, size });
        }
    }
}

impl Write {
    fn new_size(&self) -> u64 {
        self.old_size.max(self.offset + self.length)
    }
}

/// Draws the size of a file after the loss. A new size is itself a change, so it is lost if an earlier change is.
fn surviving_size(writes: &[Record<Write>], committed_end: u64, fate: Fate, random: &mut Pcg64Mcg) -> u64 {
    let durable_size = writes[0].action.old_size;
    let eligible = &writes[..writes.partition_point(|write| write.position < committed_end)];
    match (fate, eligible.last()) {
        (Fate::Lost, _) | (_, None) => durable_size,
        (Fate::Kept, Some(last)) => last.action.new_size(),
        (Fate::Torn, Some(_)) => {
            let write = &eligible[random.random_range(0..eligible.len())].action;
            let boundary = random.random_range(write.old_size..=write.new_size()) / SECTOR_BYTES * SECTOR_BYTES;
            if random.random_bool(0.5) { write.new_size() } else { boundary.max(write.old_size) }
        }
    }
}

fn split_by_sector(bytes: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let sectors = bytes.start / SECTOR_BYTES..bytes.end.div_ceil(SECTOR_BYTES);
    let parts =
        sectors.map(move |sector| bytes.start.max(sector * SECTOR_BYTES)..bytes.end.min((sector + 1) * SECTOR_BYTES));
    parts.filter(|part| !part.is_empty())
}
