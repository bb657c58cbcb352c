//! The disk and the files of any platform, behind trait objects.

use std::{io, rc::Rc};

use bytes::Bytes;

use super::{Adapter, BoxFuture};
use crate::platform::{Disk, File, OpenMode};

#[derive(Clone)]
pub(crate) struct ErasedDisk(Rc<dyn DynDisk>);

impl ErasedDisk {
    pub(super) fn new(disk: impl Disk) -> Self {
        Self(Rc::new(Adapter(disk)))
    }
}

trait DynDisk {
    fn open<'a>(&'a self, name: &'a str, mode: OpenMode) -> BoxFuture<'a, io::Result<ErasedFile>>;
    fn rename<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, io::Result<()>>;
    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>>;
    fn list(&self) -> BoxFuture<'_, io::Result<Vec<String>>>;
    fn sync_names(&self) -> BoxFuture<'_, io::Result<()>>;
    fn free(&self) -> BoxFuture<'_, io::Result<Option<u64>>>;
}

impl<D: Disk> DynDisk for Adapter<D> {
    fn open<'a>(&'a self, name: &'a str, mode: OpenMode) -> BoxFuture<'a, io::Result<ErasedFile>> {
        Box::pin(async move { self.0.open(name, mode).await.map(ErasedFile::new) })
    }

    fn rename<'a>(&'a self, from: &'a str, to: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.0.rename(from, to))
    }

    fn remove<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.0.remove(name))
    }

    fn list(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(self.0.list())
    }

    fn sync_names(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.0.sync_names())
    }

    fn free(&self) -> BoxFuture<'_, io::Result<Option<u64>>> {
        Box::pin(self.0.free())
    }
}

#[deny(clippy::missing_trait_methods)]
impl Disk for ErasedDisk {
    type File = ErasedFile;

    async fn open(&self, name: &str, mode: OpenMode) -> io::Result<ErasedFile> {
        self.0.open(name, mode).await
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name).await
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        self.0.list().await
    }

    async fn sync_names(&self) -> io::Result<()> {
        self.0.sync_names().await
    }

    async fn free(&self) -> io::Result<Option<u64>> {
        self.0.free().await
    }
}

pub(crate) struct ErasedFile(Box<dyn DynFile>);

impl ErasedFile {
    fn new(file: impl File) -> Self {
        Self(Box::new(Adapter(file)))
    }
}

trait DynFile {
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Vec<u8>>>;
    fn write_at<'a>(&'a self, offset: u64, bytes: &'a [u8]) -> BoxFuture<'a, io::Result<()>>;
    fn sync(&self) -> BoxFuture<'_, io::Result<()>>;
    fn write_pieces<'a>(&'a self, offset: u64, pieces: &'a [Bytes], sync: bool) -> BoxFuture<'a, io::Result<()>>;
    fn size(&self) -> BoxFuture<'_, io::Result<u64>>;
    fn set_len(&self, len: u64) -> BoxFuture<'_, io::Result<()>>;
}

impl<F: File> DynFile for Adapter<F> {
    fn read_at(&self, offset: u64, len: usize) -> BoxFuture<'_, io::Result<Vec<u8>>> {
        Box::pin(self.0.read_at(offset, len))
    }

    fn write_at<'a>(&'a self, offset: u64, bytes: &'a [u8]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.0.write_at(offset, bytes))
    }

    fn sync(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.0.sync())
    }

    fn write_pieces<'a>(&'a self, offset: u64, pieces: &'a [Bytes], sync: bool) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.0.write_pieces(offset, pieces, sync))
    }

    fn size(&self) -> BoxFuture<'_, io::Result<u64>> {
        Box::pin(self.0.size())
    }

    fn set_len(&self, len: u64) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(self.0.set_len(len))
    }
}

#[deny(clippy::missing_trait_methods)]
impl File for ErasedFile {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.0.read_at(offset, len).await
    }

    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(offset, bytes).await
    }

    async fn sync(&self) -> io::Result<()> {
        self.0.sync().await
    }

    async fn write_pieces(&self, offset: u64, pieces: &[Bytes], sync: bool) -> io::Result<()> {
        self.0.write_pieces(offset, pieces, sync).await
    }

    async fn size(&self) -> io::Result<u64> {
        self.0.size().await
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len).await
    }
}
