//! The simulator is deterministic, detects violations, and terminates.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests stop at the first surprise")]

use std::process::Command;

/// Real time after which a run counts as hanging. The default is too short on a busy machine. A
/// later `--limit` overrides it.
const HANG_TIMEOUT_SECONDS: &str = "840";

/// Runs the simulator. Returns whether the run passed, and the last lines of its output.
fn run(arguments: &[&str]) -> (bool, Vec<String>) {
    let (passed, text) = output_of(arguments);
    (passed, text.lines().rev().take(3).map(str::to_owned).collect())
}

fn output_of(arguments: &[&str]) -> (bool, String) {
    // The stage `scenarios` names an optimised build.
    let program = std::env::var_os("EIGENSHIFT_SIM").unwrap_or_else(|| env!("CARGO_BIN_EXE_eigenshift-sim").into());
    let output = Command::new(program).args(["--limit", HANG_TIMEOUT_SECONDS]).args(arguments).output().unwrap();
    (output.status.success(), String::from_utf8(output.stdout).unwrap())
}

fn passes_with(arguments: &[&str]) {
    let (passed, last) = run(arguments);
    assert!(passed, "{arguments:?}: {last:?}");
}

fn passes(scenario: &str) {
    passes_with(&["--scenario", scenario]);
}

/// ECDSA runs faster than BLS.
fn passes_with_ecdsa(arguments: &[&str]) {
    passes_with(&[&["--scheme", "ecdsa"][..], arguments].concat());
}

fn is_deterministic(arguments: &[&str]) {
    let fingerprint = |last: Vec<String>| last[0].split("fingerprint ").nth(1).unwrap()[..16].to_owned();
    let (passed, fast) = run(arguments);
    assert!(passed, "{arguments:?}: {fast:?}");
    let (_, slow) = run(&[arguments, &["--verbose"]].concat());
    assert_eq!(fingerprint(fast), fingerprint(slow), "{arguments:?}");
}

#[test]
fn a_seed_is_deterministic_even_when_logging_slows_the_run() {
    is_deterministic(&["--seed", "1"]);
}

#[test]
fn seeds_with_faults_violate_no_invariant() {
    for seed in ["2", "6"] {
        passes_with(&["--seed", seed]);
    }
}

#[test]
fn a_leader_stays_although_round_trips_exceed_its_heartbeat() {
    passes_with_ecdsa(&["--scenario", "failover-not-on-slow-links"]);
}

#[test]
fn an_ecdsa_seed_with_faults_and_a_change_of_the_block_time_violates_no_invariant() {
    let (passed, last) = run(&["--scheme", "ecdsa", "--seed", "2"]);
    assert!(passed && last[0].contains(" 1s blocks, then 200ms,"), "{last:?}");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_adversary_and_outages_violate_no_invariant_with_the_slowest_blocks() {
    for mode in ["--adversary", "--outages"] {
        let (passed, last) = run(&["--scheme", "ecdsa", "--block-time", "12000", mode]);
        assert!(passed && last[0].contains(" 12s blocks,"), "{mode}: {last:?}");
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_every_question_of_an_hours_outage_is_answered_with_the_fastest_blocks() {
    let (passed, last) = run(&["--scheme", "ecdsa", "--scenario", "hour-down-at-200-ms"]);
    assert!(passed && last[0].contains(" 200ms blocks,") && last[0].contains(" 0 given up"), "{last:?}");
}

#[test]
fn a_captured_ledger_gets_nothing_false_signed_and_the_seed_is_deterministic() {
    is_deterministic(&["--captured", "--seed", "3"]);
}

#[test]
fn faulty_endpoints_get_no_wrong_read_signed_and_the_seed_is_deterministic() {
    is_deterministic(&["--scenario", "faulty-endpoints", "--seed", "3"]);
}

#[test]
fn a_captured_ledger_cannot_lower_the_threshold_of_observers() {
    passes("captured-threshold");
}

#[test]
fn honest_operators_recover_from_a_captured_cluster() {
    passes("captured-successor");
}

#[test]
fn a_restored_node_recovers_under_its_own_id() {
    passes_with_ecdsa(&["--scenario", "halt-after-a-restore"]);
}

#[test]
fn nobody_is_ready_while_the_leader_cannot_commit() {
    passes_with_ecdsa(&["--scenario", "halt-without-commits"]);
}

#[test]
fn a_cluster_that_a_forged_membership_has_halted_can_be_recovered() {
    passes_with_ecdsa(&["--scenario", "halt-by-a-voter-set"]);
}

#[test]
fn a_voter_changes_its_url_although_the_quorum_needs_it() {
    let (passed, text) = output_of(&["--scheme", "ecdsa", "--scenario", "quorum-withheld-from-a-move", "--verbose"]);
    assert!(passed && text.contains("new URLs are not published yet") && !text.contains("MoveBack"), "{text}");
}

/// The adversary can flood only while it is a task's aggregator, which not every seed brings about.
fn flood_is_throttled(scenario: &str) {
    let has_flood = |seed: &str| {
        let (passed, text) = output_of(&["--scheme", "ecdsa", "--scenario", scenario, "--seed", seed, "--verbose"]);
        assert!(passed, "{:?}", text.lines().rev().take(3).collect::<Vec<_>>());
        text.contains("invalid certificates")
    };
    assert!(["0", "1", "2", "3", "4", "5"].into_iter().any(has_flood), "no seed has a flood");
}

#[test]
fn an_aggregators_flood_of_invalid_certificates_is_throttled() {
    flood_is_throttled("certificates-flooded");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_no_member_stops_or_captures_the_cluster_below_the_ledger() {
    flood_is_throttled("certificates-flooded-by-the-leader");
    for scenario in [
        "raft-extra-voter-set",
        "raft-learners-promoted",
        "raft-learner-campaigns",
        "raft-voter-campaigns",
        "raft-replies-forged",
        "raft-everything-forged",
        "requests-forged-by-the-leader",
    ] {
        passes_with_ecdsa(&["--scenario", scenario]);
    }
}

#[test]
fn members_sign_no_forged_batch() {
    passes("batch-forged");
}

#[test]
fn a_leader_whose_endpoint_of_a_source_chain_is_behind_steps_down() {
    passes_with_ecdsa(&["--scenario", "source-leader-behind"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_questions_of_a_source_chain_survive_halts_reorgs_and_a_malicious_leader() {
    for scenario in ["source-halted", "source-down", "source-reorgs", "source-events-moved"] {
        passes_with_ecdsa(&["--scenario", scenario]);
    }
}

#[test]
fn the_questions_of_a_block_share_a_transaction_without_delaying_a_lone_one_or_awaiting_a_straggler() {
    passes_with_ecdsa(&["--scenario", "batch-default-siblings"]);
}

#[test]
fn an_aggregator_waits_for_a_slow_signer_but_not_for_one_that_is_down() {
    passes("batch-default-last-signer");
}

#[test]
fn a_copied_batch_suspends_nothing() {
    passes_with_ecdsa(&["--scenario", "batch-copied"]);
}

#[test]
fn answers_go_alone_when_members_refuse_their_batch() {
    passes_with_ecdsa(&["--scenario", "batch-refused"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_seed_with_faults_mines_batches() {
    let (passed, last) = run(&["--batch", "--seed", "2"]);
    assert!(passed && last[0].contains(" batches ") && !last[0].contains(" 0 batches "), "{last:?}");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_batches_respect_turns_waits_operator_sets_and_the_contracts_span() {
    for scenario in ["batch-turns", "batch-long-wait", "batch-across-sets", "batch-beyond-span"] {
        passes(scenario);
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_batch_survives_bad_replies_a_stuck_transaction_and_a_front_runner() {
    for scenario in ["batch-bad-replies", "batch-stuck", "batch-front-run"] {
        passes(scenario);
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_neither_leader_nor_aggregator_can_abuse_batches() {
    passes("batch-size-inflated");
    passes("batch-of-a-byzantine-aggregator");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_more_seeds_are_deterministic() {
    for seed in ["2", "6"] {
        is_deterministic(&["--seed", seed]);
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_task_takes_as_few_round_trips_with_seven_voters_as_with_three() {
    for nodes in [3, 5, 7] {
        let (passed, last) = run(&["--rounds", "--nodes", &nodes.to_string()]);
        let expected = [format!("transaction_rounds_{nodes} 3 rounds"), format!("certificate_rounds_{nodes} 3 rounds")];
        assert!(passed && last == expected, "{last:?}");
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_learners_traffic_at_most_doubles_when_the_cluster_triples() {
    let learner_figures = |nodes: &str| -> Vec<f64> {
        let (passed, text) = output_of(&["--traffic", "--nodes", nodes]);
        assert!(passed, "{text}");
        let lines = text.lines().filter(|line| line.starts_with("learner_"));
        lines.map(|line| line.split_once(' ').unwrap().1.parse().unwrap()).collect()
    };
    let small = learner_figures("9");
    let large = learner_figures("27");
    assert_eq!((small.len(), large.len()), (4, 4));
    assert!(
        small.iter().zip(&large).all(|(small, large)| *large > 0.0 && *large <= 2.0 * small),
        "{small:?}, {large:?}"
    );
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_assigned_task_takes_one_round_trip_more() {
    let (passed, last) = run(&["--rounds-of-assigned", "--nodes", "4"]);
    assert!(passed && last == ["transaction_rounds_4 4 rounds", "certificate_rounds_4 3.5 rounds"], "{last:?}");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_slow_operator_slows_no_task_of_another_leader_and_status_names_it() {
    for (what, trouble) in [
        ("link", "slow: it needs 0.4 s"),
        ("loss", "of its last 16 replies were late"),
        ("disk", "slow: its disk needs 0."),
    ] {
        let (passed, last) = run(&["--rounds", "--nodes", "4", "--slow-operator", what]);
        let expected = [trouble, "transaction_rounds_4 3 rounds", "certificate_rounds_4 3 rounds"];
        assert!(
            passed && last.iter().zip(expected).all(|(line, expected)| line.contains(expected)),
            "{what}: {last:?}"
        );
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_shared_account_has_no_nonce_gaps_despite_cancellations_and_deep_reorgs() {
    passes_with(&["--scenario", "shared-account", "--seed", "3"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_the_cluster_survives_a_leader_crash_during_a_membership_change() {
    passes("voters-half-changed");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_node_that_wants_to_leave_transfers_leadership_even_while_voters_change() {
    passes("half-changed-and-leaving");
}

#[test]
fn a_lost_transaction_does_not_hold_up_the_later_ones() {
    passes("nonce-left-open");
}

#[test]
fn an_event_that_an_endpoint_leaves_out_is_found_later() {
    passes("event-left-out");
}

#[test]
fn a_task_ends_when_somebody_else_has_submitted_its_answer() {
    passes("answer-copied");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_operators_sign_again_after_their_disks_were_full() {
    passes("disks-full-for-a-moment");
}

#[test]
fn a_deposed_leader_learns_of_the_election_from_a_follower() {
    // In nearly half of the seeds, the others commit nothing in the entry's place. Then the run tests nothing.
    let mut runs = (3..20).map(|seed| run(&["--scenario", "former-leader", "--seed", &seed.to_string()]));
    let (passed, last) = runs.find(|(_, last)| !last.iter().any(|line| line.starts_with("UNTESTED"))).unwrap();
    assert!(passed, "{last:?}");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_voter_that_restarts_does_not_vote_twice() {
    passes("voter-restarts");
}

#[test]
fn another_operator_finishes_a_task_whose_aggregator_is_cut_off() {
    passes("aggregator-cut-off");
}

#[test]
fn operators_that_agree_first_lock_nothing_while_they_differ() {
    passes("split-avoided");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_slow_calls_are_repeated_after_their_results_differ() {
    passes("split-avoided-slowly");
}

#[test]
fn a_split_is_named_and_unlocked_without_a_release() {
    passes("split-unlocked");
}

#[test]
fn a_version_that_is_marked_as_faulty_completes_no_half_signed_answer() {
    let (passed, last) = run(&["--scenario", "replaced-version"]);
    assert!(passed && last[0].contains(" 2 needed an unlock"), "{last:?}");
}

#[test]
fn a_second_certificate_for_an_answer_changes_nothing() {
    passes("certified-twice");
}

#[test]
fn an_operator_that_loses_power_after_signing_signs_nothing_else() {
    passes("power-fails-after-signing");
}

#[test]
fn a_leader_that_nobody_follows_stops_leading() {
    passes("leader-alone");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_tasks_complete_under_any_leader_while_links_stay_broken() {
    passes("links-broken-for-long");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_operator_recovers_automatically_after_its_disk_was_full_for_long() {
    passes("disk-full-for-long");
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_an_operator_forgets_nothing_on_a_disk_that_fails_each_minute() {
    passes("disk-fails-each-minute");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_operator_forgets_nothing_when_its_disk_loses_pages_of_databases() {
    passes("databases-not-written");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_timers_follow_the_time_though_the_leaders_clock_is_minutes_off() {
    passes("clocks-minutes-off");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_node_rejects_a_stale_database_and_tolerates_other_stale_files() {
    passes("a-file-of-yesterday");
}

#[test]
fn a_panic_and_a_hang_fail_the_run() {
    let (passed, last) = run(&["--scenario", "panic"]);
    assert!(!passed && last.iter().any(|line| line == "  rule: nothing panics"), "{last:?}");
    let (passed, last) = run(&["--scenario", "hang", "--limit", "5"]);
    assert!(!passed && last.iter().any(|line| line == "  rule: a run ends"), "{last:?}");
}

/// With three operators, the complaint of one is enough. `cargo xtask sim --versions` runs 1,000 tasks for each seed.
#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_only_faulty_versions_are_rolled_back_despite_noisy_results() {
    let (passed, last) = run(&["--short-versions", "--nodes", "3"]);
    assert!(passed && last[0].starts_with("5 good versions stay"), "{last:?}");
}

#[test]
fn a_threshold_falls_in_small_steps_with_delays_although_nodes_restart() {
    passes("thresholds-step-by-step");
}

#[test]
fn approving_one_of_two_proposals_discards_the_other() {
    passes("two-proposals");
}

#[test]
fn a_byzantine_member_cannot_force_settings_by_upgrade_or_forgery() {
    passes("settings-of-a-liar");
}

#[test]
fn an_old_ledger_is_raised_before_anything_is_signed_and_its_responses_still_count() {
    passes("old-ledger");
}

#[test]
fn a_waiting_version_of_a_removed_publisher_does_not_become_active() {
    passes("publisher-removed");
}

#[test]
fn nodes_demand_their_own_number_of_publishers_although_a_majority_lowers_it() {
    // Odd seeds have three publishers.
    passes_with(&["--seed", "3", "--scenario", "publisher-threshold-lowered"]);
}

#[test]
fn a_version_becomes_active_without_a_member_only_if_the_voters_find_it_down() {
    passes("activation-with-a-member-down");
}

#[test]
fn an_operator_without_a_disk_joins_no_cluster_with_another_id() {
    passes("false-cluster");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_median_tolerates_one_silent_malformed_or_outlier_observer() {
    passes("observed-with-one-liar");
}

#[test]
fn a_censoring_leader_needs_half_the_threshold_stake_to_control_the_median() {
    passes("observed-by-the-chosen");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_nobody_answers_a_task_whose_observations_are_forged_old_doubled_or_too_few() {
    passes("observed-and-forged");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_leader_gets_one_value_however_often_it_asks_and_is_replaced_if_it_drops_the_result() {
    passes("observed-and-dropped");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_answer_that_does_not_follow_from_the_observations_needs_the_threshold_and_is_noticed() {
    passes("observed-and-ignored");
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_observed_tasks_complete_with_one_operator_down_and_one_byzantine() {
    passes("observed-40-times");
}

#[test]
fn a_slow_or_failing_service_holds_up_only_the_tasks_of_its_own_events() {
    passes_with(&["--scenario", "slow-service", "--observe"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_task_with_observations_takes_four_round_trips() {
    let (passed, last) = run(&["--rounds", "--observe", "--nodes", "4"]);
    assert!(passed && last == ["transaction_rounds_4 4 rounds", "certificate_rounds_4 4 rounds"], "{last:?}");
}

#[test]
fn a_join_reply_is_repeated_unless_the_node_lost_its_disk() {
    passes("answer-and-disk-lost");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_adversary_is_deterministic_and_violates_no_invariant() {
    is_deterministic(&["--adversary", "--seed", "0"]);
}

#[test]
fn forged_and_malformed_requests_of_every_kind_violate_no_invariant() {
    passes("requests-forged");
}

#[test]
fn no_invented_request_is_answered() {
    passes("invented-requests");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_no_operator_signs_two_tasks_of_one_event() {
    passes("events-twice");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_leader_that_marks_its_successors_down_is_replaced() {
    passes("successors-marked-down");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_leader_that_sends_nothing_to_one_voter_is_replaced() {
    passes("followers-starved");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_unsent_transaction_blocks_no_task_and_costs_others_no_gas() {
    passes("transactions-never-sent");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_change_of_urls_removes_nobody() {
    passes("url-change-replayed");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_aggregator_neither_fails_a_task_nor_spoils_its_certificate() {
    passes("tasks-failed");
    passes("certificates-falsified");
}

#[test]
fn questions_wait_while_accounts_are_empty_and_are_then_answered_once() {
    passes("empty-accounts");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_leader_can_neither_skip_a_question_nor_give_it_up() {
    passes("questions-skipped");
    passes("questions-planned");
    passes("answers-reused");
    passes("numbers-reused");
    passes("closed-as-answered");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_flood_among_ignored_events_is_answered_once() {
    passes("flood");
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_questions_outlast_an_outage_until_their_deadline() {
    passes("service-down");
    passes("past-the-deadline");
    passes("old-states");
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_failing_questions_starve_no_others_and_keep_their_tasks() {
    passes("questions-that-trap");
    passes("one-question-stuck");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_nobody_pays_for_an_answer_after_the_contracts_response_window() {
    passes("response-window");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_leader_that_reaches_too_little_stake_transfers_leadership() {
    passes("leader-without-stake");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_successor_answers_what_is_open_and_nothing_else() {
    passes("lost-majority");
    passes("late-member");
    passes("skipped-at-loss");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_operators_that_lost_their_guards_sign_a_predecessors_questions_only_after_an_unlock() {
    passes("late-unlock");
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_outbound_only_members_survive_failover_plugin_swap_and_restarts() {
    for more in [&["--seed", "0", "--observe"][..], &["--seed", "1"]] {
        passes_with(&[&["--scenario", "outbound-only"][..], more].concat());
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_members_close_and_open_their_ports_and_the_last_voter_keeps_its_listener() {
    passes("outbound-only-switch");
}

#[test]
fn a_follower_whose_ports_are_closed_is_not_ready_within_15_seconds_and_says_why() {
    passes("ports-closed");
}

#[test]
fn a_leader_whose_ports_are_closed_is_replaced_as_soon_as_a_command_waits_for_it() {
    passes_with(&["--scenario", "leader-firewalled", "--nodes", "4", "--seed", "0"]);
}

#[test]
fn the_tasks_of_a_killed_leader_are_certified_within_one_and_a_half_seconds() {
    passes("failover-after-a-kill");
    passes("failover-with-rotation");
}

#[test]
fn responses_follow_a_task_that_is_taken_from_a_silent_aggregator() {
    passes("failover-of-an-aggregator");
}

#[test]
fn a_lost_leaders_planned_transaction_is_replaced_although_leadership_keeps_moving() {
    passes_with(&["--scenario", "plan-orphaned", "--nodes", "4"]);
}

#[test]
fn a_former_leaders_underpriced_transaction_does_not_create_a_task_twice() {
    passes_with(&["--scenario", "plan-underpriced", "--nodes", "4"]);
}

#[test]
fn resets_and_slow_links_cause_no_election() {
    passes("failover-not-after-resets");
}

#[test]
fn a_healthy_cluster_logs_no_warning() {
    let (passed, log) = output_of(&["--scenario", "healthy", "--nodes", "4", "--seed", "0", "--verbose"]);
    let warnings: Vec<&str> = log.lines().filter(|line| line.contains(" WARN ") || line.contains(" ERROR ")).collect();
    assert!(passed && log.contains(" INFO ") && warnings.is_empty(), "{warnings:#?}");
}

/// In seed 85 the leader creates a signed task again with another flag. In 879 it marks the voters with right clocks as down.
#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_no_question_is_lost_to_recreated_tasks_or_false_clocks() {
    for (seed, nodes) in [("85", "4"), ("879", "7")] {
        passes_with(&["--adversary", "--seed", seed, "--nodes", nodes, "--block-time", "1000"]);
    }
}

#[test]
fn pending_answers_are_mined_within_five_blocks_of_a_sixfold_fee_rise() {
    passes_with_ecdsa(&["--scenario", "fee-rise"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_batches_and_fast_chains_follow_a_fee_rise() {
    passes_with_ecdsa(&["--scenario", "fee-rise", "--batch"]);
    passes_with_ecdsa(&["--scenario", "fee-rise-fast-blocks"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_payment_failure_ends_with_the_fee_spike() {
    passes_with_ecdsa(&["--scenario", "fee-spike-small-balance"]);
    passes_with_ecdsa(&["--scenario", "fee-spike-daily-limit"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_node_pays_up_to_its_limits_and_no_more() {
    passes_with_ecdsa(&["--scenario", "fee-near-limit"]);
    passes_with_ecdsa(&["--scenario", "daily-limit-reached"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_blocked_sender_gives_up_its_turn_and_names_the_nonce() {
    passes_with_ecdsa(&["--scenario", "sender-blocked"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_lost_transaction_is_rebroadcast_while_receipts_are_refused() {
    passes_with_ecdsa(&["--scenario", "lost-while-indexing"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_full_nodes_suffice_after_an_outage_beyond_128_blocks() {
    passes_with_ecdsa(&["--scenario", "pruned-outage"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_crash_during_repricing_blocks_no_account() {
    passes_with_ecdsa(&["--scenario", "fee-rise-restart"]);
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_an_unaffordable_answer_delays_no_other() {
    passes_with_ecdsa(&["--scenario", "costly-answer"]);
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_an_avs_with_a_low_fee_limit_does_not_block_its_neighbour() {
    passes("fee-limits-differ");
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_nobody_is_reassigned_or_accused_during_an_hour_above_the_fee_limit() {
    passes_with_ecdsa(&["--scenario", "fee-above-limit-for-an-hour"]);
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_batches_outlast_spikes_blocked_senders_and_outages() {
    for scenario in
        ["fee-above-limit", "fee-spike-small-balance", "fee-rise-restart", "sender-blocked", "pruned-outage"]
    {
        passes_with_ecdsa(&["--scenario", scenario, "--batch"]);
    }
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_a_seed_with_moving_fees_is_deterministic() {
    is_deterministic(&["--fees", "--seed", "2"]);
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_a_false_plan_is_closed_although_the_state_of_its_event_is_pruned() {
    passes_with(&["--seed", "193", "--nodes", "4", "--fees", "--adversary", "--block-time", "1000"]);
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_an_account_that_becomes_free_does_not_race_the_next_aggregator() {
    passes_with(&["--seed", "15", "--nodes", "4", "--batch", "--fees", "--outages", "--block-time", "1000"]);
}

#[test]
fn a_fix_answers_the_questions_on_which_a_release_trapped() {
    passes("fix-task-trap");
}

#[test]
fn a_rollback_answers_the_questions_on_which_a_release_trapped() {
    passes("rollback-task-trap");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_sweep_finds_the_events_that_a_release_hid() {
    passes("fix-filter");
    passes("fix-no-filter");
    passes("fix-ignored");
    passes("fix-is-answered");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_fix_reopens_the_questions_that_a_release_refused() {
    passes("fix-refused-trigger");
    passes("fix-refused-task");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_fix_rescues_a_trap_in_every_callback() {
    passes("fix-trigger-trap");
    passes("fix-observe-trap");
    passes("fix-combine-trap");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_fix_observes_again_if_nobody_has_signed() {
    passes("fix-observation");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_trap_before_the_task_exists_causes_a_rollback() {
    passes("rollback-trigger-trap");
    passes("rollback-observe-trap");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_fixed_submit_delivers_the_signed_answer() {
    passes("fix-submit-failure");
    passes("fix-submit-revert");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_fix_rescues_slots_requests_and_off_chain_results() {
    passes("fix-slots-and-requests");
    passes("fix-claimed-slots-and-requests");
    passes("fix-refused-request");
    passes("fix-off-chain");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_fix_rescues_questions_from_before_an_outage() {
    passes("fix-after-outage");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_fix_rescues_declined_questions_without_their_tasks() {
    passes("fix-broken-fix-after-eviction");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_questions_survive_a_broken_fix_and_ten_swaps_during_a_batch() {
    passes("fix-broken-fix");
    passes("swaps-during-a-batch");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_new_subscription_gets_its_earlier_questions_answered() {
    passes("second-contract");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_half_signed_answer_completes_under_its_former_bundle_without_an_unlock() {
    let (passed, last) = run(&["--scenario", "guard-other-answer"]);
    assert!(passed && last[0].contains(" 0 needed an unlock"), "{last:?}");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_locked_question_raises_an_alert_and_is_answered_after_an_unlock() {
    for scenario in ["unlock-digest", "unlock-response", "guard-lost"] {
        let (passed, last) = run(&["--scenario", scenario]);
        assert!(passed && !last[0].contains(" 0 needed an unlock"), "{scenario}: {last:?}");
    }
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_neither_a_locked_minority_nor_new_keys_nor_pruning_need_an_unlock() {
    passes("guard-minority-signed");
    passes("guard-retired-keys");
    passes("guard-behind-the-cursor");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_leader_cannot_hide_a_trap_in_on_trigger_from_the_trial() {
    is_deterministic(&["--changes", "--seed", "187"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_seed_with_changes_is_deterministic() {
    is_deterministic(&["--changes", "--scheme", "ecdsa", "--seed", "1"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_leader_loses_no_question_by_forging_attempts() {
    passes_with_ecdsa(&["--scenario", "attempts-forged"]);
}

#[test]
fn questions_of_an_expired_table_are_answered_under_the_next_one() {
    passes("table-expires");
}

#[test]
fn nobody_signs_under_a_table_that_the_leader_has_chosen() {
    passes("table-chosen-by-leader");
}

#[test]
fn a_delegated_join_counts_only_while_its_signer_acts_for_the_operator() {
    passes("table-delegated-joins");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_operator_calls_a_slow_service_once_despite_a_new_leader_and_attempt() {
    passes("slow-task-new-attempt");
    passes("slow-observe-new-attempt");
}

#[test]
#[ignore = "takes minutes: `cargo xtask test scenarios`"]
fn extra_long_seeds_with_slow_calls_are_deterministic() {
    is_deterministic(&["--slow", "--seed", "1"]);
    is_deterministic(&["--slow", "--seed", "2"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_burst_costs_each_operator_one_call_per_question() {
    passes("burst-of-200");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_nobody_accuses_a_leader_that_waits_for_the_observers() {
    passes("burst-two-at-once");
}

#[test]
fn delayed_questions_hold_up_no_other_and_count_as_no_failure() {
    passes("crowd-of-20-delayed");
}

#[test]
fn questions_that_a_wrong_filter_hides_are_named_until_a_fix_answers_them() {
    passes("tally-wrong-filter");
}

#[test]
fn questions_that_a_wrong_is_answered_hides_are_named_until_a_fix_answers_them() {
    passes_with(&["--scenario", "tally-wrong-is-answered", "--seed", "1"]);
}

#[test]
fn questions_whose_logs_are_omitted_are_named_until_an_endpoint_serves_them() {
    passes_with(&["--scenario", "tally-omitted-logs", "--seed", "2"]);
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_an_answer_that_a_reorg_drops_before_finality_is_sent_again_despite_later_tasks_and_restarts() {
    passes("answer-dropped-before-finality");
}

#[test]
fn an_answer_from_an_orphaned_block_is_refused_and_replaced() {
    passes("orphaned-answer");
}

#[test]
fn an_answer_from_an_orphaned_block_is_refused_after_the_chain_forgets_the_hash() {
    passes("orphaned-answer-late");
}

#[test]
#[ignore = "long-running: `cargo xtask test scenarios`"]
fn long_a_member_that_is_away_for_long_delays_an_upgrade_and_follows_it_later() {
    passes("upgrade-while-away");
}

#[test]
fn an_answer_that_is_more_than_256_blocks_late_still_arrives() {
    passes("answer-after-256-blocks");
}

#[test]
fn an_answer_whose_block_is_forgotten_but_not_final_arrives_after_finality() {
    passes("answer-awaits-finality");
}
