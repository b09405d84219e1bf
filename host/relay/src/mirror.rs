//! Delivers answers to an `AvsMirror` on another chain.
//!
//! Each round judges answers at the destination's newest block, and sends the first undelivered ones. A verdict becomes an outcome when
//! its block is finalized. A reorg removes the verdicts of its blocks, so a later round resends. Only the contract keeps a hook from running twice.

mod bridge;
mod parked;
mod proof;
mod reverts;
mod sender;
mod snapshots;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolError, SolEvent, SolType};
use async_trait::async_trait;
use eigenshift_chain::calls::try_call;
use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::networks::Network;
use eigenshift_chain::registry::follower::abi::announcerCall;
use eigenshift_chain::registry::history::History;
use eigenshift_chain::revert::explain;
use eigenshift_chain::{Chain, Error, EthereumChain, EthereumOptions, Header, Receipt, TransactionRequest};
use eigenshift_env::files::file_error;
use eigenshift_keys::KeyError;
use eigenshift_keys::password::Password;
use eigenshift_types::{Address, B256, BlockRef, Bytes, TableRegistry, U256, keccak256};

use self::bridge::{Bridge, Need};
use self::parked::Parked;
use self::proof::Form;
use self::reverts::Reverts;
use self::sender::{Sender, Turn};
use self::witnesses::Witnesses;
use crate::config::MirrorConfig;
use crate::destination::{Answer, Certificate, Destination, Failure, Home, Outcome};

/// A batch that needs more is split. It is below the cap of EIP-7825.
const MAX_DELIVERY_GAS: u64 = 15_000_000;
/// A batch that needs more is split. Geth's pool refuses transactions above 128 KiB.
const MAX_CALLDATA_BYTES: usize = 120 * 1024;
/// The most answers that one round reads, and so that one transaction has.
const MAX_ROUND_ANSWERS: usize = 256;
/// The most certificates that one round finds undeliverable.
const MAX_ROUND_GROUPS: usize = 16;
/// A mirror of release 0.6 checks no deadline, so its answers wait this much longer for a snapshot.
const FORMER_WAIT_SECONDS: u64 = 14 * 86_400;
/// How often the relay notes a table, or looks after a follower.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(60);
const DEVELOPMENT_INTERVAL: Duration = Duration::from_secs(1);

mod abi {
    alloy_sol_types::sol! {
        struct Question { uint32 index; uint32 createdBlock; uint64 deadline; address consumer; uint32 callbackGas; bytes request; }
        struct Answer { Question question; bytes response; }
        struct Home {
            uint256 chainId;
            address avs;
            bytes32 schemaHash;
            bytes quorumNumbers;
            uint8 thresholdPercentage;
            uint32 firstIndex;
            uint32 graceBlocks;
        }
        struct OperatorSet { address avs; uint32 id; }

        error AnswersExpired();
        event DeliveryFailed(uint32 indexed index);
        function deliver(Answer[] answers, uint32 batchBlock, bytes32[] digests, bytes proof);
        function deliveredHash(uint32 index) returns (bytes32);
        function home() returns (Home);
        function checker() returns (address);

        // The checkers, and EigenLayer's verifiers.
        function snapshotAt(uint32 homeBlock) returns (uint32);
        function posted(uint32 snapshot) returns (bytes32 contents, uint40 validUntil);
        function hasStake(uint32 snapshot, uint256[2][] keys) returns (bool[]);
        function verifier() returns (address);
        function avs() returns (address);
        function operatorSetId() returns (uint32);
        function domainSeparator() returns (bytes32);
        function noteTable();
        function notedTableAt(uint32 blockNumber) returns (uint32);
        function latestReferenceTimestamp(OperatorSet set) returns (uint32);
    }
}

/// Why a mirror gets no answers for now.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MirrorError {
    #[error(transparent)]
    Chain(#[from] Error),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("{0} is no mirror, or no checker of one: correct `address` and `rpc`, or run `eigenshift team mirror`")]
    NoMirror(Address),
    #[error("the mirror belongs to the contract {avs} on chain {chain_id}: correct `address`")]
    OtherHome { chain_id: U256, avs: Address },
    #[error("the mirror's chain lacks the operator table of time {0}: wait until EigenLayer transports it")]
    NoTable(u32),
}

/// Why a mirror does not accept an answer.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the home contract has logged no certificate")]
    NoCertificate,
    #[error("it is too large for a transaction: {0} bytes with its proof")]
    TooLarge(usize),
    /// Holds for every answer of the call, whatever its proof. Only the mirror decides, because not all mirrors check.
    #[error("its question's deadline has passed")]
    Expired,
    /// Holds for every answer of the call. They wait for a snapshot until their deadline.
    #[error("the mirror lacked the operators of home block {0} until its question's deadline")]
    NoSnapshot(u32),
    #[error("the mirror refuses it: {}", explain(.0))]
    Reverted(Bytes),
    #[error(transparent)]
    Halted(Error),
    #[error("{0}; the relay cannot rebuild its witnesses: {1}")]
    NoWitnesses(Box<Refusal>, Box<Error>),
}

impl Refusal {
    fn of_revert(data: Bytes) -> Self {
        if data.starts_with(&abi::AnswersExpired::SELECTOR) { Self::Expired } else { Self::Reverted(data) }
    }
}

/// The calldata of a delivery that the mirror accepts.
type Simulation = Result<Bytes, Refusal>;

/// By index, with the block at which each was reached. Invariant: those blocks are the newest of them, or its ancestors.
type Verdicts = BTreeMap<u32, (BlockRef, Outcome)>;

fn newest_block(verdicts: &Verdicts) -> Option<BlockRef> {
    verdicts.values().map(|verdict| verdict.0).max()
}

/// Keeps the older verdicts. Otherwise one shallow reorg or lagging server in each finality period would keep all from becoming final.
async fn remove_orphans<F>(verdicts: &mut Verdicts, is_canonical: impl Fn(BlockRef) -> F) -> Result<(), Error>
where
    F: Future<Output = Result<bool, Error>>,
{
    while let Some(block) = newest_block(verdicts) {
        if is_canonical(block).await? {
            break;
        }
        verdicts.retain(|_, verdict| verdict.0 != block);
    }
    Ok(())
}

pub(crate) struct Mirror {
    home: Home,
    chain: EthereumChain,
    address: Address,
    checker: Address,
    /// EigenLayer's verifier, and the operator set. `None` if the checker has snapshots.
    tables: Option<(Address, abi::OperatorSet)>,
    /// Only for a `FollowerRegistry`.
    bridge: Option<Bridge>,
    /// Why the last upkeep of the follower has failed.
    bridge_error: Option<Error>,
    /// Whether the checker is a `RegistryCopy` of release 0.6, whose proofs begin with the snapshot's number.
    is_former_copy: bool,
    /// Of the home's registry.
    history: History,
    parked: Parked,
    form: Form,
    /// Only for [`Form::Bn254Table`].
    witnesses: Option<Witnesses>,
    first_index: u32,
    sender: Sender,
    reverts: Reverts,
    /// The first answer of the last transaction.
    sent_index: Option<u32>,
    verdicts: Verdicts,
    /// The head of the current round, and its timestamp.
    judged_at: BlockRef,
    chain_time: u64,
    /// Monotonic time.
    next_upkeep: Duration,
}

async fn read<C: SolCall>(chain: &dyn Chain, to: Address, call: C, at: B256) -> Result<C::Return, MirrorError> {
    try_call(chain, to, call, at).await?.ok_or(MirrorError::NoMirror(to))
}

impl Mirror {
    /// Connects, and checks that the contract mirrors `home`.
    pub(crate) async fn open(config: &MirrorConfig, home: &Home) -> Result<Self, MirrorError> {
        let address = config.address;
        let (url, fallbacks) = config.rpc.split_first().ok_or(MirrorError::NoMirror(address))?;
        let options = EthereumOptions { chain_id: None, fallbacks: fallbacks.to_vec(), ..home.options.clone() };
        let chain = EthereumChain::connect(url, options, &home.env).await?;
        let judged_at = chain.head().await?.block;
        let at = judged_at.hash;
        let found = read(&chain, address, abi::homeCall {}, at).await?;
        if found.chainId != U256::from(home.chain.chain_id()) || found.avs != home.contract {
            return Err(MirrorError::OtherHome { chain_id: found.chainId, avs: found.avs });
        }
        let checker = read(&chain, address, abi::checkerCall {}, at).await?;
        let mut tables = None;
        let mut form = Form::Registry;
        let mut witnesses = None;
        if try_call(&chain, checker, abi::snapshotAtCall { homeBlock: u32::MAX }, at).await?.is_none() {
            let avs = read(&chain, checker, abi::avsCall {}, at).await?;
            let id = read(&chain, checker, abi::operatorSetIdCall {}, at).await?;
            let verifier = read(&chain, checker, abi::verifierCall {}, at).await?;
            // Only the verifier of ECDSA keys has an EIP-712 domain.
            let domain = try_call(&chain, verifier, abi::domainSeparatorCall {}, at).await?;
            form = if domain.is_some() { Form::EcdsaTable } else { Form::Bn254Table };
            let set = TableRegistry { registry: home.registry, verifier, avs, id };
            witnesses = domain.is_none().then(|| Witnesses::new(Arc::clone(&home.chain), set));
            tables = Some((verifier, abi::OperatorSet { avs, id }));
        }
        let password = Password::Interactive {
            file: None,
            ask: |path| {
                Err(file_error(path, "the relay has no password: write the key as 64 hexadecimal digits").into())
            },
        };
        let wallet = tokio::task::block_in_place(|| eigenshift_keys::account(&config.key, password))?;
        let max_fee_per_gas = Network::of(chain.chain_id()).max_fee_per_gas.into();
        let is_follower = try_call(&chain, checker, announcerCall {}, at).await?.is_some();
        let is_copy = try_call(&chain, checker, abi::postedCall { snapshot: 0 }, at).await?.is_some();
        Ok(Self {
            home: home.clone(),
            bridge: is_follower.then(|| Bridge::new(Arc::clone(&home.chain), checker, wallet.clone())),
            bridge_error: None,
            is_former_copy: tables.is_none() && !is_follower && !is_copy,
            history: History::default(),
            parked: Parked::default(),
            chain,
            address,
            checker,
            tables,
            form,
            witnesses,
            first_index: found.firstIndex,
            sender: Sender::new(wallet, max_fee_per_gas),
            reverts: Reverts::default(),
            sent_index: None,
            verdicts: BTreeMap::new(),
            judged_at,
            chain_time: 0,
            next_upkeep: Duration::ZERO,
        })
    }

    async fn round(&mut self, answers: &[Answer]) -> Result<Vec<Outcome>, MirrorError> {
        let now = self.home.env.clock.monotonic();
        let open: BTreeSet<u32> = answers.iter().map(|answer| answer.index).collect();
        self.parked.retain(|index| open.contains(&index) && !self.verdicts.contains_key(&index));
        if answers.is_empty() && now < self.next_upkeep {
            return Ok(Vec::new());
        }
        // Read first: the check below then proves that the verdicts are on the finalized chain.
        let finalized = match self.chain.finalized().await {
            Err(Error::NotFinalized) => 0,
            header => header?.block.number,
        };
        let Header { block: head, timestamp, .. } = self.chain.head().await?;
        let chain = &self.chain;
        remove_orphans(&mut self.verdicts, move |block| chain.is_canonical(block)).await?;
        let lacks_content = answers.iter().any(|answer| answer.is_released && !self.has_verdict(answer.index));
        if lacks_content || newest_block(&self.verdicts).is_some_and(|block| block.number > head.number) {
            return Ok(Vec::new());
        }
        self.judged_at = head;
        self.chain_time = timestamp;
        self.verdicts.retain(|index, _| open.contains(index));
        let outcomes: Vec<Outcome> = answers
            .iter()
            .map_while(|answer| self.verdicts.get(&answer.index).filter(|verdict| verdict.0.number <= finalized))
            .map(|verdict| verdict.1.clone())
            .collect();
        if !outcomes.is_empty() {
            return Ok(outcomes);
        }

        let Turn::Send(mined) = self.sender.turn(&self.chain, head.number, now).await? else { return Ok(outcomes) };
        if let Some(receipt) = mined {
            self.record(&receipt, now)?;
        }
        let next = match self.upkeep(now).await? {
            Some(request) => Some((None, request)),
            None => self.next_delivery(answers, now).await?.map(|(index, request)| (Some(index), request)),
        };
        if let Some((index, request)) = next {
            self.reverts.check(index, now)?;
            self.sent_index = index;
            self.sender.send(&self.chain, &request, now).await?;
        }
        Ok(outcomes)
    }

    fn judge(&mut self, index: u32, outcome: Outcome) {
        self.verdicts.insert(index, (self.judged_at, outcome));
    }

    /// Returns a transaction that keeps the checker current. A failure on the home chain holds up no delivery.
    async fn upkeep(&mut self, now: Duration) -> Result<Option<TransactionRequest>, MirrorError> {
        if now < self.next_upkeep {
            return Ok(None);
        }
        let is_development = is_development_chain(self.home.chain.chain_id());
        self.next_upkeep = now + if is_development { DEVELOPMENT_INTERVAL } else { UPKEEP_INTERVAL };
        let Some(bridge) = &mut self.bridge else { return self.missing_note().await };
        let need = bridge.advance(&self.chain, &self.parked.blocks(), now).await;
        self.bridge_error = need.as_ref().err().cloned();
        match need {
            Ok(Need::Nothing) => self.parked.wake(),
            Ok(Need::Transaction(request)) if self.reverts.check(None, now).is_ok() => {
                self.next_upkeep = now;
                return Ok(Some(request));
            }
            _ => {}
        }
        Ok(None)
    }

    /// Fails for a revert. Usually another relay was faster.
    fn record(&mut self, receipt: &Receipt, now: Duration) -> Result<(), Error> {
        if !receipt.success {
            self.reverts.add(self.sent_index, receipt.tx, now);
            return Err(Error::TransactionFailed(receipt.tx));
        }
        self.reverts = Reverts::default();
        for log in &receipt.logs {
            if let [signature, index] = log.topics.as_slice()
                && log.address == self.address
                && *signature == abi::DeliveryFailed::SIGNATURE_HASH
            {
                let reason = format!("the mirror's hook reverted in transaction {}", receipt.tx);
                self.judge(U256::from_be_bytes(index.0).saturating_to(), Outcome::Refused(reason));
            }
        }
        Ok(())
    }

    /// Judges answers until it finds some that the mirror would accept, and returns the first one's index and their transaction.
    async fn next_delivery(
        &mut self,
        answers: &[Answer],
        now: Duration,
    ) -> Result<Option<(u32, TransactionRequest)>, MirrorError> {
        if self.tables.is_none() && answers.iter().any(|answer| !self.has_verdict(answer.index)) {
            let newest = self.snapshot_at(u32::MAX).await?;
            self.parked.refresh(newest, now);
        }
        for _ in 0..MAX_ROUND_GROUPS {
            let unjudged: Vec<&Answer> = answers.iter().filter(|answer| !self.has_verdict(answer.index)).collect();
            let selected = self.parked.select(&unjudged, |answer| answer.index);
            if selected.is_empty() {
                break;
            }
            if let Some(delivery) = self.first_group(selected).await? {
                return Ok(Some(delivery));
            }
        }
        Ok(None)
    }

    /// Does the same for the leading answers that share a certificate.
    async fn first_group(&mut self, answers: Vec<&Answer>) -> Result<Option<(u32, TransactionRequest)>, MirrorError> {
        let mut group: Vec<&Answer> = Vec::new();
        for answer in answers.into_iter().take(MAX_ROUND_ANSWERS) {
            let index = answer.index;
            if group.first().is_some_and(|first| first.certificate != answer.certificate) {
                break;
            } else if index < self.first_index {
                self.judge(index, Outcome::Refused("the question precedes the mirror's first index".to_owned()));
            } else {
                let hash =
                    read(&self.chain, self.address, abi::deliveredHashCall { index }, self.judged_at.hash).await?;
                if hash.is_zero() {
                    group.push(answer);
                } else {
                    self.judge(index, compare(&encode(answer), hash));
                }
            }
        }
        while let Some(first) = group.first().copied() {
            match self.simulate(first, &group).await? {
                Ok(data) => return Ok(Some((first.index, TransactionRequest::call(self.address, data)))),
                Err(refusal @ Refusal::NoSnapshot(block)) => {
                    let wait = if self.is_former_copy { FORMER_WAIT_SECONDS } else { 0 };
                    for answer in &group {
                        match answer.question.deadline.saturating_add(wait) < self.chain_time {
                            true => self.judge(answer.index, Outcome::Refused(refusal.to_string())),
                            false => self.parked.park(answer.index, block),
                        }
                    }
                    break;
                }
                Err(refusal) if group.len() == 1 || matches!(refusal, Refusal::Expired) => {
                    for answer in &group {
                        self.judge(answer.index, Outcome::Refused(refusal.to_string()));
                    }
                    break;
                }
                // The cause may be the gas, the size, or one of the answers.
                Err(_) => group.truncate(group.len() / 2),
            }
        }
        Ok(None)
    }

    /// Simulates the delivery of a group, with the certificate of its `first` answer.
    async fn simulate(&mut self, first: &Answer, group: &[&Answer]) -> Result<Simulation, MirrorError> {
        let (block, digests, proof) = match &first.certificate {
            None => return Ok(Err(Refusal::NoCertificate)),
            Some(Certificate::Single(proof)) => (first.question.createdBlock, Vec::new(), proof),
            Some(Certificate::Batch(batch)) => (batch.reference_block, batch.digests.clone(), &batch.proof),
        };
        let answers = group.iter().copied().map(encode).collect();
        let call = abi::deliverCall { answers, batchBlock: block, digests, proof: self.form.trim(proof) };
        let Some(newest) = self.newest_table().await? else { return self.simulate_with_snapshots(call).await };
        if let Some(time) = table_time(&call.proof).filter(|time| *time > newest) {
            return Err(MirrorError::NoTable(time));
        }
        self.simulate_with_table(call).await
    }

    async fn simulate_with_table(&mut self, call: abi::deliverCall) -> Result<Simulation, MirrorError> {
        let refusal = match self.try_delivery(&call).await? {
            simulation @ (Ok(_) | Err(Refusal::Expired)) => return Ok(simulation),
            Err(refusal) => refusal,
        };
        let Some(witnesses) = &mut self.witnesses else { return Ok(Err(refusal)) };
        let rebuilt = witnesses.rebuild(&self.chain, self.judged_at.hash, &call.proof).await;
        match rebuilt {
            Ok(Some(proof)) => self.try_delivery(&abi::deliverCall { proof, ..call }).await,
            Ok(None) => Ok(Err(refusal)),
            Err(error) if error.is_transient() || matches!(error, Error::UnknownBlock(_)) => Err(error.into()),
            // Waiting would let whoever altered the proof stop all later answers.
            Err(error) => Ok(Err(Refusal::NoWitnesses(Box::new(refusal), Box::new(error)))),
        }
    }

    async fn try_delivery(&self, call: &abi::deliverCall) -> Result<Simulation, MirrorError> {
        let data = Bytes::from(call.abi_encode());
        if data.len() > MAX_CALLDATA_BYTES {
            return Ok(Err(Refusal::TooLarge(data.len())));
        }
        match self.chain.call_with_gas(self.address, data.clone(), self.judged_at.hash, MAX_DELIVERY_GAS).await {
            Ok(_) => Ok(Ok(data)),
            Err(Error::Reverted(data)) => Ok(Err(Refusal::of_revert(data))),
            Err(error) if error.is_deterministic() => Ok(Err(Refusal::Halted(error))),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the time of the verifier's newest table. `None` if the checker has snapshots.
    async fn newest_table(&self) -> Result<Option<u32>, MirrorError> {
        let Some((verifier, set)) = &self.tables else { return Ok(None) };
        let call = abi::latestReferenceTimestampCall { set: set.clone() };
        read(&self.chain, *verifier, call, self.judged_at.hash).await.map(Some)
    }

    /// Returns the transaction that starts a superseded table's grace period. A delivery has the same effect.
    async fn missing_note(&self) -> Result<Option<TransactionRequest>, MirrorError> {
        let Some(newest) = self.newest_table().await? else { return Ok(None) };
        let call = abi::notedTableAtCall { blockNumber: u32::MAX };
        let noted = read(&self.chain, self.checker, call, self.judged_at.hash).await?;
        Ok((noted < newest).then(|| TransactionRequest::call(self.checker, abi::noteTableCall {}.abi_encode())))
    }
}

/// Returns the first field of either of EigenLayer's certificates.
fn table_time(proof: &[u8]) -> Option<u32> {
    let offset: usize = U256::from_be_bytes(*proof.first_chunk::<32>()?).saturating_to();
    Some(U256::from_be_bytes(*proof.get(offset..)?.first_chunk::<32>()?).saturating_to())
}

/// Judges an answer whose index the mirror has used up, for the answer with the hash `delivered`.
fn compare(answer: &abi::Answer, delivered: B256) -> Outcome {
    if keccak256(<abi::Answer as SolType>::abi_encode(answer)) == delivered {
        Outcome::Delivered
    } else {
        Outcome::Refused("the mirror has run another answer with this index".to_owned())
    }
}

fn encode(answer: &Answer) -> abi::Answer {
    let asked = &answer.question;
    let question = abi::Question {
        index: asked.index,
        createdBlock: asked.createdBlock,
        deadline: asked.deadline,
        consumer: asked.consumer,
        callbackGas: asked.callbackGas,
        request: asked.request.clone(),
    };
    abi::Answer { question, response: answer.response.clone() }
}

#[async_trait]
impl Destination for Mirror {
    /// Without answers, it only keeps the checker current.
    async fn deliver(&mut self, answers: &[Answer]) -> Result<Vec<Outcome>, Failure> {
        Ok(self.round(answers).await?)
    }

    fn has_verdict(&self, index: u32) -> bool {
        self.verdicts.contains_key(&index)
    }

    fn problem(&self) -> Option<String> {
        if let Some(error) = &self.bridge_error {
            return Some(format!(
                "the stakes cannot be brought through the bridge from chain {}: {error}",
                self.home.chain.chain_id()
            ));
        }
        let fix = match self.bridge {
            Some(_) => "the relay brings them through the bridge",
            None => "the AVS's team must run `eigenshift team mirror` again",
        };
        Some(format!("the mirror lacks the operators of home block {}: {fix}", self.parked.blocks().first()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reorg_removes_only_the_verdicts_of_its_own_blocks() {
        let verdict = |number| (BlockRef { number, hash: B256::ZERO }, Outcome::Delivered);
        let mut verdicts = Verdicts::from([(0, verdict(12)), (1, verdict(10)), (2, verdict(11)), (3, verdict(12))]);
        remove_orphans(&mut verdicts, |block| std::future::ready(Ok(block.number <= 10))).await.unwrap();
        assert_eq!(verdicts, Verdicts::from([(1, verdict(10))]));
    }

    #[test]
    fn an_expiry_is_told_from_refusals_that_another_proof_could_avoid() {
        let refusal = |error: &str| Refusal::of_revert(keccak256(error).0.into_iter().take(4).collect());
        assert!(matches!(refusal("AnswersExpired()"), Refusal::Expired));
        assert!(matches!(refusal("SignatureRefused()"), Refusal::Reverted(_)));
    }

    #[test]
    fn another_answer_with_the_same_index_is_no_delivery() {
        let question = abi::Question {
            index: 5,
            createdBlock: 0,
            deadline: 0,
            consumer: Address::ZERO,
            callbackGas: 0,
            request: Bytes::new(),
        };
        let mut answer = abi::Answer { question, response: Bytes::new() };
        // Solidity's `abi.encode(answer)`.
        let words: [u64; 11] = [32, 64, 288, 5, 0, 0, 0, 0, 192, 0, 0];
        let delivered = keccak256(words.map(|word| U256::from(word).to_be_bytes::<32>()).concat());
        assert_eq!(compare(&answer, delivered), Outcome::Delivered);
        answer.question.createdBlock = 1;
        assert!(matches!(compare(&answer, delivered), Outcome::Refused(_)));
    }
}
