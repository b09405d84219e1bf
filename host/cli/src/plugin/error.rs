//! The errors of the commands that release and deploy plugins.

use std::path::PathBuf;
use std::time::Duration;

use eigenshift_types::{Address, B256};

/// Why a plugin version cannot be released, deployed or watched.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PluginError {
    /// `plugin deploy` got a plain component, and no key to sign it with.
    #[error("this component is not signed: pass --publisher-key, or deploy the file from `eigenshift plugin release`")]
    Unsigned,
    /// `plugin deploy --publisher-key` and `plugin rollback` sign with one key, but the cluster has a `publisher-threshold` above 1.
    #[error(
        "this cluster needs the signatures of {needed} publishers: run `eigenshift plugin release --unsigned` on the version, add them with `eigenshift plugin sign`, and deploy that file"
    )]
    OneKey { needed: u32 },
    /// `plugin sign` got a signature of another account, or one over other data, which appears to come from a random account.
    #[error(
        "the signer {account} is not a publisher of this AVS, or signed another bundle, AVS, sequence or shadow run: sign this release's typed data with a publisher's key"
    )]
    NotAPublisher { account: Address },
    /// A `--publisher-key` of `team launch` belongs to an account that the launch file does not list.
    #[error("{account} is not among the launch file's `publishers`: pass a publisher's key as --publisher-key")]
    UnlistedKey { account: Address },
    /// `team launch` has reached the end of its input, and the first release still lacks signatures. It keeps those that it has.
    #[error("the release needs more signatures: run the command again with --signature or --publisher-key")]
    MissingSignatures,
    /// `plugin.wasm` or `avs.toml` is no longer what `team launch` has shown, or what the publishers were asked to sign.
    #[error(
        "the plugin has changed since the release of bundle {digest} began: restore plugin.wasm and avs.toml, or, to sign the new \
         version, delete {path} if it exists; then run the command again",
        path = path.display()
    )]
    Changed { digest: B256, path: PathBuf },
    /// The version was built for other structs than the one that it replaces, and its contract states no `avsSchemaHash`.
    #[error(
        "the structs have changed from {old} to {new}, so the deployed contract would store wrong answers: restore them, or give the \
         contract an `avsSchemaHash`, and upgrade it as in docs/teams/contracts.md, \"Change the structs\""
    )]
    SchemaChanged { old: String, new: String },
    /// The cluster would refuse the shadow test.
    #[error("--shadow must be 1 to {max}, and --differences at most as many")]
    Shadow { max: u32 },
    /// The release is for a later activation than the next one.
    #[error(
        "the release has sequence {sequence}, but this node has seen {activations} activations: if the node lags, wait for it; \
         otherwise ask the publisher for a release with sequence {activations}"
    )]
    Future { sequence: u64, activations: u64 },
    /// The members report different numbers of activations, or too few of them replied to confirm one.
    #[error(
        "the members do not confirm one sequence ({replies}): try again, or find the right number and pass --sequence"
    )]
    SequenceUnknown { replies: String },
    /// A member serves another AVS or another cluster than the descriptor or the release names.
    #[error("{member} serves {found}, not {expected}: check that you have the current descriptor and the right member")]
    OtherCluster { member: String, found: String, expected: String },
    /// No member sent its status.
    #[error("no member replied ({replies}): check the URLs of the members' public listeners")]
    NoMember { replies: String },
    /// `plugin rollout --wait` got no release, and there is not exactly one proposed version to wait for.
    #[error("{proposed} versions are proposed: name the release to wait for")]
    NoTarget { proposed: usize },
    /// The version did not become active in time. The release stays valid.
    #[error("{digest} is not active after {timeout:?}, but can still become active: {why}")]
    Timeout { digest: B256, timeout: Duration, why: String },
}

impl PluginError {
    /// The stable code, for scripts.
    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::Unsigned => "no-release",
            Self::OneKey { .. } => "release-undersigned",
            Self::NotAPublisher { .. } => "release-untrusted",
            Self::UnlistedKey { .. } => "release-untrusted",
            Self::MissingSignatures => "release-undersigned",
            Self::Changed { .. } => "release-plugin-changed",
            Self::SchemaChanged { .. } => "schema-changed",
            Self::Shadow { .. } => "shadow-invalid",
            Self::Future { .. } => "release-future",
            Self::SequenceUnknown { .. } => "sequence-unknown",
            Self::OtherCluster { .. } => "member-other-cluster",
            Self::NoMember { .. } => "members-unreachable",
            Self::NoTarget { .. } => "rollout-no-release",
            Self::Timeout { .. } => "rollout-timeout",
        }
    }
}
