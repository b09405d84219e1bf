use eigenshift_ledger::Member;
use eigenshift_ledger::command::Publication;
use eigenshift_ledger::failure::FailureReport;
use eigenshift_ledger::state::Proposal;
use eigenshift_ledger::window::Window;
use eigenshift_types::{Address, BlockRef, Bytes, ClusterId, Join, NodePublicKey, Service, SignedJoin};

use super::*;

const OLD: B256 = B256::repeat_byte(1);
const NEW: B256 = B256::repeat_byte(2);
const ME: NodeId = NodeId(1);

fn proposed(at: u64) -> Proposal {
    Proposal {
        proposed_at: at,
        by: NodeId(2),
        component_bytes: 1,
        manifest_bytes: 1,
        publication: Publication { sequence: 0, shadow: None, signature: Default::default() },
    }
}

fn local(loaded: &[B256]) -> LocalState {
    LocalState {
        node: ME,
        leads: false,
        caught_up: true,
        loaded: loaded.iter().copied().collect(),
        loading: BTreeSet::new(),
        refused: BTreeMap::new(),
        waiting: BTreeMap::new(),
        in_shadow_run: BTreeSet::new(),
        verdicts: BTreeMap::new(),
        rolled_back: BTreeSet::new(),
        rollback: RollbackView {
            is_trial_open: true,
            allowing: loaded.iter().copied().collect(),
            ..RollbackView::default()
        },
    }
}

fn new_waits(why: &str) -> BTreeMap<B256, String> {
    [(NEW, why.to_owned())].into()
}

/// [`next`] only checks whether the member exists, so nothing here is signed.
fn member() -> Member {
    let join = Join {
        service: Service { avs: "probe".parse().unwrap(), chain_id: 1, service_manager: Address::ZERO },
        cluster_id: ClusterId::default(),
        operator: Address::ZERO,
        raft_url: String::new(),
        http_url: String::new(),
        node_key: NodePublicKey::default(),
        block: BlockRef::default(),
        issuer: NodeId(0),
        challenge: B256::ZERO,
    };
    Member {
        pinned_block: None,
        join: SignedJoin { join, signature: Bytes::new() },
        joined_at: 1,
        down: false,
        obstacles: BTreeMap::new(),
        commands: Window::default(),
    }
}

#[test]
fn nothing_is_loaded_or_dropped_before_the_first_entry_is_applied() {
    assert_eq!(next(&State::default(), &local(&[])), []);
}

#[test]
fn missing_bundles_are_loaded_most_urgent_first_and_others_are_dropped() {
    let mut state = State { bundle: OLD, ..State::default() };
    state.proposals.insert(NEW, proposed(9));
    let older = B256::repeat_byte(3);
    state.proposals.insert(older, proposed(5));
    for former in 10..15 {
        state.former_bundles.push_back(B256::repeat_byte(former));
    }
    let stray = B256::repeat_byte(99);
    let loads = [OLD, older, NEW, B256::repeat_byte(14), B256::repeat_byte(13), B256::repeat_byte(12)];
    let mut expected: Vec<Action> = loads.into_iter().map(Action::Load).collect();
    expected.push(Action::Drop(stray));
    assert_eq!(next(&state, &local(&[stray])), expected);
    assert_eq!(
        References::of(&state).used_by_tasks.len() + References::of(&state).proposed.len(),
        8,
        "bundles stay on disk longer than in memory"
    );
}

#[test]
fn a_bundle_that_is_loading_or_waits_for_the_operator_is_not_loaded() {
    let mut state = State { bundle: OLD, ..State::default() };
    state.proposals.insert(NEW, proposed(1));
    assert_eq!(next(&state, &local(&[OLD])), [Action::Load(NEW)]);
    assert_eq!(next(&state, &LocalState { loading: [NEW].into(), ..local(&[OLD]) }), []);
    assert_eq!(next(&state, &LocalState { waiting: new_waits("no approval"), ..local(&[OLD]) }), []);
}

/// Log entries that the node has not received yet may activate the bundle.
#[test]
fn no_bundle_is_dropped_before_the_node_has_caught_up() {
    let state = State { bundle: OLD, ..State::default() };
    let behind = LocalState { caught_up: false, ..local(&[OLD, NEW]) };
    assert_eq!(next(&state, &behind), []);
    assert_eq!(next(&state, &local(&[OLD, NEW])), [Action::Drop(NEW)]);
}

#[test]
fn a_node_reports_on_a_bundle_only_as_a_member_and_only_once() {
    let mut state = State { bundle: OLD, ..State::default() };
    state.proposals.insert(NEW, proposed(1));
    let loaded = local(&[OLD, NEW]);
    let refusing = LocalState { refused: [(NEW, "too large".to_owned())].into(), ..local(&[OLD]) };
    assert_eq!((next(&state, &loaded), next(&state, &refusing)), (vec![], vec![]), "not a member yet");

    state.members.insert(ME, member());
    assert_eq!(next(&state, &local(&[OLD])), [Action::Load(NEW)]);
    assert_eq!(next(&state, &loaded), [Action::ReportReady(NEW)]);
    assert_eq!(next(&state, &refusing), [Action::ReportRefused(NEW, "too large".to_owned())]);

    let mut reported = state.clone();
    reported.bundle_reports.entry(NEW).or_default().ready.insert(ME);
    assert_eq!(next(&reported, &loaded), []);
    let mut reported = state;
    reported.bundle_reports.entry(NEW).or_default().refused.insert(ME, "too large".to_owned());
    assert_eq!(next(&reported, &refusing), []);
}

#[test]
fn the_leader_proposes_an_operator_set_if_none_covers_the_quorums() {
    let mut state = State { bundle: OLD, ..State::default() };
    let leading = LocalState { leads: true, ..local(&[OLD, NEW]) };
    assert_eq!(next(&state, &leading), [Action::Drop(NEW)]);
    state.proposals.insert(NEW, proposed(1));
    assert_eq!(next(&state, &leading), [Action::ProposeOperatorSet]);
    assert_eq!(next(&state, &local(&[OLD, NEW])), [], "a follower waits");
    let mut sim = eigenshift_testing::ledger::Sim::with(|_| {});
    sim.log_as(0, &sim.create(0, false));
    let mut state = State { bundle: OLD, proposals: state.proposals, ..sim.state().clone() };
    assert!(!next(&state, &leading).contains(&Action::ProposeOperatorSet));
    state.settings.as_mut().unwrap().quorums.numbers.push(7);
    assert!(next(&state, &leading).contains(&Action::ProposeOperatorSet), "the settings have a new quorum");
    for set in state.sets.values_mut() {
        let first = set.quorums.first().unwrap().clone();
        set.quorums.push(first);
        set.quorums.last_mut().unwrap().number = 7;
    }
    assert!(!next(&state, &leading).contains(&Action::ProposeOperatorSet));
}

#[test]
fn a_voter_rejects_a_rolled_back_version_and_one_that_has_not_passed_its_new_shadow_run() {
    let mut state = State { bundle: OLD, ..State::default() };
    let refuses =
        |state: &State, has_passed, was_rolled_back| objection(state, NEW, ME, has_passed, was_rolled_back).is_some();
    assert!(refuses(&state, true, true) && !refuses(&state, false, false));
    state.proposals.insert(NEW, proposed(9));
    state.bundle_reports.entry(NEW).or_default().ready.insert(ME);
    assert!(!refuses(&state, false, true), "its publisher restores it");
    state.proposals.get_mut(&NEW).unwrap().publication.shadow = Some(Shadow { tasks: 1, differences: 0 });
    assert!(refuses(&state, false, false) && !refuses(&state, true, false));
    state.bundle_reports.clear();
    assert!(!refuses(&state, false, false), "the ledger does not count this voter");
}

/// A cluster of four that runs `OLD`, and in which `NEW` is proposed. All members have reported both.
fn ready() -> State {
    let mut state = State { bundle: OLD, ..eigenshift_testing::ledger::Sim::with(|_| {}).state().clone() };
    state.proposals.insert(NEW, proposed(1));
    for digest in [OLD, NEW] {
        state.bundle_reports.entry(digest).or_default().ready = state.voters.clone();
    }
    state
}

fn leading(loaded: &[B256]) -> LocalState {
    LocalState { leads: true, ..local(loaded) }
}

const TERMS: Shadow = Shadow { tasks: 1, differences: 0 };

#[test]
fn the_leader_activates_a_bundle_when_enough_stake_has_it_and_its_own_trial_has_passed() {
    let mut state = ready();
    assert_eq!(leaders_action(&state, &leading(&[OLD, NEW])), Some(Action::Activate(NEW)));
    state.proposals.get_mut(&NEW).unwrap().publication.shadow = Some(TERMS);
    assert_eq!(leaders_action(&state, &leading(&[OLD, NEW])), None);
    let passed = LocalState { verdicts: [(NEW, ShadowVerdict::Passed)].into(), ..leading(&[OLD, NEW]) };
    assert_eq!(leaders_action(&state, &passed), Some(Action::Activate(NEW)));
    let unapproved = LocalState { waiting: new_waits("no approval"), ..leading(&[OLD]) };
    assert!(
        matches!(leaders_action(&state, &unapproved), Some(Action::TransferLeadership(_))),
        "it has no trial to wait for"
    );
    state.bundle_reports.get_mut(&NEW).unwrap().ready = [ME].into();
    assert_eq!(leaders_action(&state, &passed), None);
}

#[test]
fn a_leader_without_the_bundle_transfers_leadership_to_a_healthy_holder_unless_it_is_reloading() {
    let mut state = ready();
    let others: Vec<NodeId> = state.voters.iter().copied().filter(|node| *node != ME).collect();
    let transfer_to = |to: usize| others.get(to).copied().map(Action::TransferLeadership);
    assert_eq!(leaders_action(&state, &leading(&[OLD])), None, "it has restarted");
    assert_eq!(
        leaders_action(&state, &LocalState { waiting: new_waits("no approval"), ..leading(&[OLD]) }),
        transfer_to(0)
    );
    // The other three have enough stake.
    state.settings.as_mut().unwrap().quorums.thresholds = vec![51];
    state.bundle_reports.get_mut(&NEW).unwrap().ready.remove(&ME);
    assert_eq!(leaders_action(&state, &leading(&[OLD])), transfer_to(0));

    state.proposals.clear();
    assert_eq!(leaders_action(&state, &leading(&[OLD])), None);
    state.voters.remove(others.first().unwrap());
    state.members.get_mut(others.get(1).unwrap()).unwrap().down = true;
    assert_eq!(leaders_action(&state, &leading(&[])), transfer_to(2));
}

#[test]
fn the_leader_rolls_back_only_when_the_active_bundle_fails_and_no_proposed_one_is_ready() {
    let mut state = ready();
    let former = B256::repeat_byte(3);
    let leader = leading(&[former, OLD, NEW]);
    let proposals = std::mem::take(&mut state.proposals);
    state.former_bundles.push_back(former);
    assert_eq!(leaders_action(&state, &leader), None);
    report_failures(&mut state);
    assert_eq!(leaders_action(&state, &leader), Some(Action::Activate(former)));
    state.proposals = proposals;
    assert_eq!(leaders_action(&state, &leader), Some(Action::Activate(NEW)));
}

#[test]
fn a_shadow_run_starts_once_after_its_bundle_is_loaded() {
    let mut state = ready();
    state.proposals.get_mut(&NEW).unwrap().publication.shadow = Some(TERMS);
    assert_eq!(reports(&state, &local(&[OLD])), []);
    assert_eq!(reports(&state, &local(&[OLD, NEW])), [Action::Shadow(NEW, TERMS)]);
    assert_eq!(reports(&state, &LocalState { in_shadow_run: [NEW].into(), ..local(&[OLD, NEW]) }), []);
}

#[test]
fn a_removed_publishers_bundle_is_never_run_activated_or_approved() {
    let mut state = State { settings_revision: 1, ..ready() };
    let removed_publisher = &eigenshift_testing::ledger::Sim::empty().operators.remove(0).account;
    state.proposals.get_mut(&NEW).unwrap().publication.signature =
        eigenshift_testing::ledger::sign_hash(removed_publisher, NEW);
    assert_eq!(leaders_action(&state, &leading(&[OLD, NEW])), None);
    assert!(objection(&state, NEW, ME, true, false).is_some());
    state.proposals.get_mut(&NEW).unwrap().publication.shadow = Some(TERMS);
    assert_eq!(reports(&state, &local(&[OLD, NEW])), []);
}

#[test]
fn a_raised_publisher_threshold_stops_an_open_proposal() {
    let mut state = State { settings_revision: 1, ..ready() };
    let signer = eigenshift_testing::ledger::Sim::empty().operators.remove(0);
    state.settings.as_mut().unwrap().publishers = vec![signer.address()];
    let hash = eigenshift_ledger::command::activation_hash(&state.cluster.as_ref().unwrap().service, NEW, 0);
    state.proposals.get_mut(&NEW).unwrap().publication.signature =
        eigenshift_testing::ledger::sign_hash(&signer.account, hash);
    assert!(objection(&state, NEW, ME, true, false).is_none());
    state.publisher_threshold = Some(2);
    assert!(objection(&state, NEW, ME, true, false).is_some());
    assert_eq!(leaders_action(&state, &leading(&[OLD, NEW])), None);
}

#[test]
fn a_waiting_member_never_refuses_and_reports_each_reason_once() {
    let waiting = |why: &str| LocalState { waiting: new_waits(why), ..local(&[OLD]) };
    let report = |why: &str| [Action::ReportWaiting(NEW, why.to_owned())];
    let mut state = ready();
    assert_eq!(next(&state, &waiting("no secret")), report("no secret"), "it was ready before its restart");
    state.bundle_reports.remove(&NEW);
    state.bundle_reports.entry(NEW).or_default().waiting.insert(ME, "no secret".to_owned());
    assert_eq!(next(&state, &waiting("no secret")), []);
    assert_eq!(next(&state, &waiting(&"x".repeat(2000))), report(&"x".repeat(MAX_REASON_CHARS)));
    assert_eq!(next(&state, &LocalState { caught_up: false, ..waiting("no grant") }), []);
    assert_eq!(next(&state, &local(&[OLD, NEW])), [Action::ReportReady(NEW)]);
    state.proposals.get_mut(&NEW).unwrap().publication.shadow = Some(TERMS);
    assert_eq!(next(&state, &LocalState { in_shadow_run: [NEW].into(), ..local(&[OLD, NEW]) }), report(IN_SHADOW_RUN));
}

#[test]
fn a_loaded_bundle_that_is_held_back_is_neither_reported_ready_nor_activated() {
    let held = |local: LocalState| LocalState { waiting: new_waits("another lag"), ..local };
    let state = ready();
    assert_eq!(next(&state, &held(leading(&[OLD, NEW]))), [Action::ReportWaiting(NEW, "another lag".to_owned())]);
}

#[test]
fn a_member_that_refused_may_report_ready() {
    let mut state = ready();
    state.bundle_reports.remove(&NEW);
    state.bundle_reports.entry(NEW).or_default().refused.insert(ME, "no secret".to_owned());
    assert_eq!(next(&state, &local(&[OLD, NEW])), [Action::ReportReady(NEW)]);
}

#[test]
fn the_leader_activates_without_a_member_that_is_down_unless_a_rollback_is_due() {
    let former = B256::repeat_byte(3);
    let leader = leading(&[former, OLD, NEW]);
    let one_unready = |is_down| {
        let mut state = ready();
        let last = state.bundle_reports.get_mut(&NEW).unwrap().ready.pop_last().unwrap();
        state.members.get_mut(&last).unwrap().down = is_down;
        state
    };
    assert_eq!(leaders_action(&one_unready(false), &leader), None);
    let mut state = one_unready(true);
    assert_eq!(leaders_action(&state, &leader), Some(Action::Activate(NEW)));
    state.former_bundles.push_back(former);
    report_failures(&mut state);
    assert_eq!(leaders_action(&state, &leader), Some(Action::Activate(former)));
}

fn report_failures(state: &mut State) {
    let report = FailureReport { activations: state.activations, unix_ms: 0, call: None, reason: String::new() };
    state.trial.failures = state.voters.iter().map(|node| (*node, (1, report.clone()))).collect();
    state.no_answers = state.voters.iter().map(|node| (*node, Default::default())).collect();
}

#[test]
fn the_leader_rolls_back_only_during_the_trial_and_on_current_reports() {
    let former = B256::repeat_byte(3);
    for (is_trial_open, unix_ms, rolls_back) in [(true, 0, true), (false, 0, false), (true, u64::MAX, false)] {
        let mut state = ready();
        state.proposals.clear();
        state.former_bundles.push_back(former);
        report_failures(&mut state);
        let mut leader = leading(&[former, OLD]);
        leader.rollback.is_trial_open = is_trial_open;
        leader.rollback.unix_ms = unix_ms;
        assert_eq!(leaders_action(&state, &leader), rolls_back.then_some(Action::Activate(former)));
    }
}
