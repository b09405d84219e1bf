//! What each ledger version changes, by name. Only this module compares version numbers.
//!
//! The ledger and the engine ask for the same name, so one search finds both halves of a rule.

use crate::settings::LEDGER_VERSION;

/// The rules of one ledger version. They are derived from the version, and never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    version: u32,
}

/// Declares a method for each rule, grouped by the first version that has it.
macro_rules! rules {
    ($(since $version:literal { $($(#[$doc:meta])* $name:ident,)* })*) => {
        impl Rules {
            $($(
                $(#[$doc])*
                #[must_use]
                pub const fn $name(self) -> bool {
                    self.includes($version)
                }
            )*)*
        }
    };
}

rules! {
    since 3 {
        /// A change of settings may replace the registry.
        allows_registry_changes,
        /// A change of settings may not lower the version.
        forbids_downgrades,
    }
    since 4 {
        /// Contract events are tracked in the [queue](crate::queue), and retried until their deadline.
        has_question_queue,
        /// Ending a task without a result needs the approval of a majority of voters.
        endings_need_approval,
        /// Replacing the task of another trigger needs that approval, too.
        replacements_need_approval,
        /// An event may take the index of an ended timer or request task, even a certified one.
        events_reclaim_indexes,
        /// A majority's complaints reject an invalid task or certificate, even after the task has ended.
        has_binding_complaints,
        /// Each voter has its own quota of complaints, so that nobody can evict those of the others.
        has_complaint_quotas,
        /// A task has exactly the settings' thresholds, and an event's task has the event's block.
        pins_task_terms,
        /// Every leader supplies the trigger of a task that it has created.
        supplies_triggers,
        /// The newest slot of each timer stays consumed, and slots may be block numbers.
        tracks_timer_slots,
        /// At its limit of intents, a task evicts those of former aggregators.
        evicts_former_intents,
        /// One transaction may submit the results of several tasks.
        allows_batches,
        /// Events of other chains may create tasks.
        allows_source_chains,
        /// Members may accept no inbound connections.
        allows_outbound_only,
        /// A cluster may succeed one that has lost its majority.
        allows_successors,
        /// An older join authorization cannot replace a member with a newer one.
        refuses_superseded_joins,
        /// Raft's membership follows a member's change of URLs.
        membership_follows_urls,
        /// A member may report that it waits for a bundle, and may change its report.
        has_revisable_bundle_reports,
        /// A bundle is activated without the stake margin if every member that is up has loaded it.
        waives_activation_margin,
        /// A wrong clock, a failing signer and similar causes are health issues of their own.
        has_detailed_health_issues,
    }
    since 5 {
        /// A full queue pauses intake and evicts nothing, and a question's next attempt may bind another bundle or table.
        has_durable_questions,
        /// An activation reopens the declined questions, and starts a sweep of the events behind the cursor.
        sweeps_on_activation,
        /// Timer slots and the requests of applications get further attempts, like events.
        retries_slots_and_requests,
        /// A new member signs every task whose first attempt began after its own account's last departure.
        tracks_departures,
        /// The cluster's task indexes may have [`CLUSTER_INDEX_FLAG`](crate::state::CLUSTER_INDEX_FLAG).
        splits_task_indexes,
        /// The signing guard locks an answer across bundles, tables and keys.
        locks_answers,
        /// An answered event's task is evicted only after a majority of voters has [verified](crate::verified) it.
        retains_unverified_tasks,
        /// Failures of every callback count toward a rollback, but only during the trial, and they expire.
        bounds_automatic_rollback,
        /// A bundle may declare that its calls take minutes, and every member extends its timeouts accordingly.
        allows_long_calls,
        /// Releases may be signed as EIP-712 data, and the settings may require several publishers.
        allows_publisher_thresholds,
        /// A join may be authorized by an account that acts for the operator on chain.
        allows_delegated_joins,
        /// One command may create or certify many tasks, and one request may deliver many responses.
        allows_groups,
    }
    since 6 {
        /// Beyond the quota, a waiting question keeps only its event's position and its last attempt, and intake continues.
        parks_questions,
        /// The tasks of one group have the same aggregator if their results stay off chain, so their certificates travel and are
        /// verified together.
        aggregates_groups_together,
    }
    since 7 {
        /// If all observers of a task report the same value, its request holds that value once. The ledger never decodes a request, so
        /// this rule only keeps out the nodes that cannot.
        stores_agreed_values_once,
        /// Requests and slots get flagged indexes if a plugin without `numbering` takes indexes from events. Only signers check that.
        splits_undeclared_indexes,
    }
}

impl Rules {
    pub const NEWEST: Self = Self::of(LEDGER_VERSION);

    #[must_use]
    pub const fn of(version: u32) -> Self {
        Self { version }
    }

    /// Whether these rules have everything that `version` introduced. This is for versions that arrive as data, such as
    /// [`Command::since`](crate::Command::since) or the newest version of a peer. Behaviour gets a named rule.
    #[must_use]
    pub const fn includes(self, version: u32) -> bool {
        self.version >= version
    }

    /// Whether this release knows no later version.
    #[must_use]
    pub const fn is_newest(self) -> bool {
        self.includes(LEDGER_VERSION)
    }
}

/// The smallest number of voters that is a majority of `voters`.
#[must_use]
pub const fn majority(voters: usize) -> usize {
    voters / 2 + 1
}
