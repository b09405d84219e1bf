//! Delivers answers to an `AvsMirror` on another chain.
//!
//! Each round judges answers at the destination's newest block, and sends the first undelivered ones. A verdict becomes an outcome when
//! its block is finalized. A reorg removes the verdicts of its blocks, so a later round resends. Only the contract keeps a hook from running twice.

mod proof;
mod reverts;
mod sender;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolError, SolEvent, SolType};
use async_trait::async_trait;
use eigenshift_chain::calls::try_call;
use eigenshift_chain::networks::Network;
use eigenshift_chain::revert::explain;
use eigenshift_chain::{Chain, Error, EthereumChain, EthereumOptions, Receipt, TransactionRequest};
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use eigenshift_keys::KeyError;
use eigenshift_keys::password::Password;
use eigenshift_types::{Address, B256, BlockRef, Bytes, TableRegistry, U256, keccak256};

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
/// How far the relay searches back for the first snapshot after an answer's block.
const MAX_SNAPSHOT_READS: usize = 64;
const NOTE_INTERVAL: Duration = Duration::from_secs(60);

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
    #[error("the mirror lacks the operators of home block {0}: the AVS's team must run `eigenshift team mirror` again")]
    NoSnapshot(u32),
}

/// Why a mirror never accepts an answer.
#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("the home contract has logged no certificate")]
    NoCertificate,
    #[error("it is too large for a transaction: {0} bytes with its proof")]
    TooLarge(usize),
    /// Holds for every answer of the call, whatever its proof. Only the mirror decides, because not all mirrors check.
    #[error("its question's deadline has passed")]
    Expired,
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
    env: Env,
    chain: EthereumChain,
    address: Address,
    checker: Address,
    /// EigenLayer's verifier, and the operator set. `None` if the checker is a `RegistryCopy`.
    tables: Option<(Address, abi::OperatorSet)>,
    form: Form,
    /// Only for [`Form::Bn254Table`].
    witnesses: Option<Witnesses>,
    first_index: u32,
    sender: Sender,
    reverts: Reverts,
    verdicts: Verdicts,
    /// The head of the current round.
    judged_at: BlockRef,
    /// Monotonic time.
    next_note: Duration,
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
        if try_call(&chain, checker, abi::snapshotAtCall { homeBlock: 0 }, at).await?.is_none() {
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
        Ok(Self {
            env: home.env.clone(),
            chain,
            address,
            checker,
            tables,
            form,
            witnesses,
            first_index: found.firstIndex,
            sender: Sender::new(wallet, max_fee_per_gas),
            reverts: Reverts::default(),
            verdicts: BTreeMap::new(),
            judged_at,
            next_note: Duration::ZERO,
        })
    }

    async fn round(&mut self, answers: &[Answer]) -> Result<Vec<Outcome>, MirrorError> {
        let now = self.env.clock.monotonic();
        if answers.is_empty() && now < self.next_note {
            return Ok(Vec::new());
        }
        // Read first: the check below then proves that the verdicts are on the finalized chain.
        let finalized = match self.chain.finalized().await {
            Err(Error::NotFinalized) => 0,
            header => header?.block.number,
        };
        let head = self.chain.head().await?.block;
        let chain = &self.chain;
        remove_orphans(&mut self.verdicts, move |block| chain.is_canonical(block)).await?;
        let lacks_content = answers.iter().any(|answer| answer.is_released && !self.has_verdict(answer.index));
        if lacks_content || newest_block(&self.verdicts).is_some_and(|block| block.number > head.number) {
            return Ok(Vec::new());
        }
        self.judged_at = head;
        let open: BTreeSet<u32> = answers.iter().map(|answer| answer.index).collect();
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
            self.record(&receipt, answers, now)?;
        }
        let request = match self.next_delivery(answers).await? {
            None if now >= self.next_note => {
                self.next_note = now + NOTE_INTERVAL;
                self.missing_note().await?
            }
            delivery => delivery,
        };
        if let Some(request) = request {
            self.reverts.check(self.first_unjudged(answers), now)?;
            self.sender.send(&self.chain, &request, now).await?;
        }
        Ok(outcomes)
    }

    fn judge(&mut self, index: u32, outcome: Outcome) {
        self.verdicts.insert(index, (self.judged_at, outcome));
    }

    /// Returns the index of the answer with which a delivery starts.
    fn first_unjudged(&self, answers: &[Answer]) -> Option<u32> {
        answers.iter().map(|answer| answer.index).find(|index| !self.verdicts.contains_key(index))
    }

    /// Fails for a revert. Usually another relay was faster.
    fn record(&mut self, receipt: &Receipt, answers: &[Answer], now: Duration) -> Result<(), Error> {
        if !receipt.success {
            let first_index = self.first_unjudged(answers);
            self.reverts.add(first_index, receipt.tx, now);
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

    /// Judges answers until it finds some that the mirror would accept, and returns their transaction.
    async fn next_delivery(&mut self, answers: &[Answer]) -> Result<Option<TransactionRequest>, MirrorError> {
        let unjudged: Vec<&Answer> =
            answers.iter().filter(|answer| !self.verdicts.contains_key(&answer.index)).collect();
        let mut group: Vec<&Answer> = Vec::new();
        for answer in unjudged.into_iter().take(MAX_ROUND_ANSWERS) {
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
                Ok(data) => return Ok(Some(TransactionRequest::call(self.address, data))),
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

    async fn simulate_with_snapshots(&self, mut call: abi::deliverCall) -> Result<Simulation, MirrorError> {
        let block = call.batchBlock;
        let logged = call.proof.clone();
        let snapshots = self.snapshots_around(block).await?;
        let may_lack_snapshot = call.answers.len() == 1 && snapshots.iter().all(|number| *number < block);
        let mut last = None;
        for snapshot in snapshots {
            let stakes = abi::hasStakeCall { snapshot, keys: proof::non_signers(&logged) };
            let has_stake = try_call(&self.chain, self.checker, stakes, self.judged_at.hash).await?;
            let trimmed = proof::with_stake(&logged, &has_stake.unwrap_or_default());
            call.proof = snapshot.to_be_bytes().into_iter().chain(trimmed.iter().copied()).collect::<Vec<u8>>().into();
            match self.try_delivery(&call).await? {
                Err(refusal @ (Refusal::Reverted(_) | Refusal::Halted(_))) => last = Some(refusal),
                simulation => return Ok(simulation),
            }
        }
        last.filter(|_| !may_lack_snapshot).map(Err).ok_or(MirrorError::NoSnapshot(block))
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

    /// Returns the last snapshot up to a home block, and the first one after it: a team posts a change only after it has happened.
    async fn snapshots_around(&self, block: u32) -> Result<Vec<u32>, MirrorError> {
        let up_to =
            |block: u32| read(&self.chain, self.checker, abi::snapshotAtCall { homeBlock: block }, self.judged_at.hash);
        let before = up_to(block).await?;
        let mut after = 0;
        let mut limit = u32::MAX;
        for _ in 0..MAX_SNAPSHOT_READS {
            let number = up_to(limit).await?;
            if number <= block {
                break;
            }
            after = number;
            limit = number - 1;
        }
        Ok([before, after].into_iter().filter(|number| *number != 0).collect())
    }

    /// Returns the time of the verifier's newest table. `None` for a `RegistryCopy`.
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
    /// Without answers, it only notes a new operator table.
    async fn deliver(&mut self, answers: &[Answer]) -> Result<Vec<Outcome>, Failure> {
        Ok(self.round(answers).await?)
    }

    fn has_verdict(&self, index: u32) -> bool {
        self.verdicts.contains_key(&index)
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
