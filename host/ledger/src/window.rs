//! Tracks which command ids an author has used, so that each command is applied at most once.

use alloy_primitives::Uint;
use eigenshift_types::CommandId;
use serde::{Deserialize, Serialize};

use crate::reply::{Refusal, Reply};

const WORDS: usize = 16;
const WIDTH: u64 = WORDS as u64 * 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    New,
    Before,
    /// The id was used before, by a command that was refused.
    Refused,
    /// The id is 1,024 or more below the highest used one. The window does not know whether it was used.
    TooOld,
}

impl Seen {
    /// The reply to a command with this id, unless the id is new.
    #[must_use]
    pub fn reply(self, id: CommandId) -> Option<Reply> {
        match self {
            Self::New => None,
            Self::Before => Some(Reply::NoOp),
            Self::Refused => Some(Refusal::RefusedBefore.into()),
            Self::TooOld => Some(Refusal::StaleId { id }.into()),
        }
    }
}

/// The used command ids of one author: the highest id, and a sliding window with two bits (used, refused) for each of the last 1,024 ids.
///
/// Invariant: bit `i % 64` of word `i / 64` represents the id `highest - i`. No id above `highest` is used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    highest: u64,
    used: [u64; WORDS],
    /// Which of the used ids belong to refused commands.
    refused: [u64; WORDS],
}

impl Window {
    #[must_use]
    pub const fn highest(&self) -> CommandId {
        CommandId(self.highest)
    }

    /// Like [`Self::take`], without marking the id.
    #[must_use]
    pub fn seen(&self, id: CommandId) -> Seen {
        self.clone().take(id)
    }

    /// Marks an id as used, and returns whether it was used before.
    pub fn take(&mut self, id: CommandId) -> Seen {
        if id.0 > self.highest {
            self.shift(id.0 - self.highest);
            self.highest = id.0;
        }
        let Some((word, bit)) = self.locate(id) else { return Seen::TooOld };
        match (self.used.get_mut(word), self.refused.get(word)) {
            (Some(used), _) if *used & bit == 0 => {
                *used |= bit;
                Seen::New
            }
            (_, Some(refused)) if refused & bit != 0 => Seen::Refused,
            _ => Seen::Before,
        }
    }

    /// Remembers that the command with a used id was refused.
    pub fn refuse(&mut self, id: CommandId) {
        if let Some((word, bit)) = self.locate(id)
            && let Some(refused) = self.refused.get_mut(word)
        {
            *refused |= bit;
        }
    }

    /// Word index and bit mask of an id, or `None` if it is outside the window.
    fn locate(&self, id: CommandId) -> Option<(usize, u64)> {
        let behind = self.highest.checked_sub(id.0).filter(|behind| *behind < WIDTH)?;
        Some((usize::try_from(behind / 64).ok()?, 1 << (behind % 64)))
    }

    /// Slides the window towards higher ids.
    fn shift(&mut self, by: u64) {
        for bits in [&mut self.used, &mut self.refused] {
            let shifted =
                Uint::<1024, WORDS>::from_limbs(*bits).wrapping_shl(usize::try_from(by).unwrap_or(usize::MAX));
            *bits = shifted.into_limbs();
        }
    }
}
