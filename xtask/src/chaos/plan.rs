//! The faults of a run, as a pure function of its seed.

use std::time::Duration;

use super::NODES;
use super::endpoint::Failure;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The victim is partitioned from all other nodes.
    Isolate,
    /// Two nodes on each side of a partition, so neither has a majority.
    Split,
    /// One-way links: packets to the victim's listeners are lost. Its own connections work.
    BlockInbound,
    /// One-way links: the victim's packets to the others' listeners are lost.
    BlockOutbound,
    /// The victim's connections to its peers are reset.
    DropPeers,
    /// The victim's connections to its peers stay open, and never pass data again. New ones work.
    StallPeers,
    /// All nodes' RPC connections are reset.
    DropRpc,
    /// All nodes' RPC connections stay open, and never pass data again. New ones work.
    StallRpc,
    /// The victim's name resolves to a new address, and the old address disappears.
    Readdress,
    /// SIGSTOP, then SIGCONT.
    Freeze,
    /// SIGKILL, then a restart with the same data.
    Kill,
    /// The primary RPC endpoint fails for all nodes. If it failed for only one, the three healthy nodes would hide a missing failover.
    Primary(Failure),
    /// The second RPC endpoint fails for all nodes.
    Spare(Failure),
}

const KINDS: [Kind; 16] = [
    Kind::Isolate,
    Kind::Split,
    Kind::BlockInbound,
    Kind::BlockOutbound,
    Kind::DropPeers,
    Kind::StallPeers,
    Kind::DropRpc,
    Kind::StallRpc,
    Kind::Readdress,
    Kind::Freeze,
    Kind::Kill,
    Kind::Primary(Failure::Hang),
    Kind::Primary(Failure::Refuse),
    Kind::Primary(Failure::ServerError),
    Kind::Primary(Failure::Garbage),
    Kind::Spare(Failure::Hang),
];

impl Kind {
    pub fn has_victim(self) -> bool {
        !matches!(self, Self::DropRpc | Self::StallRpc | Self::Primary(_) | Self::Spare(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    pub kind: Kind,
    /// Whether the victim is the current leader. Otherwise, or if nobody leads, it is `node`.
    pub hits_leader: bool,
    pub node: u8,
    /// Longer than the recovery target, so that the end of a fault cannot help the cluster to meet that target.
    pub duration: Duration,
    /// Time without a fault afterwards.
    pub gap: Duration,
}

/// Returns faults that fill `length`. Every kind occurs once before any kind repeats; ten minutes cover all kinds.
pub fn draw(seed: u64, length: Duration) -> Vec<Fault> {
    let mut random = SplitMix64(seed);
    let mut faults = Vec::new();
    let mut deck = Vec::new();
    let mut elapsed = Duration::ZERO;
    while elapsed < length {
        if deck.is_empty() {
            deck.extend(KINDS);
        }
        let fault = Fault {
            kind: deck.swap_remove(random.below(deck.len() as u64) as usize),
            hits_leader: random.below(2) == 0,
            node: 1 + random.below(NODES.into()) as u8,
            duration: Duration::from_secs(20 + random.below(6)),
            gap: Duration::from_secs(6 + random.below(5)),
        };
        elapsed += fault.duration + fault.gap;
        faults.push(fault);
    }
    faults
}

/// Unlike a library's default generator, this one keeps a seed's meaning across upgrades.
struct SplitMix64(u64);

impl SplitMix64 {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plan_is_a_function_of_the_seed_and_covers_each_kind_in_ten_minutes() {
        let length = Duration::from_mins(10);
        for seed in 0..100 {
            let plan = draw(seed, length);
            assert_eq!(plan, draw(seed, length));
            assert_ne!(plan, draw(seed + 1, length));
            assert!(plan.starts_with(&draw(seed, length / 2)), "a shorter run repeats the start of a longer one");
            assert!(plan.iter().all(|fault| (1..=NODES).contains(&fault.node)));
            for kind in KINDS {
                assert!(plan.iter().any(|fault| fault.kind == kind), "seed {seed} lacks {kind:?}");
            }
        }
    }
}
