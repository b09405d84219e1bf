//! The launch files and the lock file of release 0.4. A unit test of the reward plan compares its frozen file.

use eigenshift_team::{LaunchFile, Lock};
use eigenshift_testing::releases::V0_4;
use eigenshift_types::RegistryKind;

#[test]
fn launch_files_of_0_4_are_accepted() {
    for (file, kind, operators) in [
        ("team/launch.toml", RegistryKind::OperatorSet, 4),
        ("config/every-key.launch.toml", RegistryKind::EcdsaOperatorSet, 1),
        ("config/own-registry.launch.toml", RegistryKind::OperatorRegistry, 1),
    ] {
        let launch = LaunchFile::read(&V0_4.frozen().join(file)).unwrap();
        assert_eq!((launch.registry_kind, launch.operators.len()), (kind, operators), "{file}");
    }
}

#[test]
fn the_lock_file_of_0_4_is_read_and_written_unchanged() {
    let frozen = V0_4.frozen().join("team/launch.toml");
    let lock = Lock::read(&frozen).unwrap();
    assert!(lock.service_manager.is_some() && lock.ejected.len() == 1, "{lock:?}");
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("launch.toml");
    lock.write(&copy).unwrap();
    let [before, now] = [frozen, copy].map(|file| std::fs::read_to_string(Lock::path(&file)).unwrap());
    assert_eq!(now, before);
}
