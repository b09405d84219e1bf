//! A launch file with connections to its chains.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_artifact::{Artifact, ArtifactError};
use eigenshift_chain::{Chain, Error, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_env::Env;
use eigenshift_env::proxy::{self, Proxies};
use eigenshift_service::Progress;
use eigenshift_service::transactions::{self, CastCommands};
use eigenshift_types::{Address, B256, TableRegistry, U256};
use tokio::task::block_in_place;

use crate::{Delivered, Delivery, LaunchFile, Lock, Step, TeamError, delivery, simulation};

/// A command waits for each of its transactions, and runs only briefly.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The most gas in a Safe's batch. It leaves a sixth of the cap of EIP-7825 for calldata and nested calls. From Amsterdam on, the bound
/// is geth's default cap of 50 million for the estimate.
const MAX_BATCH_GAS: u64 = 14_000_000;
const MAX_AMSTERDAM_BATCH_GAS: u64 = 40_000_000;

#[derive(Clone)]
pub struct Team {
    pub env: Env,
    /// The launch file's path.
    pub path: PathBuf,
    pub file: LaunchFile,
    /// The AVS's chain.
    pub chain: EthereumChain,
    /// The chain where operators register. The same as `chain` for `operator-registry`.
    pub source: EthereumChain,
    /// Endpoints of the chains that have mirrors, in any order.
    pub mirror_rpcs: Vec<RpcUrl>,
    /// Receives each step, and the instructions for a Safe or a wallet.
    pub progress: Progress,
}

impl Team {
    /// Reads the artifact that the launch file names, if it names one.
    pub(crate) fn artifact(&self) -> Option<Result<Artifact, ArtifactError>> {
        let path = self.path.parent().unwrap_or(Path::new("")).join(self.file.contract.artifact.as_ref()?);
        Some(block_in_place(|| Artifact::read(&path)))
    }

    /// Reads a launch file, and checks that the endpoints serve its chains. `source_rpc` is needed if operators register on another chain.
    pub async fn connect(
        env: &Env,
        path: &Path,
        rpc: &RpcUrl,
        source_rpc: Option<&RpcUrl>,
        progress: Progress,
    ) -> Result<Self, TeamError> {
        let file = block_in_place(|| LaunchFile::read(path))?;
        let source_id = file.source_chain_id();
        let chain = connect(env, "--rpc", rpc, Some(file.chain_id)).await?;
        let source = match source_rpc {
            _ if source_id == file.chain_id => chain.clone(),
            Some(url) => connect(env, "--source-rpc", url, Some(source_id)).await?,
            None => return Err(TeamError::NoSourceRpc(source_id)),
        };
        Ok(Self { env: env.clone(), path: path.to_owned(), file, chain, source, mirror_rpcs: Vec::new(), progress })
    }

    /// Returns the operator set, if it has tables.
    #[must_use]
    pub fn operator_set(&self) -> Option<TableRegistry> {
        let eigenlayer = self.file.eigenlayer.as_ref()?;
        Some(TableRegistry {
            registry: eigenlayer.registry?,
            verifier: eigenlayer.verifier?,
            avs: self.file.owner,
            id: eigenlayer.operator_set,
        })
    }

    /// Reads the lock. Fails if it belongs to another launch.
    pub fn lock(&self) -> Result<Lock, TeamError> {
        block_in_place(|| Lock::read_for(&self.path, &self.file))
    }

    /// Returns each of the chains once.
    pub(crate) fn chains(&self) -> Vec<&EthereumChain> {
        if self.source.chain_id() == self.chain.chain_id() {
            vec![&self.chain]
        } else {
            vec![&self.source, &self.chain]
        }
    }

    /// With a key, checks that it is the owner's, and waits for its pending transactions. Returns whether there were any.
    pub async fn wait_for_pending(&self, delivery: &Delivery) -> Result<bool, TeamError> {
        let Delivery::Key(signer) = delivery else { return Ok(false) };
        let owner = self.file.owner;
        if signer.address() != owner {
            return Err(TeamError::NotOwner { account: signer.address(), owner });
        }
        let mut had_pending = false;
        for chain in self.chains() {
            had_pending |= transactions::wait_for_pending(&self.env, chain, owner, self.progress).await?;
        }
        Ok(had_pending)
    }

    /// Returns how many of a chain's steps can be delivered now. Fails if one of them would.
    async fn simulate(&self, chain: &EthereumChain, steps: &[Step], delivery: &Delivery) -> Result<usize, TeamError> {
        let account = self.file.owner;
        let simulated = match simulation::run(chain, account, steps, Vec::new()).await {
            // An endpoint without state overrides must not keep a team from ejecting an operator.
            Err(TeamError::Chain(error @ (Error::Refused { .. } | Error::Malformed(_)))) => {
                (self.progress)(&format!("# warning: the transactions are not simulated, because {error}"));
                return Ok(steps.len());
            }
            simulated => simulated?,
        };
        let own = steps.iter().filter(|step| step.chain_id == chain.chain_id());
        let mut need = own.fold(U256::ZERO, |need, step| need.saturating_add(step.request.value));
        if let (Delivery::Key(_), Some(price)) = (delivery, chain.gas_price().await?) {
            need = need.saturating_add(U256::from(simulated.total_gas()) * U256::from(price.total()));
        }
        let have = chain.balance(account).await?;
        if have < need && !matches!(delivery, Delivery::DryRun) {
            return Err(Error::NoFunds { account, have, need }.into());
        }
        if matches!(delivery, Delivery::Safe(_)) {
            let rules = chain.block_rules().await?;
            let max_gas = if rules.is_amsterdam { MAX_AMSTERDAM_BATCH_GAS } else { MAX_BATCH_GAS };
            return Ok(simulated.steps_within(max_gas.min(rules.gas_limit / 3 * 2)));
        }
        Ok(simulated.gas.len())
    }

    /// Removes and returns the steps that can be delivered now.
    async fn next_part(&self, steps: &mut Vec<Step>, delivery: &Delivery) -> Result<Vec<Step>, TeamError> {
        let mut turns = BTreeMap::new();
        for chain in self.chains() {
            turns.insert(chain.chain_id(), 0..self.simulate(chain, steps, delivery).await?);
        }
        Ok(steps
            .extract_if(.., |step| turns.get_mut(&step.chain_id).is_none_or(|left| left.next().is_some()))
            .collect())
    }

    /// Delivers steps in their order. With a key, it first waits for the account's pending transactions, and fails with a coded error if
    /// there were any, so that the caller's steps are never derived from an outdated state.
    pub async fn deliver(&self, name: &str, steps: &[Step], delivery: &Delivery) -> Result<Delivered, TeamError> {
        Ok(Delivered::of(&self.hand_over(name, steps, delivery).await?))
    }

    /// Like [`Team::deliver`], but returns the steps that somebody must execute now.
    pub(crate) async fn hand_over(
        &self,
        name: &str,
        steps: &[Step],
        delivery: &Delivery,
    ) -> Result<Vec<Step>, TeamError> {
        if self.wait_for_pending(delivery).await? {
            return Err(TeamError::Outdated);
        }
        if steps.is_empty() {
            return Ok(Vec::new());
        }
        let mut later = steps.to_vec();
        let mut part = self.next_part(&mut later, delivery).await?;
        let say = self.progress;
        let owner = self.file.owner;
        match delivery {
            Delivery::Key(signer) => loop {
                for step in &part {
                    let chain = if step.chain_id == self.chain.chain_id() { &self.chain } else { &self.source };
                    transactions::send(&self.env, chain, signer.as_ref(), &step.what, &step.request, say).await?;
                }
                if later.is_empty() {
                    return Ok(Vec::new());
                }
                part = self.next_part(&mut later, delivery).await?;
            },
            Delivery::DryRun => say(&format!("{}\nThis was a dry run: nothing was sent.", delivery::list(steps))),
            Delivery::Wallet => {
                let mut on_chain = CastCommands::new(&self.chain, owner, "EIGENSHIFT_RPC").await?;
                let mut on_source = CastCommands::new(&self.source, owner, "EIGENSHIFT_SOURCE_RPC").await?;
                for step in &part {
                    let commands = if step.chain_id == self.chain.chain_id() { &mut on_chain } else { &mut on_source };
                    say(&format!("# {}\n{}", step.what, commands.command(&step.request)));
                }
                let [chain_id, source_id] = [&self.chain, &self.source].map(Chain::chain_id);
                if chain_id != source_id {
                    say(&format!(
                        "# EIGENSHIFT_RPC is chain {chain_id}, and EIGENSHIFT_SOURCE_RPC is chain {source_id}."
                    ));
                }
                say("# Nothing is sent yet. Set the URLs, and send these in order. With a Trezor, use --trezor.");
            }
            Delivery::Safe(path) => {
                let unix_ms = self.env.clock.unix_ms();
                let written = block_in_place(|| delivery::write_batches(name, &part, owner, path, unix_ms))?;
                say(&format!("{}\nNothing is sent yet.", delivery::list(&part)));
                for (chain_id, file) in written {
                    say(&format!(
                        "Load {} into the Transaction Builder of the Safe {owner} on chain {chain_id}.",
                        file.display()
                    ));
                }
            }
        }
        if !later.is_empty() {
            say(&format!(
                "# The gas suffices for {} of {} transactions. When those are mined, this command simulates and delivers the others.",
                part.len(),
                steps.len()
            ));
        }
        Ok(part)
    }
}

impl Step {
    pub fn call(what: impl Into<String>, chain: &dyn Chain, to: Address, call: &impl SolCall) -> Self {
        Self::on(what, chain.chain_id(), to, call)
    }
}

/// Connects to the endpoint that `flag` names, for a command that runs only briefly.
pub async fn connect(
    env: &Env,
    flag: &'static str,
    url: &RpcUrl,
    chain_id: Option<u64>,
) -> Result<EthereumChain, TeamError> {
    let proxies = Proxies::from_variables(proxy::variable).map_err(|why| Error::Unusable(why.to_string()))?;
    let options = EthereumOptions { chain_id, poll_interval: POLL_INTERVAL, proxies, ..EthereumOptions::default() };
    EthereumChain::connect(url, options, env).await.map_err(|error| match error {
        Error::WrongChain { expected, found } => TeamError::WrongChain { flag, expected, found },
        other => other.into(),
    })
}

/// Calls a function in the state after the block `at`.
pub(crate) async fn read<C: SolCall>(chain: &dyn Chain, to: Address, call: &C, at: B256) -> Result<C::Return, Error> {
    let reply = chain.call(to, call.abi_encode().into(), at).await?;
    C::abi_decode_returns_validate(&reply)
        .map_err(|_| Error::Malformed(format!("{to} does not implement {}", C::SIGNATURE)))
}
