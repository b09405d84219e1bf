//! Why `eigenshift avs join` or `eigenshift avs describe` stops.

use eigenshift_types::{Address, AvsId, B256, Printable};

/// Why an operator cannot join an AVS, or a descriptor cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The endpoint does not reply, or serves another chain than the descriptor names.
    #[error("{flag}: {error}")]
    Endpoint { flag: &'static str, error: Box<eigenshift_chain::Error> },
    /// The descriptor names a registry or verifier that does not exist on the endpoint's chain.
    #[error(
        "there is no contract at `{key}` ({address}): check --rpc, and name the chain where operators register with --source-rpc if it \
         is another one"
    )]
    NoContract { key: &'static str, address: Address },
    /// A publisher's secret key is publicly known, so anybody could sign a release.
    #[error("{0}; ask the AVS's team for a descriptor without it")]
    KnownPublisher(String),
    /// The plugin reads a chain at a question's block, and that chain's endpoints prune the state before the question's deadline. After
    /// an outage, or a wait for finality, the node could not respond.
    #[error(
        "{problem}, and the plugin reads that chain: add an archive endpoint to {flag}, or pass --no-archive if the AVS's team \
         says that it reads only headers and events"
    )]
    PrunedState { problem: String, flag: &'static str },
    /// The descriptor names a member at a private address, and the operator has not allowed that address.
    #[error(
        "the descriptor names the member {0}, which has a private address: if you expect that, name the member with --member, or allow \
         the address with --channel-addresses HOST=RANGE"
    )]
    PrivateMember(String),
    /// No member of the cluster is known, or none replies.
    #[error("no member replies ({0}): name one with --member, or add --bootstrap if there is no cluster yet")]
    NoMember(String),
    /// A member reports another service, cluster id, registry, curve, list of publishers or publisher threshold than the descriptor.
    #[error("the member {url} and the descriptor differ in `{key}`: ask the AVS's team for the current descriptor")]
    OtherCluster { url: String, key: &'static str },
    /// `--bootstrap` was given, but the descriptor has a `cluster-id`, or a member replies.
    #[error("{0} has a cluster already, and a second one would create duplicate tasks: omit --bootstrap")]
    ClusterExists(AvsId),
    /// The configuration has an AVS with the same id, but another chain, service manager or operator.
    #[error(
        "the configuration already has {0} for another chain, service manager or operator: name another file with --config"
    )]
    IdInUse(AvsId),
    /// A flag is missing or invalid, or contradicts the configuration or the cluster.
    #[error("{0}")]
    Flags(String),
    /// The plugin needs a secret, a value or a contract that was not given, or more than this node allows.
    #[error("{0}; supply what the plugin needs with --secret NAME=FILE, --set KEY=VALUE or --contract ADDRESS")]
    Needs(String),
    /// The signed release has an `avs.toml` or a component that no node would load.
    #[error("the release is unusable: {0}; ask the AVS's team for another one")]
    Release(String),
    /// The operator declined, or the command has neither a terminal nor `--accept`.
    #[error("nothing was written: to consent to the above, answer yes at a terminal, or add --accept {0}")]
    NoConsent(B256),
    /// The descriptor or the release differs from the one that `--accept` consents to.
    #[error("--accept is for another descriptor or release: review the above, whose digest is {0}")]
    OtherDigest(B256),
    /// The command cannot start the `eigenshift` program, or cannot start it as the user who owns the data directory.
    #[error("cannot run eigenshift as the node's user: {0}")]
    Program(String),
}

impl JoinError {
    /// Returns the stable, machine-readable name of the error.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Endpoint { .. } => "join-endpoint",
            Self::NoContract { .. } => "join-no-contract",
            Self::KnownPublisher(_) => "join-known-publisher",
            Self::PrunedState { .. } => "join-pruned-state",
            Self::PrivateMember(_) => "join-private-member",
            Self::NoMember(_) => "join-no-member",
            Self::OtherCluster { .. } => "join-other-cluster",
            Self::ClusterExists(_) => "join-cluster-exists",
            Self::IdInUse(_) => "join-id-in-use",
            Self::Flags(_) => "join-flags",
            Self::Needs(_) => "join-needs",
            Self::Release(_) => "join-release",
            Self::NoConsent(_) | Self::OtherDigest(_) => "join-no-consent",
            Self::Program(_) => "join-program",
        }
    }
}

/// Returns text as one line of printable ASCII. It omits nothing.
pub fn one_line(text: &str) -> String {
    Printable::Ascii.of(&text.replace('\n', "; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_complete_and_cannot_control_the_terminal() {
        assert_eq!(one_line("a\n  cast send\r\u{1b}[2J\u{202e}"), "a;   cast send\\u{d}\\u{1b}[2J\\u{202e}");
        let long = "x".repeat(10_000);
        assert_eq!(one_line(&long), long);
    }
}
