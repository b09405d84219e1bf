//! Ends a poll as soon as its outcome is decided, so that a silent member delays only the polls that depend on it.

use std::collections::BTreeSet;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// Whether the members that agree are enough. More members must never be less than enough.
pub(crate) async fn enough_agree<M: Copy + Ord, F: Future<Output = bool>>(
    mut possible: BTreeSet<M>,
    agrees: impl Fn(M) -> F,
    is_enough: impl Fn(&BTreeSet<M>) -> bool,
) -> bool {
    let mut replies = FuturesUnordered::new();
    for &member in &possible {
        let reply = agrees(member);
        replies.push(async move { (member, reply.await) });
    }
    let mut agreeing = BTreeSet::new();
    while is_enough(&possible) && !is_enough(&agreeing) {
        match replies.next().await {
            Some((member, true)) => agreeing.insert(member),
            Some((member, false)) => possible.remove(&member),
            None => break,
        };
    }
    is_enough(&agreeing)
}

/// Whether more than half of `voters` agree.
pub(crate) async fn majority_agrees<M: Copy + Ord, F: Future<Output = bool>>(
    voters: BTreeSet<M>,
    agrees: impl Fn(M) -> F,
) -> bool {
    let needed = eigenshift_ledger::majority(voters.len());
    enough_agree(voters, agrees, |agreeing| agreeing.len() >= needed).await
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_poll_waits_for_a_silent_member_only_if_its_reply_decides() {
        let outcome = |replies: [bool; 3]| {
            let agrees = |member: usize| async move {
                match replies.get(member) {
                    Some(reply) => *reply,
                    None => std::future::pending().await,
                }
            };
            majority_agrees((0..4).collect(), agrees).now_or_never()
        };
        assert_eq!(
            [[true; 3], [true, false, false], [true, true, false]].map(outcome),
            [Some(true), Some(false), None]
        );
    }
}
