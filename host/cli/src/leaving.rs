//! Warns an operator that stops signing, or replaces its key, while open questions or the shared map count on it.
//! Refuses a step that cannot be undone if the questions cannot do without the operator.

use std::path::Path;
use std::time::Duration;

use eigenshift_engine::http::HttpClient;
use eigenshift_engine::status::{AvsStatus, NeededOperator};
use eigenshift_env::Env;
use eigenshift_service::config::{self, Config};
use eigenshift_types::join::OUTBOUND_HTTP_URL;
use eigenshift_types::{Address, AvsId, NodeId};
use futures::future::join_all;

use crate::logs;

/// A silent member must not hold up the command.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Pause,
    Remove,
    Deregister,
    ReplaceKey,
}

/// Why an operator may not leave an AVS.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaveError {
    /// The other members have too little stake to answer some open questions.
    #[error(
        "the other members have too little stake for {questions} open questions: keep the AVS running on this node \
         until they are answered, or add {flag} to leave anyway"
    )]
    StakeNeeded { questions: usize, flag: &'static str },
}

impl LeaveError {
    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::StakeNeeded { .. } => "stake-needed",
        }
    }
}

/// Asks the operator's node. A paused AVS has no status, so the members in `join` come next.
async fn fetch_status(config: &Config, avs: &AvsId) -> Option<AvsStatus> {
    let section = config.avss.iter().find(|section| section.id == *avs)?;
    let http = HttpClient::new(&Env::real());
    let path = format!("/v1/avs/{avs}/status");
    if let Ok(status) = http.get(&format!("http://{}", config.node.http), &path, REPLY_TIMEOUT).await {
        return Some(status);
    }
    let replies = join_all(section.join.iter().map(|url| http.get::<AvsStatus>(url, &path, REPLY_TIMEOUT))).await;
    replies.into_iter().flatten().max_by_key(|status| status.applied)
}

pub(crate) async fn warn(config: &Path, avs: &AvsId, account: Option<Address>, step: Step) {
    if let Some(needed) = review(config, avs, account, step).await {
        logs::warn(&warning(&needed, step));
    }
}

/// Like [`warn`], but fails if open questions cannot be answered without the operator, unless `is_forced`.
pub(crate) async fn check(
    config: &Path,
    avs: &AvsId,
    account: Option<Address>,
    step: Step,
    is_forced: bool,
) -> Result<(), LeaveError> {
    let Some(needed) = review(config, avs, account, step).await else { return Ok(()) };
    check_dispensable(&needed, step, is_forced)?;
    logs::warn(&warning(&needed, step));
    Ok(())
}

/// A busy cluster always has open questions, so only those count that the other members cannot answer.
fn check_dispensable(needed: &NeededOperator, step: Step, is_forced: bool) -> Result<(), LeaveError> {
    if is_forced || needed.indispensable == 0 {
        return Ok(());
    }
    // `avs remove --force` would also leave a dead voter in the cluster.
    let flag = if step == Step::Remove { "--ignore-questions" } else { "--force" };
    Err(LeaveError::StakeNeeded { questions: needed.indispensable, flag })
}

/// Returns how open questions need the operator, and prints the step's other warnings.
///
/// Without `account`, which may need a password, the node's URL identifies the operator. Outbound-only members share
/// theirs, so the one that is needed most stands for all.
async fn review(config: &Path, avs: &AvsId, account: Option<Address>, step: Step) -> Option<NeededOperator> {
    let config = config::read(config).ok()?;
    let status = fetch_status(&config, avs).await;
    let mut needed = None;
    if let Some(status) = &status {
        let node = &config.node;
        let url = node.http_url.clone().unwrap_or_else(|| format!("http://{}", node.http));
        let url = if node.outbound_only { OUTBOUND_HTTP_URL } else { url.as_str() };
        let is_own = |operator: Address| match account {
            Some(account) => operator == account,
            None => status.members.iter().any(|member| member.operator == operator && member.http_url == url),
        };
        let own = status.questions.needed_operators.iter().filter(|needed| is_own(needed.operator));
        needed = own.max_by_key(|needed| needed.indispensable).copied();
        let member = status.members.iter().find(|member| is_own(member.operator));
        if let Some(member) = member.filter(|_| matches!(step, Step::Pause | Step::Remove)) {
            warn_of_few_copies(status, member.node);
        }
    } else if step != Step::Pause {
        logs::warn("no member replied, so it is unknown whether open questions depend on this operator");
    }
    if step == Step::ReplaceKey {
        logs::warn(&key_advice(status.and_then(|status| status.questions.deadline_ms)));
    }
    needed
}

pub(crate) fn warn_of_few_copies(status: &AvsStatus, leaving: NodeId) {
    if let Some(warning) = status.state.as_ref().and_then(|state| state.leave_warning(leaving)) {
        logs::warn(&warning);
    }
}

fn warning(NeededOperator { questions, indispensable, .. }: &NeededOperator, step: Step) -> String {
    let advice = match step {
        Step::Pause => "resume the AVS, and do not remove it, until they are answered",
        Step::Remove => "if they stay open, join again with `eigenshift avs add`",
        Step::Deregister => "keep the node running until they are answered",
        Step::ReplaceKey => "only the old key can sign them",
    };
    format!(
        "open questions need this operator: its stake counts for {questions}, and the other members have too little \
         for {indispensable} of them; {advice}"
    )
}

fn key_advice(deadline_ms: Option<u64>) -> String {
    let time = deadline_ms.map_or("until the questions asked before the replacement have expired".to_owned(), |ms| {
        format!(
            "for {} h after the replacement, until all earlier questions are past their deadline",
            ms.div_ceil(3_600_000)
        )
    });
    format!("keep the old key in `retired-signing-keys` {time}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operator_leaves_questions_that_need_its_stake_only_if_forced() {
        let needed = |indispensable| NeededOperator { operator: Address::ZERO, questions: 3, indispensable };
        for (step, flag) in [(Step::Remove, "--ignore-questions"), (Step::Deregister, "--force")] {
            let error = check_dispensable(&needed(1), step, false).unwrap_err();
            assert!(error.code() == "stake-needed" && error.to_string().contains(flag), "{error}");
            check_dispensable(&needed(1), step, true).unwrap();
            check_dispensable(&needed(0), step, false).unwrap();
        }
    }

    #[test]
    fn the_old_key_is_kept_for_at_least_the_deadline() {
        assert!(key_advice(Some(86_400_000)).contains("for 24 h"));
        assert!(key_advice(Some(60_000)).contains("for 1 h"));
    }
}
