//! The launch files and the lock file of each release. A unit test of the reward plan compares its frozen file.

use eigenshift_team::{LaunchFile, Lock};
use eigenshift_testing::releases::Release;
use eigenshift_testing::test_each_release;
use eigenshift_types::RegistryKind;

test_each_release!(V0_4.., launch_files_are_accepted);

fn launch_files_are_accepted(release: Release) {
    for (file, kind, operators) in [
        ("team/launch.toml", RegistryKind::OperatorSet, 4),
        ("config/every-key.launch.toml", RegistryKind::EcdsaOperatorSet, 1),
        ("config/own-registry.launch.toml", RegistryKind::OperatorRegistry, 1),
    ] {
        let launch = LaunchFile::read(&release.frozen().join(file)).unwrap();
        assert_eq!((launch.registry_kind, launch.operators.len()), (kind, operators), "{file}");
    }
}

test_each_release!(V0_4.., a_lock_file_is_read_and_written_unchanged);

fn a_lock_file_is_read_and_written_unchanged(release: Release) {
    let frozen = release.frozen().join("team/launch.toml");
    let lock = Lock::read(&frozen).unwrap();
    assert!(lock.service_manager.is_some() && lock.ejected.len() == 1, "{lock:?}");
    let folder = tempfile::tempdir().unwrap();
    let copy = folder.path().join("launch.toml");
    lock.write(&copy).unwrap();
    let [before, now] = [frozen, copy].map(|file| std::fs::read_to_string(Lock::path(&file)).unwrap());
    assert_eq!(now, before);
}
