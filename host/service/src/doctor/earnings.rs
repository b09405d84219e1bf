//! Checks what the operator's answers cost it, and whom it has to trust.

use eigenshift_chain::Error;
use eigenshift_types::{Address, Amount, U256};

use super::finding::Finding::{self, Note, Passed, Warning};
use crate::authority::Authority;
use crate::margin::{Forecast, Gap};
use crate::operator::{Operator, forecast};

/// A pending answer counts at about four times its cost, so a lower limit leaves no capacity for a burst.
const MIN_ANSWERS_PER_DAY: u64 = 20;

/// Returns each finding with its label.
pub(super) async fn check(operator: &Operator, sender: Address) -> Result<Vec<(&'static str, Finding)>, Error> {
    let Operator { chain, source, avs, .. } = operator;
    let mut findings = vec![("admins", Note(Authority::read(chain, source, avs.registry()).await?.lines().join("; ")))];
    if operator.sends_transactions() {
        let forecast = forecast(chain, source, avs).await?.for_sender(chain, avs.service_manager, sender).await?;
        findings.push(("margin", judge_margin(&forecast)));
        findings.push(("daily limit", judge_limit(avs.daily_limit(), forecast.cost)));
    }
    Ok(findings)
}

fn judge_margin(forecast: &Forecast) -> Finding {
    let text = forecast.gaps.iter().fold(forecast.to_string(), |text, gap| format!("{text}; {gap}"));
    match forecast.gaps[..] {
        [] => Passed(text),
        [Gap::NoFees] => Note(text),
        _ => Warning(text),
    }
}

fn judge_limit(limit: Amount, cost: Amount) -> Finding {
    let answers = limit.0 / cost.0.max(U256::ONE);
    let text = format!(
        "you can lose {limit} a day, which pays for {answers} answers without a refund; on a rollup, data fees can exceed the limit"
    );
    if answers < U256::from(MIN_ANSWERS_PER_DAY) {
        Warning(format!("{text}: raise `max-spending-per-day`"))
    } else {
        Passed(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_daily_limit_names_its_exception() {
        let finding = judge_limit(Amount(U256::from(100)), Amount(U256::ONE));
        assert!(matches!(finding, Passed(text) if text.contains("100 answers") && text.contains("data fees")));
    }
}
