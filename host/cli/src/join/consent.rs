//! Shows what joining means, and asks the operator.

use std::fmt::Display;

use eigenshift_release::descriptor::Descriptor;
use eigenshift_service::join::{JoinError, Review, one_line};
use eigenshift_service::operator::Risks;
use eigenshift_types::{B256, RegistryKind, sha256};

use super::args::JoinArgs;

fn row(name: &str, value: impl Display) {
    println!("{name:<16} {}", one_line(&value.to_string()));
}

fn rows<T: Display>(name: &str, values: impl IntoIterator<Item = T>) {
    values.into_iter().for_each(|value| row(name, value));
}

/// Prints everything that the operator consents to, and returns its digest. That leaves out the terms, which the cluster can change.
pub(super) fn show(args: &JoinArgs, descriptor: &Descriptor, review: &Review, quorums: &[u8]) -> B256 {
    let installed = review.bundle.digest();
    row("AVS", format_args!("{} on chain {}", descriptor.id, descriptor.chain_id));
    row("service manager", descriptor.service_manager);
    row("registry", descriptor.registry);
    rows("signing key", descriptor.registry_kind.is_ecdsa().then_some("ECDSA, for this AVS only"));
    rows("quorum", quorums.iter().filter(|_| descriptor.registry_kind == RegistryKind::Middleware));
    rows("verifier", descriptor.verifier);
    rows("operator set", descriptor.registry_kind.has_operator_set().then_some(descriptor.operator_set));
    rows("EigenLayer AVS", descriptor.eigenlayer_avs);
    rows("member", if args.member.is_empty() { &descriptor.join } else { &args.member });
    match review.cluster {
        Some((id, _)) if descriptor.cluster_id.is_some() => row("cluster", id),
        Some((id, _)) => row("cluster", format_args!("{id}, according to a member: the descriptor names none")),
        None => row("cluster", "a new one, with default settings except for those below"),
    }
    let settings = descriptor.cluster.iter().flatten().filter(|_| args.bootstrap);
    rows("setting", settings.map(|(key, value)| format!("{key} = {value}")));
    rows("terms", &review.terms);
    rows("publisher", &descriptor.publishers);
    let threshold = Some(descriptor.publisher_threshold).filter(|threshold| *threshold > 1);
    rows("signatures", threshold.map(|threshold| format!("{threshold} of these publishers must sign each version")));
    rows("channel", &descriptor.channel);
    let unsigned = |digest: B256| format!("{digest}, which the node accepts without a publisher's signature");
    rows("first bundle", descriptor.first_bundle.map(unsigned));
    row("tasks", if descriptor.events_only { "from contract events only" } else { "from any trigger" });
    let pinned = &review.pinned_manifest;
    row("plugin", format_args!("{} {}, bundle {}", pinned.name, pinned.version, review.pinned_digest));
    rows("asks for", pinned.asks());
    match review.cluster.map(|(_, active)| active).filter(|active| *active != review.pinned_digest) {
        Some(active) if active == installed => {
            row(
                "active version",
                format_args!("{} {}, bundle {active}", review.manifest.name, review.manifest.version),
            );
            rows("also asks for", review.manifest.asks_beyond(pinned));
        }
        Some(active) => row(
            "active version",
            format_args!("bundle {active}; if it asks for more, the node waits for `eigenshift plugin approve`"),
        ),
        None => {}
    }
    // A member chooses the cluster if the descriptor names none.
    let cluster = review.cluster.map(|(id, _)| id.to_string()).unwrap_or_default();
    let terms = format!("{}\n{installed}\n{cluster}\n{}", review.pinned_digest, descriptor.to_toml());
    let digest = sha256(terms.as_bytes());
    row("digest", digest);
    println!("The node runs later versions from these publishers automatically, unless they ask for more.");
    digest
}

/// The digest does not cover these terms, because the AVS can change them after the operator has consented.
pub(super) fn show_risks(risks: &Risks) {
    if let Some(slashing) = &risks.slashing {
        rows("slashing", slashing.to_string().lines());
    }
    rows("admins", risks.authority.lines());
    match &risks.forecast {
        Ok(forecast) => {
            rows("margin", [forecast.to_string()].into_iter().chain(forecast.gaps.iter().map(ToString::to_string)))
        }
        Err(error) => row("margin", format_args!("unknown, because {error}")),
    }
}

/// Succeeds if the operator consents, with `--accept` or at the terminal. Blocks.
pub(super) fn ask(accepted: Option<B256>, digest: B256) -> Result<(), JoinError> {
    if let Some(accepted) = accepted {
        return if accepted == digest { Ok(()) } else { Err(JoinError::OtherDigest(digest)) };
    }
    if crate::confirm::prompt("Join this AVS?") { Ok(()) } else { Err(JoinError::NoConsent(digest)) }
}
