//! What the checklist is judged on. `team status --json` prints it. Text from others is already escaped.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_chain::registry::snapshots;
use eigenshift_engine::status::TallyStatus;
use eigenshift_ledger::settings::Expiry;
use eigenshift_service::authority::Authority;
use eigenshift_service::block_time::BlockTime;
use eigenshift_service::steps::Steps;
use eigenshift_types::{Address, NodeId, Quorums, RegistryKind, Stake};
use serde::Serialize;

use super::schema::SchemaFacts;
use crate::operators::Gap;

#[derive(Clone, Debug, Serialize)]
pub struct Facts {
    pub registry_kind: RegistryKind,
    /// Of the AVS's chain. `None` if an unknown chain has no steady pace.
    pub block_time_ms: Option<BlockTime>,
    pub is_development_chain: bool,
    /// The longest that a question waits for its confirmations, and for those of its answer if it has mirrors. `None` if the chain does not show it.
    pub confirmation_delay_ms: Option<u64>,
    /// What `team launch` would still do, or why it refuses the launch file.
    pub unfinished: Vec<String>,
    pub owner: Owner,
    pub registrar: Option<Address>,
    /// The table checker, this project's registry, or its follower.
    pub checker: Address,
    pub contract: ContractFacts,
    pub questions: QuestionFacts,
    pub schema: SchemaFacts,
    /// `None` if the contract has no shared state.
    pub state: Option<StateFacts>,
    /// Who can slash, in words. Empty for `operator-registry`.
    pub slashing: Vec<String>,
    /// Who can answer without stake.
    pub authority: Authority,
    /// The admins that are timelocks, each with its minimum delay in seconds.
    pub timelocks: BTreeMap<Address, u64>,
    /// What an answer costs a listed sender, and what comes back, in words.
    pub margin: String,
    /// Why a listed sender may not be made whole.
    pub margin_gaps: Vec<String>,
    /// `None` if the verifier has no table with operators, and for `operator-registry`.
    pub table: Option<TableFacts>,
    /// Only for `stake-registry`.
    pub stake: Option<snapshots::State>,
    /// One for each chain that the lock records.
    pub mirrors: Vec<MirrorFacts>,
    /// Those in the launch file, the lock, the registry or the newest table.
    pub operators: Vec<OperatorFacts>,
    /// As in the launch file.
    pub events_only: bool,
    /// As in the launch file.
    pub publishers: Publishers,
    pub descriptor: DescriptorFacts,
    /// The running cluster's, or the planned ones if the descriptor lists no member. `None` if no listed member replies.
    pub settings: Option<ClusterSettings>,
    /// `None` if no member replies.
    pub cluster: Option<Cluster>,
    /// One line for each member that does not reply, serves another cluster, or contradicts the others.
    pub member_problems: Vec<String>,
    /// Why an earlier version is active, if a member reports an automatic rollback.
    pub rollback: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct MirrorFacts {
    pub chain_id: String,
    pub checker: Address,
    #[serde(flatten)]
    pub gap: Gap,
}

#[derive(Clone, Debug, Serialize)]
pub struct Owner {
    pub address: Address,
    /// What the address is on each chain of the launch, by chain id.
    pub chains: Vec<(u64, OwnerKind)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum OwnerKind {
    Key,
    Safe { threshold: u64, signers: usize },
    OtherContract,
}

/// The team's contract. A field is `None` if the contract lacks the function that `AvsBase` or `Fees` has for it.
#[derive(Clone, Debug, Serialize)]
pub struct ContractFacts {
    pub address: Address,
    pub checker: Option<Address>,
    pub owner: Option<Address>,
    /// The owner's minimum delay, if it is a timelock.
    pub owner_delay_seconds: Option<u64>,
    pub quorums: Option<Vec<u8>>,
    pub threshold_percent: Option<u8>,
    pub response_window_seconds: Option<u64>,
    pub max_request_bytes: Option<u32>,
    /// Whether it has the functions of `AvsBase`.
    pub has_base: bool,
    /// Whether it refuses an answer from an orphaned block, and needs no finality for mirrors.
    pub checks_block_hash: bool,
    pub has_fees: bool,
    /// Whether it can have mirrors.
    pub logs_certificates: bool,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct QuestionFacts {
    /// Read from the contract. `None` if it is not an `AvsBase`, or if the count has failed.
    pub counts: Option<TallyStatus>,
    /// Why the count has failed.
    pub error: Option<String>,
    /// The newest block's timestamp, in Unix seconds.
    pub chain_time: u64,
    /// One line for each different report of missed questions by a member.
    pub missed: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct StateFacts {
    pub steps: Steps,
    /// How many members have the current map: the median of the members' counts. `None` if none reports this root.
    pub copies: Option<usize>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct TableFacts {
    /// The reference timestamp, in Unix seconds.
    pub time: u32,
    /// At the newest block of the AVS's chain.
    pub age_seconds: u64,
    /// The age above which the verifier refuses the table. 0 means no limit.
    pub staleness_seconds: u64,
    pub is_disabled: bool,
    /// Whether the checker refuses older tables for new questions.
    pub is_noted: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct OperatorFacts {
    pub address: Address,
    /// Whether the launch file names it.
    pub is_listed: bool,
    pub is_ejected: bool,
    pub is_allowed: bool,
    pub is_registered: bool,
    pub has_key: bool,
    /// Its present weight in each of the cluster's quorums. Empty if it is not registered.
    pub weights: Vec<Stake>,
    /// Whether the newest table or snapshot has it. `None` for `operator-registry`, and if the endpoint has pruned the state from which the table was computed.
    pub is_in_table: Option<bool>,
    /// As in the launch file.
    pub sender: Option<Address>,
    /// `None` without a sender, or without fees.
    pub is_refunded: Option<bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Publishers {
    pub accounts: BTreeSet<Address>,
    pub threshold: u32,
}

#[derive(Clone, Debug, Serialize)]
pub struct DescriptorFacts {
    pub path: String,
    /// Why the file is missing or invalid.
    pub error: Option<String>,
    /// The keys whose values differ from the launch.
    pub differences: Vec<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClusterSettings {
    pub quorums: Quorums,
    /// `None` stands for `"finalized"`.
    pub confirmations: Option<u64>,
    /// `None` if a question gets one attempt.
    pub deadline_ms: Option<u64>,
    pub expiry: Expiry,
    /// In blocks.
    pub reassign_grace: u64,
    /// What a task can hold: the question and the observations together.
    pub max_task_bytes: u32,
}

/// What most of the replying members report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Cluster {
    pub publishers: Publishers,
    pub members: Vec<Member>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Member {
    pub node: NodeId,
    pub operator: Address,
    pub is_down: bool,
}

impl Cluster {
    /// Returns an operator's node. An operator has at most one.
    #[must_use]
    pub fn member(&self, operator: Address) -> Option<&Member> {
        self.members.iter().find(|member| member.operator == operator)
    }
}
