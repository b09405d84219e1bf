//! What the caller demands of a result file. Whoever wrote the file could choose a registry, a quorum or a block in which it has all the
//! stake, so none of these is taken on the file's word.

use std::time::Duration;

use clap::Args;
use eigenshift_aggregation::QuorumStake;
use eigenshift_config::{FromText, number_parser, parse_address};
use eigenshift_engine::results::TaskResult;
use eigenshift_types::{Address, ResponseKey, Stake};
use serde::Serialize;

use super::error::ResultFileError;

#[derive(Args, Debug)]
pub(super) struct Terms {
    /// The share of quorum 0's stake that must have signed, in percent. Write QUORUM=PERCENT for another quorum. Repeatable.
    #[arg(long, value_name = "PERCENT", value_parser = threshold, requires = "rpc")]
    threshold: Vec<Threshold>,
    /// The registry that you trust. Required unless the AVS uses an operator set.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address, requires = "rpc")]
    registry: Option<Address>,
    /// For an operator set: the certificate verifier that you trust. For a stake registry on another chain: its follower.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address, requires = "rpc")]
    verifier: Option<Address>,
    /// For an operator set: the address that EigenLayer knows as the AVS.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address, requires = "rpc")]
    eigenlayer_avs: Option<Address>,
    /// For an operator set: its number within the AVS.
    #[arg(long, value_name = "NUMBER", value_parser = number_parser::<u32>(0, None), requires = "rpc")]
    operator_set: Option<u32>,
    /// The service manager that the result must be for.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address, requires = "rpc")]
    service_manager: Option<Address>,
    /// Refuse a result whose reference block or operator table is older than this.
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = Duration::from_text, requires = "rpc")]
    max_age: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Threshold {
    quorum: u8,
    percent: u8,
}

#[derive(Debug, thiserror::Error)]
#[error("write a percentage from 1 to 100, such as 67, or a quorum and its percentage, such as 1=67")]
struct InvalidThreshold;

fn threshold(text: &str) -> Result<Threshold, InvalidThreshold> {
    let (quorum, percent) = text.split_once('=').unwrap_or(("0", text));
    let quorum = quorum.trim().parse::<u8>().map_err(|_| InvalidThreshold)?;
    let percent = percent.trim().trim_end_matches('%').parse::<u8>().map_err(|_| InvalidThreshold)?;
    (1..=100).contains(&percent).then_some(Threshold { quorum, percent }).ok_or(InvalidThreshold)
}

/// A quorum whose signed stake meets the caller's threshold.
#[derive(Debug, Serialize)]
pub(super) struct MetThreshold {
    pub quorum: u8,
    pub signed: Stake,
    pub total: Stake,
    /// In percent.
    pub threshold: u8,
}

fn expect<T: PartialEq + ToString>(
    flag: &'static str,
    pinned: Option<T>,
    found: Option<T>,
) -> Result<(), ResultFileError> {
    if pinned.is_none() || pinned == found {
        return Ok(());
    }
    Err(ResultFileError::Mismatch { flag, found: found.map_or_else(|| "none".to_owned(), |found| found.to_string()) })
}

impl Terms {
    /// Checks that the caller has pinned each contract that decides who may sign, and that the result names the same ones.
    pub fn check_contracts(&self, result: &TaskResult) -> Result<(), ResultFileError> {
        let set = result.registry.tables();
        expect("--registry", self.registry, Some(result.registry.address()))?;
        expect("--verifier", self.verifier, result.registry.verifier())?;
        expect("--eigenlayer-avs", self.eigenlayer_avs, set.map(|set| set.avs))?;
        expect("--operator-set", self.operator_set, set.map(|set| set.id))?;
        expect("--service-manager", self.service_manager, Some(result.service))?;
        let pins_set = self.verifier.is_some() && self.eigenlayer_avs.is_some() && self.operator_set.is_some();
        match set {
            Some(_) if !pins_set => Err(ResultFileError::NotPinned("--verifier, --eigenlayer-avs and --operator-set")),
            None if self.registry.is_none() => Err(ResultFileError::NotPinned("--registry")),
            None if self.verifier != result.registry.verifier() => Err(ResultFileError::NotPinned("--verifier")),
            _ => Ok(()),
        }
    }

    /// Checks the age of the stakes that count. `now` is the timestamp of the chain's head.
    pub fn check_age(&self, result: &TaskResult, now: u64) -> Result<(), ResultFileError> {
        let oldest = result.table_time.map_or(result.reference_time, |time| result.reference_time.min(time.into()));
        let seconds = now.saturating_sub(oldest);
        if seconds > self.max_age.as_secs() { Err(ResultFileError::TooOld { seconds }) } else { Ok(()) }
    }

    /// Checks each of the caller's thresholds. `stakes` is in the order of `quorums`.
    pub fn check_stakes(
        &self,
        key: &ResponseKey,
        quorums: &[u8],
        stakes: &[QuorumStake],
    ) -> Result<Vec<MetThreshold>, ResultFileError> {
        let check = |&Threshold { quorum, percent: threshold }: &Threshold| {
            let found = quorums.iter().zip(stakes).find(|(number, _)| **number == quorum);
            let Some((_, &QuorumStake { signed, total })) = found else {
                return Err(ResultFileError::Mismatch { flag: "--threshold", found: format!("no quorum {quorum}") });
            };
            if !signed.reaches(total, threshold) {
                let percent = signed.percent_of(total);
                return Err(ResultFileError::BelowThreshold { key: key.clone(), quorum, percent, threshold });
            }
            Ok(MetThreshold { quorum, signed, total, threshold })
        };
        self.threshold.iter().map(check).collect()
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_bls::Scheme;
    use eigenshift_engine::results::{FORMAT, ResultState};
    use eigenshift_types::{B256, BlockRef, Bytes, Registry, TableRegistry};

    use super::*;

    const TRUSTED: Address = Address::repeat_byte(1);
    const FORGED: Address = Address::repeat_byte(2);

    fn terms() -> Terms {
        Terms {
            threshold: vec![Threshold { quorum: 0, percent: 67 }],
            registry: None,
            verifier: None,
            eigenlayer_avs: None,
            operator_set: None,
            service_manager: None,
            max_age: Duration::from_secs(100),
        }
    }

    fn result(registry: Registry) -> TaskResult {
        TaskResult {
            format: FORMAT,
            chain_id: 1,
            service: TRUSTED,
            index: 0,
            state: ResultState::Certified,
            request: Bytes::new(),
            reference_block: BlockRef { number: 1, hash: B256::ZERO },
            reference_time: 1_000,
            table_time: None,
            registry,
            scheme: Scheme::Ecdsa,
            quorums: vec![0],
            certificates: Vec::new(),
        }
    }

    #[test]
    fn no_kind_of_registry_lets_a_file_choose_who_signs() {
        let set = TableRegistry { registry: TRUSTED, verifier: TRUSTED, avs: TRUSTED, id: 5 };
        let of_registry = Terms { registry: Some(TRUSTED), ..terms() };
        let of_set = Terms { verifier: Some(TRUSTED), eigenlayer_avs: Some(TRUSTED), operator_set: Some(5), ..terms() };
        let cases = [
            (&of_registry, Registry::Middleware { address: TRUSTED }, None),
            (&of_set, Registry::OperatorSet(set), None),
            (&terms(), Registry::OperatorRegistry(TRUSTED), Some("result-registry-not-pinned")),
            (&of_registry, Registry::OperatorRegistry(FORGED), Some("result-mismatch")),
            (
                &of_registry,
                Registry::OperatorSet(TableRegistry { verifier: FORGED, ..set }),
                Some("result-registry-not-pinned"),
            ),
            (&of_set, Registry::OperatorRegistry(TRUSTED), Some("result-mismatch")),
            (&of_set, Registry::OperatorSet(TableRegistry { avs: FORGED, ..set }), Some("result-mismatch")),
            (&of_set, Registry::EcdsaOperatorSet(TableRegistry { id: 6, ..set }), Some("result-mismatch")),
        ];
        for (terms, registry, code) in cases {
            assert_eq!(terms.check_contracts(&result(registry)).err().map(|error| error.code()), code, "{registry:?}");
        }
    }

    #[test]
    fn a_new_reference_block_does_not_excuse_an_old_table() {
        let fresh = result(Registry::OperatorRegistry(TRUSTED));
        assert_eq!([1_100, 1_101].map(|now| terms().check_age(&fresh, now).is_ok()), [true, false]);
        assert!(terms().check_age(&TaskResult { table_time: Some(899), ..fresh }, 1_000).is_err());
    }

    #[test]
    fn a_threshold_applies_to_the_callers_quorum_and_not_to_one_that_the_file_prefers() {
        let key = ResponseKey::new(b"key".to_vec()).unwrap();
        let code = |quorum: u8, signed: u128| {
            let stakes = [QuorumStake { signed: Stake::from(signed), total: Stake::from(100_u128) }];
            terms().check_stakes(&key, &[quorum], &stakes).err().map(|error| error.code())
        };
        assert_eq!(code(0, 67), None);
        assert_eq!(code(0, 66), Some("result-below-threshold"));
        assert_eq!(code(1, 100), Some("result-mismatch"));
    }

    #[test]
    fn a_threshold_is_a_percentage_with_an_optional_quorum() {
        assert_eq!(threshold("67").ok(), Some(Threshold { quorum: 0, percent: 67 }));
        assert_eq!(threshold("2=100%").ok(), Some(Threshold { quorum: 2, percent: 100 }));
        assert!(["0", "101", "", "256=50", "1=", "0.5"].iter().all(|text| threshold(text).is_err()));
    }
}
