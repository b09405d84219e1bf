//! Times a commit and a verification of a full map. `cargo xtask bench state` runs it.

use std::error::Error;
use std::sync::Arc;
use std::time::Instant;

use eigenshift_state::{Draft, MAX_BYTES, MAX_KEYS, Map};
use eigenshift_types::keccak256;

const CHANGES: usize = 10_000;

fn main() -> Result<(), Box<dyn Error>> {
    let mut map = Arc::default();
    for (count, value) in [(MAX_KEYS, 1), (CHANGES, 2)] {
        let mut draft = Draft::new(map, MAX_BYTES);
        (0..count).try_for_each(|key| draft.set(keccak256(key.to_be_bytes()).to_vec(), Some(vec![value; 96])))?;
        let start = Instant::now();
        map = draft.commit();
        println!("commit of {count} changes to {} keys, without the disk: {:.2?}", map.key_count(), start.elapsed());
    }
    let start = Instant::now();
    Map::verify(map.file().clone(), map.root())?;
    println!(
        "verification of {} bytes: {:.2?}; in memory: {} bytes",
        map.file().len(),
        start.elapsed(),
        map.memory_bytes()
    );
    Ok(())
}
