//! Connects to the endpoint that `--rpc` names.

use eigenshift_chain::{Error, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_env::Env;
use eigenshift_env::proxy::{self, Proxies};

/// The URL is parsed here, because clap would repeat an invalid one, which may hold an access key.
pub(crate) async fn connect(url: &str) -> Result<EthereumChain, Error> {
    let url: RpcUrl = url.parse()?;
    let proxies = Proxies::from_variables(proxy::variable).map_err(|why| Error::Unusable(why.to_string()))?;
    let options = EthereumOptions { proxies, ..EthereumOptions::default() };
    EthereumChain::connect(&url, options, &Env::real()).await
}
