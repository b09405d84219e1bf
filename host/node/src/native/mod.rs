//! Native Rust callbacks instead of a plugin: the API for programs that embed the node.
//!
//! [`new_avs_consensus_engine`] takes the callbacks, the listeners and the keys, and returns a
//! [`TaskConsensusManager`]. Requests and responses are the application's own types. Between operators they are encoded as MessagePack with
//! field names.
//!
//! The [crate documentation](crate#example) has a complete example.

mod callbacks;
mod manager;
mod observe;

pub use eigenshift_engine::logic::signer::SignError;
pub use eigenshift_types::logic::{CallError, ObserveSettings};

pub use callbacks::{
    FetchOperatorUrl, GuardedSigner, IsRegisteredOperator, OnLeaderProcessTaskResponse, OnSubmitTaskToLeader,
    OnTaskRequest, Payload, Rejection, SignedResponse, SignedTaskResponse, TaskConsensusCallbacks, TaskInfo,
};
pub use manager::{
    Certified, ManagerError, NativeAvs, OperatorRaftConfig, TaskConsensusManager, new_avs_consensus_engine,
};
pub use observe::{Combine, Observe, ObserveCallbacks, Observed, median};
