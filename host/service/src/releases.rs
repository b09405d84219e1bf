//! Finds the members of a cluster whose release of EigenShift is too old for a feature.

use eigenshift_engine::settings::FIRST_RELEASE;
use eigenshift_engine::status::{AvsStatus, MemberStatus};
use eigenshift_ledger::Rules;

/// The prefix of each earlier release's version, and the newest ledger version that it supports.
const EARLIER_RELEASES: [(&str, u32); 6] =
    [("0.1.", 2), ("0.2.", 3), ("0.3.", 4), ("0.4.", 5), ("0.5.", 6), ("0.6.", 7)];

/// Lists the members whose release does not support a ledger version, if there are any.
pub fn members_without_ledger_version(members: &[MemberStatus], version: u32) -> Option<String> {
    let is_too_old = |release: &str| {
        EARLIER_RELEASES
            .iter()
            .any(|&(prefix, newest)| release.starts_with(prefix) && !Rules::of(newest).includes(version))
    };
    join_node_ids(members.iter().filter(|member| member.release.as_deref().is_some_and(is_too_old)))
}

/// Lists the members that run release 0.1, if there are any.
pub fn members_on_release_0_1(status: &AvsStatus) -> Option<String> {
    join_node_ids(status.members.iter().filter(|member| member.release.as_deref() == Some(FIRST_RELEASE)))
}

/// Lists the members that run release 0.1 or 0.2, if there are any.
pub fn members_before_release_0_3(status: &AvsStatus) -> Option<String> {
    let is_earlier = |release: &str| release.starts_with("0.1.") || release.starts_with("0.2.");
    join_node_ids(status.members.iter().filter(|member| member.release.as_deref().is_some_and(is_earlier)))
}

fn join_node_ids<'a>(members: impl Iterator<Item = &'a MemberStatus>) -> Option<String> {
    members.map(|member| member.node.to_string()).reduce(|list, node| format!("{list}, {node}"))
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::releases::RELEASES;

    #[test]
    fn the_ledger_version_of_every_release_is_known() {
        let known = super::EARLIER_RELEASES.map(|(prefix, newest)| (prefix.to_owned(), newest));
        assert_eq!(known, RELEASES.map(|release| (format!("{}.", release.version), release.ledger_version)));
    }
}
