//! What an operator should know before it joins: who can slash, who can answer without stake, and what an answer costs.

use eigenshift_chain::registry::slashing::Slashing;
use eigenshift_chain::{Chain, Error, EthereumChain};
use eigenshift_env::Env;

use crate::ServiceError;
use crate::authority::Authority;
use crate::config::AvsConfig;
use crate::margin::{Forecast, count_operators};

pub struct Risks {
    /// `None` for a registry that is not an operator set.
    pub slashing: Option<Slashing>,
    pub authority: Authority,
    /// For a sender that the contract lists.
    pub forecast: Result<Forecast, Error>,
}

#[eigenshift_env::boxed(?Send)]
pub async fn risks(env: &Env, avs: &AvsConfig) -> Result<Risks, ServiceError> {
    let chain = avs.connect(&avs.rpc, Some(avs.chain_id), env).await?;
    let source = super::connect_source(env, avs).await?;
    Ok(Risks {
        slashing: read_slashing(&source, avs).await?,
        authority: Authority::read(&chain, &source, avs.registry()).await?,
        forecast: forecast(&chain, &source, avs).await,
    })
}

pub(super) async fn read_slashing(source: &EthereumChain, avs: &AvsConfig) -> Result<Option<Slashing>, Error> {
    let Some(set) = avs.registry().operator_set() else { return Ok(None) };
    let head = source.head().await?.block.hash;
    Slashing::read(source, set, head).await.map(Some)
}

pub(crate) async fn forecast(
    chain: &EthereumChain,
    source: &EthereumChain,
    avs: &AvsConfig,
) -> Result<Forecast, Error> {
    let operators = count_operators(source, avs.registry(), avs.curve).await?;
    Forecast::read(chain, avs.service_manager, avs.registry_kind, operators.max(1)).await
}
