//! A write-ahead journal: a file of records, each of which is durable after one small write.
//!
//! The file has a fixed length, because a sync takes longer when the length changes. When it is full, its *owner*, the database that uses
//! the journal, checkpoints the records and starts a new *round* at the beginning of the file. Each record carries its round number, which
//! distinguishes it from leftovers of earlier rounds.
//!
//! ```text
//! block 0    "EIGENJNL", version, id, CRC-32 of these; number of the opening, CRC-32 of all before it; flags
//! block 1-   records, each from the beginning of a block: round, length, CRC-32 of round, offset and record; the record
//! ```
//! All numbers are big-endian. The id is the number of the file's first round. An *opening* is one session, from when the owner opens the
//! file until it closes the file. Openings are numbered by a counter. The owner also stores the id and this counter, so that it can detect
//! a journal from a different point in time.

use redb::{StorageBackend, StorageError};

/// Records are aligned to this size, so that a torn write cannot damage the previous record.
const BLOCK_BYTES: usize = 4096;

/// Size of a record's header: round, length and checksum.
const HEADER_BYTES: usize = 16;

const MAGIC: &[u8; 8] = b"EIGENJNL";
/// Format version, which covers the file's layout and its records. Release 0.1 wrote version 1, which has no block 0.
const VERSION: u32 = 2;

/// Offset of the flags in block 0. Release 0.2 writes a zero there, and does not read it.
const FLAGS_OFFSET: usize = 36;
/// Flag: the owner stored the number of the opening before it wrote block 0.
const COUNTED_FIRST: u8 = 1;

/// Upper bound on the rounds of one file. Reaching it would take centuries.
const MAX_ROUNDS: u64 = 1 << 48;

/// The records of one round.
#[derive(Debug)]
pub(crate) struct Journal<F> {
    file: F,
    round: u64,
    /// Where the next record begins.
    end: usize,
    length: usize,
}

fn checksum(round: u64, offset: usize, record: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&round.to_be_bytes());
    hasher.update(&(offset as u64).to_be_bytes());
    hasher.update(record);
    hasher.finalize()
}

/// Returns the space that a record takes, including header and padding.
const fn padded_len(record: usize) -> usize {
    (HEADER_BYTES + record).next_multiple_of(BLOCK_BYTES)
}

/// Returns the record that begins at `offset`, and its round.
fn record_at(bytes: &[u8], offset: usize) -> Option<(u64, &[u8])> {
    let (round, rest) = bytes.get(offset..)?.split_first_chunk()?;
    let (length, rest) = rest.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let record = rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    let round = u64::from_be_bytes(*round);
    (u32::from_be_bytes(*sum) == checksum(round, offset, record)).then_some((round, record))
}

fn corrupted(why: &str) -> StorageError {
    StorageError::Corrupted(why.into())
}

/// Returns the records of a round, in their order. The first one begins at `start`.
fn records(bytes: &[u8], start: usize, round: u64) -> Result<Vec<Vec<u8>>, StorageError> {
    let of_round = |offset| record_at(bytes, offset).filter(|(found, _)| *found == round).map(|(_, record)| record);
    let mut records = Vec::new();
    let mut end = start;
    while let Some(record) = of_round(end) {
        records.push(record.to_vec());
        end += padded_len(record.len());
    }
    // Only the last record can be torn, because each record is durable before the next one is written.
    if (end..bytes.len()).step_by(BLOCK_BYTES).any(|offset| of_round(offset).is_some()) {
        return Err(corrupted("a record of its journal is damaged"));
    }
    if bytes.get(end..).is_some_and(|rest| rest.starts_with(&round.to_be_bytes())) {
        tracing::warn!(
            "the last record of a journal is incomplete, and was dropped: the power failed during the write, or the disk damaged it later"
        );
    }
    Ok(records)
}

fn read_all<F: StorageBackend>(file: &F, length: usize) -> Result<Vec<u8>, StorageError> {
    if file.len()? != length as u64 {
        return Err(corrupted("its journal is missing, or has another length"));
    }
    let mut bytes = vec![0; length];
    file.read(0, &mut bytes)?;
    Ok(bytes)
}

/// Reads the records of a round in a file of release 0.1.
pub(crate) fn read_release_0_1<F: StorageBackend>(
    file: &F,
    capacity: usize,
    round: u64,
) -> Result<Vec<Vec<u8>>, StorageError> {
    records(&read_all(file, capacity)?, 0, round)
}

/// Reads the records of a round from the file with this id. `capacity` is the space for records, in bytes.
pub(crate) fn read<F: StorageBackend>(
    file: &F,
    capacity: usize,
    id: u64,
    round: u64,
) -> Result<Vec<Vec<u8>>, StorageError> {
    let bytes = read_all(file, length(capacity))?;
    match header(&bytes) {
        Some((VERSION, found)) if found == id => {}
        Some((VERSION, _)) => {
            return Err(corrupted("its journal belongs to another database, or to another point in time"));
        }
        Some(_) => {
            return Err(corrupted(
                "another version of EigenShift wrote its journal; start that version, and shut it down gracefully",
            ));
        }
        None => return Err(corrupted("the first block of its journal is damaged")),
    }
    // A new round starts only after the previous one has a record. So the first record belongs to the current or the
    // previous round, or is torn. In the first round, a release 0.2 file may start with a leftover from an earlier
    // process.
    if let Some((found, _)) = record_at(&bytes, BLOCK_BYTES) {
        let found = found.wrapping_sub(id);
        let now = round.wrapping_sub(id);
        if found < MAX_ROUNDS && found > now {
            return Err(corrupted("it is older than its journal"));
        }
        if now > 0 && found != now && found != now - 1 {
            return Err(corrupted("it is newer than its journal"));
        }
    }
    records(&bytes, BLOCK_BYTES, round)
}

/// Reads the version and the id in block 0.
fn header(bytes: &[u8]) -> Option<(u32, u64)> {
    let (content, rest) = bytes.split_first_chunk::<20>()?;
    let sum = rest.first_chunk()?;
    let content = content.strip_prefix(MAGIC).filter(|_| u32::from_be_bytes(*sum) == crc32fast::hash(content))?;
    let (version, id) = content.split_first_chunk()?;
    Some((u32::from_be_bytes(*version), u64::from_be_bytes(*id.first_chunk()?)))
}

/// Returns the initial content of blocks 0 and 1 for a file with this id and opening number. The owner must already have stored the opening
/// number.
///
/// Block 1 is zeroed: a record from an earlier opening has a random round, which could be mistaken for a later round of this one.
pub(crate) fn first_blocks(id: u64, opening: u64) -> Vec<u8> {
    let mut block = [MAGIC.as_slice(), &VERSION.to_be_bytes(), &id.to_be_bytes()].concat();
    let sum = crc32fast::hash(&block);
    block.extend_from_slice(&sum.to_be_bytes());
    block.extend_from_slice(&opening.to_be_bytes());
    let sum = crc32fast::hash(&block);
    block.extend_from_slice(&sum.to_be_bytes());
    block.push(COUNTED_FIRST);
    block.resize(2 * BLOCK_BYTES, 0);
    block
}

/// The last opening of a file.
#[derive(Clone, Copy, Default)]
pub(crate) struct Opening {
    pub(crate) number: u64,
    /// Whether the owner is known to have stored this number. Release 0.2 stored the number after writing block 0, so in its files only the
    /// presence of a record proves this.
    pub(crate) used: bool,
}

/// Reads the number of the file's last opening. Release 0.1 did not count openings.
pub(crate) fn last_opening<F: StorageBackend>(file: &F, capacity: usize) -> Result<Opening, StorageError> {
    if file.len()? != length(capacity) as u64 {
        return Ok(Opening::default());
    }
    let mut bytes = vec![0; length(capacity)];
    file.read(0, &mut bytes)?;
    let opening = || {
        let (_, id) = header(&bytes)?;
        let (content, rest) = bytes.split_first_chunk::<32>()?;
        let sum = u32::from_be_bytes(*rest.first_chunk()?);
        let number = u64::from_be_bytes(*content.last_chunk()?);
        // A file of release 0.2 may still begin with a record of an earlier opening.
        let has_record = record_at(&bytes, BLOCK_BYTES).is_some_and(|(round, _)| round.wrapping_sub(id) < MAX_ROUNDS);
        let used = has_record || bytes.get(FLAGS_OFFSET).is_some_and(|flags| flags & COUNTED_FIRST != 0);
        (sum == crc32fast::hash(content)).then_some(Opening { number, used })
    };
    Ok(opening().unwrap_or_default())
}

/// Returns the length of a file with `capacity` bytes for records.
pub(crate) const fn length(capacity: usize) -> usize {
    BLOCK_BYTES + capacity
}

impl<F: StorageBackend> Journal<F> {
    /// Begins the first round of a file. The number of this round is the file's id.
    ///
    /// The id must be random and secret. Records contain bytes from other nodes. An attacker who knows a round's number could
    /// choose these bytes so that they look like a record of that round after a crash.
    pub(crate) const fn new(file: F, capacity: usize, id: u64) -> Self {
        Self { file, round: id, end: BLOCK_BYTES, length: length(capacity) }
    }

    /// Begins the next round, which has no records yet.
    pub(crate) const fn begin(&mut self, round: u64) {
        self.round = round;
        self.end = BLOCK_BYTES;
    }

    /// Whether this round has no records.
    pub(crate) const fn is_empty(&self) -> bool {
        self.end == BLOCK_BYTES
    }

    /// The number of the next round.
    pub(crate) const fn next_round(&self) -> u64 {
        self.round.wrapping_add(1)
    }

    /// Appends a record and syncs it. Returns false if it does not fit.
    pub(crate) fn add(&mut self, record: &[u8]) -> Result<bool, StorageError> {
        let Ok(length) = u32::try_from(record.len()) else { return Ok(false) };
        let end = self.end.saturating_add(padded_len(record.len()));
        if end > self.length {
            return Ok(false);
        }
        let mut bytes = Vec::with_capacity(end - self.end);
        bytes.extend_from_slice(&self.round.to_be_bytes());
        bytes.extend_from_slice(&length.to_be_bytes());
        bytes.extend_from_slice(&checksum(self.round, self.end, record).to_be_bytes());
        bytes.extend_from_slice(record);
        bytes.resize(end - self.end, 0);
        self.file.write(self.end as u64, &bytes)?;
        self.file.sync_data()?;
        self.end = end;
        Ok(true)
    }
}

/// Returns block 0 as release 0.2 wrote it.
#[cfg(test)]
pub(crate) fn first_block_of_0_2(id: u64, opening: u64) -> Vec<u8> {
    let mut block = first_blocks(id, opening);
    block.truncate(FLAGS_OFFSET);
    block.resize(BLOCK_BYTES, 0);
    block
}

/// Returns the file that release 0.1 would have written with the same records.
#[cfg(test)]
pub(crate) fn without_first_block(bytes: &[u8], round: u64) -> Vec<u8> {
    let mut old = vec![0; bytes.len() - BLOCK_BYTES];
    let mut end = 0;
    for record in records(bytes, BLOCK_BYTES, round).unwrap_or_default() {
        let begin = [&round.to_be_bytes()[..], &(record.len() as u32).to_be_bytes()].concat();
        let parts = [begin, checksum(round, end, &record).to_be_bytes().to_vec(), record].concat();
        old.splice(end..end + parts.len(), parts.iter().copied());
        end += padded_len(parts.len() - HEADER_BYTES);
    }
    old
}
