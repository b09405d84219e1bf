//! Attacks the request `state-part`, as its sender and as its receiver.

use std::path::Path;
use std::time::Duration;

use eigenshift_engine::logic::versions::PART_BYTES;
use eigenshift_engine::{AvsHandle, RequestKind};
use eigenshift_env::Disk;
use eigenshift_env::sim::Dice;
use eigenshift_types::{B256, NodeId};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::messages::ask;
use super::{Adversary, pick};
use crate::notes::{DIRECTORY, file_of};
use crate::report::fail;

/// Counts the downloads that have begun at a malicious member.
pub const ATTACKED: &str = "downloads from the adversary";

const FLOOD_REQUESTS: u64 = 120;
/// One burst, and what a node allows while the requests wait.
const MAX_SERVED: usize = 60;

impl Adversary {
    /// Replies with a part of a map that is false, truncated, endless or late. `None` refuses. State is public, so the adversary may
    /// read any operator's files.
    pub(super) async fn state_part(&self, body: &[u8]) -> Option<Vec<u8>> {
        let dice = &self.dice;
        let request: Value = serde_json::from_slice(body).ok()?;
        let root: B256 = request.get("digest")?.as_str()?.parse().ok()?;
        let offset = request.get("offset")?.as_u64()?;
        let mut disks = self.cluster.operators.iter().map(|operator| operator.disk());
        let (path, disk) = disks.find_map(|disk| Some((file_of(&disk, root).ok()??, disk)))?;
        if offset == 0 {
            self.cluster.notebook.lock().count(ATTACKED);
        }
        let manner = dice.below(10);
        let path = if manner == 0 { pick(dice, disk.list(Path::new(DIRECTORY)).ok()?)? } else { path };
        let mut file = disk.read(&path, u64::MAX).ok()??;
        let reply = |length: u64, part: &[u8]| Some([&length.to_be_bytes(), part].concat());
        match manner {
            // Another version, which is valid in itself.
            0 => {}
            1..4 => *file.last_mut()? ^= 1,
            4 => file.truncate(dice.below(file.len() as u64) as usize),
            5 => return reply(file.len() as u64, file.get(..1)?),
            6 => return reply(offset.saturating_add(2 * PART_BYTES as u64), &vec![1; PART_BYTES]),
            7 => return reply(u64::MAX, &[]),
            // The true part, just within the timeout or after it.
            8 => sleep(Duration::from_secs(9 + dice.below(3))).await,
            _ => return None,
        }
        let rest = file.get(offset as usize..).unwrap_or_default();
        reply(file.len() as u64, rest.get(..PART_BYTES).unwrap_or(rest))
    }
}

/// Sends many requests at once: valid ones, and ones with a false root, an impossible offset or a truncated body.
pub async fn flood(avs: &AvsHandle, victim: NodeId, root: B256, dice: &Dice) {
    let replies = join_all((0..FLOOD_REQUESTS).map(async |number: u64| {
        let offset = pick(dice, [1, PART_BYTES as u64 * 2, u64::MAX]);
        let digest = if number.is_multiple_of(10) { !root } else { root };
        let mut body = json!({ "digest": digest, "offset": offset }).to_string().into_bytes();
        body.truncate(body.len() - usize::from(number % 10 == 1));
        let reply = ask(avs, victim, RequestKind::StatePart, body).await?;
        if number % 10 < 2 {
            fail("honest members refuse forged and malformed requests", format_args!("node {victim} has served one"));
        }
        Some(reply.len())
    }));
    let served = replies.await.into_iter().flatten().count();
    tracing::info!("node {victim} has served {served} of {FLOOD_REQUESTS} parts");
    if served > MAX_SERVED {
        fail("a flood is throttled", format_args!("node {victim} has served {served} parts"));
    }
}
