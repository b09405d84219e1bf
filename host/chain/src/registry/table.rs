//! Reads the operator tables of an EigenLayer operator set, and transports new ones to the AVS's chain.
//!
//! Operators register on the source chain, which has EigenLayer's core contracts. EigenLayer periodically computes a table of each operator
//! set there, and signs the Merkle root over all tables: the global root. Anyone may then submit a set's table to the
//! `BN254CertificateVerifier` of another chain. The verifier stores only the Merkle root over the set's operators, so a node reads the
//! operators on the source chain and verifies them against that root. For ECDSA keys, see [`ecdsa_table`].

use alloy_primitives::{Address, B256, Bytes, keccak256};
use alloy_sol_types::{SolCall, SolValue};
use eigenshift_aggregation::ContractParts;
use eigenshift_aggregation::table::{Tree, certificate, leaf, operator_info, table_leaf};
use eigenshift_bls::bn254::G1;
use eigenshift_types::domain::ecdsa_domain_separator;
use eigenshift_types::{BlockRef, OperatorId, OperatorRecord, OperatorSet, Registry, Stake, TableRegistry};

use super::ecdsa_table::{self, Entry};
use super::state::{RegistryState, invalid_state};
use super::{operator_set as abi, read, run_reader};
use crate::{Chain, Error, TransactionRequest};

pub(super) const READER: &str = include_str!("../../../../contracts/readers/out/TableReader.json");

/// Maximum number of weight types in a table, which is also a cluster's maximum number of quorums.
pub(super) const MAX_WEIGHTS: usize = 16;

/// Maximum number of EigenLayer operator sets whose tables this module computes.
const MAX_SETS: usize = 4096;

/// An operator table, as the certificate verifier contract stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// Reference timestamp, in Unix seconds. It identifies the table, and operators sign it.
    pub time: u32,
    /// The block of the source chain whose operators are in the table.
    pub source_block: u64,
    /// Root of the tree over the operators. For ECDSA keys, the hash of the rows.
    pub root: B256,
    /// For how many seconds after `time` the verifier accepts certificates. 0 means no limit.
    pub max_staleness: u32,
    /// Whether EigenLayer has disabled the table.
    pub is_disabled: bool,
    /// The rows, if the table has ECDSA keys.
    pub ecdsa: Option<Vec<Entry>>,
}

impl Table {
    /// Returns whether the verifier accepts the table's certificates in a block with the timestamp `now`.
    #[must_use]
    pub fn is_accepted(&self, now: u64) -> bool {
        !self.is_disabled && !self.is_stale(now)
    }

    /// Returns whether the table is too old in a block with the timestamp `now`.
    #[must_use]
    pub fn is_stale(&self, now: u64) -> bool {
        self.max_staleness != 0 && now > u64::from(self.time) + u64::from(self.max_staleness)
    }
}

/// Returns the verifier's latest table, as of the block `at` of the verifier's chain. `None` if there is no table, or it is empty.
#[eigenshift_env::boxed]
pub async fn newest(chain: &dyn Chain, set: &TableRegistry, at: B256) -> Result<Option<Table>, Error> {
    of_time(chain, set, 0, at).await
}

/// Returns the table that tasks use at the block `at`, whose timestamp is `now`. Fails if there is none, or if its keys are not of the
/// scheme that `registry` states.
#[eigenshift_env::boxed]
pub async fn usable(chain: &dyn Chain, registry: &Registry, at: B256, now: u64) -> Result<Table, Error> {
    let set = registry.tables().ok_or(Error::NoTable)?;
    check_usable(newest(chain, &set, at).await?, registry, now)
}

/// Fails unless the verifier accepts the table at the time `now`, and its keys are of the scheme that `registry` states.
pub fn check_usable(table: Option<Table>, registry: &Registry, now: u64) -> Result<Table, Error> {
    let table = table.filter(|table| table.is_accepted(now));
    let table = table.ok_or(Error::NoTable)?;
    if table.ecdsa.is_some() == registry.kind().is_ecdsa() {
        Ok(table)
    } else {
        Err(Error::OtherScheme { is_ecdsa: table.ecdsa.is_some() })
    }
}

/// Returns the table with the reference timestamp `time`, as [`newest`] does.
#[eigenshift_env::boxed]
pub async fn of_time(chain: &dyn Chain, set: &TableRegistry, time: u32, at: B256) -> Result<Option<Table>, Error> {
    let call = abi::tableCall { verifier: set.verifier, set: set.into(), time };
    let output = run_reader(chain, READER, &call, at).await?;
    let found = abi::tableCall::abi_decode_returns_validate(&output).map_err(decode_error)?;
    let is_ecdsa = !found.ecdsaDomain.is_zero();
    if is_ecdsa && found.ecdsaDomain != ecdsa_domain_separator(set.verifier) {
        return Err(Error::OtherDomain { verifier: set.verifier });
    }
    RegistryState::check_size(found.ecdsaOperators.len())?;
    let entry = |row: abi::EcdsaOperatorInfo| Entry {
        key: row.key,
        weights: row.weights.into_iter().map(Stake::from).collect(),
    };
    let table = Table {
        time: found.time,
        source_block: found.sourceBlock.into(),
        root: found.root,
        max_staleness: found.maxStaleness,
        is_disabled: !found.valid,
        ecdsa: is_ecdsa.then(|| found.ecdsaOperators.into_iter().map(entry).collect()),
    };
    Ok(Some(table).filter(|table| !table.root.is_zero()))
}

pub(super) fn decode_error(_: alloy_sol_types::Error) -> Error {
    Error::malformed("the contracts do not respond like EigenLayer's operator table contracts")
}

/// Reads the operators of a table on the source chain, and verifies them against the table's root. The set has one quorum per weight type,
/// numbered from 0.
#[eigenshift_env::boxed]
pub async fn operators(source: &dyn Chain, set: &TableRegistry, table: &Table) -> Result<OperatorSet, Error> {
    if let Some(entries) = &table.ecdsa {
        return ecdsa_table::operators(source, set, entries, table.source_block).await;
    }
    let read = |at: BlockRef| async move {
        let state = state(source, set, at.hash).await?;
        if root(&state.operators)? == table.root { into_set(state, at).map(Some) } else { Ok(None) }
    };
    as_of(source, table.source_block, read).await
}

/// Reads a value as of the block `old` of the source chain. `read` returns `None` if the state that it reads is not the expected one.
///
/// Tries the latest block first: often nothing has changed, and non-archive endpoints prune old state.
async fn as_of<T, F: Future<Output = Result<Option<T>, Error>>>(
    source: &dyn Chain,
    old: u64,
    read: impl Fn(BlockRef) -> F,
) -> Result<T, Error> {
    let newest = source.head().await?.block;
    if newest.number < old {
        return Err(Error::Unavailable(format!("the endpoint of EigenLayer's chain has no block {old} yet")));
    }
    if let Some(found) = read(newest).await? {
        return Ok(found);
    }
    let pruned = Error::ForgottenState { block: old };
    let Some(header) = source.header_by_number(old).await? else { return Err(pruned) };
    match read(header.block).await {
        Ok(found) => found.ok_or(Error::OtherTable { block: old }),
        Err(Error::Refused { .. } | Error::UnknownBlock(_)) => Err(pruned),
        Err(error) => Err(error),
    }
}

/// Reads the operators, in the order that they have in a table computed at the block `at`.
async fn state(source: &dyn Chain, set: &TableRegistry, at: B256) -> Result<RegistryState, Error> {
    let call = abi::operatorsCall { registry: set.registry, set: set.into() };
    let output = run_reader(source, READER, &call, at).await?;
    let output = abi::operatorsCall::abi_decode_returns_validate(&output).map_err(decode_error)?;
    RegistryState::check_size(output.found.len())?;
    if output.sums.len() > MAX_WEIGHTS {
        return Err(Error::TooLarge { max: MAX_WEIGHTS, unit: "types of weight" });
    }
    let record = |(index, operator): (u32, abi::Operator)| {
        let g1: Bytes = operator.pubkeyG1.abi_encode().into();
        OperatorRecord {
            id: OperatorId(keccak256(&g1)),
            address: operator.operator,
            g1,
            g2: operator.pubkeyG2.abi_encode().into(),
            stakes: operator.weights.into_iter().map(Stake::from).collect(),
            table_index: Some(index),
        }
    };
    Ok(RegistryState {
        operators: (0..).zip(output.found).map(record).collect(),
        total_stakes: output.sums.iter().map(|sum| Stake::from(sum.weight)).collect(),
        apks: output.sums.iter().map(|sum| sum.apk.abi_encode().into()).collect(),
    })
}

fn root(operators: &[OperatorRecord]) -> Result<B256, Error> {
    let leaf = |operator: &OperatorRecord| {
        let key = G1::decode(&operator.g1);
        let key = key.map_err(|error| invalid_state(format_args!("key of operator {}: {error}", operator.address)))?;
        Ok(leaf(&operator_info(&key, &operator.stakes)))
    };
    Ok(Tree::new(operators.iter().map(leaf).collect::<Result<_, Error>>()?).root())
}

fn into_set(mut state: RegistryState, at: BlockRef) -> Result<OperatorSet, Error> {
    state.operators.sort_by_key(|operator| operator.id);
    let quorums: Vec<u8> = (0..=u8::MAX).take(state.total_stakes.len()).collect();
    state.into_set(&quorums, at)
}

/// Returns whether an account is a member of the operator set after the block `at` of the source chain.
#[eigenshift_env::boxed]
pub async fn is_member(source: &dyn Chain, set: &TableRegistry, operator: Address, at: B256) -> Result<bool, Error> {
    let allocations = read(source, set.registry, &abi::allocationManagerCall {}, at).await?;
    read(source, allocations, &abi::isMemberOfOperatorSetCall { operator, set: set.into() }, at).await
}

/// Encodes the contract's struct `BN254Certificate`.
pub(super) fn proof(parts: &ContractParts, table_time: u32, message: B256) -> Result<Bytes, Error> {
    let certificate = certificate(parts, table_time, message)
        .map_err(|error| Error::InvalidInput(format!("cannot encode a certificate for an operator table: {error}")))?;
    Ok(certificate.abi_encode().into())
}

/// Returns the transaction that submits the set's table, as committed to by the latest global root, to the verifier. Any account may send
/// it. `None` if the verifier already has that table.
#[eigenshift_env::boxed]
pub async fn update(
    source: &dyn Chain,
    chain: &dyn Chain,
    set: &TableRegistry,
) -> Result<Option<TransactionRequest>, Error> {
    let at = chain.head().await?.block.hash;
    let updater = read(chain, set.verifier, &abi::operatorTableUpdaterCall {}, at).await?;
    let time = read(chain, updater, &abi::getLatestReferenceTimestampCall {}, at).await?;
    let global_root = read(chain, updater, &abi::getGlobalTableRootByTimestampCall { time }, at).await?;
    if global_root.is_zero() || newest(chain, set, at).await?.is_some_and(|table| table.time >= time) {
        return Ok(None);
    }
    let block = read(chain, updater, &abi::getReferenceBlockNumberByTimestampCall { time }, at).await?;
    let read = |at: BlockRef| async move {
        let tables = all(source, set.registry, at.hash).await?;
        let tree = Tree::new(tables.iter().map(SetTable::leaf).collect());
        Ok((tree.root() == global_root).then_some((tables, tree)))
    };
    let (mut tables, tree) = as_of(source, block.into(), read).await?;
    let position = tables.iter().position(|table| (table.avs, table.id) == (set.avs, set.id));
    let missing =
        || Error::InvalidInput(format!("EigenLayer has computed no table for operator set {} of {}", set.id, set.avs));
    let position = position.ok_or_else(missing)?;
    let index = u32::try_from(position).unwrap_or(u32::MAX);
    let proof = tree.proof(position);
    let table = tables.swap_remove(position).table;
    let call = abi::updateOperatorTableCall { time, globalRoot: global_root, index, proof, table };
    Ok(Some(TransactionRequest::call(updater, call.abi_encode())))
}

/// The operator table of one set, in the form in which it is transported to other chains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetTable {
    pub avs: Address,
    pub id: u32,
    /// ABI encoding of the table.
    pub table: Bytes,
}

impl SetTable {
    /// Returns the table's leaf in the tree under the global root.
    #[must_use]
    pub fn leaf(&self) -> B256 {
        table_leaf(&self.table)
    }
}

/// Computes the tables of all operator sets at the block `at` of the source chain, in the leaf order of the global root's tree. `registry`
/// is EigenLayer's `CrossChainRegistry`.
#[eigenshift_env::boxed]
pub async fn all(source: &dyn Chain, registry: Address, at: B256) -> Result<Vec<SetTable>, Error> {
    let sets = read(source, registry, &abi::getActiveGenerationReservationsCall {}, at).await?;
    if sets.len() > MAX_SETS {
        return Err(Error::TooLarge { max: MAX_SETS, unit: "operator sets" });
    }
    let mut tables = Vec::with_capacity(sets.len());
    for set in sets {
        let calculate = abi::calculateOperatorTableBytesCall { set: set.clone() };
        match source.call(registry, calculate.abi_encode().into(), at).await {
            Ok(output) => {
                let table = super::decode::<abi::calculateOperatorTableBytesCall>(registry, &output)?;
                tables.push(SetTable { avs: set.avs, id: set.id, table });
            }
            // EigenLayer leaves out a set whose calculator fails. Endpoints report a halt, such as running out of gas,
            // as a refusal. A set that is skipped wrongly changes the global root, which the caller checks.
            Err(Error::Reverted(_) | Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(tables)
}
