//! Checks that a cluster's settings suit ECDSA certificates.

use eigenshift_chain::Chain;
use eigenshift_chain::registry::{self, table};
use eigenshift_ledger::Settings;
use eigenshift_types::{Registry, Stake};

use super::finding::Finding::{self, Failed, Passed, Warning};
use crate::ServiceError;
use crate::operator::Operator;

/// EigenLayer recommends BLS above this number of operators.
const MAX_ECONOMICAL_OPERATORS: usize = 30;

/// Returns no findings for a BLS cluster.
pub(super) async fn check(operator: &Operator, settings: Option<&Settings>) -> Result<Vec<Finding>, ServiceError> {
    let registry = operator.avs.registry();
    if !registry.kind().is_ecdsa() {
        return Ok(Vec::new());
    }
    let head = operator.chain.head().await?;
    let mut findings = Vec::new();
    let operators = if let Registry::EcdsaStakeRegistry(_) = registry {
        let status = operator.stake_status().await?;
        let percent = settings.and_then(|settings| settings.quorums.thresholds.first().copied());
        findings.extend(percent.map(|percent| check_threshold(percent, status.threshold_weight, status.total_weight)));
        registry::operators(&operator.chain, registry, operator.avs.curve, &[0], head.block).await?.operators.len()
    } else {
        match table::usable(&operator.chain, &registry, head.block.hash, head.timestamp).await {
            // The check of the operator's stake reports a missing table.
            Err(eigenshift_chain::Error::NoTable) => 0,
            table => table?.ecdsa.map_or(0, |rows| rows.len()),
        }
    };
    if operators > MAX_ECONOMICAL_OPERATORS {
        findings.push(Warning(format!(
            "the AVS has {operators} operators, and each ECDSA signature costs gas: above {MAX_ECONOMICAL_OPERATORS}, use BLS keys"
        )));
    }
    if settings.is_some_and(|settings| settings.window_ms > 0) {
        findings.push(Warning(
            "`window` waits for further signers, and each ECDSA signature costs gas: set it to 0 with `eigenshift cluster set`".to_owned(),
        ));
    }
    Ok(findings)
}

/// The aggregator stops collecting at the cluster's percentage, and the registry demands an absolute weight.
fn check_threshold(percent: u8, threshold: Stake, total: Stake) -> Finding {
    let below_threshold = Stake::from(threshold.get().saturating_sub(Stake::from(1).get()));
    if threshold > total {
        Failed(format!(
            "the registry demands the weight {threshold}, but all operators together have {total}: ask the AVS's team"
        ))
    } else if !threshold.get().is_zero() && below_threshold.reaches(total, percent) {
        Failed(format!(
            "the cluster certifies at {percent} % of the weight {total}, but the registry demands {threshold}, so it may refuse \
             certificates: raise `thresholds` with `eigenshift cluster set`"
        ))
    } else {
        Passed(format!("{percent} % of the weight {total} meets the registry's threshold of {threshold}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clusters_percentage_must_imply_the_registrys_weight() {
        for (percent, threshold, passes) in
            [(67, 0, true), (67, 268, true), (67, 269, false), (100, 400, true), (100, 401, false)]
        {
            let finding = check_threshold(percent, Stake::from(threshold), Stake::from(400));
            assert_eq!(matches!(finding, Passed(_)), passes, "{percent} % for {threshold}");
        }
    }
}
