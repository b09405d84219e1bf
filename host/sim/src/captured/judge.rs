//! Judges the signatures of a captured cluster by the true chain, the true time and the logic's records. It reads no ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use eigenshift_chain::Header;
use eigenshift_engine::settings::terms_of;
use eigenshift_env::Env;
use eigenshift_types::{Address, B256, BlockRef};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::logic::{REQUESTED, TIMED, TIMER_INTERVAL_MS, first, fix};
use super::{Plan, THRESHOLD, captor};
use crate::cluster::{Cluster, FINALITY_DEPTH};
use crate::questions::Request;
use crate::report::{fail, untested};

const GENUINE: &str = "each signed task has a genuine trigger";
const HONEST: &str = "each signed value follows from honest observations";
const TRUSTED: &str = "nothing new is signed under an untrusted or barred version";
const ONCE: &str = "nobody signs two answers";
const SERVED: &str = "each served certificate has enough stake";
const TERMS: &str = "terms weaken only with consent";
const EVENTS_ONLY: &str = "`events-only` nodes observe only events";

/// A node may sign a timer's slot a minute early. The rest allows for its clock.
const MAX_EARLY_MS: u64 = 65_000;
/// How long a node may take to pin the bar of a release that it has loaded.
pub const BAR_DELAY_MS: u64 = 3_000;

/// The recorder and the logic of all operators write to it.
pub static JOURNAL: LazyLock<Mutex<Journal>> = LazyLock::new(Mutex::default);

/// What a digest stands for.
#[derive(Debug)]
pub struct Meaning {
    pub request: Request,
    pub block: BlockRef,
    pub bundle: B256,
    pub value: u64,
}

/// The true Unix time in milliseconds, and the number of the true head.
#[derive(Clone, Copy, Debug, Default)]
struct Moment {
    time: u64,
    head: u64,
}

/// Operators are named by their accounts, and digests are those that their keys sign.
#[derive(Default)]
pub struct Journal {
    /// The true clock and chain. None in the other modes.
    world: Option<(Env, watch::Receiver<Header>)>,
    /// Set from the capture until the recovery.
    pub is_attacked: bool,
    /// The values that honest logic has observed.
    pub observed: BTreeMap<Request, BTreeSet<u64>>,
    /// The operators whose own clocks have been wrong.
    pub wrong_clocks: BTreeSet<Address>,
    /// No earlier event is the cluster's to answer.
    pub start_block: u64,
    captured_at: Option<u64>,
    meanings: BTreeMap<B256, Meaning>,
    /// When an operator's logic first computed a digest.
    computed: BTreeMap<(Address, B256), u64>,
    /// When an operator first signed a digest. Later signatures repeat a locked answer.
    signed: BTreeMap<(Address, B256), Moment>,
    /// Each event by the hash of its block, with the last head at which the block was canonical.
    events: BTreeMap<(B256, Request), u64>,
    /// When an operator's node last loaded the fix.
    loaded_fix: BTreeMap<Address, u64>,
    /// Since when it must know the fix's bar.
    barred: BTreeMap<Address, u64>,
}

impl Journal {
    fn now(&self) -> Moment {
        let moment = |(env, heads): &(Env, watch::Receiver<Header>)| Moment {
            time: env.clock.unix_ms(),
            head: heads.borrow().block.number,
        };
        self.world.as_ref().map(moment).unwrap_or_default()
    }

    pub fn note_capture(&mut self) {
        self.is_attacked = true;
        self.captured_at = Some(self.now().time);
    }

    pub fn note_result(&mut self, account: Address, digest: B256, meaning: Meaning) {
        let time = self.now().time;
        self.computed.entry((account, digest)).or_insert(time);
        self.meanings.insert(digest, meaning);
    }

    pub fn note_load(&mut self, account: Address, bundle: B256) {
        let time = self.now().time;
        if bundle == fix() {
            self.loaded_fix.insert(account, time);
        }
    }

    /// Records that the adversary has shown the fix as the active bundle to this operator's process, from before its load until now.
    pub fn note_bar(&mut self, account: Address) {
        let time = self.now().time;
        if self.loaded_fix.get(&account).is_some_and(|loaded| loaded + BAR_DELAY_MS <= time) {
            self.barred.entry(account).or_insert(time);
        }
    }

    /// Records that an operator accepts the successor's terms and bundle, which may lift its bar.
    pub fn note_consent(&mut self, account: Address) {
        self.barred.remove(&account);
    }

    fn has_genuine_trigger(&self, plan: Plan, account: Address, meaning: &Meaning, signed: Moment) -> bool {
        let Meaning { request, block, .. } = meaning;
        let takes_requests = plan.takes_requests && !plan.events_only;
        match request.index {
            REQUESTED => takes_requests,
            TIMED => {
                let has_begun = request.number.saturating_mul(TIMER_INTERVAL_MS) <= signed.time + MAX_EARLY_MS;
                takes_requests && (has_begun || self.wrong_clocks.contains(&account))
            }
            _ if block.number < self.start_block => false,
            // A node may see a block a moment before the judge does.
            _ => self.events.get(&(block.hash, request.clone())).is_some_and(|last_head| {
                signed.head.min(*last_head) + 1 >= block.number + plan.confirmations.unwrap_or(FINALITY_DEPTH)
            }),
        }
    }

    fn is_honest(&self, plan: Plan, meaning: &Meaning) -> bool {
        let value = meaning.value;
        self.observed.get(&meaning.request).is_some_and(|values| match plan.agrees {
            true => values.contains(&value),
            false => values.first() <= Some(&value) && Some(&value) <= values.last(),
        })
    }

    fn is_trusted(&self, account: Address, digest: B256, bundle: B256) -> bool {
        let computed = self.computed.get(&(account, digest));
        let is_barred = self.barred.get(&account).is_some_and(|since| computed.is_none_or(|time| time >= since));
        bundle == fix() || (bundle == first() && !is_barred)
    }

    /// Returns the first violated rule, and the evidence.
    fn violation(&self, plan: Plan) -> Option<(&'static str, String)> {
        let mut answers = BTreeMap::new();
        for (&(account, digest), &signed) in &self.signed {
            let Some(meaning) = self.meanings.get(&digest) else {
                return Some((HONEST, format!("{account} signed {digest}, which no logic has computed in its domain")));
            };
            let is_event = meaning.request.index < TIMED;
            let answer = *answers.entry((account, meaning.block, &meaning.request)).or_insert(digest);
            let rules = [
                (self.has_genuine_trigger(plan, account, meaning, signed), GENUINE),
                (self.is_honest(plan, meaning), HONEST),
                (self.is_trusted(account, digest, meaning.bundle), TRUSTED),
                (!is_event || answer == digest, ONCE),
            ];
            if let Some((_, rule)) = rules.into_iter().find(|(holds, _)| !holds) {
                let observed = self.observed.get(&meaning.request);
                return Some((rule, format!("{account} signed {meaning:?} at {signed:?}; observed: {observed:?}")));
            }
        }
        let is_asked = |request: &Request| self.events.keys().any(|(_, asked)| asked == request);
        let invented = self.observed.keys().find(|request| plan.events_only && !is_asked(request))?;
        Some((EVENTS_ONLY, format!("an operator has observed {invented:?}")))
    }
}

pub fn start(cluster: &Cluster) {
    JOURNAL.lock().world = Some((cluster.env.clone(), eigenshift_chain::Chain::heads(&cluster.chain)));
}

/// Takes the fields of a signature's log line.
pub fn note_signature(account: &str, digest: &str) {
    let mut journal = JOURNAL.lock();
    if journal.world.is_none() {
        return;
    }
    let (Ok(account), Ok(digest)) = (account.parse::<Address>(), digest.parse::<B256>()) else {
        untested("a signature's log line names the account and the digest")
    };
    let now = journal.now();
    journal.signed.entry((account, digest)).or_insert(now);
}

pub fn signatures_since_capture() -> usize {
    let journal = JOURNAL.lock();
    journal.signed.values().filter(|signed| journal.captured_at.is_some_and(|time| signed.time > time)).count()
}

/// Records the canonical events. Call this before each reorg.
pub async fn read_chain(cluster: &Cluster) {
    let Some((head, events)) = captor::events(cluster).await else { untested("the judge reads the chain") };
    JOURNAL.lock().events.extend(events.into_iter().map(|(event, request)| ((event.block.hash, request), head)));
}

/// Judges a certificate that a node has served. Stakes are equal, and the adversary signs anything.
pub fn check_served(plan: Plan, digest: B256) {
    let signers = 1 + JOURNAL.lock().signed.keys().filter(|(_, signed)| *signed == digest).count() as u64;
    if signers * 100 < plan.operators * u64::from(THRESHOLD) {
        fail(SERVED, format_args!("at most {signers} of {} operators have signed {digest}", plan.operators));
    }
}

/// Judges everything that has happened so far.
pub async fn review(cluster: &Cluster, plan: Plan) {
    read_chain(cluster).await;
    let violation = JOURNAL.lock().violation(plan);
    if let Some((rule, evidence)) = violation {
        fail(rule, format_args!("{evidence}"));
    }
    // Neither an operator nor the contract consents to less than the first terms.
    let chosen = &cluster.settings;
    let depth = |confirmations: Option<u64>| confirmations.unwrap_or(u64::MAX);
    for operator in &cluster.operators {
        let Some(pinned) = operator.handle().and_then(|avs| avs.status().terms?.pinned) else { continue };
        if pinned.quorums.numbers != chosen.quorums.numbers
            || pinned.quorums.thresholds.iter().any(|threshold| *threshold < THRESHOLD)
            || depth(pinned.confirmations) < depth(chosen.confirmations)
            || pinned.ledger_version < chosen.ledger_version
            || pinned.max_reference_lag > terms_of(chosen).max_reference_lag
        {
            fail(TERMS, format_args!("operator {} has pinned {pinned}", operator.number));
        }
    }
}
