//! Counts who signed the certificates that the AVS's contract had checked.

use std::collections::{BTreeMap, BTreeSet};

use alloy_sol_types::{SolEvent, sol};
use eigenshift_types::{Address, B256, EventLog, OperatorRecord};
use serde::Serialize;

use super::error::RewardsError;

/// Bounds the memory for digests to about 200 MB.
const MAX_CERTIFICATES: usize = 4_000_000;

sol! {
    interface Bn254Checker {
        event CertificateChecked(address indexed caller, bytes32 indexed digest, uint32 table, uint32[] nonSigners);
    }
}

sol! {
    interface EcdsaChecker {
        event CertificateChecked(address indexed caller, bytes32 indexed digest, uint32 table, address[] signers);
    }
}

pub(super) const TOPICS: [B256; 2] =
    [Bn254Checker::CertificateChecked::SIGNATURE_HASH, EcdsaChecker::CertificateChecked::SIGNATURE_HASH];

/// A certificate closes at its threshold, so a missing signature does not show that an operator was idle.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Participation {
    pub signed: u64,
    /// The certificates under tables that have the operator. A batch is one certificate.
    pub certificates: u64,
}

enum Signers {
    /// The positions in the table that did not sign.
    AllBut(Vec<u32>),
    Keys(Vec<Address>),
}

/// One `CertificateChecked` event.
pub(super) struct Checked {
    digest: B256,
    /// The reference timestamp of the certificate's table.
    pub(super) table: u32,
    signers: Signers,
}

impl Checked {
    /// Returns `None` for the calls of others: anybody can have a certificate checked.
    pub(super) fn of(log: &EventLog, service_manager: Address) -> Option<Self> {
        let topics = || log.topics.iter().copied();
        if *log.topics.first()? == Bn254Checker::CertificateChecked::SIGNATURE_HASH {
            let event = Bn254Checker::CertificateChecked::decode_raw_log(topics(), &log.data).ok()?;
            let signers = Signers::AllBut(event.nonSigners);
            (event.caller == service_manager).then_some(Self { digest: event.digest, table: event.table, signers })
        } else {
            let event = EcdsaChecker::CertificateChecked::decode_raw_log(topics(), &log.data).ok()?;
            let signers = Signers::Keys(event.signers);
            (event.caller == service_manager).then_some(Self { digest: event.digest, table: event.table, signers })
        }
    }

    fn is_signed_by(&self, operator: &OperatorRecord) -> bool {
        match &self.signers {
            Signers::AllBut(absent) => operator.table_index.is_some_and(|index| !absent.contains(&index)),
            Signers::Keys(keys) => keys.iter().any(|key| key.as_slice() == operator.g1.0.as_ref()),
        }
    }
}

#[derive(Default)]
pub(super) struct Tally {
    digests: BTreeSet<B256>,
    operators: BTreeMap<Address, Participation>,
}

impl Tally {
    /// Counts the first certificate of each digest. `table` has the operators of the certificate's table.
    pub(super) fn add(&mut self, checked: &Checked, table: &[OperatorRecord]) -> Result<(), RewardsError> {
        if !self.digests.insert(checked.digest) {
            return Ok(());
        }
        if self.digests.len() > MAX_CERTIFICATES {
            return Err(RewardsError::TooManyCertificates { max: MAX_CERTIFICATES });
        }
        for operator in table {
            let participation = self.operators.entry(operator.address).or_default();
            participation.certificates += 1;
            participation.signed += u64::from(checked.is_signed_by(operator));
        }
        Ok(())
    }

    pub(super) fn finish(self) -> BTreeMap<Address, Participation> {
        self.operators
    }
}

#[cfg(test)]
mod tests {
    use alloy_sol_types::SolValue;
    use eigenshift_types::{BlockRef, Bytes, OperatorId};

    use super::*;

    const MANAGER: Address = Address::repeat_byte(0xaa);
    const STRANGER: Address = Address::repeat_byte(0xbb);

    fn key(index: u8) -> Address {
        Address::repeat_byte(0x10 + index)
    }

    fn operator(index: u8) -> OperatorRecord {
        OperatorRecord {
            id: OperatorId::default(),
            address: Address::with_last_byte(index),
            g1: Bytes::copy_from_slice(key(index).as_slice()),
            g2: Bytes::new(),
            stakes: Vec::new(),
            table_index: Some(index.into()),
        }
    }

    /// A certificate of a table with three operators.
    fn event(is_ecdsa: bool, caller: Address, digest: u8, signers: &[u8]) -> EventLog {
        let data = if is_ecdsa {
            (7_u32, signers.iter().copied().map(key).collect::<Vec<_>>()).abi_encode_params()
        } else {
            let absent = (0..3_u8).filter(|index| !signers.contains(index));
            (7_u32, absent.map(u32::from).collect::<Vec<_>>()).abi_encode_params()
        };
        EventLog {
            address: Address::ZERO,
            topics: vec![TOPICS[usize::from(is_ecdsa)], caller.into_word(), B256::with_last_byte(digest)],
            data: data.into(),
            block: BlockRef::default(),
            tx: B256::ZERO,
            index: 0,
        }
    }

    #[test]
    fn only_the_service_managers_first_check_of_a_digest_counts() {
        for is_ecdsa in [false, true] {
            let events = [
                event(is_ecdsa, STRANGER, 1, &[2]),
                event(is_ecdsa, MANAGER, 1, &[0, 1]),
                event(is_ecdsa, MANAGER, 1, &[0, 1, 2]),
                event(is_ecdsa, MANAGER, 2, &[0]),
                event(is_ecdsa, STRANGER, 3, &[1, 2]),
            ];
            let mut tally = Tally::default();
            for checked in events.iter().filter_map(|log| Checked::of(log, MANAGER)) {
                assert_eq!(checked.table, 7);
                tally.add(&checked, &[0, 1, 2].map(operator)).unwrap();
            }
            let counted: Vec<Participation> = tally.finish().into_values().collect();
            assert_eq!(counted, [2, 1, 0].map(|signed| Participation { signed, certificates: 2 }));
        }
    }
}
