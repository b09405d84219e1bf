//! The production checklist. [`collect()`] reads the [`Facts`], and [`judge`] is a pure function of them.

mod blocks;
mod checks;
mod cluster;
mod collect;
mod control;
mod facts;
mod schema;
mod shared_state;
mod stake;
#[cfg(test)]
mod tests;

pub use checks::{CHECKS, Finding, Verdict, judge};
pub use collect::collect;
pub use facts::{
    Cluster, ClusterSettings, ContractFacts, DescriptorFacts, Facts, Member, MirrorFacts, OperatorFacts, Owner,
    OwnerKind, Publishers, QuestionFacts, StateFacts, TableFacts,
};
pub use schema::{SchemaFacts, Structs};
