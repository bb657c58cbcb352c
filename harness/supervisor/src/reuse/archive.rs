//! Writes the recordings and snapshots that lead to some points of a run into a file, for a later command.
//!
//! The file has the length of the [`Contents`], those, the files of pages, and a checksum of all of that. The caller
//! must make sure that the reader has the same build, kernel and programs as the writer.

use std::{
    cell::RefCell,
    io::{self, Read, Write},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::{
    Snapshots,
    cache::{Position, Route},
};
use crate::{kernel::index_in, supervisor::Snapshot};

const CHUNK_BYTES: usize = 1 << 18;

/// A point of a run, to which its recordings lead.
#[derive(Clone)]
pub struct Bookmark {
    pub(super) application: String,
    pub(super) position: Position,
}

#[derive(Default, Serialize, Deserialize)]
struct Contents {
    /// Each names its snapshots by their positions below.
    routes: Vec<Route<usize>>,
    /// Each with the positions of the files of pages of each of its processes.
    snapshots: Vec<(Snapshot, Vec<Vec<usize>>)>,
    file_lengths: Vec<u64>,
}

/// A reader or a writer that hashes what passes through it.
struct Hashed<T> {
    inner: T,
    hash: Xxh3,
}

impl Snapshots {
    /// Writes all that a run needs to reach these points without executing a program.
    ///
    /// # Errors
    /// If a part of that has left the cache or cannot be stored, or the write fails.
    pub fn write_archive(&self, bookmarks: &[Bookmark], out: impl Write) -> io::Result<()> {
        let mut contents = Contents::default();
        let mut snapshots: Vec<Arc<Snapshot>> = Vec::new();
        for bookmark in bookmarks {
            let route = self.route_to(bookmark).ok_or(io::ErrorKind::NotFound)?;
            contents.routes.push(route.map(|snapshot| index_in(&mut snapshots, &snapshot)));
        }

        let mut files = Vec::new();
        for mut snapshot in snapshots.into_iter().map(Arc::unwrap_or_clone) {
            let number = |own: &mut Vec<_>| own.iter().map(|file| index_in(&mut files, file)).collect();
            let numbers = snapshot.kernel_mut().page_files().map(number).collect();
            contents.snapshots.push((snapshot, numbers));
        }
        contents.file_lengths = files.iter().map(|file| file.len()).collect();

        let mut out = Hashed { inner: out, hash: Xxh3::new() };
        let bytes = postcard::to_stdvec(&contents).map_err(io::Error::other)?;
        out.write(&(bytes.len() as u64).to_le_bytes())?;
        out.write(&bytes)?;

        let mut buffer = vec![0; CHUNK_BYTES];
        for file in files {
            for offset in (0..file.len()).step_by(CHUNK_BYTES) {
                let chunk = &mut buffer[..CHUNK_BYTES.min((file.len() - offset) as usize)];
                file.read(offset, chunk)?;
                out.write(chunk)?;
            }
        }
        out.inner.write_all(&out.hash.digest().to_le_bytes())
    }

    /// Adds what [`Self::write_archive`] has written.
    ///
    /// # Errors
    /// If the file is damaged, or its pages do not fit into the cache. Nothing is added then.
    pub fn read_archive(&self, input: impl Read) -> io::Result<()> {
        let mut input = Hashed { inner: input, hash: Xxh3::new() };
        let mut length = [0; 8];
        input.read(&mut length)?;

        // A damaged length must not allocate its memory.
        let mut bytes = Vec::new();
        input.inner.by_ref().take(u64::from_le_bytes(length)).read_to_end(&mut bytes)?;
        input.hash.update(&bytes);
        let contents: Contents = postcard::from_bytes(&bytes).map_err(io::Error::other)?;

        self.make_room();
        let input = RefCell::new(input);
        let read_file = |length| self.store.add_file(length, |_, buffer| input.borrow_mut().read(buffer));
        let files = contents.file_lengths.into_iter().map(read_file).collect::<io::Result<Vec<_>>>()?;

        let Hashed { mut inner, hash } = input.into_inner();
        let mut checksum = [0; 8];
        inner.read_exact(&mut checksum)?;
        if u64::from_le_bytes(checksum) != hash.digest() {
            return Err(io::ErrorKind::InvalidData.into());
        }

        let mut snapshots = Vec::new();
        for (mut snapshot, numbers) in contents.snapshots {
            for (own, numbers) in snapshot.kernel_mut().page_files().zip(numbers) {
                *own = numbers.into_iter().map(|number| Arc::clone(&files[number])).collect();
            }
            snapshots.push(Arc::new(snapshot));
        }
        for route in contents.routes {
            self.add_route(route.map(|number| Arc::clone(&snapshots[number])));
        }
        Ok(())
    }
}

impl<W: Write> Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.inner.write_all(bytes)
    }
}

impl<R: Read> Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        self.inner.read_exact(buffer)?;
        self.hash.update(buffer);
        Ok(())
    }
}
