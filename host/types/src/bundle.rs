//! The plugin bundle that an AVS's developers publish: a WebAssembly component and its `avs.toml`.

use alloy_primitives::{B256, Bytes};
use sha2::{Digest, Sha256};

/// A component and the text of its `avs.toml`. Each task records the digest of the bundle that must run it.
///
/// Invariant: `digest` is the digest of `component` and `manifest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bundle {
    component: Bytes,
    manifest: String,
    digest: B256,
}

/// Returns the SHA-256 hash of `bytes`.
#[must_use]
pub fn sha256(bytes: &[u8]) -> B256 {
    B256::from(<[u8; 32]>::from(Sha256::digest(bytes)))
}

impl Bundle {
    /// Creates a bundle from a WebAssembly binary and the text of its `avs.toml`. The plugin host validates both when it loads the bundle.
    #[must_use]
    pub fn new(component: impl Into<Bytes>, manifest: impl Into<String>) -> Self {
        let component = component.into();
        let manifest = manifest.into();
        let mut both = Sha256::new();
        both.update(sha256(&component));
        both.update(sha256(manifest.as_bytes()));
        let digest = B256::from(<[u8; 32]>::from(both.finalize()));
        Self { component, manifest, digest }
    }

    /// Returns the WebAssembly binary.
    #[must_use]
    pub fn component(&self) -> &Bytes {
        &self.component
    }

    /// Returns the text of `avs.toml`.
    #[must_use]
    pub fn manifest(&self) -> &str {
        &self.manifest
    }

    /// Whether both bundles have the same component and the same manifest, ignoring what editors change: a byte order mark, line endings
    /// and trailing blank lines.
    #[must_use]
    pub fn means_the_same_as(&self, other: &Self) -> bool {
        fn lines(text: &str) -> impl Iterator<Item = &str> {
            text.trim_start_matches('\u{feff}').trim_end().lines()
        }
        self.component == other.component && lines(&self.manifest).eq(lines(&other.manifest))
    }

    /// Encodes the bundle for the disk and for other nodes: length of the manifest (4 bytes, big-endian), manifest,
    /// component.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let manifest = self.manifest.as_bytes();
        let length = u32::try_from(manifest.len()).unwrap_or(u32::MAX);
        [length.to_be_bytes().as_slice(), manifest, &self.component].concat().into()
    }

    /// Decodes the output of [`Bundle::to_bytes`]. Returns `None` if it is truncated or the manifest is not UTF-8.
    #[must_use]
    pub fn from_bytes(bytes: &Bytes) -> Option<Self> {
        let (length, rest) = bytes.split_first_chunk::<4>()?;
        let (manifest, _) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        let manifest = std::str::from_utf8(manifest).ok()?;
        Some(Self::new(bytes.slice(4 + manifest.len()..), manifest))
    }

    /// Returns `sha256(sha256(component) || sha256(avs.toml))`.
    #[must_use]
    pub fn digest(&self) -> B256 {
        self.digest
    }
}
