//! Follows indexes and manifests to the image for this machine, and verifies each document on the way.
//!
//! The OCI image format and Docker's schema 2 agree in the fields that are read here.

use std::{collections::BTreeMap, io::Read};

use serde::{Deserialize, de::DeserializeOwned};

use crate::images::{
    config::{Config, RawConfig},
    digest::Digest,
    error::{Problem, Result},
    limits::{DOCUMENT_BYTES, IMAGE_BYTES, LAYERS, MANIFESTS},
};

/// An image for this machine, whose layers have not been read yet.
pub(crate) struct Manifest {
    /// The digest of the configuration.
    pub id: Digest,
    pub config: Config,
    pub layers: Vec<Layer>,
}

pub(crate) struct Layer {
    /// The digest of the uncompressed tar stream.
    pub diff_id: Digest,
    pub blob: Blob,
}

pub(crate) struct Blob {
    /// The path in an archive, or the digest in a registry.
    pub address: String,
    /// Docker's `manifest.json` has none. The layer's `diff_id` still verifies the content.
    pub digest: Option<Digest>,
    pub size: u64,
}

/// An archive or a registry. The caller verifies the bytes.
pub(crate) trait Source {
    fn address(&self, digest: &Digest) -> String;
    fn read_manifest(&self, digest: &Digest) -> Result<Vec<u8>>;
    fn open_blob(&self, blob: &Blob) -> Result<Box<dyn Read + '_>>;
    fn is_remote(&self) -> bool;
}

/// An index, which has `manifests`, or a manifest, which has `config` and `layers`.
#[derive(Deserialize)]
pub(crate) struct Document {
    pub manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    media_type: String,
    digest: String,
    size: u64,
    platform: Option<Platform>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Deserialize)]
pub(crate) struct Platform {
    #[serde(alias = "Os")]
    os: String,
    #[serde(alias = "Architecture")]
    architecture: String,
    variant: Option<String>,
}

#[derive(Deserialize)]
struct Configuration {
    #[serde(flatten)]
    platform: Platform,
    config: Option<RawConfig>,
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    diff_ids: Option<Vec<Digest>>,
}

impl Manifest {
    /// Finds the image, starting at the verified bytes of an index or a manifest.
    pub fn resolve(source: &dyn Source, document: &[u8]) -> Result<Self> {
        Search { source, documents: 0 }.follow(document)
    }

    /// Finds the image, starting at an entry of an index.
    pub fn resolve_entry(source: &dyn Source, entry: &Descriptor) -> Result<Self> {
        Search { source, documents: 0 }.choose(vec![entry.clone()])
    }

    pub fn new(source: &dyn Source, config: &Blob, blobs: Vec<Blob>) -> Result<Self> {
        LAYERS.check(blobs.len() as u64)?;
        IMAGE_BYTES.check(blobs.iter().map(|blob| blob.size).fold(0, u64::saturating_add))?;

        let bytes = read_document(source.open_blob(config)?)?;
        let id = Digest::of(&bytes);
        if let Some(expected) = &config.digest {
            expected.verify(&id)?;
        }

        let configuration: Configuration = parse("configuration", &bytes)?;
        configuration.platform.check()?;
        let diff_ids = configuration.rootfs.diff_ids.unwrap_or_default();
        if diff_ids.len() != blobs.len() {
            return Err(Problem::damaged("the manifest and the configuration list different numbers of layers"));
        }

        let layers = diff_ids.into_iter().zip(blobs).map(|(diff_id, blob)| Layer { diff_id, blob }).collect();
        Ok(Self { id, config: configuration.config.unwrap_or_default().interpret()?, layers })
    }
}

struct Search<'a> {
    source: &'a dyn Source,
    documents: u64,
}

impl Search<'_> {
    fn follow(&mut self, bytes: &[u8]) -> Result<Manifest> {
        let document: Document = parse("manifest", bytes)?;
        if let Some(entries) = document.manifests {
            return self.choose(entries);
        }

        let config = document.config.ok_or(Problem::Unsupported("manifests of schema 1"))?;
        if !config.media_type.is_empty() && !config.media_type.contains(".image.") {
            return Err(Problem::Unsupported("artifacts other than container images"));
        }
        let blobs = document.layers.iter().flatten().map(|layer| layer.blob(self.source)).collect::<Result<_>>()?;
        Manifest::new(self.source, &config.blob(self.source)?, blobs)
    }

    fn choose(&mut self, mut entries: Vec<Descriptor>) -> Result<Manifest> {
        // The lowest variant runs on every processor, so that all machines choose the same image.
        entries.retain(|entry| !entry.is_attestation());
        entries.sort_by_key(|entry| entry.platform.as_ref().and_then(|platform| platform.variant.clone()));

        let mut platforms = Vec::new();
        for entry in &entries {
            match self.enter(entry) {
                Err(Problem::WrongPlatform { found, .. }) => platforms.extend(found),
                result => return result,
            }
        }
        Err(wrong_platform(platforms))
    }

    fn enter(&mut self, entry: &Descriptor) -> Result<Manifest> {
        if let Some(platform) = &entry.platform {
            platform.check()?;
        }
        self.documents += 1;
        MANIFESTS.check(self.documents)?;

        let digest = entry.digest()?;
        let bytes = self.source.read_manifest(&digest)?;
        digest.verify(&Digest::of(&bytes))?;
        self.follow(&bytes)
    }
}

impl Descriptor {
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.as_ref()?.get(key).map(String::as_str)
    }

    pub fn is_attestation(&self) -> bool {
        self.annotation("vnd.docker.reference.type").is_some()
            || self.platform.as_ref().is_some_and(|platform| platform.os == "unknown")
    }

    fn digest(&self) -> Result<Digest> {
        Digest::parse(&self.digest).ok_or(Problem::Unsupported("digests other than SHA-256"))
    }

    fn blob(&self, source: &dyn Source) -> Result<Blob> {
        if self.media_type.ends_with("+encrypted") {
            return Err(Problem::Unsupported("encrypted layers"));
        }
        let digest = self.digest()?;
        Ok(Blob { address: source.address(&digest), digest: Some(digest), size: self.size })
    }
}

impl Platform {
    pub fn is_blank(&self) -> bool {
        self.os.is_empty() && self.architecture.is_empty()
    }

    pub fn check(&self) -> Result<()> {
        if self.os != "linux" || ![architecture(), std::env::consts::ARCH].contains(&self.architecture.as_str()) {
            return Err(wrong_platform(vec![format!("{}/{}", self.os, self.architecture)]));
        }
        Ok(())
    }
}

/// Returns the name that images use for this machine's architecture.
pub(crate) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

pub(crate) fn wrong_platform(mut found: Vec<String>) -> Problem {
    if found.is_empty() {
        return Problem::damaged("the index lists no image");
    }
    found.sort();
    found.dedup();
    Problem::WrongPlatform { found, needed: format!("linux/{}", architecture()) }
}

pub(crate) fn read_document(reader: impl Read) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(DOCUMENT_BYTES.max + 1).read_to_end(&mut bytes).map_err(Problem::from_read)?;
    DOCUMENT_BYTES.check(bytes.len() as u64)?;
    Ok(bytes)
}

pub(crate) fn parse<T: DeserializeOwned>(document: &'static str, bytes: &[u8]) -> Result<T> {
    // The parser's message quotes values, such as the image's variables.
    serde_json::from_slice(bytes).map_err(|error| Problem::InvalidDocument {
        document,
        line: error.line(),
        column: error.column(),
    })
}
