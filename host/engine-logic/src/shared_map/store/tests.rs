use std::sync::atomic::{AtomicU64, Ordering};

use eigenshift_env::sim::SimDisk;
use futures::executor::block_on;

use super::*;

const MAX: u64 = 1024;

struct Charge(Arc<AtomicU64>, u64);

impl Drop for Charge {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

fn open(directory: &Path) -> (Arc<Store>, Arc<AtomicU64>) {
    let charged = Arc::new(AtomicU64::new(0));
    let total = Arc::clone(&charged);
    let meter: Meter = Box::new(move |bytes| {
        total.fetch_add(bytes, Ordering::Relaxed);
        Box::new(Charge(Arc::clone(&total), bytes))
    });
    (Store::new(Env::real(), Pool::inline(), directory.to_owned(), meter), charged)
}

fn draft(version: u8) -> Draft {
    let mut draft = Draft::new(Arc::default(), MAX);
    draft.set(vec![version], Some(vec![0; MAX as usize - 6])).unwrap();
    draft
}

fn commit(store: &Arc<Store>, version: u8, block: u64) -> Result<B256, MapError> {
    block_on(store.commit(draft(version), B256::ZERO, Some(block), MAX))
}

fn blocks(store: &Store) -> Vec<u64> {
    store.files().unwrap().iter().map(|file| file.block).collect()
}

#[test]
fn a_result_survives_a_restart_but_a_shadows_result_is_not_stored() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _) = open(folder.path());
    let signed = commit(&store, 1, 5).unwrap();
    let shadow = block_on(store.commit(draft(2), B256::ZERO, None, MAX)).unwrap();
    for store in [store, open(folder.path()).0] {
        assert_eq!([signed, shadow].map(|root| block_on(store.load(root)).unwrap().is_some()), [true, false]);
    }
}

#[test]
fn an_earlier_version_is_read_in_parts_without_memory_until_it_is_removed() {
    let folder = tempfile::tempdir().unwrap();
    let (store, charged) = open(folder.path());
    let [earlier, latest] = [1, 2].map(|version| commit(&store, version, version.into()).unwrap());
    let before = charged.load(Ordering::Relaxed);
    let read = |root, offset| block_on(store.read_part(root, offset, 1000)).unwrap();
    for (version, root) in [(1, earlier), (2, latest)] {
        let map = draft(version).commit();
        for offset in [0, 1000, 1024, usize::MAX] {
            assert_eq!(read(root, offset), Some(part_of(&map, offset, 1000)));
        }
    }
    assert_eq!(charged.load(Ordering::Relaxed), before);
    block_on(store.remove_before(2, [latest; 2])).unwrap();
    assert_eq!(read(earlier, 0), None);
}

#[test]
fn a_truncated_or_altered_file_counts_as_missing_and_is_removed() {
    let damages: [fn(&mut Vec<u8>); 3] = [|file| file.truncate(500), |file| file[500] ^= 1, Vec::clear];
    for damage in damages {
        let folder = tempfile::tempdir().unwrap();
        let root = commit(&open(folder.path()).0, 1, 5).unwrap();
        let (store, _) = open(folder.path());
        let path = store.files().unwrap().remove(0).path;
        let mut file = std::fs::read(&path).unwrap();
        damage(&mut file);
        std::fs::write(&path, file).unwrap();
        assert!(block_on(store.load(root)).unwrap().is_none());
        assert!(!path.exists());
    }
}

#[test]
fn a_version_that_recurs_is_kept_as_long_as_its_latest_step() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _) = open(folder.path());
    let [_, kept, ..] =
        [(1, 1), (2, 2), (3, 3), (1, 5), (1, 4)].map(|(version, block)| commit(&store, version, block).unwrap());
    assert_eq!(blocks(&store), [2, 3, 5]);
    block_on(store.remove_before(5, [kept, B256::ZERO])).unwrap();
    assert_eq!(blocks(&store), [2, 5]);
}

#[test]
fn at_the_disk_limit_steps_wait_for_old_versions_to_go_and_only_two_are_in_memory() {
    let folder = tempfile::tempdir().unwrap();
    let (store, charged) = open(folder.path());
    assert!((0..64).all(|version| commit(&store, version, version.into()).is_ok()));
    assert!(matches!(commit(&store, 64, 64), Err(MapError::TooManyVersions(65_536))));
    let current = draft(65).commit();
    assert_eq!(block_on(store.set_current(Arc::clone(&current), 65)).unwrap(), 65 * MAX);
    block_on(store.remove_before(2, [B256::ZERO; 2])).unwrap();
    commit(&store, 64, 66).unwrap();
    assert_eq!(charged.load(Ordering::Relaxed), 2 * current.memory_bytes());
}

#[test]
fn a_version_that_would_use_the_disks_reserve_waits_until_an_old_one_is_removed() {
    let disk = SimDisk::default();
    disk.set_capacity(Some(2 * MAX));
    let env = Env { disk: Arc::new(disk), ..Env::real() };
    let meter: Meter = Box::new(|_| Box::new(()));
    let store = Store::new(env, Pool::inline(), "/state".into(), meter);
    commit(&store, 1, 1).unwrap();
    let error = commit(&store, 2, 2).unwrap_err().to_string();
    assert!(error.contains("disk-reserve"), "{error}");
    block_on(store.remove_before(2, [B256::ZERO; 2])).unwrap();
    commit(&store, 2, 2).unwrap();
}
