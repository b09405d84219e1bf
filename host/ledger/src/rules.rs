//! What each ledger version changes, by name. Only this module compares version numbers.
//!
//! Stored logs replay under the rules of their time, so the ledger keeps those of every version. Nodes work only from
//! [`FIRST_RUNNABLE_VERSION`] on. The names of the rules up to it are private, because nothing else may depend on them. A later rule
//! is public if the engine has a half of it, so that one search finds both halves.

pub use eigenshift_types::ledger_version::FIRST_RUNNABLE_VERSION;
use eigenshift_types::ledger_version::{LEDGER_VERSION, is_runnable};

/// The rules of one ledger version. They are derived from the version, and never stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    version: u32,
}

/// Declares a method for each rule, grouped by the first version that has it.
macro_rules! rules {
    ($(since $version:literal { $($(#[$doc:meta])* $visibility:vis $name:ident,)* })*) => {
        impl Rules {
            $($(
                $(#[$doc])*
                #[must_use]
                $visibility const fn $name(self) -> bool {
                    self.includes($version)
                }
            )*)*
        }
    };
}

rules! {
    since 3 {
        /// A change of settings may replace the registry.
        pub(crate) allows_registry_changes,
        /// A change of settings may not lower the version.
        pub(crate) forbids_downgrades,
    }
    since 4 {
        /// Contract events are tracked in the [queue](crate::queue), and retried until their deadline.
        pub(crate) has_question_queue,
        /// Ending a task without a result needs the approval of a majority of voters.
        pub(crate) endings_need_approval,
        /// Replacing the task of another trigger needs that approval, too.
        pub(crate) replacements_need_approval,
        /// An event may take the index of an ended timer or request task, even a certified one.
        pub(crate) events_reclaim_indexes,
        /// A majority's complaints reject an invalid task or certificate, even after the task has ended.
        pub(crate) has_binding_complaints,
        /// Each voter has its own quota of complaints, so that nobody can evict those of the others.
        pub(crate) has_complaint_quotas,
        /// A task has exactly the settings' thresholds, and an event's task has the event's block.
        pub(crate) pins_task_terms,
        /// The newest slot of each timer stays consumed, and slots may be block numbers.
        pub(crate) tracks_timer_slots,
        /// At its limit of intents, a task evicts those of former aggregators.
        pub(crate) evicts_former_intents,
        /// Events of other chains may create tasks.
        pub(crate) allows_source_chains,
        /// Members may accept no inbound connections.
        pub(crate) allows_outbound_only,
        /// An older join authorization cannot replace a member with a newer one.
        pub(crate) refuses_superseded_joins,
        /// A member may report that it waits for a bundle, and may change its report.
        pub(crate) has_revisable_bundle_reports,
        /// A bundle is activated without the stake margin if every member that is up has loaded it.
        pub(crate) waives_activation_margin,
    }
    since 5 {
        /// A full queue pauses intake and evicts nothing, and a question's next attempt may bind another bundle or table.
        pub(crate) has_durable_questions,
        /// An activation reopens the declined questions, and starts a sweep of the events behind the cursor.
        pub(crate) sweeps_on_activation,
        /// Timer slots and the requests of applications get further attempts, like events.
        pub(crate) retries_slots_and_requests,
        /// A new member signs every task whose first attempt began after its own account's last departure.
        pub(crate) tracks_departures,
        /// The cluster's task indexes may have [`CLUSTER_INDEX_FLAG`](crate::state::CLUSTER_INDEX_FLAG).
        pub(crate) splits_task_indexes,
        /// An answered event's task is evicted only after a majority of voters has [verified](crate::verified) it.
        pub(crate) retains_unverified_tasks,
        /// Failures of every callback count toward a rollback, but only during the trial, and they expire.
        pub(crate) bounds_automatic_rollback,
        /// Releases may be signed as EIP-712 data, and the settings may require several publishers.
        pub(crate) allows_publisher_thresholds,
        /// A join may be authorized by an account that acts for the operator on chain.
        pub(crate) allows_delegated_joins,
    }
    since 6 {
        /// Beyond the quota, a waiting question keeps only its event's position and its last attempt, and intake continues.
        pub(crate) parks_questions,
        /// The tasks of one group have the same aggregator if their results stay off chain, so their certificates travel and are
        /// verified together.
        pub(crate) aggregates_groups_together,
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

    /// Whether a node works under these rules. See [`FIRST_RUNNABLE_VERSION`].
    #[must_use]
    pub const fn is_runnable(self) -> bool {
        is_runnable(self.version)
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
