//! The release file, and the checks of its signature.

use eigenshift_plugin::files;
use eigenshift_release::{NoRelease, Release, ReleaseError, Shadow, Standing};
use eigenshift_types::{B256, Bundle, Bytes, Service};

use crate::{COMPONENT, publisher, release, service};

fn decode(file: Vec<u8>) -> Result<Release, ReleaseError> {
    Release::decode(&Bytes::from(file))
}

/// Replaces text with text of the same length.
fn altered(mut file: Vec<u8>, old: &str, new: &str) -> Vec<u8> {
    let start = file.windows(old.len()).position(|window| window == old.as_bytes()).unwrap();
    file[start..start + old.len()].copy_from_slice(new.as_bytes());
    file
}

#[test]
fn a_release_is_a_component_that_decodes_to_what_was_signed() {
    for shadow in [None, Some(Shadow { tasks: 5, differences: 1 })] {
        let bundle = Bundle::new(COMPONENT.to_vec(), "# \u{20ac}\r\n".repeat(4000));
        let signed = Release::sign(bundle, service(), 3, shadow, |hash| publisher().sign_hash(hash)).unwrap();
        assert_eq!(files::structural_error(&signed.encode()), None);
        let decoded = decode(signed.encode()).unwrap();
        assert_eq!(decoded, signed);
        assert_eq!(decoded.verify(&service(), &[publisher().address()]), Ok(publisher().address()));
    }
}

#[test]
fn a_file_without_exactly_one_final_section_of_a_known_format_is_no_release() {
    let file = release(0).encode();
    for (bytes, why) in [
        (b"<html>".to_vec(), NoRelease::NotAComponent),
        (COMPONENT.to_vec(), NoRelease::Missing),
        ([file.as_slice(), &file[COMPONENT.len()..]].concat(), NoRelease::Several),
        ([file.as_slice(), b"\0\x02\x01a"].concat(), NoRelease::NotLast),
        (altered(file.clone(), "\"format\":2", "\"format\":3"), NoRelease::Format(3)),
        (altered(file.clone(), "\"format\":2", "\"format\":1"), NoRelease::Corrupt),
        (altered(file.clone(), "\"shadow\"", "\"window\""), NoRelease::Corrupt),
    ] {
        assert_eq!(decode(bytes), Err(ReleaseError::NoRelease(why)));
    }
    for length in 0..file.len() {
        assert_eq!(decode(file[..length].to_vec()).unwrap_err().code(), "no-release", "{length}");
    }
}

#[test]
fn only_an_unaltered_release_of_a_publisher_for_this_avs_is_trusted() {
    let account = publisher().address();
    for (old, new) in [("version", "Version"), ("\"sequence\":0", "\"sequence\":1")] {
        let forged = decode(altered(release(0).encode(), old, new)).unwrap();
        assert_eq!(forged.verify(&service(), &[account]).unwrap_err().code(), "release-untrusted");
    }
    assert_eq!(release(0).verify(&service(), &[]), Err(ReleaseError::Untrusted { account }));

    let error = release(0).verify(&Service { chain_id: 2, ..service() }, &[account]).unwrap_err();
    assert_eq!(error.code(), "release-other-avs");
    assert!(error.to_string().contains("chain 1") && error.to_string().contains("chain 2"), "{error}");
}

#[test]
fn a_release_may_be_proposed_for_one_activation_only() {
    let release = release(1);
    let own = release.bundle.digest();
    let other = B256::ZERO;
    assert_eq!(release.standing(0, other, &[]), Ok(Standing::Future));
    assert_eq!(release.standing(1, other, &[own]), Ok(Standing::Current));
    assert_eq!(release.standing(2, own, &[other]), Ok(Standing::Active));
    assert_eq!(release.standing(2, other, &[]), Err(ReleaseError::Stale { sequence: 1, activations: 2 }));
    assert_eq!(release.standing(3, other, &[own]), Err(ReleaseError::RolledBack { sequence: 1, activations: 3 }));
}

#[test]
fn a_release_on_disk_is_read_as_its_bundle_unless_a_separate_manifest_differs() {
    let folder = tempfile::tempdir().unwrap();
    let component = folder.path().join("release.wasm");
    let manifest = folder.path().join("avs.toml");
    let release = release(0);
    std::fs::write(&component, release.encode()).unwrap();
    assert_eq!(files::component(&component).unwrap(), COMPONENT);
    assert_eq!(files::bundle(&component, &manifest).unwrap(), release.bundle);

    std::fs::write(&manifest, release.bundle.manifest().replace('\n', "\r\n")).unwrap();
    assert_eq!(files::bundle(&component, &manifest).unwrap(), release.bundle);

    std::fs::write(&manifest, "version = \"9\"\n").unwrap();
    let message = files::bundle(&component, &manifest).unwrap_err().to_string();
    assert!(message.contains("differs from the signed avs.toml"), "{message}");
}
