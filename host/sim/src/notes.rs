//! The AVS with `--state`: the contract `Notes`, and logic that folds its events into shared state.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use async_trait::async_trait;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Chain, Error};
use eigenshift_engine::logic::base::{Binding, Contracts};
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::state::{Draft, Options, Settings, SharedState, Store};
use eigenshift_engine::logic::versions::ShadowLogic;
use eigenshift_engine::logic::{Numbering, TaskSource, TaskSubmission};
use eigenshift_engine::{Callbacks, Timer};
use eigenshift_env::sim::{Dice, SimDisk};
use eigenshift_env::{Disk, Env, Pool};
use eigenshift_types::avs_base::{Asked, isAnsweredCall};
use eigenshift_types::logic::{
    AggregateKey, CallError, EventFilter, PeerResponse, ProcessError, Signable, SubmissionCertificate,
    SubmissionDecision, Task, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, keccak256};
use parking_lot::Mutex;

use crate::avs_base::{self, envelope};
use crate::callbacks::{event_filter, invalid_task, malformed, signable, transaction, trap, view};
use crate::questions::key;
use crate::reads::Reader;

sol! {
    #[derive(Debug)]
    struct Checkpoint { bytes32 root; uint64 nextBlock; uint32 nextLog; }
    struct Step { uint32 number; Checkpoint start; bytes32 parentHash; uint8 misses; }

    event StateAdvanced(uint32 indexed number, Checkpoint checkpoint);
    event StateReset(uint64 firstBlock);
    event Written(uint64 number);
    event Erased(uint64 number);

    function note(uint64 first, uint32 many);
    function advance();
    function resetState(uint64 firstBlock);
    function setLevel(uint64 next);
    function level() view returns (uint64);
    function isStepDue() view returns (bool);
    function stateContains(bytes key, bytes value, bytes32[] proof) view returns (bool);
}

const CODE: &str = include_str!("../contracts/out/Notes.json");

/// Inside the AVS's directory, as in a real node.
pub const DIRECTORY: &str = "/data/avs/oracle/state";
const TIMER_INTERVAL: Duration = Duration::from_secs(3);
/// The contract ignores what follows the checkpoint in a response, but the signatures cover it.
pub const CHECKPOINT_BYTES: usize = 96;

/// An event writes or erases the key that is its number modulo this.
pub const KEYS: u64 = 23;
/// Holds a hash chain of all events, because erasing a key would hide an earlier mistake.
pub const HISTORY_KEY: [u8; 1] = [0xff];
/// In a large map, the first event also writes this many values of 16 KiB. A download then has three parts.
pub const BALLAST_KEYS: u8 = 130;
pub const BALLAST_WORDS: usize = 512;
/// The fold runs out of fuel on a page with more than [`MAX_HEAVY_EVENTS`] events whose numbers have this bit.
pub const HEAVY: u64 = 1 << 60;
pub const MAX_HEAVY_EVENTS: u32 = 3;
/// The release with this serial number traps on every event.
pub const BROKEN_RELEASE: u8 = 255;

pub async fn deploy(owner: &Setup<'_>, checker: Address, window: Duration) -> Result<Address, Error> {
    owner.deploy(CODE, &(checker, window.as_secs()).abi_encode_params()).await
}

/// The file of a version of the map, if the disk has one. An error if the machine is off.
pub fn file_of(disk: &SimDisk, root: B256) -> std::io::Result<Option<PathBuf>> {
    let suffix = format!("-{root:x}");
    Ok(disk.list(Path::new(DIRECTORY))?.into_iter().find(|path| path.to_string_lossy().ends_with(&suffix)))
}

pub fn decode<E: SolEvent>(log: &EventLog) -> Option<E> {
    E::decode_raw_log_validate(log.topics.iter().copied(), &log.data).ok()
}

/// What all releases of a run share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// Selects each release's page sizes.
    pub seed: u64,
    pub is_large: bool,
    /// Whether the first release has room for only a few keys.
    pub starts_small: bool,
    /// Whether the logic reads from the endpoints of `providers`.
    pub has_providers: bool,
}

impl Shape {
    /// Whether all releases end their steps only between transactions.
    pub const fn has_whole_transactions(self) -> bool {
        self.seed % 3 == 2
    }
}

/// What the logic of all operators shares with the run.
#[derive(Default)]
pub struct Notebook {
    /// The new root behind each block-bound digest that some operator's logic has derived.
    pub roots: BTreeMap<B256, B256>,
    /// The power of this operator fails at one of the writes that follow its next step.
    pub doomed: Option<u64>,
    /// How often something has happened, for the run's summary.
    pub counts: BTreeMap<&'static str, u64>,
}

impl Notebook {
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }
}

/// What the releases on one node share. It lives as long as the AVS runs there.
pub struct Host {
    pub shape: Shape,
    pub operator: u64,
    pub contract: Address,
    pub chain: Arc<dyn Chain>,
    /// If set, steps read through it instead of `chain`, and each response also covers a plugin's reads.
    pub reader: Option<Reader>,
    pub disk: SimDisk,
    pub dice: Dice,
    pub store: Arc<Store>,
    pub notebook: Arc<Mutex<Notebook>>,
}

pub fn store(env: &Env) -> Arc<Store> {
    let pool = env.threads.pool("state", 1, 64).unwrap_or_else(|_| Pool::inline());
    Store::new(env.clone(), pool, DIRECTORY.into(), Box::new(|_| Box::new(())))
}

/// One operator's logic in one release.
pub struct Folder {
    host: Arc<Host>,
    digest: B256,
    serial: u8,
    state: SharedState,
    contracts: Contracts,
}

fn step(task: &Task) -> Result<Step, CallError> {
    Step::abi_decode(&envelope(task)?.question.request).map_err(invalid_task)
}

/// Returns the unbound digest of a response, and its root unless the step leaves that unchanged.
fn parse(task: &Task, payload: &Bytes) -> Result<(B256, Option<B256>), CallError> {
    let checkpoint = payload.get(..CHECKPOINT_BYTES).unwrap_or_default();
    let root = Checkpoint::abi_decode_validate(checkpoint).map_err(invalid_task)?.root;
    Ok((avs_base::unbound_digest(task, payload)?, (root != step(task)?.start.root).then_some(root)))
}

impl Folder {
    pub fn new(host: &Arc<Host>, digest: B256, serial: u8, is_shadow: bool) -> Self {
        let Shape { seed, is_large, starts_small, has_providers } = host.shape;
        let dice = Dice::new(seed ^ ((u64::from(serial) + 1) << 48));
        let ballast = if is_large { u64::from(BALLAST_KEYS) * (6 + 32 * BALLAST_WORDS as u64) } else { 0 };
        let filter = |topic| event_filter(host.contract, topic);
        let settings = Settings {
            bytes: ballast + if starts_small && serial == 0 { 300 } else { 1000 },
            events_per_step: dice.below(9) as u32 + if has_providers { 32 } else { 4 },
            blocks_per_step: 20 + dice.below(60),
            filters: vec![filter(Written::SIGNATURE_HASH), filter(Erased::SIGNATURE_HASH)],
        };
        let chain = host.reader.as_ref().map_or(&host.chain, |reader| &reader.for_steps);
        let mut options = Options::default();
        options.whole_transactions = host.shape.has_whole_transactions();
        let state =
            SharedState::new(Arc::clone(&host.store), settings, Arc::clone(chain), is_shadow).with_options(options);
        Self { host: Arc::clone(host), digest, serial, state, contracts: Contracts::new(Arc::clone(&host.chain)) }
    }

    fn fold(&self, events: &[EventLog], mut map: Draft) -> Result<Draft, CallError> {
        let host = &self.host;
        let stop = |what, error| {
            host.notebook.lock().count(what);
            error
        };
        let set = |map: &mut Draft, key: &[u8], value| {
            map.set(key.to_vec(), value)
                .map_err(|error| stop("folds on a full map", CallError::Guest(error.to_string())))
        };
        if self.serial == BROKEN_RELEASE {
            return Err(stop("traps", trap()));
        }
        let mut heavy = 0;
        for event in events {
            let number = u64::abi_decode(&event.data).map_err(invalid_task)?;
            heavy += u32::from(number & HEAVY != 0);
            if heavy > MAX_HEAVY_EVENTS {
                return Err(stop("folds out of fuel", CallError::OutOfFuel));
            }
            let stamp = (number, event.block.number, event.index).abi_encode();
            let chained = |old: Option<&[u8]>| keccak256([old.unwrap_or_default(), &stamp].concat()).to_vec();
            if host.shape.is_large && map.get(&HISTORY_KEY).is_none() {
                for key in 0..BALLAST_KEYS {
                    set(&mut map, &[0xfe, key], Some(chained(Some(&[key])).repeat(BALLAST_WORDS)))?;
                }
            }
            let history = chained(map.get(&HISTORY_KEY));
            set(&mut map, &HISTORY_KEY, Some(history))?;
            let key = [(number % KEYS) as u8];
            let value = (event.topics.first() == Some(&Written::SIGNATURE_HASH)).then(|| chained(map.get(&key)));
            set(&mut map, &key, value)?;
        }
        if host.notebook.lock().doomed.take_if(|number| *number == host.operator).is_some() {
            host.disk.cut_power_within(4, &host.dice);
        }
        Ok(map)
    }

    /// Binds the result of [`parse`] to the task's block.
    async fn message(&self, task: &Task, (digest, new_root): (B256, Option<B256>)) -> Result<B256, CallError> {
        let message = avs_base::message(&self.contracts, task, digest).await?;
        self.host.notebook.lock().roots.extend(new_root.map(|root| (message, root)));
        Ok(message)
    }

    async fn signables(&self, task: &Task, responses: &[Bytes]) -> Result<Vec<Signable>, CallError> {
        let mut signables = Vec::new();
        for payload in responses {
            let message = self.message(task, parse(task, payload)?).await?;
            signables.push(signable(key()?, payload.clone(), message));
        }
        Ok(signables)
    }

    async fn holds(&self, call: Vec<u8>, block: BlockRef) -> Result<bool, CallError> {
        let reply = view(self.host.chain.as_ref(), self.host.contract, call, block).await?;
        bool::abi_decode(&reply).map_err(invalid_task)
    }
}

#[async_trait]
impl Callbacks for Folder {
    fn bundle_digest(&self) -> B256 {
        self.digest
    }

    fn max_keys(&self) -> usize {
        1
    }

    fn numbering(&self) -> Option<Numbering> {
        Some(Numbering::Contract)
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        let host = self.host.as_ref();
        let folded: Mutex<Vec<EventLog>> = Mutex::default();
        let response = self.state.step_in_calls(task, async |events, map| {
            self.fold(events, map).inspect(|_| folded.lock().extend_from_slice(events))
        });
        let response = response.await;
        let Some(reader) = &host.reader else { return Ok(vec![response?]) };
        // Both run even if one fails, so that neither hides a wrong result of the other.
        let start = step(task)?.start;
        let response = reader.judge_step(host, start, folded.into_inner(), response).await;
        let reads = reader.read(host, task.reference_block).await?;
        Ok(vec![[response?.to_vec(), reads.to_vec()].concat().into()])
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        self.signables(task, responses).await
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let parsed = parse(task, &response.payload).map_err(malformed)?;
        let digest = self.message(task, parsed).await?;
        Ok(AggregateKey { task_index: task.index, key: key()?, digest })
    }

    async fn binding(&self, task: &Task) -> Result<Binding, CallError> {
        self.contracts.binding(task).await
    }

    async fn unbound_digest(&self, task: &Task, payload: &Bytes) -> Result<B256, ProcessError> {
        Ok(parse(task, payload).map_err(malformed)?.0)
    }

    fn shared_state(&self) -> Option<&SharedState> {
        Some(&self.state)
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        Some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        Some(self)
    }
}

#[async_trait]
impl ShadowLogic for Folder {
    async fn answers(&self, task: &Task) -> Result<Vec<Signable>, CallError> {
        self.signables(task, &self.on_task_request(task).await?).await
    }
}

#[async_trait]
impl TaskSource for Folder {
    fn timers(&self) -> Vec<Timer> {
        vec![Timer { name: "step".to_owned(), every: TIMER_INTERVAL }]
    }

    fn is_reproducible(&self) -> bool {
        true
    }

    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        Ok(vec![event_filter(self.host.contract, Asked::SIGNATURE_HASH)])
    }

    async fn on_trigger(&self, block: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        let Trigger::Event(log) = trigger else {
            return Ok(match self.holds(isStepDueCall {}.abi_encode(), block).await? {
                true => TriggerPlan::Transact(transaction(self.host.contract, advanceCall {}.abi_encode())),
                false => TriggerPlan::Ignore("no step is due".to_owned()),
            });
        };
        let asked = decode::<Asked>(log).ok_or_else(|| CallError::InvalidTrigger("another event".to_owned()))?;
        avs_base::plan(log.address, asked)
    }
}

#[async_trait]
impl TaskSubmission for Folder {
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        _: bool,
        _: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        avs_base::submit(task, certificates)
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        self.holds(isAnsweredCall { index: envelope(task)?.question.index }.abi_encode(), block).await
    }
}
