//! Checks an AVS's cluster: whether its members reach this node, whether questions are stuck, and whether its settings are safe.

use eigenshift_engine::http::{HttpClient, PostError};
use eigenshift_engine::status::{AvsStatus, DiagnosisGroup, MemberStatus, Party};
use eigenshift_env::Env;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_types::Address;

use super::REPLY_TIMEOUT;
use super::finding::Finding::{self, Failed, Note, Passed, Warning};
use crate::config::{self, AvsConfig, NodeConfig};
use crate::diagnosis::describe_group;

/// Suggests a remedy for a health issue that another member reports about this node. Returns an empty string if the issue's description
/// already states the cause.
fn remedy(member: &MemberStatus, is_running: bool) -> &'static str {
    let is_unreachable = member.down || member.obstacles.values().any(|why| *why == HealthIssue::Unreachable);
    match (is_running, is_unreachable) {
        (false, _) => "; start it with `eigenshift run`",
        (true, true) if member.is_outbound_only() => "; let it connect to the raft-url of each voter",
        (true, true) => "; make raft-url and http-url reachable for all members",
        (true, false) => "",
    }
}

/// Whether the configuration is that of a bootstrap node before its first start. No member can reply to such a node yet.
pub(super) fn may_bootstrap(avs: &AvsConfig, node: &NodeConfig) -> bool {
    avs.cluster.is_some()
        && avs.cluster_id.is_none()
        && !node.outbound_only
        && !config::has_run(&node.data_dir, &avs.id)
}

/// Asks the node at `url` for the cluster's status.
pub(super) async fn fetch_status(env: &Env, url: &str, avs: &AvsConfig) -> Result<AvsStatus, PostError> {
    HttpClient::new(env).get(url, &format!("/v1/avs/{}/status", avs.id), REPLY_TIMEOUT).await
}

/// Judges the reply of a member in `join`.
pub(super) fn check_peer(
    url: &str,
    reply: &Result<AvsStatus, PostError>,
    account: Address,
    is_running: bool,
) -> Finding {
    match reply {
        Err(error @ PostError::Refused { .. }) => {
            Failed(format!("{url} in `join` refused the request: {error}; check the URL"))
        }
        Err(error) => Failed(format!("a member in `join` does not respond: {error}; check the URL and the firewalls")),
        Ok(status) => match status.members.iter().find(|member| member.operator == account) {
            Some(member) => match &member.trouble {
                Some(trouble) => {
                    Failed(format!("{url} reports an issue with this node: {trouble}{}", remedy(member, is_running)))
                }
                None => Passed(format!("{url} reaches this node")),
            },
            None if is_running => Failed(format!("{url} does not know this node: its log says why it has not joined")),
            None => Passed(format!("{url} responds; this node has not joined yet")),
        },
    }
}

/// Judges a group of the local node's questions. None if nobody must act.
pub(super) fn check_group(group: &DiagnosisGroup) -> Option<Finding> {
    let text = describe_group(group).join("; ");
    match group.diagnosis.party {
        Party::ThisOperator => Some(Failed(text)),
        Party::Team | Party::OtherOperators => Some(Warning(text)),
        Party::Nobody => None,
    }
}

/// Replaces the findings about the members in `join`, if the node [may bootstrap](may_bootstrap) and none of them has a cluster.
pub(super) fn bootstrap_note(avs: &AvsConfig) -> Finding {
    Note(format!(
        "no member in `join` has a cluster. If this is the first node, start it with `eigenshift run --bootstrap {}`; otherwise check \
         the URLs and the firewalls",
        avs.id
    ))
}

/// Returns a warning if the cluster has too few voters because too many of its members are outbound-only.
pub(super) fn too_few_voters_warning(members: &[MemberStatus]) -> Option<String> {
    let all = members.len();
    let reachable = members.iter().filter(|member| !member.is_outbound_only()).count();
    (reachable < all.min(3)).then(|| {
        format!(
            "only {reachable} of {all} members can vote, because the others are outbound-only. The cluster stops when one voter \
             fails: have at least three operators open their ports"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use eigenshift_types::NodeId;
    use eigenshift_types::join::OUTBOUND_HTTP_URL;

    use super::*;

    #[test]
    fn doctor_suggests_other_urls_only_for_a_running_unreachable_node() {
        for (down, issue, is_running, advice) in [
            (true, None, true, "; make raft-url and http-url reachable for all members"),
            (false, Some(HealthIssue::Unreachable), true, "; make raft-url and http-url reachable for all members"),
            (false, Some(HealthIssue::NoBundle), true, ""),
            // It is only slow.
            (false, None, true, ""),
            (true, None, false, "; start it with `eigenshift run`"),
        ] {
            let issues: BTreeMap<NodeId, HealthIssue> = issue.map(|why| (NodeId(2), why)).into_iter().collect();
            let member = serde_json::json!({
                "node": NodeId(1), "operator": Address::ZERO, "http_url": "", "voter": true, "down": down, "fit": false,
                "obstacles": issues,
            });
            let member = serde_json::from_str(&member.to_string()).unwrap();
            assert_eq!(remedy(&member, is_running), advice, "{member:?}");
        }
    }

    #[test]
    fn stuck_questions_fail_the_check_only_if_this_operator_must_act() {
        let finding = |party: Party| {
            let diagnosis = serde_json::json!({
                "cause": "no-funds", "party": party, "title": "", "detail": "", "next_step": "", "nodes": [],
                "is_confirmed": true,
            });
            let group = serde_json::json!({ "diagnosis": diagnosis, "count": 1, "oldest_age_seconds": 0 });
            check_group(&serde_json::from_value(group).unwrap())
        };
        assert!(matches!(Party::ALL.map(finding), [Some(Warning(_)), Some(Failed(_)), Some(Warning(_)), None]));
    }

    #[test]
    fn a_cluster_with_outbound_only_members_and_fewer_than_three_others_gets_a_warning() {
        let member = |url: &str| -> MemberStatus {
            let member = serde_json::json!({
                "node": 1, "operator": Address::ZERO, "http_url": url, "voter": false, "down": false, "fit": false,
                "obstacles": {},
            });
            serde_json::from_str(&member.to_string()).unwrap()
        };
        let warning = |reachable: usize, outbound_only: usize| {
            too_few_voters_warning(
                &[vec![member("http://node:1"); reachable], vec![member(OUTBOUND_HTTP_URL); outbound_only]].concat(),
            )
        };
        assert_eq!([warning(3, 4), warning(2, 0)], [None, None]);
        assert!(warning(2, 5).unwrap().starts_with("only 2 of 7 members can vote"));
    }
}
