//! Checks who can slash the operator, and that the signer of its join authorization still acts for it.

use eigenshift_chain::registry::slashing::Slashing;

use super::finding::Finding::{self, Failed, Passed, Warning};
use crate::operator::Operator;
use crate::{ServiceError, authorize};

/// `None` for a registry that is not an operator set.
pub(super) async fn check_slashing(operator: &Operator) -> Option<Finding> {
    match operator.slashing().await {
        Ok(slashing) => slashing.as_ref().map(judge_slashing),
        Err(error) => Some(Warning(format!("cannot read who can slash: {error}"))),
    }
}

fn judge_slashing(slashing: &Slashing) -> Finding {
    let terms = slashing.to_string().replace('\n', "; ");
    if slashing.pending().is_none() {
        return Passed(terms);
    }
    Warning(format!("{terms}; if you do not trust the new slasher, deallocate now, because deallocation takes time"))
}

/// `None` unless the join authorization is delegated. The check of the files reports an unreadable one.
pub(super) async fn check_join_signer(operator: &Operator) -> Option<Finding> {
    let signed = tokio::task::block_in_place(|| authorize::read_configured(&operator.avs)).ok()??;
    let signer = signed.delegate()?;
    Some(match authorize::check_signer(&operator.env, &operator.avs, &signed).await {
        Ok(()) => Passed(format!("its signer {signer} acts for the operator")),
        Err(ServiceError::Chain(error)) => Warning(format!("cannot check its signer {signer}: {error}")),
        Err(error) => Failed(format!("this node cannot join, and its observations do not count: {error}")),
    })
}

#[cfg(test)]
mod tests {
    use eigenshift_chain::registry::slashing::{NO_SLASHER, PendingSlasher, Slashers};
    use eigenshift_types::Address;

    use super::*;

    #[test]
    fn a_pending_slasher_is_a_warning() {
        let judge = |pending| {
            judge_slashing(&Slashing { slashers: Slashers::Named { slasher: NO_SLASHER, pending }, recipient: None })
        };
        assert!(matches!(judge(None), Passed(_)));
        let pending = PendingSlasher { slasher: Address::repeat_byte(1), effect_block: 70 };
        assert!(matches!(judge(Some(pending)), Warning(text) if text.contains("at block 70")));
    }
}
