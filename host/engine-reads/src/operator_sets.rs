//! Reads operator sets from this node's own chain endpoints.

pub mod tables;

use std::collections::BTreeSet;
use std::sync::Arc;

use eigenshift_aggregation::Operators;
use eigenshift_bls::Curve;
use eigenshift_chain::registry::history::History;
use eigenshift_chain::registry::table::{self, Table};
use eigenshift_chain::registry::{self, transport};
use eigenshift_chain::{Chain, Error, Header};
use eigenshift_env::Env;
use eigenshift_env::cache::Cache;
use eigenshift_types::{Address, B256, CollectTree, OperatorSet, Quorums, Registry, Stake, TableRegistry};
use parking_lot::Mutex;

use self::tables::TableStore;
use crate::flights::Flights;

/// Capacity of each cache.
const MAX_CACHED: usize = 32;
/// For how many seconds of the chain's time a table is assumed not to have been disabled since it was read. A wrong
/// assumption costs one attempt, whose certificate the contract refuses.
const TABLE_RECHECK_SECONDS: u64 = 60;

pub const OTHER_REGISTRY: &str =
    "the cluster's registry is not the configured one: check registry, registry-kind, verifier and cluster-id";

/// Whether both have the same operators and stakes. `registry-block` only says where the search for them begins.
pub fn is_same_registry(one: &Registry, other: &Registry) -> bool {
    match (one, other) {
        (Registry::EcdsaStakeRegistry(one), Registry::EcdsaStakeRegistry(other)) => one.address == other.address,
        _ => one == other,
    }
}

/// Returns a message about the first quorum in which the combined stake of `operators` is below the threshold. None if they reach the
/// threshold in every quorum.
pub fn missing_stake(set: &OperatorSet, quorums: &Quorums, operators: impl Iterator<Item = Address>) -> Option<String> {
    let operators: BTreeSet<Address> = operators.collect_tree();
    quorums.numbers.iter().zip(&quorums.thresholds).find_map(|(number, threshold)| {
        let Some((position, quorum)) = set.quorums.iter().enumerate().find(|(_, quorum)| quorum.number == *number)
        else {
            return Some(format!("there is no quorum {number}"));
        };
        let records = set.operators.iter().filter(|record| operators.contains(&record.address));
        let stakes = records.filter_map(|record| record.stakes.get(position));
        let stake = stakes.fold(Stake::default(), |sum, stake| sum.checked_add(*stake).unwrap_or(Stake::MAX));
        let total = quorum.total_stake;
        (!stake.reaches(total, *threshold))
            .then(|| format!("their stake in quorum {number} is {stake} of {total}, and {threshold} % are needed"))
    })
}

/// Which operators to read.
pub struct Scope {
    /// Must be the configured one, apart from the block at which a search begins.
    pub registry: Registry,
    pub curve: Curve,
    pub quorums: Vec<u8>,
}

/// Names accounts that may be operators. They usually spare a stake registry's reader the search for events.
pub(crate) type Hints = Box<dyn Fn() -> Vec<Address> + Send + Sync>;

/// The operators that may respond to a task.
pub struct TaskOperators {
    pub set: Arc<OperatorSet>,
    /// Reference timestamp of the operator table that lists these operators. None if the registry has no tables.
    pub table_time: Option<u32>,
}

/// The table that was in force at `head`.
#[derive(Clone)]
struct TableChoice {
    head: Header,
    table: Table,
}

/// What this node has last read about the transport of operator tables.
#[derive(Default)]
pub struct Schedule {
    /// Reference timestamp of the newest table.
    pub newest: Option<u32>,
    /// Seconds between scheduled tables.
    pub cadence: Option<u32>,
}

/// Reads operator sets from the chain, and caches them.
pub struct OperatorSets {
    chain: Arc<dyn Chain>,
    /// The chain on which operators register. Usually the same as `chain`.
    source: Arc<dyn Chain>,
    /// The registry in the operator's own configuration.
    registry: Registry,
    /// Keyed by registry contract and block hash. Sets from operator tables are keyed by certificate verifier contract and Merkle root.
    by_location: Cache<(Address, B256), Arc<OperatorSet>, MAX_CACHED>,
    /// The reads that will fill `by_location`.
    reads: Flights<(Address, B256)>,
    /// The registry's latest raw reply and the set decoded from it, so that an identical reply is not decoded again.
    latest_reply: Mutex<Option<(registry::Answer, Arc<OperatorSet>)>>,
    history: History,
    /// The newest table of a block, by the block's hash.
    own_tables: Cache<B256, Option<Table>, MAX_CACHED>,
    /// Keyed by a question's own table, so that a backlog shares one search.
    choices: Cache<u32, TableChoice, MAX_CACHED>,
    tables: TableStore,
    pub schedule: Mutex<Schedule>,
    hints: Hints,
    /// Keyed by the digest of the operator set.
    decoded: Cache<B256, Arc<Operators>, MAX_CACHED>,
}

impl OperatorSets {
    pub fn new(
        env: Env,
        chain: Arc<dyn Chain>,
        source: Arc<dyn Chain>,
        registry: Registry,
        hints: Hints,
        tables: TableStore,
    ) -> Self {
        Self {
            chain,
            source,
            registry,
            hints,
            history: History::default(),
            own_tables: Cache::default(),
            choices: Cache::default(),
            tables,
            schedule: Mutex::default(),
            by_location: Cache::default(),
            reads: Flights::new(env),
            latest_reply: Mutex::default(),
            decoded: Cache::default(),
        }
    }

    /// Reads from a registry that a forged ledger names would fill the caches: a table's root does not commit to its accounts.
    fn check_registry(&self, scope: &Scope) -> Result<(), Error> {
        let is_own = is_same_registry(&scope.registry, &self.registry);
        if is_own { Ok(()) } else { Err(Error::InvalidInput(OTHER_REGISTRY.to_owned())) }
    }

    /// Whether an account is currently registered as an operator.
    pub async fn is_registered(&self, registry: Registry, operator: Address) -> Result<bool, Error> {
        let head = self.source.head().await?.block.hash;
        registry::is_registered(self.source.as_ref(), registry, operator, head).await
    }

    /// Reads the operators at the head of the chain.
    pub async fn newest(&self, scope: &Scope) -> Result<Arc<OperatorSet>, Error> {
        Ok(self.at(scope, &self.chain.head().await?).await?.set)
    }

    /// Reads the operators that may respond to a task with this reference block.
    #[eigenshift_env::boxed]
    pub async fn at(&self, scope: &Scope, block: &Header) -> Result<TaskOperators, Error> {
        self.check_registry(scope)?;
        let quorums = &scope.quorums;
        if let Some(registry) = scope.registry.tables() {
            let table = self.history.table(self.chain.as_ref(), &scope.registry, block).await?;
            return self.table_operators(scope, &registry, &table).await;
        }
        let key = (scope.registry.address(), block.block.hash);
        let has_quorums = |set: &Arc<OperatorSet>| set.quorums.iter().map(|quorum| &quorum.number).eq(quorums);
        if let Some(set) = self.by_location.get(&key).filter(has_quorums) {
            return Ok(TaskOperators { set, table_time: None });
        }
        let _read = self.reads.join(key).await;
        if let Some(set) = self.by_location.get(&key).filter(has_quorums) {
            return Ok(TaskOperators { set, table_time: None });
        }
        if let Registry::EcdsaStakeRegistry(registry) = &scope.registry {
            let hints = (self.hints)();
            let set = Arc::new(self.history.stakes(self.chain.as_ref(), registry, hints, block.block).await?);
            self.by_location.put(key, Arc::clone(&set));
            return Ok(TaskOperators { set, table_time: None });
        }
        let reply = self.history.answer(self.chain.as_ref(), scope.registry, scope.curve, quorums, block.block).await?;
        let unchanged_set =
            self.latest_reply.lock().as_ref().filter(|(known, _)| *known == reply).map(|(_, set)| Arc::clone(set));
        let set = match unchanged_set {
            Some(set) => set,
            None => {
                let set = Arc::new(reply.operators(block.block)?);
                *self.latest_reply.lock() = Some((reply, Arc::clone(&set)));
                set
            }
        };
        self.by_location.put(key, Arc::clone(&set));
        Ok(TaskOperators { set, table_time: None })
    }

    /// Like [`Self::at`], with the table under which a task of this block is signed now. The result changes when a table
    /// expires, at slightly different times on each node, so a task with another table proves no fault.
    #[eigenshift_env::boxed]
    pub async fn for_attempt(&self, scope: &Scope, block: &Header) -> Result<TaskOperators, Error> {
        let Some(registry) = scope.registry.tables() else { return self.at(scope, block).await };
        let own = self.own_table(scope, block).await?;
        let polled = *self.chain.heads().borrow();
        let head = if polled.block.number > block.block.number { polled } else { *block };
        let still_holds = |table: &Table, read_at: &Header| {
            head.timestamp.abs_diff(read_at.timestamp) <= TABLE_RECHECK_SECONDS && table.is_accepted(head.timestamp)
        };
        let own_time = own.as_ref().map(|table| table.time);
        let mut table = own.filter(|table| still_holds(table, block)).or_else(|| {
            let known = self.choices.get(&own_time?)?;
            still_holds(&known.table, &known.head).then_some(known.table)
        });
        if table.is_none() {
            let asked = block.block.number;
            table = self.history.table_in_force(self.chain.as_ref(), &registry, asked, own_time, &head).await?;
            if let Some((time, table)) = own_time.zip(table.clone()) {
                self.choices.put(time, TableChoice { head, table });
            }
        }
        let table = table::check_usable(table, &scope.registry, block.timestamp)?;
        self.table_operators(scope, &registry, &table).await
    }

    /// Reads the operators of the table `time`, accepted or not, if it is the block's newest or a later one. Otherwise
    /// returns those of another table, so the caller must compare the result with its task.
    #[eigenshift_env::boxed]
    pub async fn of_table(&self, scope: &Scope, block: &Header, time: Option<u32>) -> Result<TaskOperators, Error> {
        let Some(registry) = scope.registry.tables() else { return self.at(scope, block).await };
        let mut table = self.own_table(scope, block).await?;
        let own_time = table.as_ref().map(|table| table.time);
        if let Some(time) = time.filter(|time| Some(*time) > own_time) {
            let head = self.chain.head().await?.block.hash;
            table = table::of_time(self.chain.as_ref(), &registry, time, head).await?.or(table);
        }
        self.table_operators(scope, &registry, &table.ok_or(Error::NoTable)?).await
    }

    async fn own_table(&self, scope: &Scope, block: &Header) -> Result<Option<Table>, Error> {
        self.check_registry(scope)?;
        if let Some(table) = self.own_tables.get(&block.block.hash) {
            return Ok(table);
        }
        let table = self.history.newest_table(self.chain.as_ref(), &scope.registry, block).await?;
        self.own_tables.put(block.block.hash, table.clone());
        Ok(table)
    }

    async fn table_operators(
        &self,
        scope: &Scope,
        registry: &TableRegistry,
        table: &Table,
    ) -> Result<TaskOperators, Error> {
        let quorums = &scope.quorums;
        let set = self.read_table(registry, table).await?;
        let has_quorum = |number: &u8| set.quorums.iter().any(|quorum| quorum.number == *number);
        if !quorums.iter().all(has_quorum) {
            return Err(Error::InvalidInput(format!(
                "the cluster has the quorums {quorums:?}, but the operator table has {} weight types",
                set.quorums.len()
            )));
        }
        Ok(TaskOperators { set, table_time: Some(table.time) })
    }

    /// Drops the cached set of a block. An endpoint that is importing the next block can reply with that block's state, and a wrong set in
    /// the cache would keep this operator from signing any attempt for the block's questions.
    pub fn forget(&self, block: B256) {
        self.by_location.lock().retain(|(_, known), _| *known != block);
        self.own_tables.lock().pop(&block);
        self.history.forget();
    }

    /// Reads the operators of an operator table, and caches them. The operator set in the ledger cannot be used instead: the table's Merkle
    /// root commits to keys and weights, but not which operators they belong to.
    async fn read_table(&self, registry: &TableRegistry, table: &Table) -> Result<Arc<OperatorSet>, Error> {
        let key = (registry.verifier, table.root);
        if let Some(set) = self.by_location.get(&key) {
            return Ok(set);
        }
        let _read = self.reads.join(key).await;
        if let Some(set) = self.by_location.get(&key) {
            return Ok(set);
        }
        // The chain comes first, so that a restart replaces what a faulty endpoint has put into the store.
        let set = match table::operators(self.source.as_ref(), registry, table).await {
            Ok(set) => {
                let set = Arc::new(set);
                if table.ecdsa.is_none() {
                    self.tables.write(table, Arc::clone(&set)).await;
                }
                set
            }
            Err(error) => Arc::new(self.tables.read(table.root).await.ok_or(error)?),
        };
        self.by_location.put(key, Arc::clone(&set));
        Ok(set)
    }

    /// Reads and stores the operators of a BN254 table.
    #[eigenshift_env::boxed]
    pub async fn keep(&self, registry: &TableRegistry, table: &Table) -> Result<(), Error> {
        let set = self.read_table(registry, table).await?;
        // A cached set may be stored only under an earlier table with the same root, which is removed sooner.
        self.tables.write(table, set).await;
        Ok(())
    }

    /// Updates the cadence in [`Self::schedule`].
    pub async fn read_cadence(&self, registry: &TableRegistry) -> Result<(), Error> {
        let cadence = transport::cadence(self.source.as_ref(), registry.registry).await?;
        self.schedule.lock().cadence = cadence;
        Ok(())
    }

    pub fn already_decoded(&self, digest: B256) -> Option<Arc<Operators>> {
        self.decoded.get(&digest)
    }

    /// The set with its curve points decoded. None if the set is invalid. The first call for a set takes 0.3 ms per operator, so run it on
    /// the BLS pool.
    pub fn decoded(&self, set: &OperatorSet) -> Option<Arc<Operators>> {
        if let Some(known) = self.decoded.get(&set.digest) {
            return Some(known);
        }
        let decoded = Arc::new(Operators::from_set(set).ok()?);
        self.decoded.put(set.digest, Arc::clone(&decoded));
        Some(decoded)
    }
}
