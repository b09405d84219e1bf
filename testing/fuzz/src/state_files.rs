//! Files of the shared map, which come from other members and from backups.

use std::sync::Arc;

use eigenshift_state::{Draft, FileError, MAX_BYTES, Map, is_proof};

/// A well-formed file must be the only one with its entries, and prove each of them.
pub fn check(input: &[u8]) {
    let verify = |root| Map::verify(input.to_vec().into(), root);
    let Err(FileError::OtherRoot(root)) = verify(Map::default().root()) else { return };
    let map = verify(root).map(Arc::new);
    assert!(map.is_ok());
    let map = map.unwrap_or_default();
    let mut copy = Draft::new(Arc::default(), MAX_BYTES);
    for (key, value) in Draft::new(Arc::clone(&map), MAX_BYTES).scan(&[]) {
        assert!(map.prove(key).is_some_and(|(found, proof)| found == value && is_proof(root, key, value, &proof)));
        assert_eq!(copy.set(key.to_vec(), Some(value.to_vec())), Ok(()));
    }
    assert_eq!(copy.commit().file().as_ref(), input);
}
