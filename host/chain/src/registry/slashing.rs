//! Who can slash the stake in an operator set, and who receives it.

use std::fmt;

use alloy_primitives::{Address, B256, FixedBytes, address};
use alloy_sol_types::{SolCall, sol};
use eigenshift_types::TableRegistry;

use super::operator_set::allocationManagerCall;
use super::permissions::{Controller, Permission};
use super::{decode, read};
use crate::{Chain, Error};

/// The slasher of a set that is launched without one. EigenLayer refuses zero, and nobody has this address's key.
pub const NO_SLASHER: Address = address!("0x000000000000000000000000000000000000dEaD");

/// An AVS can appoint any number of accounts.
const MAX_SHOWN: usize = 8;

mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contract's interface")]
    use super::sol;

    sol! {
        struct OperatorSet { address avs; uint32 id; }
        struct SlashingParams { address operator; uint32 id; address[] strategies; uint256[] wads; string reason; }

        function slashOperator(address avs, SlashingParams params) external;
        function isRedistributingOperatorSet(OperatorSet set) external view returns (bool);
        function getRedistributionRecipient(OperatorSet set) external view returns (address);

        // Since core 1.9.
        function getSlasher(OperatorSet set) external view returns (address);
        function getPendingSlasher(OperatorSet set) external view returns (address slasher, uint32 effectBlock);
    }
}

/// The terms on which an operator set's stake can be slashed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Slashing {
    pub slashers: Slashers,
    /// Who receives slashed funds. `None` if they are burned.
    pub recipient: Option<Address>,
}

/// Who can call `slashOperator`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Slashers {
    /// Before core 1.9: the AVS's admins and appointees. The admins can change the list at any time.
    Permitted(Vec<Address>),
    /// Since core 1.9: one account. It is zero for an older set that has not been migrated.
    Named { slasher: Address, pending: Option<PendingSlasher> },
}

/// An announced change of the slasher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PendingSlasher {
    pub slasher: Address,
    pub effect_block: u32,
}

impl Slashing {
    /// Reads the terms after `block`. `chain` is the chain where operators register.
    pub async fn read(chain: &dyn Chain, set: TableRegistry, block: B256) -> Result<Self, Error> {
        let manager = read(chain, set.registry, &allocationManagerCall {}, block).await?;
        let id = || abi::OperatorSet { avs: set.avs, id: set.id };
        let probe = abi::getSlasherCall { set: id() }.abi_encode();
        let slashers = match chain.call(manager, probe.into(), block).await {
            Ok(output) => {
                let slasher = decode::<abi::getSlasherCall>(manager, &output)?;
                let next = read(chain, manager, &abi::getPendingSlasherCall { set: id() }, block).await?;
                let pending = PendingSlasher { slasher: next.slasher, effect_block: next.effectBlock };
                Slashers::Named { slasher, pending: (!pending.slasher.is_zero()).then_some(pending) }
            }
            // The contract lacks the function.
            Err(error) if is_revert(&error) => {
                let permission = Permission { target: manager, selector: FixedBytes(abi::slashOperatorCall::SELECTOR) };
                let controller = Controller::of_manager(chain, manager, block).await?;
                Slashers::Permitted(controller.holders(set.avs, permission).await?)
            }
            Err(error) => return Err(error),
        };
        let recipient = if read(chain, manager, &abi::isRedistributingOperatorSetCall { set: id() }, block).await? {
            Some(read(chain, manager, &abi::getRedistributionRecipientCall { set: id() }, block).await?)
        } else {
            None
        };
        Ok(Self { slashers, recipient })
    }

    /// Returns the announced change of the slasher, if there is one.
    #[must_use]
    pub const fn pending(&self) -> Option<PendingSlasher> {
        match &self.slashers {
            Slashers::Permitted(_) => None,
            Slashers::Named { pending, .. } => *pending,
        }
    }
}

/// Some endpoints mark a revert without data only by its text. No other refusal may count: on a newer core, the operator
/// would be shown the wrong slasher.
#[must_use]
pub fn is_revert(error: &Error) -> bool {
    match error {
        Error::Reverted(_) => true,
        Error::Refused { message, .. } => message.to_ascii_lowercase().contains("revert"),
        _ => false,
    }
}

impl fmt::Display for Slashing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.slashers {
            Slashers::Permitted(accounts) => {
                let mut shown: Vec<String> = accounts.iter().take(MAX_SHOWN).map(Address::to_string).collect();
                if accounts.len() > MAX_SHOWN {
                    shown.push(format!("and {} more", accounts.len() - MAX_SHOWN));
                }
                writeln!(f, "can slash allocated stake, without evidence: {}", shown.join(", "))?;
                writeln!(f, "the AVS's admins can change that at any time")?;
            }
            Slashers::Named { slasher, pending } => {
                if *slasher == NO_SLASHER {
                    writeln!(f, "nobody can slash now: the slasher is {slasher}, which cannot act")?;
                } else if slasher.is_zero() {
                    writeln!(f, "no slasher is recorded yet: the AVS or its appointee can become one at any time")?;
                } else {
                    writeln!(f, "can slash allocated stake, without evidence: {slasher}")?;
                }
                match pending {
                    Some(PendingSlasher { slasher, effect_block }) => {
                        writeln!(f, "{slasher} becomes the slasher at block {effect_block}")?;
                    }
                    None => writeln!(f, "the AVS's admins can replace the slasher, after a delay")?,
                }
            }
        }
        match self.recipient {
            Some(recipient) => write!(f, "slashed funds go to {recipient}"),
            None => write!(f, "slashed funds are burned"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_selectors_are_those_of_eigenlayers_bindings() {
        assert_eq!(abi::slashOperatorCall::SELECTOR, [0x36, 0x35, 0x20, 0x57]);
        assert_eq!(abi::getPendingSlasherCall::SELECTOR, [0xd7, 0x79, 0x48, 0x57]);
        assert_eq!(abi::getSlasherCall::SIGNATURE, "getSlasher((address,uint32))");
    }

    #[test]
    fn only_a_revert_in_either_form_means_an_older_core() {
        let refused = |message: &str| Error::Refused { code: -32000, message: message.to_owned() };
        assert!(is_revert(&Error::Reverted(alloy_primitives::Bytes::new())));
        assert!(is_revert(&refused("execution reverted")));
        assert!(!is_revert(&refused("invalid API key")));
        assert!(!is_revert(&Error::Stopped));
    }

    #[test]
    fn only_a_named_slasher_that_cannot_act_is_shown_as_nobody() {
        let text = |slashers| Slashing { slashers, recipient: None }.to_string();
        let named = |slasher| text(Slashers::Named { slasher, pending: None });
        assert!(named(NO_SLASHER).contains("nobody"));
        for other in [named(Address::ZERO), named(Address::repeat_byte(1)), text(Slashers::Permitted(vec![NO_SLASHER]))]
        {
            assert!(!other.contains("nobody"), "{other}");
        }
        let pending = Some(PendingSlasher { slasher: Address::repeat_byte(1), effect_block: 70 });
        assert!(text(Slashers::Named { slasher: NO_SLASHER, pending }).contains("becomes the slasher at block 70"));
    }
}
