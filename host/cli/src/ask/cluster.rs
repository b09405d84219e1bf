//! Judges what the members report before a question is paid for. Any of them may lag or be malicious. Does no I/O.

use eigenshift_artifact::Schema;
use eigenshift_engine::status::Progress;
use eigenshift_service::diagnosis::excerpt;
use eigenshift_service::replies::most_common;
use eigenshift_types::B256;

use super::avs::Avs;
use super::error::AskingError;
use crate::logs;
use crate::plugin::{Replies, View};

/// Returns the types of request and response. If the contract states a `hash`, only types with that hash count.
pub(crate) fn schema(replies: &Replies, hash: B256) -> Option<Schema> {
    let reported = replies.views.iter().filter_map(|(_, view)| view.bundles.schema_fields.as_deref());
    let fits = |schema: Schema| hash.is_zero() || schema.hash() == hash;
    let valid: Vec<&str> = reported.filter(|fields| Schema::parse(fields).is_some_and(fits)).collect();
    Schema::parse(most_common(&valid)?)
}

/// Fails if most members know that no question can be answered. Warns if they report that others are stuck.
pub(super) fn check(avs: &Avs, replies: &Replies) -> Result<(), AskingError> {
    let outages: Vec<Option<&str>> =
        replies.views.iter().map(|(_, view)| outage(view, avs.threshold, avs.schema_hash)).collect();
    let why = match (most_common(&outages), &replies.other_cluster) {
        (Some(common), _) => common.map(str::to_owned),
        (None, Some(error)) => Some(excerpt(&error.to_string())),
        (None, None) if replies.failures.is_empty() => Some(
            "the descriptor lists no member: operators join with `eigenshift avs join`, and the team then adds them to the \
             descriptor with `eigenshift team sync`"
                .to_owned(),
        ),
        (None, None) => Some(format!("no member replies ({})", replies.summary())),
    };
    if let Some(why) = why {
        return Err(AskingError::NoOperators { why, command: avs.command("task questions") });
    }
    let headlines = replies.views.iter().filter_map(|(_, view)| view.questions.headline.as_ref());
    let mut stalled = headlines.filter(|headline| headline.progress == Progress::Stalled);
    // Only a majority has an element at this position.
    if let Some(headline) = stalled.nth(replies.views.len() / 2) {
        logs::warn(&format!("the operators report: {}", excerpt(&headline.text)));
    }
    Ok(())
}

/// What prevents every answer, according to one member.
fn outage(view: &View, threshold: u8, schema_hash: B256) -> Option<&'static str> {
    // A cluster learns the stakes with its first task. Each share is rounded down, so this sum is an upper bound.
    let has_stakes = view.members.iter().any(|member| member.stake_percent.is_some());
    let running = view.members.iter().filter(|member| !member.down).filter_map(|member| member.stake_percent);
    let running_percent: u64 = running.map(|percent| u64::from(percent) + 1).sum();
    if view.leader.is_none() {
        Some("the cluster has no leader")
    } else if has_stakes && running_percent <= u64::from(threshold) {
        Some("the running members have too little stake")
    } else if view.bundles.schema_hash.is_some_and(|hash| hash != schema_hash) {
        Some("the active plugin was built for other structs than the contract has")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_engine::status::BundlesStatus;
    use eigenshift_types::Address;
    use serde_json::json;

    use super::*;

    const SQUARES: &str = "(uint256 number) -> (uint256 square)";

    /// Each member has a share of the stake, and may be down.
    fn view(fields: &str, members: &[(Option<u8>, bool)]) -> View {
        let member = |(percent, down): &(Option<u8>, bool)| json!({"node": 1, "down": down, "stake_percent": percent});
        let members: Vec<_> = members.iter().map(member).collect();
        let mut status = json!({
            "service": {"avs": "squares", "chain_id": 1, "service_manager": Address::ZERO},
            "cluster_id": B256::ZERO,
            "leader": 1,
            "members": members,
            "bundles": BundlesStatus::default(),
        });
        status["bundles"]["schema_fields"] = json!(fields);
        serde_json::from_value(status).unwrap()
    }

    #[test]
    fn the_contracts_hash_outweighs_a_majority_with_other_types() {
        let forged = "(uint256 number) -> (int256 square)";
        let views = [forged, forged, SQUARES, "(\u{1b}"].map(|fields| (String::new(), view(fields, &[])));
        let replies = Replies { views: views.into(), ..Replies::default() };
        let chosen = |hash| schema(&replies, hash).map(|schema| schema.fields());
        assert_eq!(chosen(Schema::parse(SQUARES).unwrap().hash()).as_deref(), Some(SQUARES));
        assert_eq!(chosen(B256::ZERO).as_deref(), Some(forged));
        assert_eq!(chosen(B256::repeat_byte(1)), None);
    }

    #[test]
    fn only_a_certain_outage_stops_a_question() {
        let is_stopped = |view: View| outage(&view, 67, B256::ZERO).is_some();
        let up = (Some(25), false);
        let down = (Some(25), true);
        assert!(!is_stopped(view(SQUARES, &[up, up, up, down])));
        assert!(is_stopped(view(SQUARES, &[up, up, down, down])));
        assert!(!is_stopped(view(SQUARES, &[(Some(33), false); 2])), "33.5 % each may suffice");
        assert!(!is_stopped(view(SQUARES, &[(None, false)])), "the stakes are not known yet");
        assert!(is_stopped(View { leader: None, ..view(SQUARES, &[up; 4]) }));
    }
}
