//! Reads images from a tar archive or a folder, in the OCI image layout or the format of `docker save` and Jib.
//!
//! An archive is not extracted. Its members are read in place.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read, Seek, SeekFrom},
    path::{Path, PathBuf},
};

use serde::Deserialize;
use tar::EntryType;

use crate::images::{
    cache::copy_to_file,
    compression::{self, Compression},
    digest::Digest,
    error::{Problem, Result, WithPath},
    limits::{ARCHIVE_IMAGES, HEADER_BYTES, Usage},
    manifest::{Blob, Descriptor, Document, Manifest, Source, parse, read_document, wrong_platform},
    name::Reference,
    paths,
    progress::{Observer, Step},
};

pub(crate) enum Archive {
    Folder(PathBuf),
    Tar { file: File, members: BTreeMap<PathBuf, Member> },
}

pub(crate) enum Member {
    File {
        offset: u64,
        size: u64,
    },
    /// Before version 25, Docker saves a repeated layer as a link.
    Link(PathBuf),
}

pub(crate) struct NamedImage {
    pub names: Vec<String>,
    pub manifest: Manifest,
}

/// An entry of `manifest.json` or `index.json`.
enum Listing {
    Docker(DockerEntry),
    Oci(Descriptor),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerEntry {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

impl Archive {
    /// A compressed archive is first decompressed to a file without a name, in the folder `scratch`.
    pub fn open(path: &Path, scratch: &Path, observer: Observer) -> Result<Self> {
        let metadata = fs::metadata(path).reading(path)?;
        if metadata.is_dir() {
            return Ok(Self::Folder(path.to_owned()));
        }
        if !metadata.is_file() {
            return Err(Problem::NotAnImage);
        }

        let mut file = File::open(path).reading(path)?;
        let (compression, _) = compression::detect(&file)?;
        if compression != Compression::None {
            file.rewind().reading(path)?;
            let mut compressed = observer.track(Step::Decompressing, metadata.len(), file);
            file = tempfile::tempfile_in(scratch).in_cache(scratch)?;
            copy_to_file(&mut compression::decompress(&mut compressed)?, &mut file, scratch)?;
        }

        let members = list_members(&file).map_err(|error| {
            // The tar reader's own message quotes the file, which may be anything.
            error.downcast().unwrap_or_else(|_| Problem::damaged("the file is not a complete tar archive"))
        })?;
        Ok(Self::Tar { file, members })
    }

    /// Returns the only image for this machine that has the name `selected`, or any name for `None`.
    pub fn image(&self, selected: Option<&str>) -> Result<Manifest> {
        let mut images = self.images(selected)?;
        if images.iter().any(|image| image.manifest.id != images[0].manifest.id) {
            return Err(Problem::SeveralImages { names: images.into_iter().flat_map(|image| image.names).collect() });
        }
        Ok(images.remove(0).manifest)
    }

    /// Returns all such images, and at least one.
    pub fn images(&self, selected: Option<&str>) -> Result<Vec<NamedImage>> {
        let mut listings = self.listings()?;
        if let Some(selected) = selected {
            let names = listings.iter().flat_map(Listing::names).collect();
            listings.retain(|listing| listing.has_name(selected));
            if listings.is_empty() {
                return Err(Problem::NotInArchive { names });
            }
        }

        let mut images = Vec::new();
        let mut platforms = Vec::new();
        for listing in listings {
            match self.resolve(&listing) {
                Err(Problem::WrongPlatform { found, .. }) => platforms.extend(found),
                manifest => images.push(NamedImage { names: listing.names(), manifest: manifest? }),
            }
        }
        if images.is_empty() { Err(wrong_platform(platforms)) } else { Ok(images) }
    }

    fn listings(&self) -> Result<Vec<Listing>> {
        // Docker writes both files. Its index can list platforms whose layers are not in the archive.
        let listings: Vec<_> = if let Some(member) = self.find_member("manifest.json")? {
            let entries: Vec<DockerEntry> = parse("manifest.json", &read_document(member)?)?;
            entries.into_iter().map(Listing::Docker).collect()
        } else {
            let member = self.find_member("index.json")?.ok_or(Problem::NotAnImage)?;
            let index: Document = parse("index.json", &read_document(member)?)?;
            index.manifests.into_iter().flatten().filter(|entry| !entry.is_attestation()).map(Listing::Oci).collect()
        };
        ARCHIVE_IMAGES.check(listings.len() as u64)?;
        Ok(listings)
    }

    fn resolve(&self, listing: &Listing) -> Result<Manifest> {
        let entry = match listing {
            Listing::Oci(entry) => return Manifest::resolve_entry(self, entry),
            Listing::Docker(entry) => entry,
        };

        // The file of the configuration is named after its digest, except by Jib.
        let file_name = entry.config.rsplit('/').next().unwrap_or_default();
        let config = Blob { digest: Digest::parse(file_name.trim_end_matches(".json")), ..self.blob(&entry.config)? };
        let layers = entry.layers.iter().flatten().map(|name| self.blob(name)).collect::<Result<_>>()?;
        Manifest::new(self, &config, layers)
    }

    fn blob(&self, name: &str) -> Result<Blob> {
        Ok(Blob { address: name.to_owned(), digest: None, size: self.member(name)?.limit() })
    }

    fn member(&self, name: &str) -> Result<io::Take<File>> {
        self.find_member(name)?.ok_or_else(|| Problem::MissingPart(name.to_owned()))
    }

    /// The members of a tar archive share one file position, so only the latest reader is valid.
    fn find_member(&self, name: &str) -> Result<Option<io::Take<File>>> {
        let path = paths::of_entry(name.as_bytes())?;
        match self {
            Self::Folder(root) => {
                let Some(path) = paths::resolve_below(root, &path).filter(|path| path.is_file()) else {
                    return Ok(None);
                };
                let file = File::open(&path).reading(&path)?;
                let size = file.metadata().reading(&path)?.len();
                Ok(Some(file.take(size)))
            }
            Self::Tar { file, members } => {
                let resolved = paths::follow_links(&path, &|link| match members.get(link)? {
                    Member::Link(target) => Some(target.clone()),
                    Member::File { .. } => None,
                });
                let Some(Member::File { offset, size }) = resolved.and_then(|path| members.get(&path)) else {
                    return Ok(None);
                };

                let mut file = file.try_clone().reading(&path)?;
                file.seek(SeekFrom::Start(*offset)).reading(&path)?;
                Ok(Some(file.take(*size)))
            }
        }
    }
}

impl Source for Archive {
    fn address(&self, digest: &Digest) -> String {
        format!("blobs/sha256/{}", digest.hex())
    }

    fn read_manifest(&self, digest: &Digest) -> Result<Vec<u8>> {
        read_document(self.member(&self.address(digest))?)
    }

    fn open_blob(&self, blob: &Blob) -> Result<Box<dyn Read + '_>> {
        let member = self.member(&blob.address)?;
        if member.limit() != blob.size {
            return Err(Problem::damaged("a blob does not have the size that the manifest states"));
        }
        Ok(Box::new(member))
    }

    fn is_remote(&self) -> bool {
        false
    }
}

impl Listing {
    fn names(&self) -> Vec<String> {
        const KEYS: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];
        match self {
            Self::Docker(entry) => entry.repo_tags.clone().unwrap_or_default(),
            Self::Oci(entry) => KEYS.iter().filter_map(|key| entry.annotation(key)).map(str::to_owned).collect(),
        }
    }

    fn has_name(&self, selected: &str) -> bool {
        let aliases = Reference::parse(selected).map(|reference| reference.aliases()).unwrap_or_default();
        self.names().iter().any(|name| {
            name == selected || Reference::parse(name).is_ok_and(|reference| aliases.contains(&reference.to_string()))
        })
    }
}

fn list_members(mut file: &File) -> io::Result<BTreeMap<PathBuf, Member>> {
    const BLOCK_BYTES: u64 = 512;
    let file_bytes = file.metadata()?.len();
    let mut members = BTreeMap::new();
    let mut usage = Usage::default();
    let mut position = 0;

    loop {
        // The tar reader holds extended headers in memory, so each member gets a reader with a limit.
        file.seek(SeekFrom::Start(position))?;
        let mut archive = tar::Archive::new(file.take(HEADER_BYTES.max));
        let Some(entry) = archive.entries()?.next().transpose()? else { return Ok(members) };

        let path = paths::of_entry(&entry.path_bytes()).map_err(io::Error::other)?;
        let target = entry.link_name()?.unwrap_or_default();
        usage.add_entry(path.as_os_str().len() + target.as_os_str().len(), 0).map_err(io::Error::other)?;

        let offset = position + entry.raw_file_position();
        let size = entry.size();
        if offset.saturating_add(size) > file_bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        position = offset + size.next_multiple_of(BLOCK_BYTES);

        let member = match entry.header().entry_type() {
            EntryType::Regular => Member::File { offset, size },
            EntryType::Symlink => Member::Link(target.into_owned()),
            EntryType::Link => Member::Link(Path::new("/").join(target)),
            _ => continue,
        };
        members.insert(path, member);
    }
}
