//! The operator's one wallet step: registration, the sender's balance and the join authorization, on a machine without the node's
//! configuration and keys.
//!
//! The node is not trusted. Its [`WalletFile`] has typed fields, from which [`Operator`] builds each transaction. A [`Plan`] reads the
//! chain, says in words what is missing, and then does no more than that. `cast` signs with a hardware wallet.

mod cast;
mod error;
mod file;
mod terms;

use std::path::Path;
use std::sync::Arc;

use eigenshift_chain::networks::Network;
use eigenshift_chain::registry::snapshots::{State, known_core};
use eigenshift_chain::signer::sign_join;
use eigenshift_chain::{Chain, Elsewhere, Error, EthereumChain, EthereumOptions, RpcUrl, Signer, TransactionRequest};
use eigenshift_env::Env;
use eigenshift_env::proxy::{self, Proxies};
use eigenshift_types::{Address, Amount, Bytes, Registry, SignedJoin, U256};
use tokio::task::block_in_place;

pub use self::cast::Cast;
use self::cast::Slot;
pub use self::error::WalletError;
pub use self::file::WalletFile;
use self::terms::Terms;
use crate::join::one_line;
use crate::operator::{NAME_SENDER, NotYet, Operator, OperatorError, REGISTER, TakenSteps};
use crate::transactions::{SendingError, send, wait_for_pending, wait_for_transaction};
use crate::{Progress, ServiceError, authorize, logs};

/// 0.05 ether: about 25 answers at 5 gwei, without any refund.
const DEFAULT_BALANCE_WEI: u64 = 50_000_000_000_000_000;
const TRANSFER_GAS: u64 = 21_000;
/// The gas limit for naming or funding the sender. It admits an estimate of 266,000: under Amsterdam, a new storage slot costs
/// 110,020 gas, and a new account 183,600.
const MAX_SENDER_GAS: u64 = 500_000;
/// The gas limit for a step of the registration. It admits an estimate of 6.6 million, or about 50 new slots under Amsterdam.
const MAX_REGISTRATION_GAS: u64 = 10_000_000;

const FUND: &str = "fund the sender";
const FUND_UPKEEP: &str = "fund the upkeep account";
const AUTHORIZE: &str = "sign the join authorization";

/// Where the key of the operator's account is.
pub enum Account {
    Key(Arc<dyn Signer>),
    Cast(Cast),
}

/// What the wallet's owner chooses.
pub struct Options {
    pub rpc: String,
    pub source_rpc: Option<String>,
    pub account: Account,
    /// The balance that the sender should have, and the upkeep account too.
    pub fund: Option<Amount>,
    /// Returns EigenLayer's registry of operator sets on a chain, if its address is built in.
    pub known_registry: fn(u64) -> Option<Address>,
    pub progress: Progress,
}

/// What a wallet file still needs, according to the chain.
pub struct Plan {
    file: WalletFile,
    options: Options,
    operator: Operator,
    /// As the user sees them.
    terms: Terms,
    /// The first missing step of the registration.
    next_step: Option<&'static str>,
    /// The contracts that accept only named senders, and do not know this one.
    unnamed: Vec<Address>,
    /// The sender's, and the upkeep account's on each chain.
    fundings: Vec<Funding>,
}

/// A transfer to one of the node's accounts. Amounts are in wei.
struct Funding {
    label: &'static str,
    what: &'static str,
    account: Address,
    /// Whether it is on the chain where operators register, and that is not the AVS's.
    is_on_source: bool,
    /// The balance that it should have.
    target: U256,
    /// The most that it gets.
    amount: U256,
}

async fn connect(env: &Env, flag: &'static str, url: &str, chain_id: u64) -> Result<EthereumChain, WalletError> {
    let failed = |error: Error| WalletError::Endpoint { flag, error: Box::new(error) };
    let url: RpcUrl = url.parse().map_err(failed)?;
    let max_fee_per_gas = u128::from(Network::of(chain_id).max_fee_per_gas);
    let proxies = Proxies::from_variables(proxy::variable).map_err(|why| failed(Error::Unusable(why.to_string())))?;
    let options = EthereumOptions { chain_id: Some(chain_id), max_fee_per_gas, proxies, ..EthereumOptions::default() };
    EthereumChain::connect(&url, options, env).await.map_err(failed)
}

/// Gives the errors of a registration a code, and a next command that fits this machine.
fn coded(error: ServiceError) -> ServiceError {
    match error {
        ServiceError::NotYet(NotYet::Until { what, block, days }) => WalletError::Delayed { what, block, days }.into(),
        ServiceError::Operator(error) => WalletError::Step(Box::new(error)).into(),
        error => error,
    }
}

impl Plan {
    /// Checks the account, and reads the chain. Signs and sends nothing.
    #[eigenshift_env::boxed(?Send)]
    pub async fn read(env: &Env, path: &Path, options: Options) -> Result<Self, ServiceError> {
        let file = block_in_place(|| WalletFile::read(path))?;
        let (avs, key) = file.section().zip(file.key()).ok_or_else(|| WalletError::File(path.display().to_string()))?;
        let account = file.join.operator;
        let wallet: Arc<dyn Signer> = match &options.account {
            Account::Key(key) => Arc::clone(key),
            Account::Cast(_) => Arc::new(Elsewhere(account)),
        };
        if wallet.address() != account {
            return Err(WalletError::OtherAccount { operator: account, found: wallet.address() }.into());
        }
        if let Some(set) = file.registry.tables()
            && let Some(known) = (options.known_registry)(file.source_chain_id)
            && set.registry != known
        {
            let why = format!("the file names the registry {}, but EigenLayer's is {known}", set.registry);
            return Err(WalletError::Suspicious(why).into());
        }
        let chain = connect(env, "--rpc", &options.rpc, avs.chain_id).await?;
        let source = match &options.source_rpc {
            Some(url) => connect(env, "--source-rpc", url, file.source_chain_id).await?,
            None if file.source_chain_id == avs.chain_id => chain.clone(),
            None => return Err(WalletError::NoSourceRpc(file.source_chain_id).into()),
        };
        let terms = Terms::read(&source, file.registry).await?;
        if let Registry::StakeRegistry(set) = file.registry
            && known_core(file.source_chain_id).is_some()
            && !State::of(&source, &chain, set).await?.is_genuine(set)
        {
            let why =
                format!("{} is not this release's stake registry on EigenLayer's own core", file.registry.checker());
            return Err(WalletError::Suspicious(why).into());
        }
        let operator = Operator {
            env: env.clone(),
            chain,
            source,
            avs,
            wallet,
            key,
            replace_key: false,
            url: file.join.http_url.clone(),
            quorums: file.quorums.clone(),
            progress: options.progress,
        };
        let mut plan =
            Self { file, options, operator, terms, next_step: None, unnamed: Vec::new(), fundings: Vec::new() };
        plan.find_missing().await.map_err(coded)?;
        Ok(plan)
    }

    async fn find_missing(&mut self) -> Result<(), ServiceError> {
        let is_signed = self.signature().is_some();
        if !is_signed && authorize::is_outdated(&self.operator.chain, &self.file.join).await? {
            return Err(WalletError::Outdated.into());
        }
        self.next_step = self.registration_step().await?.map(|(what, _)| what);
        // The signature comes last. With it, the sender has been funded, and may have spent a part since.
        let sender = ("sender", FUND, self.file.sender, self.file.sends_transactions, false);
        let sides = [false].into_iter().chain(self.file.registry.verifier().map(|_| true));
        let upkeep = self.file.upkeep;
        let upkeeps = sides.filter_map(|is_on_source| Some(("upkeep", FUND_UPKEEP, upkeep?, true, is_on_source)));
        for (label, what, account, is_used, is_on_source) in [sender].into_iter().chain(upkeeps) {
            let default = if is_used && !is_signed { DEFAULT_BALANCE_WEI } else { 0 };
            let target = self.options.fund.map_or(U256::from(default), |amount| amount.0);
            let amount = self.missing_balance(self.side(is_on_source).0, account, target).await?;
            self.fundings.push(Funding { label, what, account, is_on_source, target, amount });
        }
        for contract in &self.file.contracts {
            if !self.unnamed.contains(contract) && self.naming(*contract).await?.is_some() {
                self.unnamed.push(*contract);
            }
        }
        for is_on_source in [false, true] {
            let own = self.fundings.iter().filter(|funding| funding.is_on_source == is_on_source);
            let sum = own.fold(U256::ZERO, |sum, funding| sum.saturating_add(funding.amount));
            if sum.is_zero() {
                continue;
            }
            let (chain, _) = self.side(is_on_source);
            let have = chain.balance(self.file.join.operator).await?;
            let need = sum.saturating_add(chain.balance_needed(TRANSFER_GAS).await?);
            if have < need {
                return Err(self.no_funds(chain, FUND, have, need));
            }
        }
        Ok(())
    }

    /// Returns the file's signature, if it is the operator's.
    fn signature(&self) -> Option<Bytes> {
        let signed = SignedJoin { join: self.file.join.clone(), signature: self.file.signature.clone()? };
        signed.is_authentic().then_some(signed.signature)
    }

    /// Waits for the transactions that an interrupted run has left, so that the next read shows their effects.
    async fn settle(&self, chain: &EthereumChain) -> Result<(), ServiceError> {
        wait_for_pending(&self.operator.env, chain, self.file.join.operator, self.options.progress).await?;
        Ok(())
    }

    async fn registration_step(&self) -> Result<Option<(&'static str, TransactionRequest)>, ServiceError> {
        self.settle(&self.operator.source).await?;
        self.operator.next_step("").await
    }

    /// Returns the AVS's chain, or the one where operators register, with its URL.
    fn side(&self, is_source: bool) -> (&EthereumChain, &str) {
        let Options { rpc, source_rpc, .. } = &self.options;
        if is_source {
            (&self.operator.source, source_rpc.as_ref().unwrap_or(rpc))
        } else {
            (&self.operator.chain, rpc)
        }
    }

    async fn missing_balance(
        &self,
        chain: &EthereumChain,
        account: Address,
        target: U256,
    ) -> Result<U256, ServiceError> {
        self.settle(chain).await?;
        let head = chain.head().await?.block.hash;
        Ok(target.saturating_sub(chain.balance_at(account, head).await?))
    }

    async fn naming(&self, contract: Address) -> Result<Option<TransactionRequest>, ServiceError> {
        match self.operator.name_request(contract, self.file.sender).await {
            Err(ServiceError::Operator(OperatorError::NoOperatorOf(_))) => Ok(None),
            request => request,
        }
    }

    fn no_funds(&self, chain: &EthereumChain, what: &'static str, have: U256, need: U256) -> ServiceError {
        let account = self.file.join.operator;
        WalletError::NoFunds {
            account,
            chain_id: chain.chain_id(),
            have: Amount(have).into(),
            need: Amount(need).into(),
            what,
        }
        .into()
    }

    /// Whether nothing is left to sign or send.
    pub fn is_done(&self) -> bool {
        let is_funded = self.fundings.iter().all(|funding| funding.amount.is_zero());
        self.next_step.is_none() && self.unnamed.is_empty() && is_funded && self.signature().is_some()
    }

    /// Describes everything that [`Plan::run`] may sign or spend, as pairs of a label and a text.
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let WalletFile { join, registry, source_chain_id, .. } = &self.file;
        let service = &join.service;
        let mut rows = vec![
            ("operator", join.operator.to_string()),
            ("AVS", format!("{} on chain {}", service.avs, service.chain_id)),
            ("service manager", service.service_manager.to_string()),
            ("registry", format!("{} on chain {source_chain_id}", registry.address())),
        ];
        rows.extend(self.terms.avs.or(self.operator.avs.eigenlayer_avs).map(|avs| ("EigenLayer AVS", avs.to_string())));
        rows.extend(registry.operator_set().map(|set| ("operator set", set.id.to_string())));
        rows.extend(self.terms.manager.map(|manager| ("allocations in", manager.to_string())));
        if matches!(registry, Registry::Middleware { .. }) {
            rows.push(("quorums", format!("{:?}", self.file.quorums)));
        }
        let key = self.operator.key.contract_key();
        rows.push(("signing key", key.address().map_or_else(|| key.operator_id().to_string(), |key| key.to_string())));
        let registration = match self.next_step {
            Some(what) => format!("sends each missing transaction, and pays its gas; the first is to {what}"),
            None => "done".to_owned(),
        };
        rows.push(("registration", registration));
        if let Some(slashing) = &self.terms.slashing {
            let stake = match self.file.allocate.filter(|_| self.next_step.is_some()) {
                Some(percent) => format!("allocates {percent} % of your stake, unless this set has a share already"),
                None => "your allocations stay as they are".to_owned(),
            };
            rows.push(("stake", stake));
            rows.extend(slashing.to_string().lines().map(|line| ("slashing", line.to_owned())));
        }
        for Funding { label, account, amount, is_on_source, .. } in &self.fundings {
            let amount = if amount.is_zero() { "nothing".to_owned() } else { Amount(*amount).to_string() };
            let place = if *is_on_source { format!(" on chain {source_chain_id}") } else { String::new() };
            rows.push((label, format!("{account} gets {amount}{place}")));
        }
        rows.extend(self.unnamed.iter().map(|contract| ("names", format!("the sender as yours in {contract}"))));
        let bytes = join.signing_bytes();
        let hash = |start: usize| Bytes::copy_from_slice(bytes.get(start..start + 32).unwrap_or_default()).to_string();
        rows.extend([
            ("authorizes", format!("the node at {} and {}", join.raft_url, join.http_url)),
            ("cluster", join.cluster_id.to_string()),
            ("domain hash", hash(2)),
            ("message hash", hash(34)),
        ]);
        rows
    }

    /// Carries out the plan, and returns the signature of the join authorization. Adds it to the file at `path`, too.
    #[eigenshift_env::boxed(?Send)]
    pub async fn run(&self, path: &Path) -> Result<Bytes, ServiceError> {
        let (chain, rpc) = self.side(false);
        if self.next_step.is_some() {
            let (source, source_rpc) = self.side(true);
            let mut taken_steps = TakenSteps::default();
            while let Some((what, request)) = self.registration_step().await.map_err(coded)? {
                taken_steps.add(what).map_err(coded)?;
                if !self.terms.cover(what, &request) || Terms::read(source, self.file.registry).await? != self.terms {
                    let why = "the allocation manager, the AVS or the slashing terms differ from those shown";
                    return Err(WalletError::Suspicious(why.to_owned()).into());
                }
                self.send(source, source_rpc, what, &request).await?;
            }
        }
        for contract in &self.unnamed {
            let Some(request) = self.naming(*contract).await? else { continue };
            match self.send(chain, rpc, NAME_SENDER, &request).await {
                // The node signs responses without this step, which may need the next operator table.
                Err(ServiceError::Transaction(SendingError::Chain(error @ Error::Reverted(_)))) => {
                    let why = one_line(&error.to_string());
                    logs::warn(&format!("run this command again later, to name the sender in {contract}: {why}"));
                }
                result => result?,
            }
        }
        for &Funding { what, account, target, amount, is_on_source, .. } in &self.fundings {
            let (chain, rpc) = self.side(is_on_source);
            let value = self.missing_balance(chain, account, target).await?.min(amount);
            if !value.is_zero() {
                let request = TransactionRequest { to: Some(account), value, ..TransactionRequest::default() };
                self.send(chain, rpc, what, &request).await?;
            }
        }
        match self.signature() {
            Some(signature) => Ok(signature),
            None => self.authorize(path).await,
        }
    }

    async fn authorize(&self, path: &Path) -> Result<Bytes, ServiceError> {
        let join = self.file.join.clone();
        let signed = match &self.options.account {
            Account::Key(key) => sign_join(key.as_ref(), join).await?,
            Account::Cast(cast) => {
                (self.options.progress)(&format!("{AUTHORIZE}: confirm it in your wallet"));
                let signature = block_in_place(|| cast.sign(AUTHORIZE, &join))?;
                SignedJoin { join, signature }
            }
        };
        if !signed.is_authentic() {
            let found = signed.signer().unwrap_or_default();
            return Err(WalletError::OtherAccount { operator: signed.join.operator, found }.into());
        }
        let mut file = self.file.clone();
        file.signature = Some(signed.signature.clone());
        // The signature can still be pasted.
        if let Err(error) = block_in_place(|| file.write(path)) {
            logs::warn(&format!("the signature is not saved: {error}"));
        }
        Ok(signed.signature)
    }

    /// Simulates a transaction, sends it, and waits until the endpoint shows its effects. `rpc` is the URL of `chain`.
    async fn send(
        &self,
        chain: &EthereumChain,
        rpc: &str,
        what: &'static str,
        request: &TransactionRequest,
    ) -> Result<(), ServiceError> {
        let from = self.file.join.operator;
        let env = &self.operator.env;
        let progress = self.options.progress;
        let gas = match chain.gas_and_fees(from, request).await {
            Err(error @ Error::Reverted(_)) if what == REGISTER => {
                return Err(WalletError::Refused { operator: from, why: one_line(&error.to_string()) }.into());
            }
            Err(Error::NoFunds { have, need, .. }) => return Err(self.no_funds(chain, what, have, need)),
            Err(error) => return Err(SendingError::Chain(error).into()),
            Ok((gas, _)) => gas,
        };
        let max = if [NAME_SENDER, FUND, FUND_UPKEEP].contains(&what) { MAX_SENDER_GAS } else { MAX_REGISTRATION_GAS };
        if gas > max {
            let to = request.to.unwrap_or_default();
            let why = format!("{to} needs a gas limit of {gas} to {what}, and the most for that is {max}");
            return Err(WalletError::Suspicious(why).into());
        }
        // A second estimate could be higher.
        let request = &TransactionRequest { gas: Some(gas), ..request.clone() };
        let tx = match &self.options.account {
            Account::Key(key) => send(env, chain, key.as_ref(), what, request, progress).await?,
            Account::Cast(cast) => {
                let slot = Slot { from, nonce: chain.transaction_count(from).await?, chain_id: chain.chain_id(), rpc };
                progress(&format!("{what}: confirm it in your wallet"));
                let tx = block_in_place(|| cast.send(what, &slot, request))?;
                wait_for_transaction(env, chain, tx).await?
            }
        };
        progress(&format!("{what}: done in transaction {tx}"));
        Ok(())
    }
}
