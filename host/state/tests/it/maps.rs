use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_state::{Draft, FileError, MAX_BYTES, MAX_KEYS, Map, SetError, is_proof};
use eigenshift_types::{B256, Bytes};
use proptest::prelude::*;

fn map_of(entries: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Arc<Map> {
    let mut draft = Draft::new(Arc::default(), MAX_BYTES);
    entries.into_iter().for_each(|(key, value)| draft.set(key, Some(value)).unwrap());
    draft.commit()
}

#[derive(serde::Deserialize)]
struct Vector {
    entries: Vec<(Bytes, Bytes)>,
    root: B256,
    proofs: Vec<Vec<B256>>,
}

#[test]
fn roots_and_proofs_equal_those_of_openzeppelins_library() {
    let vectors: Vec<Vector> = serde_json::from_str(include_str!("../vectors.json")).unwrap();
    assert!(vectors.len() >= 5);
    for Vector { entries, root, proofs } in vectors {
        let map = map_of(entries.iter().map(|(key, value)| (key.to_vec(), value.to_vec())));
        assert_eq!(map.root(), root);
        for ((key, value), proof) in entries.iter().zip(proofs) {
            assert!(is_proof(root, key, value, &proof) && !is_proof(root, key, &[7; 7], &proof));
            assert_eq!(map.prove(key), Some((&value[..], proof)));
        }
    }
    assert_eq!(Map::default().root(), B256::ZERO);
}

#[test]
fn the_file_format_is_pinned() {
    let map = map_of([(vec![9, 9], vec![]), (vec![7], vec![1, 2, 3])]);
    assert_eq!(map.file()[..], [1, 0, 1, 0, 3, 7, 1, 2, 3, 0, 2, 0, 0, 9, 9]);
}

#[test]
fn no_truncated_altered_extended_or_reordered_file_passes() {
    let map = map_of((1..=3).map(|byte| (vec![byte], vec![byte; 2])));
    let file = map.file().to_vec();
    let error = |file: Vec<u8>| Map::verify(file.into(), map.root()).err();
    assert_eq!(error(file.clone()), None);
    for offset in 0..file.len() {
        assert!(error(file[..offset].to_vec()).is_some());
        let mut altered = file.clone();
        altered[offset] ^= 1;
        assert!(error(altered).is_some());
    }
    assert_eq!(error([&file[..], &[0]].concat()), Some(FileError::Entry(22)));
    // The tree sorts its leaves, so this file has the right root. Lookups in it would miss keys.
    assert_eq!(error([&file[..1], &file[8..], &file[1..8]].concat()), Some(FileError::Entry(15)));
    assert_eq!(error([&file[..], &file[15..]].concat()), Some(FileError::Entry(22)));
    assert_eq!(error(vec![1; MAX_BYTES as usize + 1]), Some(FileError::TooLarge));
}

#[test]
fn a_full_map_refuses_only_growth_even_under_a_lowered_limit() {
    let mut draft = Draft::new(map_of([(vec![1], vec![0; 100]), (vec![2], vec![0; 100])]), 50);
    assert_eq!(draft.set(vec![3], Some(vec![])), Err(SetError::Full));
    assert_eq!(draft.set(vec![1], Some(vec![0; 101])), Err(SetError::Full));
    for (key, value) in [(1, Some(vec![1; 100])), (1, Some(vec![1])), (2, None), (3, Some(vec![0; 38]))] {
        assert_eq!(draft.set(vec![key], value), Ok(()));
    }
    assert_eq!(draft.commit().file().len(), 50);
}

#[test]
fn keys_and_values_have_limits() {
    let mut draft = Draft::new(Arc::default(), MAX_BYTES);
    for (key, value) in [(0, 0), (257, 0), (1, 16_385)] {
        assert_eq!(draft.set(vec![0; key], Some(vec![0; value])), Err(SetError::Invalid));
    }
    assert_eq!(draft.set(vec![0; 256], Some(vec![0; 16_384])), Ok(()));
    let accepted = (0..u32::MAX).take_while(|key| draft.set(key.to_be_bytes().to_vec(), Some(vec![])).is_ok());
    assert_eq!(accepted.count() + 1, MAX_KEYS);
}

/// If a scan walked over removed keys, this would take five billion steps.
#[test]
fn a_queue_is_emptied_from_its_front_without_walking_over_removed_keys() {
    const KEYS: u32 = 100_000;
    let mut draft = Draft::new(map_of((0..KEYS).map(|key| (key.to_be_bytes().to_vec(), vec![]))), MAX_BYTES);
    for expected in 0..KEYS {
        let first = draft.scan(&[]).next().unwrap().0.to_vec();
        assert_eq!(first, expected.to_be_bytes());
        draft.set(first, None).unwrap();
    }
    assert_eq!(draft.commit().root(), B256::ZERO);
}

proptest! {
    #[test]
    fn a_draft_equals_its_model_in_whatever_order_keys_are_removed_and_restored(
        changes in prop::collection::vec((0..12_u8, prop::option::of(0..2_u8)), 0..40),
    ) {
        let mut model: BTreeMap<_, _> = (1..11_u8).map(|key| (vec![key], vec![0_u8])).collect();
        let mut draft = Draft::new(map_of(model.clone()), MAX_BYTES);
        for (key, value) in changes {
            match value {
                Some(value) => model.insert(vec![key], vec![value]),
                None => model.remove(&vec![key]),
            };
            draft.set(vec![key], value.map(|value| vec![value])).unwrap();
            for start in (0..12_u8).map(|key| vec![key]) {
                prop_assert_eq!(draft.get(&start), model.get(&start).map(Vec::as_slice));
                let expected = model.range(start.clone()..).map(|(key, value)| (&key[..], &value[..]));
                prop_assert!(draft.scan(&start).eq(expected));
            }
        }
        prop_assert_eq!(draft.commit().root(), map_of(model).root());
    }

    #[test]
    fn a_map_equals_its_model_wherever_the_steps_end(
        changes in prop::collection::vec(
            (prop::collection::vec(0..3_u8, 1..3), prop::option::of(prop::collection::vec(0..2_u8, 0..9)), any::<bool>()),
            0..60,
        ),
    ) {
        const LIMIT: usize = 60;
        let mut model = BTreeMap::new();
        let mut draft = Draft::new(Arc::default(), LIMIT as u64);
        for (key, value, ends_step) in changes {
            let mut changed = model.clone();
            match value.clone() {
                Some(value) => changed.insert(key.clone(), value),
                None => changed.remove(&key),
            };
            let fits = changed.iter().map(|(key, value)| 4 + key.len() + value.len()).sum::<usize>() < LIMIT;
            prop_assert_eq!(draft.set(key.clone(), value).is_ok(), fits);
            if fits {
                model = changed;
            }
            if ends_step {
                let map = draft.commit();
                draft = Draft::new(Arc::new(Map::verify(map.file().clone(), map.root()).unwrap()), LIMIT as u64);
            }
            prop_assert_eq!(draft.get(&key), model.get(&key).map(Vec::as_slice));
            let expected = model.range(key.clone()..).map(|(key, value)| (&key[..], &value[..]));
            prop_assert!(draft.scan(&key).eq(expected));
        }
        let [found, expected] = [draft.commit(), map_of(model)];
        prop_assert_eq!((found.root(), found.file()), (expected.root(), expected.file()));
    }
}
