//! The chain's block time, and what follows from it. All counts and deadlines of the simulator are written for one block a second.

use std::time::Duration;

use eigenshift_env::sim::Dice;
use eigenshift_ledger::Settings;
use eigenshift_ledger::settings::Expiry;

use super::BLOCK_INTERVAL;

/// Each entry is equally likely. An empty block costs almost no real time, but a simulated second does, and slow blocks need many.
const BLOCK_TIMES_MS: [u64; 10] = [200, 200, 200, 500, 1_000, 1_000, 1_000, 2_000, 2_000, 12_000];
/// With this value, the first five seeds, which CI runs, have both extremes and a change of the block time.
const DICE_SALT: u64 = 0x9486;
/// The default expiry has this many of Ethereum's blocks.
const MIN_EXPIRY_BLOCKS: u64 = 5;
/// What a bootstrap node chooses for `reassign-grace` on a fast chain.
const FAST_GRACE_SECONDS: u64 = 10;

/// A block time in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace(u64);

impl Pace {
    pub const USUAL: Self = Self(BLOCK_INTERVAL.as_secs() * 1_000);
    pub const FASTEST: Self = Self(200);
    const SLOWEST: Self = Self(12_000);

    /// Parses milliseconds. Returns `None` outside the range that seeds draw from.
    pub fn parse(text: &str) -> Option<Self> {
        text.parse().ok().filter(|ms| (Self::FASTEST.0..=Self::SLOWEST.0).contains(ms)).map(Self)
    }

    /// Draws the pace of a seed, and the one that its chain changes to, if any. No other choice of the seed is affected.
    pub fn draw(seed: u64) -> (Self, Option<Self>) {
        let dice = Dice::new(seed ^ DICE_SALT);
        let any = || BLOCK_TIMES_MS.get(dice.below(BLOCK_TIMES_MS.len() as u64) as usize).copied();
        let first = any().map_or(Self::USUAL, Self);
        let later = any().map(Self);
        (first, later.filter(|later| *later != first && dice.once_in(2)))
    }

    pub const fn block_time(self) -> Duration {
        Duration::from_millis(self.0)
    }

    /// Converts a time that waits for blocks. It keeps its number of blocks on a slower chain, and its length on a faster one.
    pub fn stretch(self, time: Duration) -> Duration {
        time.max(time * self.0 as u32 / Self::USUAL.0 as u32)
    }

    /// Converts a number of blocks that stands for a time. It keeps that time on a faster chain, and its value on a slower one.
    pub fn blocks(self, count: u64) -> u64 {
        count.max((count * Self::USUAL.0).div_ceil(self.0))
    }

    /// Chooses the settings that depend on the block time. `confirmations` stays, because the depth of a reorg is drawn in blocks too.
    pub(super) fn adjust(self, settings: &mut Settings) {
        if self.0 < Self::USUAL.0 {
            settings.reassign_grace = self.blocks(FAST_GRACE_SECONDS);
        }
        settings.expiry = match settings.expiry {
            Expiry::Blocks(count) => Expiry::Blocks(self.blocks(count)),
            Expiry::Ms(ms) if self.0 > Self::USUAL.0 => Expiry::Ms(ms.max(self.0 * MIN_EXPIRY_BLOCKS)),
            expiry @ Expiry::Ms(_) => expiry,
        };
    }
}
