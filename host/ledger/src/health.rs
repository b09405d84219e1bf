//! The health issues that members report.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why a member cannot lead or aggregate even though it is up.
// `Obstructive` and the variants after it exist from ledger version 4.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr, strum::VariantNames)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum HealthIssue {
    /// The operator is stopping the AVS on this node.
    Stopping,
    /// The node's chain endpoint does not respond.
    ChainSilent,
    /// The node's chain endpoint lags behind those of other members. Before version 4, this variant also reports a wrong clock.
    ChainBehind,
    /// The sender account has insufficient funds. Before version 4, this variant also reports any other reason why the node cannot send
    /// transactions.
    NoFunds,
    /// The node has not loaded the active bundle, or its operator has not approved it.
    NoBundle,
    /// Other members cannot deliver responses to the node.
    Unreachable,
    /// As leader, the node neglected its work and did not transfer leadership when a majority of voters demanded it.
    Obstructive,
    /// The node's clock differs too much from the majority's.
    WrongClock,
    /// The sender account's signer does not reply, or returns an invalid signature.
    SignerFails,
    /// The node's chain endpoint serves reads, but refuses transactions, or the account's next nonce is not mined.
    EndpointRefuses,
    /// A transaction exceeds the operator's fee or spending limit, or is a call that the operator does not allow.
    ConfigurationRefuses,
}

impl HealthIssue {
    /// Whether the member cannot send transactions, for any reason.
    #[must_use]
    pub const fn prevents_payment(self) -> bool {
        matches!(self, Self::NoFunds | Self::SignerFails | Self::EndpointRefuses | Self::ConfigurationRefuses)
    }

    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Stopping => "its operator is stopping it",
            Self::ChainSilent => "its chain endpoint does not answer, or cannot serve what tasks need",
            Self::ChainBehind => "its chain endpoint lacks the newest blocks",
            Self::NoFunds => "its account cannot pay for transactions",
            Self::NoBundle => "it has not loaded the active bundle, or its operator has not approved it",
            Self::Unreachable => "the others cannot reach it",
            Self::Obstructive => "it held up the cluster as its leader, and is suspended for some minutes",
            Self::WrongClock => "its clock is wrong",
            Self::SignerFails => "its signer does not sign transactions",
            Self::EndpointRefuses => "its chain endpoint refuses transactions, or its account's nonce is blocked",
            Self::ConfigurationRefuses => "a transaction exceeds its operator's limits, or is not allowed",
        }
    }

    /// The serialized name, which is also the label in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

impl fmt::Display for HealthIssue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.describe())
    }
}
