//! Keeps a contract on another chain in step with the registry: the AVS's own follower, or the checker of its mirrors.

mod copy;

use std::time::Duration;

use alloy_sol_types::sol;
use eigenshift_chain::registry::follower::{Follower, abi::announcerCall};
use eigenshift_chain::registry::table;
use eigenshift_chain::{Chain, Error, EthereumChain};
use eigenshift_release::descriptor::printable;
use eigenshift_types::{Address, Registry, TableRegistry};
use serde::Serialize;

use super::snapshot::{Snapshot, probe};
use crate::calls as abi;
use crate::team::{connect, read};
use crate::{Delivered, Delivery, Lock, Step, Team, TeamError};

const BRIDGE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Each look at a copy reads a response window's logs.
const FINALITY_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// A follower needs 27 rounds for 200 new keys.
const MAX_ROUNDS: usize = 64;

sol! {
    function verifier() returns (address);
}

/// Why a checker on another chain does not match the registry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Lag {
    #[error("it is not checked: give an endpoint of that chain with --mirror-rpc")]
    NoEndpoint,
    #[error("it cannot be checked: {0}")]
    Unreadable(String),
    #[error("its checker is not deployed: finish `eigenshift team mirror`, or delete its line in the lock file")]
    NotDeployed,
    #[error("it lacks a change of the operators or stakes: run `eigenshift team mirror`")]
    Outdated,
    #[error("it lacks a change that is not finalized yet: run `eigenshift team mirror` once it is")]
    AwaitsFinality,
    #[error("the newest snapshot is on its way through the bridge, which takes minutes while a relay runs")]
    Bridging,
    #[error("EigenLayer has not transported the newest operator table there")]
    AwaitsTable,
}

/// What a checker lacks.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Gap {
    pub lag: Option<Lag>,
    /// Until its newest snapshot expires. `None` without one, and for operator tables.
    pub seconds_left: Option<u64>,
    /// Whether it is a `FollowerRegistry`.
    pub is_bridged: bool,
    /// Whether it is a `RegistryCopy` of release 0.6, whose snapshots never expire and are chosen by the deliverer.
    pub is_former_copy: bool,
    /// The transactions that can be sent now. A renewal needs one without a lag.
    #[serde(skip)]
    pub(crate) steps: Vec<Step>,
}

impl Gap {
    fn of(lag: Lag) -> Self {
        Self { lag: Some(lag), ..Self::default() }
    }
}

pub(crate) struct Replica {
    /// Its `chain` has the checker, and its `source` the registry.
    pub team: Team,
    pub checker: Address,
    registry: Registry,
    service_manager: Address,
}

/// The mirrors that the lock records on one chain.
pub(crate) struct Recorded {
    /// Its key in the lock: the chain id, which may be followed by a hyphen and a label.
    pub name: String,
    pub checker: Address,
    pub replica: Result<Replica, Lag>,
}

pub(crate) fn is_on_chain(name: &str, chain_id: u64) -> bool {
    name.split('-').next() == Some(&chain_id.to_string())
}

/// Matches the lock's mirrors with the team's endpoints. The chain where operators register needs no further one.
pub(crate) async fn recorded(home: &Snapshot<'_>, lock: &Lock) -> Vec<Recorded> {
    let mut chains = vec![home.team.source.clone()];
    let mut missing = Lag::NoEndpoint;
    for url in &home.team.mirror_rpcs {
        match connect(&home.team.env, "--mirror-rpc", url, None).await {
            Ok(chain) => chains.push(chain),
            Err(error) => missing = Lag::Unreadable(printable(&error.to_string())),
        }
    }
    let locate = |(name, &checker): (&String, &Address)| {
        let chain = chains.iter().rfind(|chain| is_on_chain(name, chain.chain_id()));
        let replica = chain.map(|chain| Replica::of_mirror(home, chain, checker)).ok_or_else(|| missing.clone());
        Recorded { name: printable(name), checker, replica }
    };
    lock.registry_copies.iter().map(locate).collect()
}

impl Recorded {
    /// One chain's failure must not hide the others.
    pub(crate) async fn gap(&self) -> Gap {
        match &self.replica {
            Ok(replica) => {
                replica.gap().await.unwrap_or_else(|error| Gap::of(Lag::Unreadable(printable(&error.to_string()))))
            }
            Err(lag) => Gap::of(lag.clone()),
        }
    }
}

impl Replica {
    /// The AVS's own follower.
    pub(crate) fn of_avs(home: &Snapshot<'_>) -> Self {
        let Snapshot { team, checker, service_manager, .. } = *home;
        Self { team: team.clone(), checker, registry: home.registry(), service_manager }
    }

    pub(crate) fn of_mirror(home: &Snapshot<'_>, chain: &EthereumChain, checker: Address) -> Self {
        let team = Team { chain: chain.clone(), source: home.team.chain.clone(), ..home.team.clone() };
        Self { team, checker, ..Self::of_avs(home) }
    }

    #[eigenshift_env::boxed]
    pub(crate) async fn gap(&self) -> Result<Gap, Error> {
        let chain = &self.team.chain;
        if !chain.has_code(self.checker).await? {
            return Ok(Gap::of(Lag::NotDeployed));
        }
        if let Some(set) = self.registry.tables() {
            return self.table_gap(set).await;
        }
        match probe(chain, self.checker, &announcerCall {}, chain.head().await?.block.hash).await? {
            Some(_) => self.follower_gap().await,
            None => self.copy_gap().await,
        }
    }

    /// Delivers what the checker lacks. Returns the lag that remains, and whether somebody must execute transactions now. With `wait`, it
    /// also waits for the bridge and for finality.
    #[eigenshift_env::boxed]
    pub(crate) async fn update(&self, delivery: &Delivery, wait: bool) -> Result<(Option<Lag>, Delivered), TeamError> {
        let wait = wait && !matches!(delivery, Delivery::DryRun);
        let mut rounds = 0;
        let mut has_waited = false;
        loop {
            let gap = match self.gap().await {
                Err(error) if has_waited && error.is_transient() => Gap::of(Lag::Bridging),
                gap => gap?,
            };
            // A node or the relay would be faster than a Safe, whose batch would then revert.
            let is_left_to_others = wait && gap.is_bridged && !matches!(delivery, Delivery::Key(_));
            if gap.steps.is_empty() || is_left_to_others || rounds == MAX_ROUNDS {
                let interval = match &gap.lag {
                    Some(Lag::Bridging) if wait => BRIDGE_POLL_INTERVAL,
                    Some(Lag::AwaitsFinality) if wait => FINALITY_POLL_INTERVAL,
                    _ => return Ok((gap.lag, Delivered::Mined)),
                };
                if !std::mem::replace(&mut has_waited, true) {
                    let chain_id = self.team.chain.chain_id();
                    (self.team.progress)(&format!(
                        "waiting until chain {chain_id} can follow; it is safe to interrupt this command"
                    ));
                }
                self.team.env.clock.sleep(interval).await;
                continue;
            }
            rounds += 1;
            match self.team.deliver("follow the stake", &gap.steps, delivery).await {
                Ok(Delivered::HandedOver) => return Ok((gap.lag, Delivered::HandedOver)),
                Ok(Delivered::Mined) => {}
                Err(error) => {
                    // Unless a node or the relay was faster.
                    let data = |gap: &Gap| gap.steps.first().map(|step| step.request.data.clone());
                    if !gap.is_bridged || data(&self.gap().await?) == data(&gap) {
                        return Err(error);
                    }
                }
            }
        }
    }

    async fn follower_gap(&self) -> Result<Gap, Error> {
        let Team { chain, source, .. } = &self.team;
        let follower = Follower::read(source, chain, self.checker).await?;
        if !source.has_code(follower.announcer).await? {
            return Ok(Gap::of(Lag::NotDeployed));
        }
        let valid_until = follower.expiry.saturating_add(follower.terms.grace.into());
        let job = follower.job(source, chain).await?;
        Ok(Gap {
            is_bridged: true,
            lag: (!follower.is_current()).then_some(Lag::Bridging),
            seconds_left: (follower.adopted != 0).then(|| valid_until.saturating_sub(follower.head.timestamp)),
            steps: Vec::from_iter(job.map(|job| Step {
                what: job.what.to_owned(),
                chain_id: job.chain_id,
                request: job.request,
            })),
            ..Gap::default()
        })
    }

    async fn table_gap(&self, set: TableRegistry) -> Result<Gap, Error> {
        let Team { chain, source, .. } = &self.team;
        let at = chain.head().await?.block.hash;
        let verifier = read(chain, self.checker, &verifierCall {}, at).await?;
        let there = table::newest(chain, &TableRegistry { verifier, ..set }, at).await?;
        let time = there.as_ref().map_or(0, |table| table.time);
        if read(chain, self.checker, &abi::notedTableAtCall { blockNumber: u32::MAX }, at).await? < time {
            let note = Step::call("note the newest operator table", chain, self.checker, &abi::noteTableCall {});
            return Ok(Gap { steps: vec![note], ..Gap::of(Lag::Outdated) });
        }
        // Chains get their tables on different schedules.
        let at_home = table::newest(source, &set, source.head().await?.block.hash).await?;
        let is_behind =
            at_home.is_some_and(|home| home.time > time && there.is_none_or(|there| there.root != home.root));
        Ok(Gap { lag: is_behind.then_some(Lag::AwaitsTable), ..Gap::default() })
    }
}
