//! One version of the map.
//!
//! Its file has the byte [`FORMAT`], and then the entries in strictly ascending order of their keys. An entry has the lengths of
//! key and value, as two big-endian bytes each, and then the key and the value.

use eigenshift_types::{B256, Bytes};

use crate::tree::{Tree, leaf};
use crate::{MAX_BYTES, MAX_KEY_BYTES, MAX_KEYS, MAX_VALUE_BYTES};

const FORMAT: u8 = 1;
const LENGTHS_BYTES: usize = 4;
/// The offset at which the entries of a file begin.
pub const FIRST_ENTRY: usize = 1;

/// A key and its value.
pub(crate) type Entry<'a> = (&'a [u8], &'a [u8]);

/// Why bytes are not the file of a map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    #[error("it does not begin with the format {FORMAT}")]
    Format,
    #[error("it exceeds {MAX_BYTES} bytes or {MAX_KEYS} keys")]
    TooLarge,
    #[error("the entry at byte {0} is truncated, too long or out of order")]
    Entry(usize),
    #[error("its root is {0}")]
    OtherRoot(B256),
}

pub(crate) fn is_valid((key, value): Entry<'_>) -> bool {
    (1..=MAX_KEY_BYTES).contains(&key.len()) && value.len() <= MAX_VALUE_BYTES
}

/// What an entry adds to the file.
pub(crate) const fn entry_bytes((key, value): Entry<'_>) -> usize {
    LENGTHS_BYTES + key.len() + value.len()
}

fn entry_at(file: &[u8], offset: usize) -> Option<Entry<'_>> {
    let (&[a, b, c, d], rest) = file.get(offset..)?.split_first_chunk::<LENGTHS_BYTES>()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes([a, b]).into())?;
    Some((key, rest.get(..u16::from_be_bytes([c, d]).into())?))
}

/// Returns at most `limit` whole entries from the start of a part of a file, and the number of bytes that they take. It checks no
/// hash, so it needs no more of the file.
#[must_use]
pub fn read_entries(part: &[u8], limit: usize) -> (Vec<Entry<'_>>, usize) {
    let mut entries = Vec::new();
    let mut offset = 0;
    while let Some(entry) = entry_at(part, offset).filter(|entry| is_valid(*entry) && entries.len() < limit) {
        offset += entry_bytes(entry);
        entries.push(entry);
    }
    (entries, offset)
}

/// An immutable map, with its Merkle tree.
pub struct Map {
    file: Bytes,
    /// Where each entry begins in the file.
    offsets: Vec<u32>,
    tree: Tree,
}

impl Default for Map {
    fn default() -> Self {
        Self::of([], 1)
    }
}

impl Map {
    /// Reads an untrusted file, which must have this root. Hashes every entry, so it must not run on an async thread.
    pub fn verify(file: Bytes, root: B256) -> Result<Self, FileError> {
        let map = Self::parse(file)?;
        if map.root() == root { Ok(map) } else { Err(FileError::OtherRoot(map.root())) }
    }

    /// Like [`Map::verify`], for a file with any root. An altered value goes unnoticed.
    pub fn parse(file: Bytes) -> Result<Self, FileError> {
        if file.first() != Some(&FORMAT) {
            return Err(FileError::Format);
        }
        let mut offsets = Vec::new();
        let mut leaves = Vec::new();
        let mut previous: &[u8] = &[];
        let mut offset = 1;
        while offset < file.len() {
            if file.len() as u64 > MAX_BYTES || offsets.len() == MAX_KEYS {
                return Err(FileError::TooLarge);
            }
            let entry = entry_at(&file, offset).filter(|entry| is_valid(*entry) && entry.0 > previous);
            let (key, value) = entry.ok_or(FileError::Entry(offset))?;
            offsets.push(offset as u32);
            leaves.push(leaf(key, value));
            previous = key;
            offset += entry_bytes((key, value));
        }
        Ok(Self { file, offsets, tree: Tree::new(leaves) })
    }

    /// Builds the map of valid, sorted entries, each with its leaf. `bytes` is the size of its file.
    pub(crate) fn of<'a>(entries: impl IntoIterator<Item = (Entry<'a>, B256)>, bytes: usize) -> Self {
        let mut file = Vec::with_capacity(bytes);
        file.push(FORMAT);
        let mut offsets = Vec::new();
        let mut leaves = Vec::new();
        for ((key, value), leaf) in entries {
            offsets.push(file.len() as u32);
            leaves.push(leaf);
            for part in [&(key.len() as u16).to_be_bytes(), &(value.len() as u16).to_be_bytes(), key, value] {
                file.extend_from_slice(part);
            }
        }
        debug_assert_eq!(file.len(), bytes);
        Self { file: file.into(), offsets, tree: Tree::new(leaves) }
    }

    #[must_use]
    pub fn root(&self) -> B256 {
        self.tree.root()
    }

    #[must_use]
    pub const fn file(&self) -> &Bytes {
        &self.file
    }

    #[must_use]
    pub const fn key_count(&self) -> usize {
        self.offsets.len()
    }

    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        (self.file.len() + size_of_val(self.offsets.as_slice()) + self.tree.memory_bytes()) as u64
    }

    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.find(key).map(|(_, value)| value)
    }

    /// All entries, in the order of their keys.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        (0..self.key_count()).filter_map(|number| self.entry(number))
    }

    /// Returns a key's value, and the proof that OpenZeppelin's `MerkleProof` takes.
    #[must_use]
    pub fn prove(&self, key: &[u8]) -> Option<(&[u8], Vec<B256>)> {
        self.find(key).map(|(number, value)| (value, self.tree.proof(number)))
    }

    /// Returns the number of a key's entry, and its value.
    pub(crate) fn find(&self, key: &[u8]) -> Option<(usize, &[u8])> {
        let number = self.position(key);
        let (found, value) = self.entry(number)?;
        (found == key).then_some((number, value))
    }

    /// The number of entries whose keys are less than `start`.
    pub(crate) fn position(&self, start: &[u8]) -> usize {
        self.offsets
            .partition_point(|offset| entry_at(&self.file, *offset as usize).is_some_and(|(key, _)| key < start))
    }

    pub(crate) fn entry(&self, number: usize) -> Option<Entry<'_>> {
        entry_at(&self.file, *self.offsets.get(number)? as usize)
    }

    pub(crate) fn leaf(&self, number: usize) -> Option<B256> {
        self.tree.leaf(number)
    }
}
