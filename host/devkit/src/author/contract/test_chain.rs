//! An embedded chain for one question, with a real operator registry, one operator, and the project's contract.
//!
//! Addresses, keys, block numbers, hashes and timestamps are the same in every run. Recorded digests depend on the
//! addresses and on the question's block and time, so those must never change. Everything up to the question
//! therefore runs under Osaka: Amsterdam changes block hashes and log indexes.

use std::sync::Arc;
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use async_trait::async_trait;
use eigenshift_bls::{Curve, DecodeError, SecretKey, bn254};
use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_chain::{
    Bid, Chain, EmbeddedChain, EmbeddedOptions, Error as ChainError, Receipt, TransactionRequest, Wallet,
};
use eigenshift_env::{Clock, Env, Random};
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::{deploy_registry, register_operators, setup};
use eigenshift_types::Stake;
use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::diagnosis::Simulator;
use super::{
    CHECKER_ADDRESS, CONTRACT_ADDRESS, CallDataError, Contract, Names, Phase, SENDER, advance, sender, with_fee,
};
use crate::author::error::AuthorError;
use crate::author::tasks::{QuestionCall, RecordedTask};

/// Leaves enough blocks for the deployments, and for the entries of `contract.toml`.
const QUESTION_BLOCK: u64 = 100;

/// The operator has stake in the quorums below this number.
const QUORUMS: u8 = 8;

const BLS_SECRET: [u8; 32] = [7; 32];

const RECEIPT_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a question was not asked.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    #[error("{0}; check the question in tasks.toml")]
    CallData(#[from] CallDataError),
    #[error(transparent)]
    Contract(Box<AuthorError>),
    #[error("the deployment failed: {0}; check `constructor` in contract.toml")]
    Deploy(ChainError),
    #[error("the question failed: {0}; check `args` and `value`")]
    Question(ChainError),
    #[error(
        "`advance()` failed after the question's call: {0}; the contract needs that function, and `stepInterval` must \
         allow a step at this point. If it needs other calls first, list them under [[after]] in contract.toml"
    )]
    Advance(ChainError),
    #[error(
        "the contract cannot pay for the question: {0}; fund its sponsorship with an entry [[after]] in contract.toml \
         that has `call = \"sponsor\"`, `args = [\"1 ether\"]` and `value = \"1 ether\"`"
    )]
    Unsponsored(ChainError),
    #[error("the test chain: {0}")]
    Chain(#[from] ChainError),
    #[error("the test operator's key: {0}")]
    Key(#[from] DecodeError),
}

impl From<AuthorError> for AskError {
    fn from(error: AuthorError) -> Self {
        Self::Contract(Box::new(error))
    }
}

/// Explains why a transaction that asks has failed. An empty sponsorship has its own fix.
fn ask_error(error: ChainError, otherwise: fn(ChainError) -> AskError) -> AskError {
    let hash = keccak256("SponsorshipExhausted(uint256)");
    let is_unsponsored = matches!(&error, ChainError::Reverted(data) if data.starts_with(hash.split_at(4).0));
    if is_unsponsored { AskError::Unsponsored(error) } else { otherwise(error) }
}

/// A clock that stands still, and randomness that is zero. The block timer fires only when the token is cancelled, so
/// that it notices the chain's end.
struct Frozen(CancellationToken);

impl Clock for Frozen {
    fn unix_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }

    fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
        Box::pin(self.0.clone().cancelled_owned())
    }
}

impl Random for Frozen {
    fn fill(&self, buffer: &mut [u8]) {
        buffer.fill(0);
    }
}

#[derive(Deserialize)]
struct RpcError {
    code: i64,
    message: String,
    data: Option<Bytes>,
}

/// A successful transaction.
pub struct Mined {
    pub receipt: Receipt,
    pub gas_used: U256,
    pub gas_limit: u64,
}

pub struct TestChain {
    pub chain: EmbeddedChain,
    env: Env,
    operator: Wallet,
    key: bn254::SecretKey,
    _timer: DropGuard,
}

impl TestChain {
    /// Starts a chain whose blocks all have the timestamp `time`, deploys the contract, and asks the question. If the contract
    /// `has_steps`, the call only emits events, and the step that follows is the question.
    pub async fn ask(
        env: &Env,
        contract: &Contract,
        call: &QuestionCall,
        time: u64,
        has_steps: bool,
    ) -> Result<(Self, Mined), AskError> {
        let mut request = contract.ask(call)?;
        let (test, _) = Self::deploy(env, contract, time).await?;
        let chain = &test.chain;
        let wallet = sender()?;
        while chain.head().await?.block.number + 1 < QUESTION_BLOCK {
            chain.mine_now().await?;
        }
        let author = setup(chain, env, &wallet);
        if contract.pays_fee(call) {
            request = with_fee(&author, request).await;
        }
        let mut asked = test.send(&wallet, &request, 0).await.map_err(|error| ask_error(error, AskError::Question))?;
        if has_steps && request.data != advance().data {
            asked = test.send(&wallet, &advance(), 0).await.map_err(|error| ask_error(error, AskError::Advance))?;
        }
        // Only now, because a transaction before the question would change its block's hash.
        contract.list_senders(&author, &[test.operator()]).await?;
        // A certificate's reference block must be in the past.
        chain.mine_now().await?;
        Ok((test, asked))
    }

    /// Starts a chain with the registry, the operator, the contract and its setup.
    pub(super) async fn deploy(env: &Env, contract: &Contract, time: u64) -> Result<(Self, Names), AskError> {
        let test = Self::start(env, time)?;
        let chain = &test.chain;
        chain.set_automine(true).await?;
        let wallet = sender()?;
        let owner = setup(chain, env, &wallet);
        let registry = deploy_registry(&owner, Curve::Bn254).await?;
        let mut names = Names::before_launch();
        contract.set_up(Phase::Before, chain, env, &mut names).await?;
        let mut names = names.launched_in_test();
        let deployment = contract.deployment_with(&names)?;
        owner.deploy(&deployment.compiled, &deployment.arguments).await.map_err(AskError::Deploy)?;
        let bls = Arc::new(SecretKey::from_bytes(Curve::Bn254, &BLS_SECRET)?);
        register_operators(&owner, registry, &[OperatorKeys { wallet: test.operator.clone(), bls }]).await?;
        let stakes: Vec<(u8, Stake)> = (1..QUORUMS).map(|quorum| (quorum, Stake::from(100))).collect();
        owner.send(registry, set_stakes_calldata(test.operator.address(), &stakes)).await?;
        contract.set_up(Phase::After, chain, env, &mut names).await?;
        Ok((test, names))
    }

    fn start(env: &Env, time: u64) -> Result<Self, AskError> {
        let operator = Wallet::from_bytes(&keccak256(b"eigenshift test operator"))?;
        let key = bn254::SecretKey::from_bytes(&BLS_SECRET)?;
        let token = CancellationToken::new();
        let clock = Arc::new(Frozen(token.clone()));
        let random = Arc::clone(&clock);
        let funded = vec![SENDER, operator.address()];
        let options = EmbeddedOptions { funded, start_time: time, ..EmbeddedOptions::default() };
        let chain = EmbeddedChain::start(options, &Env { clock, random, ..env.clone() })?;
        Ok(Self { chain, env: env.clone(), operator, key, _timer: token.drop_guard() })
    }

    /// Returns a question's task, with this chain's id, the contract's address, and the question's block.
    pub fn locate(&self, question: &RecordedTask, asked: &Mined) -> RecordedTask {
        let mut located = question.clone();
        located.task.service.chain_id = self.chain.chain_id();
        located.task.service.service_manager = CONTRACT_ADDRESS;
        located.task.reference_block = asked.receipt.block;
        located
    }

    /// Returns the operator's signature as the registry's `SignatureParams`, without non-signers.
    pub fn proof(&self, digest: B256, quorums: &[u8]) -> Bytes {
        // A signer counts once for each of its quorums.
        let weight = quorums.len() as u64;
        let key = self.key.g2().mul_small(weight).encode().to_vec();
        let signature = self.key.sign(digest).mul_small(weight).encode().to_vec();
        let word = |number: u8| B256::with_last_byte(number).to_vec();
        // The offsets of the struct and of its list of non-signers come first, and the length of that list last.
        [word(32), word(7 * 32), key, signature, word(0)].concat().into()
    }

    pub fn operator(&self) -> Address {
        self.operator.address()
    }

    /// Returns the contract's `answerGas`, which is the first field of the terms of `Fees`.
    pub async fn answer_gas(&self) -> Option<u64> {
        let data: Bytes = keccak256("terms()").into_iter().take(4).collect();
        let reply = self.chain.call(CONTRACT_ADDRESS, data, self.chain.head().await.ok()?.block.hash).await.ok()?;
        Some(U256::from_be_slice(reply.get(..32)?).saturating_to())
    }

    /// Sends a transaction from the operator's account, with the gas limit that a node would choose.
    pub async fn answer(&self, request: &TransactionRequest, min_gas: u64) -> Result<Mined, ChainError> {
        self.send(&self.operator, request, min_gas).await
    }

    async fn send(&self, wallet: &Wallet, request: &TransactionRequest, min_gas: u64) -> Result<Mined, ChainError> {
        let nonce = self.chain.transaction_count(wallet.address()).await?;
        let mut bid = Bid::default();
        bid.min_gas = min_gas;
        let signed = self.chain.prepare_bid(wallet, request, nonce, bid).await?;
        let receipt = send_and_wait(&self.chain, &self.env, &signed, RECEIPT_TIMEOUT).await?;
        let offer = signed.fees_and_gas().filter(|_| receipt.success);
        let (fees, gas_limit) = offer.ok_or(ChainError::TransactionFailed(receipt.tx))?;
        let price = fees.tip.saturating_add(self.chain.base_fee().unwrap_or(0)).min(fees.max);
        let gas_used = receipt.fee.checked_div(U256::from(price)).unwrap_or_default();
        Ok(Mined { receipt, gas_used, gas_limit })
    }

    pub async fn has_code(&self, account: Address) -> bool {
        let params = json!([account]);
        self.rpc("eth_getCode", params).await.get("result").and_then(Value::as_str) != Some("0x")
    }

    async fn rpc(&self, method: &str, params: Value) -> Value {
        let request = json!({ "method": method, "params": params }).to_string();
        self.chain.answer(request.as_bytes()).await
    }
}

#[async_trait]
impl Simulator for TestChain {
    async fn with_checker(&self, code: Bytes, request: TransactionRequest) -> Result<(), ChainError> {
        let TransactionRequest { to, data, value, .. } = request;
        let call = json!({ "from": self.operator.address(), "to": to, "input": data, "value": value });
        let checker = CHECKER_ADDRESS.to_string();
        let params = json!([call, "latest", { checker: { "code": code } }]);
        let reply = self.rpc("eth_call", params).await;
        let Some(error) = reply.get("error") else { return Ok(()) };
        let error = RpcError::deserialize(error).map_err(|error| ChainError::Malformed(error.to_string()))?;
        Err(error.data.map_or(ChainError::Refused { code: error.code, message: error.message }, ChainError::Reverted))
    }
}
