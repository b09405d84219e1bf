//! Decides from the members' replies whether a rollout has ended, and says who is missing. Does no I/O.

use eigenshift_ledger::publishers::Shortfall;
use eigenshift_release::ReleaseError;
use eigenshift_types::{Address, B256};

use super::members::View;
use super::text::excerpt;

/// The activation to wait for.
pub(super) struct Target {
    pub digest: B256,
    pub sequence: u64,
    /// Empty if the version is known only from its proposal.
    pub signers: Vec<Address>,
}

impl Target {
    /// A version that is known only from its proposal.
    pub(super) const fn proposed(digest: B256, sequence: u64) -> Self {
        Self { digest, sequence, signers: Vec::new() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Active,
    Pending,
    /// Another activation has used the release's sequence.
    Stale {
        activations: u64,
    },
    /// The version was active, and the cluster has rolled it back.
    RolledBack {
        activations: u64,
    },
}

/// Returns the verdict of more than half of the members that replied, so that one of several cannot end the wait.
pub(super) fn decide(target: &Target, views: &[&View]) -> Verdict {
    let verdicts: Vec<Verdict> = views.iter().map(|view| of_member(target, view)).collect();
    let has_majority =
        |verdict: &Verdict| 2 * verdicts.iter().filter(|other| *other == verdict).count() > verdicts.len();
    verdicts.iter().copied().find(has_majority).unwrap_or(Verdict::Pending)
}

fn of_member(target: &Target, view: &View) -> Verdict {
    let bundles = &view.bundles;
    let activations = bundles.activations;
    if activations < target.sequence {
        // A lagging member may show an earlier activation of the same bundle.
        Verdict::Pending
    } else if bundles.active == target.digest {
        Verdict::Active
    } else if activations == target.sequence {
        Verdict::Pending
    } else if bundles.rolled_back.contains(&target.digest) {
        Verdict::RolledBack { activations }
    } else {
        Verdict::Stale { activations }
    }
}

/// Says why the target is not active yet, as printable text.
pub(super) fn obstacle(target: &Target, views: &[&View]) -> Option<String> {
    let pending = || views.iter().copied().filter(|view| of_member(target, view) == Verdict::Pending);
    let mut proposals = pending().flat_map(|view| &view.bundles.proposed);
    if let Some(proposal) = proposals.find(|proposal| proposal.digest == target.digest) {
        return Some(excerpt(&proposal.progress()));
    }
    let view = pending().max_by_key(|view| view.bundles.activations)?;
    let activations = view.bundles.activations;
    if activations < target.sequence {
        return Some(format!("it has sequence {}, but a member reports {activations} activations", target.sequence));
    }
    let publishers = view.publishers().filter(|_| !target.signers.is_empty());
    if let Some(shortfall) = publishers.and_then(|publishers| publishers.check(&target.signers).err()) {
        return Some(match shortfall {
            Shortfall::Unknown(signer) => format!("its signer {signer} is not among the cluster's publishers"),
            Shortfall::TooFew { .. } => ReleaseError::from(shortfall).to_string(),
        });
    }
    let failed_channel = pending().find_map(|view| view.bundles.channel.as_ref()?.error.as_ref());
    Some(match failed_channel {
        Some(error) => {
            excerpt(&format!("no member has proposed it; a member's channel failed: {}: {}", error.code, error.message))
        }
        None => {
            "no member has proposed it: wait until one polls its channel, or ask an operator to deploy it".to_owned()
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const OLD: B256 = B256::repeat_byte(1);
    const NEW: B256 = B256::repeat_byte(2);
    const OTHER: B256 = B256::repeat_byte(3);
    const TARGET: Target = Target::proposed(NEW, 1);
    const PUBLISHER: Address = Address::repeat_byte(7);

    /// A status with `more` among the fields of its bundles.
    fn view(active: B256, activations: u64, more: &Value) -> View {
        let mut status = json!({
            "service": { "avs": "oracle", "chain_id": 1, "service_manager": Address::ZERO },
            "cluster_id": B256::ZERO,
            "members": [
                { "node": 1, "down": false }, { "node": 5, "down": false },
                { "node": 7, "down": false }, { "node": 9, "down": true },
            ],
            "settings": { "publishers": [PUBLISHER] },
            "bundles": {
                "active": active, "activations": activations, "former": [], "loaded": [], "proposed": [],
                "unapproved": [], "shadows": {}, "no_answers": {}, "disagreements": {},
            },
        });
        status["bundles"].as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
        serde_json::from_str(&status.to_string()).unwrap()
    }

    #[test]
    fn the_wait_ends_when_the_version_is_active_or_can_no_longer_be() {
        for (active, activations, more, verdict) in [
            (OLD, 1, json!({}), Verdict::Pending),
            (NEW, 2, json!({}), Verdict::Active),
            (NEW, 1, json!({}), Verdict::Active),
            // The member lags: it shows the activation before the one that the release returns to.
            (NEW, 0, json!({}), Verdict::Pending),
            // A version that was rolled back is released again.
            (OLD, 1, json!({ "former": [NEW], "rolled_back": [NEW] }), Verdict::Pending),
            (OTHER, 2, json!({ "former": [OLD] }), Verdict::Stale { activations: 2 }),
            (OTHER, 3, json!({ "former": [OLD, NEW] }), Verdict::Stale { activations: 3 }),
            (OLD, 3, json!({ "former": [OTHER, NEW], "rolled_back": [NEW] }), Verdict::RolledBack { activations: 3 }),
        ] {
            assert_eq!(decide(&TARGET, &[&view(active, activations, &more)]), verdict, "{activations} {more}");
        }
    }

    #[test]
    fn a_minority_of_the_members_cannot_end_the_wait() {
        let pending = view(OLD, 1, &Value::Null);
        let active = view(NEW, 2, &Value::Null);
        let stale = view(OTHER, u64::MAX, &Value::Null);
        assert_eq!(decide(&TARGET, &[]), Verdict::Pending);
        assert_eq!(decide(&TARGET, &[&active, &pending]), Verdict::Pending);
        assert_eq!(decide(&TARGET, &[&stale, &pending, &pending]), Verdict::Pending);
        assert_eq!(decide(&TARGET, &[&stale, &active, &active]), Verdict::Active);
    }

    #[test]
    fn the_obstacle_says_why_nobody_has_proposed_the_version() {
        let said = |target: &Target, view: View| obstacle(target, &[&view]).unwrap();
        assert!(said(&TARGET, view(OLD, 1, &Value::Null)).contains("polls its channel"));
        assert!(said(&TARGET, view(OLD, 0, &Value::Null)).contains("reports 0 activations"));
        let unknown = Target { signers: vec![Address::ZERO], ..TARGET };
        assert!(said(&unknown, view(OLD, 1, &Value::Null)).contains("not among the cluster's publishers"));
        let signed = Target { signers: vec![PUBLISHER], ..TARGET };
        assert!(said(&signed, view(OLD, 1, &Value::Null)).contains("polls its channel"));
        let stricter = View { publisher_threshold: Some(2), ..view(OLD, 1, &Value::Null) };
        assert!(said(&signed, stricter).contains("signed by 1 of the 2 publishers"));
        let channel =
            json!({ "channel": { "source": "", "error": { "code": "source-unavailable", "message": "401" } } });
        assert!(said(&TARGET, view(OLD, 1, &channel)).contains("source-unavailable: 401"));
    }
}
