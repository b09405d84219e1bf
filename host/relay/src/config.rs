//! `relay.toml`.

use std::path::PathBuf;

use eigenshift_chain::RpcUrl;
use eigenshift_types::Address;

/// A `[[mirror]]` section, checked.
#[derive(Clone, Debug)]
pub struct MirrorConfig {
    pub name: String,
    /// The destination chain's endpoints: at least one.
    pub rpc: Vec<RpcUrl>,
    pub address: Address,
    /// The key file of the account that pays, already resolved against the folder of `relay.toml`.
    pub key: PathBuf,
}
