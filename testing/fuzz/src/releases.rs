//! Release files, and the recovery of their signers.

use eigenshift_release::Release;

pub fn check(input: &[u8]) {
    let Ok(release) = Release::decode(&input.to_vec().into()) else { return };
    assert!(input.starts_with(release.bundle.component()));
    assert!(release.signers().unwrap_or_default().len() <= 64);
    assert_eq!(Release::decode(&release.encode().into()), Ok(release));
}
