//! The settings on which the safety of a signature depends, and the rules by which a node lets them change. Pure.

use std::fmt;

use eigenshift_types::{Quorums, ledger_version};
use serde::{Deserialize, Serialize};

use super::contract::ContractTerms;

/// The threshold in percent that a new member accepts without the contract's or its operator's word.
pub(crate) const DEFAULT_MIN_THRESHOLD: u8 = 67;
const MAX_QUORUMS: usize = 16;
/// A cluster may set a reference lag up to this many blocks without any operator's consent.
pub const FREE_REFERENCE_LAG: u64 = 64;
/// An honest ledger accepts no more.
const MAX_REFERENCE_LAG: u64 = 10_000;

/// The cluster's settings that a node pins. They weaken only with the consent of the contract or of the node's operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Terms {
    /// The stake that observers, and the signers of a served certificate, must have.
    pub quorums: Quorums,
    /// The depth at which an event is signed. None waits for finality.
    pub confirmations: Option<u64>,
    pub ledger_version: u32,
    /// By how many blocks the reference block of a slot may trail the chain: `reference-lag`, or 64 if that is lower.
    pub max_reference_lag: u64,
}

impl fmt::Display for Terms {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Quorums { numbers, thresholds } = &self.quorums;
        let confirmations = describe_depth(self.confirmations);
        let version = self.ledger_version;
        write!(
            f,
            "quorums {numbers:?}, thresholds {thresholds:?}, confirmations {confirmations}, ledger version {version}"
        )?;
        if self.max_reference_lag > FREE_REFERENCE_LAG {
            write!(f, ", reference lag {}", self.max_reference_lag)?;
        }
        Ok(())
    }
}

fn describe_depth(confirmations: Option<u64>) -> String {
    confirmations.map_or_else(|| "finalized".to_owned(), |blocks| blocks.to_string())
}

/// Orders confirmations by their safety.
pub(crate) fn depth(confirmations: Option<u64>) -> u64 {
    confirmations.unwrap_or(u64::MAX)
}

/// Why no amount of stake suffices for a task.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OtherQuorums {
    #[error(
        "the task has the quorums {task:?}, but the contract has {contract:?}: change `quorums` with `eigenshift cluster set`"
    )]
    Contract { task: Vec<u8>, contract: Vec<u8> },
    #[error("the task has the quorums {task:?}, but this operator has accepted {pinned:?}{CONSENT_ADVICE}")]
    Pinned { task: Vec<u8>, pinned: Vec<u8> },
}

pub(crate) const CONSENT_ADVICE: &str = "; `eigenshift status` shows how to accept the cluster's terms";

/// The quorums of a task, with the thresholds that this operator requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requirement {
    pub quorums: Quorums,
    /// What to change if only the task's own thresholds are met. Empty if those are the required ones.
    pub advice: &'static str,
}

/// Raises each threshold to the minimum at its position. A forged task may have fewer thresholds than quorums.
pub(crate) fn raised(quorums: &Quorums, minimum: impl Fn(usize) -> u8) -> Quorums {
    let raise = |at: usize| minimum(at).max(quorums.thresholds.get(at).copied().unwrap_or_default()).clamp(1, 100);
    Quorums { numbers: quorums.numbers.clone(), thresholds: (0..quorums.numbers.len()).map(raise).collect() }
}

/// What a task with these quorums needs. The contract's word overrides the `pinned` quorums.
pub(crate) fn requirement(
    task: &Quorums,
    pinned: &Quorums,
    contract: &ContractTerms,
) -> Result<Requirement, OtherQuorums> {
    // A further quorum is no safer: the SDKs' median weighs by the first one.
    if task.numbers != *contract.quorums.as_ref().unwrap_or(&pinned.numbers) {
        let task = task.numbers.iter().copied().take(MAX_QUORUMS).collect();
        return Err(match contract.quorums.clone() {
            Some(contract) => OtherQuorums::Contract { task, contract },
            None => OtherQuorums::Pinned { task, pinned: pinned.numbers.clone() },
        });
    }
    let quorums = raised(task, |at| contract.threshold.or(pinned.thresholds.get(at).copied()).unwrap_or(100));
    let advice = match contract.threshold {
        _ if quorums == *task => "",
        Some(_) => "; the contract requires more than the cluster: raise `thresholds` with `eigenshift cluster set`",
        None => CONSENT_ADVICE,
    };
    Ok(Requirement { quorums, advice })
}

impl Terms {
    /// Whether an honest ledger of this release could have these terms.
    pub(crate) fn is_valid(&self) -> bool {
        let Quorums { numbers, thresholds } = &self.quorums;
        (1..=MAX_QUORUMS).contains(&numbers.len())
            && numbers.is_sorted_by(|one, next| one < next)
            && thresholds.len() == numbers.len()
            && thresholds.iter().all(|threshold| (1..=100).contains(threshold))
            && self.max_reference_lag <= MAX_REFERENCE_LAG
            && ledger_version::is_known(self.ledger_version)
    }

    /// The terms that follow these when the ledger offers others.
    ///
    /// Stricter thresholds and confirmations apply only once the offer `is_settled`, so that open tasks finish.
    pub(crate) fn next(&self, offer: &Self, contract: &ContractTerms, has_consent: bool, is_settled: bool) -> Self {
        let wanted = raised(&offer.quorums, |_| contract.threshold.unwrap_or_default());
        let quorums = if wanted.numbers == self.quorums.numbers {
            let may_lower = has_consent || contract.threshold.is_some();
            let choose = |(pinned, wanted): (&u8, &u8)| {
                let follows = if wanted < pinned { may_lower } else { is_settled };
                if follows { *wanted } else { *pinned }
            };
            let thresholds = self.quorums.thresholds.iter().zip(&wanted.thresholds).map(choose).collect();
            Quorums { thresholds, ..wanted }
        } else if has_consent || contract.quorums.as_ref() == Some(&wanted.numbers) {
            wanted
        } else {
            self.quorums.clone()
        };
        let follows = if depth(offer.confirmations) < depth(self.confirmations) { has_consent } else { is_settled };
        let follows_lag = if offer.max_reference_lag > self.max_reference_lag { has_consent } else { is_settled };
        Self {
            quorums,
            max_reference_lag: if follows_lag { offer.max_reference_lag } else { self.max_reference_lag },
            confirmations: if follows { offer.confirmations } else { self.confirmations },
            ledger_version: if has_consent {
                offer.ledger_version
            } else {
                offer.ledger_version.max(self.ledger_version)
            },
        }
    }

    /// Describes the changes from these terms to `offer` that need the operator's consent.
    pub(crate) fn weakenings(&self, offer: &Self, contract: &ContractTerms) -> Vec<String> {
        let without = self.next(offer, contract, false, true);
        let with = self.next(offer, contract, true, true);
        // No consent overrides the contract's quorums.
        let needs_quorums = contract.quorums.is_none() && without.quorums != with.quorums;
        let mut changes = Vec::new();
        if needs_quorums && self.quorums.numbers != offer.quorums.numbers {
            changes.push(format!("quorums {:?} instead of {:?}", offer.quorums.numbers, self.quorums.numbers));
        }
        if needs_quorums && self.quorums.thresholds != offer.quorums.thresholds {
            changes.push(format!("thresholds {:?} instead of {:?}", offer.quorums.thresholds, self.quorums.thresholds));
        }
        if without.confirmations != with.confirmations {
            let [offered, pinned] = [offer, self].map(|terms| describe_depth(terms.confirmations));
            changes.push(format!("confirmations {offered} instead of {pinned}"));
        }
        if without.ledger_version.ne(&with.ledger_version) {
            changes.push(format!("ledger version {} instead of {}", offer.ledger_version, self.ledger_version));
        }
        if without.max_reference_lag != with.max_reference_lag {
            changes.push(format!(
                "reference lag {} instead of at most {}",
                offer.max_reference_lag, self.max_reference_lag
            ));
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quorums(numbers: &[u8], thresholds: &[u8]) -> Quorums {
        Quorums { numbers: numbers.to_vec(), thresholds: thresholds.to_vec() }
    }

    fn terms(threshold: u8, confirmations: Option<u64>, ledger_version: u32) -> Terms {
        Terms {
            quorums: quorums(&[0], &[threshold]),
            confirmations,
            ledger_version,
            max_reference_lag: FREE_REFERENCE_LAG,
        }
    }

    fn contract(threshold: Option<u8>, numbers: Option<&[u8]>) -> ContractTerms {
        ContractTerms { threshold, quorums: numbers.map(<[u8]>::to_vec) }
    }

    #[test]
    fn the_ledger_can_raise_the_requirement_but_not_lower_it() {
        for (stated, pinned, ledger, required) in [
            (Some(66), 67, 57, 66),
            (Some(66), 25, 25, 66),
            (Some(66), 67, 80, 80),
            (Some(0), 67, 0, 1),
            (Some(255), 67, 67, 100),
            (None, 75, 67, 75),
            (None, 57, 57, 57),
            (None, 57, 1, 57),
        ] {
            let task = quorums(&[0, 1], &[ledger, 100]);
            let found = requirement(&task, &quorums(&[0, 1], &[pinned, pinned]), &contract(stated, None)).unwrap();
            assert_eq!(found.quorums, quorums(&[0, 1], &[required, 100]), "{stated:?} {pinned} {ledger}");
            assert_eq!(found.advice.is_empty(), ledger == required);
        }
        let pinned = quorums(&[0], &[67]);
        assert_eq!(requirement(&quorums(&[0], &[]), &pinned, &contract(None, None)).unwrap().quorums, pinned);
    }

    #[test]
    fn a_task_has_exactly_the_contracts_quorums_or_else_the_pinned_ones() {
        for numbers in [&[][..], &[0], &[0, 1], &[1]] {
            let is_accepted =
                |stated| requirement(&quorums(numbers, &[67, 67]), &quorums(&[0], &[67]), &stated).is_ok();
            assert_eq!(is_accepted(contract(Some(67), Some(&[1]))), numbers == [1], "{numbers:?}");
            assert_eq!(is_accepted(contract(Some(67), None)), numbers == [0], "{numbers:?}");
        }
    }

    #[test]
    fn terms_weaken_only_with_consent_and_tighten_only_once_settled() {
        let silent = contract(None, None);
        let pinned = terms(67, Some(3), 5);
        let weaker = Terms { max_reference_lag: 5_000, ..terms(57, Some(0), 4) };
        assert_eq!(weaker.next(&pinned, &silent, false, false).max_reference_lag, 5_000);
        assert_eq!(weaker.next(&pinned, &silent, false, true), pinned);
        assert_eq!(pinned.next(&weaker, &silent, false, true), pinned);
        assert_eq!(pinned.weakenings(&weaker, &silent).len(), 4);
        assert_eq!(pinned.next(&weaker, &silent, true, false), weaker);
        let stricter = terms(80, None, 6);
        assert_eq!(pinned.next(&stricter, &silent, false, false), terms(67, Some(3), 6));
        assert_eq!(pinned.next(&stricter, &silent, false, true), stricter);
        assert!(pinned.weakenings(&stricter, &silent).is_empty());
        assert_eq!(stricter.weakenings(&terms(80, Some(10_000), 6), &silent).len(), 1);
    }

    #[test]
    fn the_contract_consents_to_its_own_threshold_and_quorums_only() {
        let pinned = terms(75, Some(3), 6);
        let stated = contract(Some(66), Some(&[1]));
        assert_eq!(pinned.next(&terms(51, Some(0), 6), &stated, false, false), terms(66, Some(3), 6));
        assert_eq!(pinned.next(&terms(51, Some(3), 6), &stated, true, false), terms(66, Some(3), 6));
        let moved = |number| Terms { quorums: quorums(&[number], &[70]), ..pinned.clone() };
        assert_eq!(pinned.next(&moved(1), &stated, false, false), moved(1));
        assert_eq!(pinned.next(&moved(2), &stated, false, true), pinned);
        assert_eq!(pinned.weakenings(&moved(2), &contract(Some(66), None)).len(), 2);
    }
}
