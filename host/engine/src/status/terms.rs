//! What this operator has accepted, and what the contract requires.

use eigenshift_engine_authority::contract::ContractTerms;
use eigenshift_engine_authority::terms::Terms;
use eigenshift_types::B256;
use serde::{Deserialize, Serialize};

/// The terms under which a node signs. The cluster's settings can tighten them, but not weaken them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TermsStatus {
    /// None until a new member has caught up, or if the record is damaged.
    pub pinned: Option<Terms>,
    pub is_damaged: bool,
    /// The sequence of the newest release with `rollback = false`. The node signs nothing new under an earlier release.
    pub min_sequence: Option<u64>,
    /// None until the node has read them.
    pub contract: Option<ContractTerms>,
    /// Set if the cluster runs without this operator's consent. `eigenshift cluster approve` takes this digest.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<eigenshift_types::schemas::Hex32>))]
    pub missing_consent: Option<B256>,
    /// Where the cluster differs from the operator's terms or the contract's, each with the command that resolves it.
    pub warnings: Vec<String>,
}
