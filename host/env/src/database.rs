//! redb databases on the disk of an [`Env`](crate::Env). The caller must hold the directory lock.

use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard};
use redb::backends::InMemoryBackend;
use redb::{
    Builder, Database, DatabaseError, Durability, ReadTransaction, ReadableDatabase, StorageBackend, StorageError,
    TableDefinition, TableError, TransactionError, WriteTransaction,
};
use tokio::sync::watch;

use crate::Env;
use crate::disk::{Disk, RandomAccess};
use crate::journal::{self, Journal};

/// Holds the message of the first I/O error on a database's files.
type Failure = Arc<watch::Sender<Option<String>>>;

#[derive(Debug)]
struct Backend {
    file: Box<dyn RandomAccess>,
    failure: Failure,
}

impl Backend {
    fn record_failure<T>(&self, result: io::Result<T>) -> io::Result<T> {
        if let Err(error) = &result {
            self.failure.send_if_modified(|first| {
                let is_first = first.is_none();
                first.get_or_insert_with(|| error.to_string());
                is_first
            });
        }
        result
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        self.record_failure(self.file.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.record_failure(self.file.read_at(offset, out))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.record_failure(self.file.set_len(len))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.record_failure(self.file.sync())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.record_failure(self.file.write_at(offset, data))
    }
}

/// A database in memory. Clones share the bytes.
#[derive(Clone, Debug)]
struct SharedMemoryBackend(Arc<InMemoryBackend>);

impl StorageBackend for SharedMemoryBackend {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.write(offset, data)
    }
}

/// Returns the file image of an empty database. It is 1 MiB and each AVS needs two, so it is built only once.
fn empty() -> Result<&'static [u8], DatabaseError> {
    static EMPTY: OnceLock<Vec<u8>> = OnceLock::new();
    if let Some(known) = EMPTY.get() {
        return Ok(known);
    }
    let memory = SharedMemoryBackend(Arc::new(InMemoryBackend::new()));
    drop(Builder::new().create_with_backend(memory.clone())?);
    let mut bytes = vec![0; memory.len().map_err(StorageError::Io)? as usize];
    memory.read(0, &mut bytes).map_err(StorageError::Io)?;
    Ok(EMPTY.get_or_init(|| bytes))
}

/// Opens a database. Creates it if the file does not exist or is empty.
///
/// redb creates a file in several steps. A power failure between two of them would leave a permanently unusable file
/// that looks like data loss. So a new database is written atomically.
///
/// At most `cache_bytes` of pages stay in memory. redb's default is 1 GiB for each database, which is too much for a
/// process with many of them.
pub fn open(disk: &dyn Disk, path: &Path, cache_bytes: usize) -> Result<Database, DatabaseError> {
    open_monitored(disk, path, cache_bytes, Failure::default())
}

fn open_monitored(
    disk: &dyn Disk,
    path: &Path,
    cache_bytes: usize,
    failure: Failure,
) -> Result<Database, DatabaseError> {
    let mut file = disk.open(path).map_err(StorageError::Io)?;
    if file.is_empty().map_err(StorageError::Io)? {
        disk.write_atomic(path, empty()?).map_err(StorageError::Io)?;
        file = disk.open(path).map_err(StorageError::Io)?;
    }
    Builder::new().set_cache_size(cache_bytes).create_with_backend(Backend { file, failure })
}

/// The journal's current round, which advances when the journal restarts from the beginning after a checkpoint. Present only while a
/// journal is in use.
const ROUND: TableDefinition<'_, (), u64> = TableDefinition::new("journal");
/// The id of the journal file. Present only while a journal is in use. Release 0.1 did not have this table.
const JOURNAL: TableDefinition<'_, (), u64> = TableDefinition::new("journal id");
/// How many times the journal has been opened. Release 0.1 did not have this table.
const OPENINGS: TableDefinition<'_, (), u64> = TableDefinition::new("journal openings");

/// Replays the changes in a journal record. Must be idempotent: they may already be in the database.
pub type Replay = fn(&WriteTransaction, &[u8]) -> Result<(), redb::Error>;

/// A database with a write-ahead journal (the `.journal` file beside it), so that a commit is durable after one small write.
///
/// redb writes about eight pages for a small change. Syncing them takes 0.7 ms, and occasionally 4 ms, on a disk that
/// syncs one page in 0.2 ms. So the pages are checkpointed only when the journal is full or the database is closed.
/// After a checkpoint, the journal's records are no longer needed.
pub struct Journaled {
    database: Database,
    journal: Mutex<Journal<Backend>>,
    failure: Failure,
}

impl Journaled {
    /// Opens a database as [`open`] does, and replays the journal after a crash. `journal_bytes` is the journal's
    /// capacity, a positive multiple of 4,096.
    pub fn open(
        env: &Env,
        path: &Path,
        cache_bytes: usize,
        journal_bytes: usize,
        replay: Replay,
    ) -> Result<Self, redb::Error> {
        let failure = Failure::default();
        let database = open_monitored(env.disk.as_ref(), path, cache_bytes, Arc::clone(&failure))?;
        let path = path.with_extension("journal");
        let open =
            || -> io::Result<Backend> { Ok(Backend { file: env.disk.open(&path)?, failure: Arc::clone(&failure) }) };
        let mut file = open()?;
        let mut records = Vec::new();
        let openings = read_number(&database, OPENINGS)?.unwrap_or_default();
        let last = journal::last_opening(&file, journal_bytes)?;
        if let Some(round) = read_number(&database, ROUND)? {
            records = match read_number(&database, JOURNAL)? {
                Some(id) => journal::read(&file, journal_bytes, id, round)?,
                None => journal::read_release_0_1(&file, journal_bytes, round)?,
            };
        } else if last.used && last.number > openings && database.begin_read()?.list_tables()?.next().is_some() {
            // The database was closed cleanly and is consistent, but it lacks later writes that the journal has seen.
            return Err(redb::Error::Corrupted("it is older than its journal".to_owned()));
        }
        let opening = last.number.max(openings).saturating_add(1);
        // Before the journal file changes, checkpoint the database and increment its open counter. A crash then cannot leave the journal's
        // counter ahead of the database's, so a database that is behind must have been restored from a backup.
        end_journal(&database, |write| {
            records.iter().try_for_each(|record| replay(write, record))?;
            write.open_table(OPENINGS)?.insert((), opening)?;
            Ok(())
        })?;
        let mut id = [0; 8];
        env.random.fill(&mut id);
        let id = u64::from_be_bytes(id);
        let mut first = journal::first_blocks(id, opening);
        let length = journal::length(journal_bytes);
        if file.len()? == length as u64 {
            file.write(0, &first)?;
            file.sync_data()?;
        } else {
            first.resize(length, 0);
            env.disk.write_atomic(&path, &first)?;
            file = open()?;
        }
        let write = database.begin_write()?;
        for table in [ROUND, JOURNAL] {
            write.open_table(table)?.insert((), id)?;
        }
        commit_durably(write)?;
        Ok(Self { database, journal: Mutex::new(Journal::new(file, journal_bytes, id)), failure })
    }

    pub fn begin_read(&self) -> Result<ReadTransaction, TransactionError> {
        self.database.begin_read()
    }

    /// Commits a change, which is durable when this returns. `change` returns the record for [`Replay`]. If it returns `None`, the database
    /// is checkpointed immediately.
    pub fn write<E: From<redb::Error>>(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<Option<Vec<u8>>, E>,
    ) -> Result<(), E> {
        let mut journal = self.journal.lock();
        if self.failure.borrow().is_some() {
            // After an I/O error, the journal's content on disk is unknown.
            return Err(redb::Error::PreviousIo.into());
        }
        let write = self.database.begin_write().map_err(redb::Error::from)?;
        let record = change(&write)?;
        Ok(commit(write, &mut journal, record.as_deref())?)
    }
}

impl Drop for Journaled {
    fn drop(&mut self) {
        if self.failure.borrow().is_none() {
            // If the checkpoint fails, the journal still has all changes.
            let _ = end_journal(&self.database, |_| Ok(()));
        }
    }
}

fn read_number(database: &Database, table: TableDefinition<'_, (), u64>) -> Result<Option<u64>, redb::Error> {
    match database.begin_read()?.open_table(table) {
        Ok(table) => Ok(table.get(())?.map(|number| number.value())),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Commits a change in two phases: first its pages, then the root that points to them.
///
/// By default redb commits in one phase. If that sync fails, Linux still serves the written data from the page cache.
/// The next process would trust a root whose pages never reached the disk, and the next power cut would destroy the
/// database. This mode also spares redb a scan of the whole file after a crash, which may be many gigabytes.
pub fn commit_durably(mut write: WriteTransaction) -> Result<(), redb::Error> {
    write.set_quick_repair(true);
    Ok(write.commit()?)
}

fn commit(
    mut write: WriteTransaction,
    journal: &mut Journal<Backend>,
    record: Option<&[u8]>,
) -> Result<(), redb::Error> {
    let is_added = record.map_or(Ok(false), |record| journal.add(record))?;
    if is_added {
        write.set_durability(Durability::None)?;
        return Ok(write.commit()?);
    }
    if journal.is_empty() {
        return commit_durably(write);
    }
    let round = journal.next_round();
    write.open_table(ROUND)?.insert((), round)?;
    commit_durably(write)?;
    journal.begin(round);
    Ok(())
}

/// Runs `last` to make the final changes, then checkpoints the database, which no longer needs the journal afterwards.
fn end_journal(
    database: &Database,
    last: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    last(&write)?;
    for table in [ROUND, JOURNAL] {
        write.open_table(table)?.remove(())?;
    }
    commit_durably(write)
}

/// A cloneable handle to a database. Any clone can close the database for all clones.
pub struct Shared<D = Database> {
    database: Arc<RwLock<Option<D>>>,
    failure: Failure,
}

impl<D> Clone for Shared<D> {
    fn clone(&self) -> Self {
        Self { database: Arc::clone(&self.database), failure: Arc::clone(&self.failure) }
    }
}

impl Shared {
    /// Opens a database as [`open`] does.
    pub fn open(disk: &dyn Disk, path: &Path, cache_bytes: usize) -> Result<Self, DatabaseError> {
        let failure = Failure::default();
        let database = open_monitored(disk, path, cache_bytes, Arc::clone(&failure))?;
        Ok(Self { database: Arc::new(RwLock::new(Some(database))), failure })
    }
}

impl From<Journaled> for Shared<Journaled> {
    fn from(database: Journaled) -> Self {
        let failure = Arc::clone(&database.failure);
        Self { database: Arc::new(RwLock::new(Some(database))), failure }
    }
}

impl<D> Shared<D> {
    /// Returns the database, or `None` if it is closed. Hold the guard for as long as the database is in use.
    #[must_use]
    pub fn get(&self) -> Option<MappedRwLockReadGuard<'_, D>> {
        RwLockReadGuard::try_map(self.database.read(), Option::as_ref).ok()
    }

    /// Waits until the database is no longer in use, then closes the file.
    pub fn close(&self) {
        drop(self.database.write().take());
    }

    /// Returns a channel that holds the error once the disk has failed. redb then refuses all operations, because only a restart can
    /// determine what reached the disk.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.failure.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use redb::ReadableTable;

    use super::*;
    use crate::sim::disk::DiskFault;
    use crate::sim::{Dice, Machine, World};

    #[test]
    fn creation_restarts_after_a_power_cut() {
        let path = Path::new("/data/new.redb");
        let mut interrupted = 0;
        for seed in 0..200 {
            let mut machine = Machine::new(&World::rough(seed), 1);
            machine.disk.cut_power_within(4, &Dice::new(seed));
            interrupted += u32::from(open(&machine.disk, path, 1 << 20).is_err());
            machine.crash();
            assert!(open(&machine.disk, path, 1 << 20).is_ok(), "seed {seed}");
        }
        assert!(interrupted > 20, "only {interrupted}");
    }

    #[test]
    fn a_disk_that_was_full_for_a_moment_is_reported() {
        let disk = Machine::new(&World::default(), 1).disk;
        let shared = Shared::open(&disk, Path::new("/data/some.redb"), 1 << 20).unwrap();
        let table = TableDefinition::<u64, &[u8]>::new("table");
        let write = |byte| -> Result<(), redb::Error> {
            let write = shared.get().unwrap().begin_write()?;
            write.open_table(table)?.insert(0, vec![byte; 1 << 20].as_slice())?;
            Ok(write.commit()?)
        };
        write(1).unwrap();
        assert_eq!(*shared.failure().borrow(), None);
        disk.set_fault(Some(DiskFault::Full));
        assert!(write(2).is_err());
        disk.set_fault(None);
        assert!(write(3).is_err());
        assert!(shared.failure().borrow().is_some());
        shared.close();
        assert!(shared.get().is_none());
    }

    const NUMBERS: TableDefinition<'_, u64, u64> = TableDefinition::new("numbers");
    const PATH: &str = "/data/some.redb";
    const JOURNAL_FILE: &str = "/data/some.journal";

    /// A record is the number, and as many more bytes as the number says.
    fn replay(write: &WriteTransaction, record: &[u8]) -> Result<(), redb::Error> {
        let number = u64::from_be_bytes(*record.first_chunk().unwrap());
        write.open_table(NUMBERS)?.insert(number % 10, number)?;
        Ok(())
    }

    fn open_journaled(machine: &Machine) -> Result<Journaled, redb::Error> {
        Journaled::open(&machine.env(), Path::new(PATH), 1 << 20, 8 * 4096, replay)
    }

    fn add(database: &Journaled, number: u64) -> Result<(), redb::Error> {
        let mut record = number.to_be_bytes().to_vec();
        record.resize(8 + usize::try_from(number * 97 % 9000).unwrap(), 7);
        database.write(|write| replay(write, &record).map(|()| Some(record.clone())))
    }

    fn newest(database: &Journaled) -> Option<u64> {
        let read = database.begin_read().unwrap();
        let table = read.open_table(NUMBERS).ok()?;
        table.iter().unwrap().map(|row| row.unwrap().1.value()).max()
    }

    #[test]
    fn what_a_journaled_write_has_acknowledged_survives_power_cuts() {
        let mut cuts = 0;
        let mut unfinished = 0;
        for seed in 0..300 {
            let mut machine = Machine::new(&World::rough(seed), 1);
            let dice = Dice::new(seed);
            let mut acknowledged = None;
            for _ in 0..4 {
                machine.disk.cut_power_within(60, &dice);
                // Without power, the file may not even open.
                if let Ok(database) = open_journaled(&machine) {
                    let found = newest(&database);
                    assert!(found >= acknowledged, "seed {seed}: {found:?} is left of {acknowledged:?}");
                    unfinished += u32::from(found > acknowledged);
                    acknowledged = found;
                    for number in found.map_or(0, |found| found + 1).. {
                        if add(&database, number).is_err() {
                            break;
                        }
                        acknowledged = Some(number);
                    }
                }
                cuts += 1;
                machine.crash();
            }
            let database = open_journaled(&machine).unwrap();
            assert!(newest(&database) >= acknowledged, "seed {seed}");
        }
        assert!(unfinished > 20, "{unfinished} of {cuts} cuts left a write that was not acknowledged");
    }

    #[test]
    fn a_database_without_its_journal_opens_only_after_an_orderly_close() {
        let mut machine = Machine::new(&World::default(), 1);
        let database = open_journaled(&machine).unwrap();
        (0..3).for_each(|number| add(&database, number).unwrap());
        drop(database);
        machine.disk.remove(Path::new(JOURNAL_FILE)).unwrap();
        let database = open_journaled(&machine).unwrap();
        assert_eq!(newest(&database), Some(2));

        (3..6).for_each(|number| add(&database, number).unwrap());
        machine.crash();
        let journal = machine.disk.read(Path::new(JOURNAL_FILE), 1 << 20).unwrap().unwrap();
        let mut damaged = journal.clone();
        damaged[4096 + 20] ^= 1;
        machine.disk.write_atomic(Path::new(JOURNAL_FILE), &damaged).unwrap();
        assert!(
            matches!(open_journaled(&machine).err(), Some(redb::Error::Corrupted(_))),
            "its first record is damaged"
        );
        machine.disk.remove(Path::new(JOURNAL_FILE)).unwrap();
        assert!(matches!(open_journaled(&machine).err(), Some(redb::Error::Corrupted(_))), "it is missing");
        machine.disk.write_atomic(Path::new(JOURNAL_FILE), &journal).unwrap();
        assert_eq!(newest(&open_journaled(&machine).unwrap()), Some(5));
    }

    /// Makes the journal what release 0.1 would have left: without the first block, and without an id in the database.
    fn as_of_0_1(machine: &Machine) {
        let database = open(&machine.disk, Path::new(PATH), 1 << 20).unwrap();
        let round = read_number(&database, ROUND).unwrap().unwrap();
        let write = database.begin_write().unwrap();
        write.open_table(JOURNAL).unwrap().remove(()).unwrap();
        write.commit().unwrap();
        let journal = machine.disk.read(Path::new(JOURNAL_FILE), 1 << 20).unwrap().unwrap();
        let old = journal::without_first_block(&journal, round);
        machine.disk.write_atomic(Path::new(JOURNAL_FILE), &old).unwrap();
    }

    #[test]
    fn records_of_release_0_1_survive_power_cuts_while_the_journal_gets_its_new_form() {
        let mut interrupted = 0;
        for seed in 0..200 {
            let mut machine = Machine::new(&World::rough(seed), 1);
            let database = open_journaled(&machine).unwrap();
            (0..4).for_each(|number| add(&database, number).unwrap());
            machine.crash();
            drop(database);
            as_of_0_1(&machine);
            machine.disk.cut_power_within(20, &Dice::new(seed));
            interrupted += u32::from(open_journaled(&machine).is_err());
            machine.crash();
            assert_eq!(newest(&open_journaled(&machine).unwrap()), Some(3), "seed {seed}");
        }
        assert!(interrupted > 20, "only {interrupted}");
    }

    #[test]
    fn a_journal_or_a_database_of_another_time_is_an_error() {
        let disk_of = |machine: &Machine, path: &str| machine.disk.read(Path::new(path), 1 << 24).unwrap().unwrap();
        let mut machine = Machine::new(&World::default(), 1);
        let database = open_journaled(&machine).unwrap();
        add(&database, 1).unwrap();
        let early = [PATH, JOURNAL_FILE].map(|path| (path, disk_of(&machine, path)));
        // These take several rounds.
        (2..40).for_each(|number| add(&database, number).unwrap());
        machine.crash();
        drop(database);
        let late = [PATH, JOURNAL_FILE].map(|path| (path, disk_of(&machine, path)));
        // Another process has begun since.
        drop(open_journaled(&machine).unwrap());
        let database = open_journaled(&machine).unwrap();
        add(&database, 40).unwrap();
        machine.crash();
        drop(database);
        let now = [PATH, JOURNAL_FILE].map(|path| (path, disk_of(&machine, path)));
        for (what, [(_, file), _], [_, (_, journal)]) in [
            ("the journal is older", &late, &early),
            ("the database is older", &early, &late),
            ("the journal is that of an earlier process", &now, &late),
            ("the database is that of an earlier process", &late, &now),
        ] {
            machine.disk.write_atomic(Path::new(PATH), file).unwrap();
            machine.disk.write_atomic(Path::new(JOURNAL_FILE), journal).unwrap();
            assert!(matches!(open_journaled(&machine).err(), Some(redb::Error::Corrupted(_))), "{what}");
        }
        for (path, bytes) in &now {
            machine.disk.write_atomic(Path::new(path), bytes).unwrap();
        }
        assert_eq!(newest(&open_journaled(&machine).unwrap()), Some(40));
    }

    #[test]
    fn a_damaged_record_is_an_error_and_the_last_one_is_dropped_with_a_warning() {
        let directory = tempfile::tempdir().unwrap();
        let mut machine = Machine::new(&World::default(), 1);
        let database = open_journaled(&machine).unwrap();
        (0..3).for_each(|number| add(&database, number).unwrap());
        machine.crash();
        drop(database);
        let path = Path::new(JOURNAL_FILE);
        let block = 4096;
        let whole = machine.disk.read(path, 1 << 24).unwrap().unwrap();
        let last = whole.chunks(block).rposition(|block| block.iter().any(|byte| *byte != 0)).unwrap();
        let open_damaged = |record: usize| {
            let mut bytes = whole.to_vec();
            bytes[record * block + 16] ^= 1;
            machine.disk.write_atomic(path, &bytes).unwrap();
            let log = directory.path().join(record.to_string());
            let file = Arc::new(std::fs::File::create(&log).unwrap());
            let subscriber = tracing_subscriber::fmt().with_writer(file).finish();
            let opened = tracing::subscriber::with_default(subscriber, || open_journaled(&machine));
            (opened.map(|database| newest(&database)), std::fs::read_to_string(log).unwrap())
        };
        assert!(matches!(open_damaged(last - 1).0, Err(redb::Error::Corrupted(_))));
        let (opened, log) = open_damaged(last);
        assert_eq!(opened.unwrap(), Some(1));
        assert!(log.contains("the last record of a journal is incomplete, and was dropped"), "{log}");
    }

    #[test]
    fn a_database_that_was_closed_yesterday_is_an_error_beside_todays_journal() {
        let machine = Machine::new(&World::default(), 1);
        let day = |numbers: std::ops::Range<u64>| {
            let database = open_journaled(&machine)?;
            numbers.for_each(|number| add(&database, number).unwrap());
            Ok::<_, redb::Error>(newest(&database))
        };
        let disk_of = |path: &str| machine.disk.read(Path::new(path), 1 << 24).unwrap().unwrap();
        let restore = |path: &str, bytes: &[u8]| machine.disk.write_atomic(Path::new(path), bytes).unwrap();
        assert_eq!(day(0..2).unwrap(), Some(1));
        let yesterday = [PATH, JOURNAL_FILE].map(disk_of);
        assert_eq!(day(2..40).unwrap(), Some(39));
        let today = [PATH, JOURNAL_FILE].map(disk_of);

        restore(PATH, &yesterday[0]);
        assert!(matches!(day(0..0), Err(redb::Error::Corrupted(_))), "the database is older");
        assert!(matches!(day(0..0), Err(redb::Error::Corrupted(_))), "and remains so");
        restore(PATH, &today[0]);
        restore(JOURNAL_FILE, &yesterday[1]);
        assert_eq!(day(40..41).unwrap(), Some(40), "a closed database needs no journal");
    }

    #[test]
    fn an_old_database_is_an_error_although_the_last_opening_wrote_no_record() {
        let machine = Machine::new(&World::default(), 1);
        add(&open_journaled(&machine).unwrap(), 1).unwrap();
        let old = machine.disk.read(Path::new(PATH), 1 << 24).unwrap().unwrap();
        let database = open_journaled(&machine).unwrap();
        database.write(|write| replay(write, &2_u64.to_be_bytes()).map(|()| None)).unwrap();
        drop(database);
        machine.disk.write_atomic(Path::new(PATH), &old).unwrap();
        assert!(matches!(open_journaled(&machine).err(), Some(redb::Error::Corrupted(_))));
    }

    #[test]
    fn a_power_cut_during_an_opening_never_makes_a_closed_database_look_old() {
        let mut interrupted = 0;
        for seed in 0..100 {
            let mut machine = Machine::new(&World::rough(seed), 1);
            add(&open_journaled(&machine).unwrap(), 1).unwrap();
            machine.disk.cut_power_within(40, &Dice::new(seed));
            interrupted += u32::from(open_journaled(&machine).is_err());
            machine.crash();
            assert_eq!(newest(&open_journaled(&machine).unwrap()), Some(1), "seed {seed}");
        }
        assert!(interrupted > 10, "only {interrupted}");
    }

    #[test]
    fn an_opening_that_release_0_2_did_not_finish_does_not_make_the_database_look_old() {
        let machine = Machine::new(&World::default(), 1);
        add(&open_with_id(&machine, 1000).unwrap(), 1).unwrap();
        let journal = machine.disk.open(Path::new(JOURNAL_FILE)).unwrap();
        journal.write_at(0, &journal::first_block_of_0_2(2000, 2)).unwrap();
        assert_eq!(newest(&open_journaled(&machine).unwrap()), Some(1));
    }

    struct FixedId(u64);

    impl crate::Random for FixedId {
        fn fill(&self, buffer: &mut [u8]) {
            buffer.copy_from_slice(&self.0.to_be_bytes());
        }
    }

    fn open_with_id(machine: &Machine, id: u64) -> Result<Journaled, redb::Error> {
        let env = Env { random: Arc::new(FixedId(id)), ..machine.env() };
        Journaled::open(&env, Path::new(PATH), 1 << 20, 8 * 4096, replay)
    }

    #[test]
    fn a_record_of_an_earlier_opening_never_passes_for_a_later_round() {
        let mut machine = Machine::new(&World::default(), 1);
        add(&open_with_id(&machine, 1000).unwrap(), 1).unwrap();
        let idle = open_with_id(&machine, 999).unwrap();
        machine.crash();
        drop(idle);
        assert_eq!(newest(&open_journaled(&machine).unwrap()), Some(1));
    }

    #[test]
    fn a_restart_does_not_trust_what_a_failing_disk_could_not_write() {
        let mut failed = 0;
        let mut lost = 0;
        for seed in 0..300 {
            let mut machine = Machine::new(&World::rough(seed), 1);
            let dice = Dice::new(seed);
            let mut acknowledged = None;
            for fault in [true, true, false] {
                let database = open_journaled(&machine).unwrap();
                let found = newest(&database);
                assert!(found >= acknowledged, "seed {seed}: {found:?} is left of {acknowledged:?}");
                lost += u32::from(found == acknowledged);
                acknowledged = found;
                let fails_after = found.map_or(0, |found| found + 1) + dice.below(12);
                for number in found.map_or(0, |found| found + 1)..fails_after + 4 {
                    machine.disk.set_fault((fault && number >= fails_after).then_some(DiskFault::Failing));
                    if add(&database, number).is_err() {
                        failed += 1;
                        break;
                    }
                    acknowledged = Some(number);
                }
                machine.disk.set_fault(None);
                // Only the process ends. The system still shows all that it wrote.
                machine.kill_processes();
                drop(database);
            }
            machine.crash();
            assert!(newest(&open_journaled(&machine).unwrap()) >= acknowledged, "seed {seed}");
        }
        assert!(failed > 500 && lost > 100, "{failed} writes failed, {lost} of them left nothing");
    }

    #[test]
    fn a_start_after_a_crash_reads_a_small_part_of_a_large_database() {
        let mut machine = Machine::new(&World::default(), 1);
        let database = open_journaled(&machine).unwrap();
        for number in 0..64_u64 {
            let large = vec![7; 1 << 18];
            let table = TableDefinition::<u64, &[u8]>::new("large");
            let insert = |write: &WriteTransaction| -> Result<_, redb::Error> {
                write.open_table(table)?.insert(number, large.as_slice())?;
                Ok(None)
            };
            database.write(insert).unwrap();
        }
        add(&database, 1).unwrap();
        machine.crash();
        drop(database);
        assert_eq!(newest(&open_journaled(&machine).unwrap()), Some(1));
        let read = machine.disk.bytes_read();
        let all = machine.disk.bytes();
        assert!(all > 16 << 20 && read < all / 10, "{read} of {all} bytes");
    }

    #[test]
    fn a_database_of_the_previous_version_gets_a_journal() {
        let machine = Machine::new(&World::default(), 1);
        let old = open(&machine.disk, Path::new(PATH), 1 << 20).unwrap();
        let write = old.begin_write().unwrap();
        write.open_table(NUMBERS).unwrap().insert(4, 4).unwrap();
        write.commit().unwrap();
        drop(old);
        let database = open_journaled(&machine).unwrap();
        assert_eq!(newest(&database), Some(4));
        add(&database, 5).unwrap();
    }

    #[test]
    fn a_journaled_database_rejects_writes_after_a_failed_sync() {
        let machine = Machine::new(&World::default(), 1);
        let database = open_journaled(&machine).unwrap();
        add(&database, 1).unwrap();
        machine.disk.set_fault(Some(DiskFault::Failing));
        add(&database, 2).unwrap_err();
        machine.disk.set_fault(None);
        assert!(matches!(add(&database, 3), Err(redb::Error::PreviousIo)));
        assert_eq!(newest(&database), Some(1));
    }
}
