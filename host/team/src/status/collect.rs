//! Reads the facts from the chains, the files and the members.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::registry::slashing::Slashing;
use eigenshift_chain::{Chain, Error, EthereumChain};
use eigenshift_engine::count_questions;
use eigenshift_engine::logic::base::Binding;
use eigenshift_env::files::{FileError, file_error, read_bounded};
use eigenshift_ledger::Settings;
use eigenshift_release::Descriptor;
use eigenshift_release::descriptor::{MAX_DESCRIPTOR_BYTES, printable};
use eigenshift_service::authority::Authority;
use eigenshift_service::confirmations::answer_delay_ms;
use eigenshift_service::join::one_line;
use eigenshift_service::margin::Forecast;
use eigenshift_service::steps::Steps;
use eigenshift_types::{Address, B256, Quorums, Service};

use super::cluster::{self, Replies};
use super::facts::{
    ClusterSettings, ContractFacts, DescriptorFacts, Facts, MirrorFacts, OperatorFacts, Owner, OwnerKind, Publishers,
    QuestionFacts, StateFacts, TableFacts,
};
use crate::abi::Fees;
use crate::calls as abi;
use crate::operators::replica;
use crate::operators::snapshot::{Newest, Snapshot, probe};
use crate::{Lock, Team, TeamError, launch};

/// A count reads the logs of a whole response window, which takes many pages on a fast chain.
const COUNT_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads the state of a launched AVS. `descriptor` defaults to the file that the launch writes.
#[eigenshift_env::boxed]
pub async fn collect(team: &Team, descriptor: Option<&Path>) -> Result<Facts, TeamError> {
    let file = &team.file;
    let lock = team.lock()?;
    let snapshot = Snapshot::take(team, &lock).await?;
    let path = descriptor.map_or_else(|| launch::descriptor_path(team), Path::to_owned);
    let descriptor = tokio::task::block_in_place(|| read_descriptor(&path));
    let service = Service { avs: file.id.clone(), chain_id: file.chain_id, service_manager: snapshot.service_manager };
    let Replies { view, plugin, rollback, missed, maps, problems } = match &descriptor {
        Ok(descriptor) => cluster::ask(&team.env, descriptor, &service, snapshot.registry()).await,
        Err(_) => Replies::default(),
    };
    let (running, cluster) = view.unzip();
    let is_known = running.is_some() || problems.is_empty();
    let settings = match (running, &descriptor) {
        (Some(settings), _) => settings,
        // The bootstrap node reads the descriptor, not the launch file.
        (None, Ok(descriptor)) if descriptor.join.is_empty() => {
            planned(snapshot.planned(&path, descriptor.cluster.as_ref()).await?)
        }
        (None, _) => planned(snapshot.planned_by_launch().await?),
    };
    let mut slashing = Vec::new();
    let mut newest = None;
    if let Some(set) = snapshot.set {
        let text = Slashing::read(&team.source, set.contracts, snapshot.source_head.block.hash).await?.to_string();
        slashing = text.lines().map(one_line).collect();
    }
    if let Some(tables) = snapshot.registry().tables() {
        newest = Some(snapshot.newest(&tables).await?);
    }
    let operators = operators(&snapshot, &lock, &settings.quorums, newest.as_ref()).await?;
    let expected = operators.iter().filter(|operator| operator.is_allowed || operator.is_registered).count();
    let forecast = Forecast::read(&team.chain, snapshot.service_manager, file.registry_kind, expected).await?;
    let steps = Steps::read(&team.chain, snapshot.service_manager).await?;
    let authority = Authority::read(&team.chain, &team.source, snapshot.registry()).await?;
    let mut timelocks = BTreeMap::new();
    for &admin in &authority.admins {
        if let Some(delay) = min_delay(&team.source, admin, snapshot.source_head.block.hash).await? {
            timelocks.insert(admin, delay);
        }
    }
    let mut mirrors = Vec::new();
    for mirror in replica::recorded(&snapshot, &lock).await {
        let gap = mirror.gap().await;
        mirrors.push(MirrorFacts { chain_id: mirror.name, checker: mirror.checker, gap });
    }
    let binding = snapshot.binding().await?;
    let delay = answer_delay_ms(&team.chain, file.chain_id, settings.confirmations, binding, snapshot.block_time);
    Ok(Facts {
        registry_kind: file.registry_kind,
        block_time_ms: snapshot.block_time,
        is_development_chain: is_development_chain(file.chain_id),
        confirmation_delay_ms: delay.await,
        unfinished: unfinished(team).await?,
        owner: owner(&snapshot).await?,
        registrar: snapshot.set.map(|set| set.registrar),
        checker: snapshot.checker,
        contract: contract(&snapshot, binding).await?,
        schema: super::schema::collect(&snapshot, &lock, plugin).await?,
        state: steps.map(|steps| StateFacts { steps, copies: cluster::copies(&maps, steps.root) }),
        slashing,
        authority,
        timelocks,
        margin: forecast.to_string(),
        margin_gaps: forecast.gaps.iter().map(ToString::to_string).collect(),
        table: newest.as_ref().and_then(|newest| table(newest, snapshot.head.timestamp)),
        stake: snapshot.stake.clone(),
        mirrors,
        operators,
        events_only: file.events_only,
        publishers: Publishers { accounts: accounts(&file.publishers), threshold: file.publisher_threshold() },
        descriptor: DescriptorFacts {
            path: path.display().to_string(),
            error: descriptor.as_ref().err().map(|error| printable(&error.to_string())),
            differences: descriptor.as_ref().map(|descriptor| differences(&snapshot, descriptor)).unwrap_or_default(),
        },
        settings: is_known.then_some(settings),
        cluster,
        member_problems: problems,
        rollback,
        // Last, because the endpoint may prune the snapshot's state during a slow count.
        questions: questions(&snapshot, missed).await,
    })
}

async fn questions(snapshot: &Snapshot<'_>, missed: Vec<String>) -> QuestionFacts {
    let team = snapshot.team;
    let count = count_questions(&team.chain, snapshot.service_manager);
    let (counts, error) = match team.env.timeout(COUNT_TIMEOUT, count).await {
        Some(Ok(counts)) => (counts, None),
        Some(Err(error)) => (None, Some(printable(&error.to_string()))),
        None => (None, Some(format!("it takes more than {} seconds", COUNT_TIMEOUT.as_secs()))),
    };
    QuestionFacts { counts, error, chain_time: snapshot.head.timestamp, missed }
}

fn read_descriptor(path: &Path) -> Result<Descriptor, FileError> {
    Descriptor::parse(&read_bounded(path, MAX_DESCRIPTOR_BYTES as u64)?).map_err(|error| file_error(path, error))
}

fn accounts(list: &[Address]) -> BTreeSet<Address> {
    list.iter().copied().collect()
}

fn planned((settings, deadline_ms): (Settings, u64)) -> ClusterSettings {
    ClusterSettings {
        quorums: settings.quorums,
        confirmations: settings.confirmations,
        deadline_ms: (deadline_ms != 0).then_some(deadline_ms),
        expiry: settings.expiry,
        reassign_grace: settings.reassign_grace,
        max_task_bytes: settings.max_request_bytes,
    }
}

async fn unfinished(team: &Team) -> Result<Vec<String>, TeamError> {
    match launch::missing_steps(team).await {
        Ok(steps) => Ok(steps.iter().map(|step| printable(&step.what)).collect()),
        Err(error @ TeamError::Chain(_)) => Err(error),
        // The launch file no longer fits the chain. The other checks are still useful.
        Err(error) => Ok(vec![printable(&error.to_string())]),
    }
}

async fn owner(snapshot: &Snapshot<'_>) -> Result<Owner, Error> {
    let team = snapshot.team;
    let address = team.file.owner;
    let mut chains = vec![(team.chain.chain_id(), owner_kind(&team.chain, address, snapshot.head.block.hash).await?)];
    if team.source.chain_id() != team.chain.chain_id() {
        let kind = owner_kind(&team.source, address, snapshot.source_head.block.hash).await?;
        chains.push((team.source.chain_id(), kind));
    }
    Ok(Owner { address, chains })
}

async fn owner_kind(chain: &EthereumChain, address: Address, at: B256) -> Result<OwnerKind, Error> {
    if !chain.has_code(address).await? {
        return Ok(OwnerKind::Key);
    }
    let threshold = probe(chain, address, &abi::getThresholdCall {}, at).await?;
    let signers = probe(chain, address, &abi::getOwnersCall {}, at).await?;
    Ok(match (threshold, signers) {
        (Some(threshold), Some(signers)) => {
            OwnerKind::Safe { threshold: threshold.saturating_to(), signers: signers.len() }
        }
        _ => OwnerKind::OtherContract,
    })
}

/// Returns the delay in seconds, if the account has the getter of OpenZeppelin's `TimelockController`.
async fn min_delay(chain: &EthereumChain, account: Address, at: B256) -> Result<Option<u64>, Error> {
    Ok(probe(chain, account, &abi::getMinDelayCall {}, at).await?.map(|delay| delay.saturating_to()))
}

async fn contract(snapshot: &Snapshot<'_>, binding: Binding) -> Result<ContractFacts, Error> {
    let owner = snapshot.ask_contract(&Fees::ownerCall {}).await?;
    let owner_delay_seconds = match owner {
        Some(owner) => min_delay(&snapshot.team.chain, owner, snapshot.head.block.hash).await?,
        None => None,
    };
    let response_window_seconds = snapshot.ask_contract(&abi::responseWindowCall {}).await?;
    let max_callback_gas = snapshot.ask_contract(&abi::maxCallbackGasCall {}).await?;
    Ok(ContractFacts {
        address: snapshot.service_manager,
        checker: snapshot.ask_contract(&abi::registryCall {}).await?,
        owner,
        owner_delay_seconds,
        quorums: snapshot.ask_contract(&abi::quorumsCall {}).await?.map(|numbers| numbers.to_vec()),
        threshold_percent: snapshot.ask_contract(&abi::thresholdPercentageCall {}).await?,
        response_window_seconds,
        max_request_bytes: snapshot.ask_contract(&abi::avsMaxRequestBytesCall {}).await?,
        has_base: response_window_seconds.is_some() && max_callback_gas.is_some(),
        checks_block_hash: binding == Binding::BlockHash,
        has_fees: snapshot.has_fees().await?,
        logs_certificates: snapshot.logs_certificates().await?,
    })
}

fn table(newest: &Newest, now: u64) -> Option<TableFacts> {
    let table = newest.table.as_ref()?;
    Some(TableFacts {
        time: table.time,
        age_seconds: now.saturating_sub(table.time.into()),
        staleness_seconds: table.max_staleness.into(),
        is_disabled: table.is_disabled,
        is_noted: newest.is_noted,
    })
}

async fn operators(
    snapshot: &Snapshot<'_>,
    lock: &Lock,
    quorums: &Quorums,
    newest: Option<&Newest>,
) -> Result<Vec<OperatorFacts>, Error> {
    let listed = &snapshot.team.file.operators;
    let senders = lock.senders_with(&snapshot.team.file);
    let weights = snapshot.weights(quorums).await?;
    let in_table = newest.and_then(|newest| newest.operators.as_ref());
    let mut addresses: BTreeSet<Address> = listed.iter().map(|operator| operator.address).collect();
    addresses.extend(weights.keys().chain(&lock.ejected).chain(in_table.into_iter().flatten()));
    let mut operators = Vec::with_capacity(addresses.len());
    for address in addresses {
        let entry = listed.iter().find(|operator| operator.address == address);
        let sender = senders.get(&address).copied();
        operators.push(OperatorFacts {
            address,
            is_listed: entry.is_some(),
            is_ejected: snapshot.is_ejected(lock, address).await?,
            is_allowed: snapshot.is_allowed(address).await?,
            is_registered: snapshot.is_registered(address).await?,
            has_key: snapshot.has_key(address).await?,
            weights: weights.get(&address).cloned().unwrap_or_default(),
            is_in_table: snapshot.is_counted(address).await?.or(in_table.map(|operators| operators.contains(&address))),
            sender,
            is_refunded: match sender {
                Some(sender) => snapshot.is_refundable(sender).await?,
                None => None,
            },
        });
    }
    Ok(operators)
}

/// Returns the keys in which a descriptor differs from the launch.
fn differences(snapshot: &Snapshot<'_>, descriptor: &Descriptor) -> Vec<&'static str> {
    let file = &snapshot.team.file;
    let set = snapshot.set.map(|set| set.contracts);
    let avs = descriptor.eigenlayer_avs.unwrap_or(descriptor.service_manager);
    let agreements = [
        ("id", descriptor.id == file.id),
        ("chain-id", descriptor.chain_id == file.chain_id),
        ("service-manager", descriptor.service_manager == snapshot.service_manager),
        ("registry", descriptor.registry == snapshot.registry().address()),
        ("registry-kind", descriptor.registry_kind == file.registry_kind),
        ("verifier", descriptor.verifier == snapshot.registry().verifier()),
        ("operator-set", descriptor.operator_set == set.map_or(0, |set| set.id)),
        ("eigenlayer-avs", set.is_none_or(|set| set.avs == avs)),
        ("events-only", descriptor.events_only == file.events_only),
        ("publishers", accounts(&descriptor.publishers) == accounts(&file.publishers)),
        ("publisher-threshold", descriptor.publisher_threshold == file.publisher_threshold()),
        ("channel", file.channel.is_none() || descriptor.channel == file.channel),
    ];
    agreements.into_iter().filter(|(_, agrees)| !agrees).map(|(key, _)| key).collect()
}
