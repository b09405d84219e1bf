//! The pure rules of a channel: what to do with its release, and when to poll again.

use std::time::Duration;

use eigenshift_env::Backoff;
use eigenshift_release::{Publishers, Release, ReleaseError};
use eigenshift_types::{B256, Service};

/// Failures stretch an interval up to this length. A longer interval is not stretched.
const MAX_BACKOFF: Duration = Duration::from_secs(30 * 60);

/// A release for this AVS, signed by enough of this node's publishers. It omits the bundle, which may have 32 MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Trusted {
    pub digest: B256,
    pub sequence: u64,
}

impl Trusted {
    pub fn check(release: &Release, service: &Service, publishers: &Publishers) -> Result<Self, ReleaseError> {
        release.verify_threshold(service, &publishers.accounts, publishers.threshold)?;
        Ok(Self { digest: release.bundle.digest(), sequence: release.publication.sequence })
    }
}

/// The cluster's bundles according to this node's ledger, which may lag.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub activations: u64,
    /// Zero until the node has applied the cluster's first entry.
    pub active: B256,
    pub proposed: Vec<B256>,
    pub rolled_back: Vec<B256>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    Propose,
    /// The release is signed for a later activation. This node may still be catching up.
    Wait,
    /// The bundle is active or proposed.
    UpToDate,
}

/// Decides what to do with a channel's release. Fails if the release is stale.
///
/// Every activation, including an automatic rollback, raises the number of activations. So neither a tag that is moved back nor a release
/// that was rolled back can be proposed again without a new signature.
pub(super) fn next(release: Trusted, view: &View) -> Result<Next, ReleaseError> {
    let Trusted { digest, sequence } = release;
    let activations = view.activations;
    if view.active == B256::ZERO || sequence > activations {
        Ok(Next::Wait)
    } else if digest == view.active || view.proposed.contains(&digest) {
        Ok(Next::UpToDate)
    } else if sequence == activations {
        Ok(Next::Propose)
    } else if view.rolled_back.contains(&digest) {
        Err(ReleaseError::RolledBack { sequence, activations })
    } else {
        Err(ReleaseError::Stale { sequence, activations })
    }
}

/// When the next attempt is due, on the monotonic clock. The first one is due at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Schedule {
    due: Duration,
    failures: u32,
}

impl Schedule {
    pub fn is_due(&self, now: Duration) -> bool {
        now >= self.due
    }

    /// Records an attempt. Each consecutive failure doubles `interval`. `jitter` then adds up to a quarter, so that the members of a
    /// cluster do not poll together.
    pub fn record(&mut self, has_failed: bool, now: Duration, interval: Duration, jitter: u8) {
        self.failures = if has_failed { self.failures.saturating_add(1) } else { 0 };
        let delay = Backoff::new(interval, MAX_BACKOFF.max(interval)).delay(self.failures);
        self.due = now.saturating_add(delay).saturating_add(delay / 1024 * u32::from(jitter));
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_chain::Wallet;
    use eigenshift_types::{Address, Bundle};

    use super::*;

    const FIRST: B256 = B256::repeat_byte(1);
    const SECOND: B256 = B256::repeat_byte(2);

    fn view(activations: u64, active: B256) -> View {
        View { activations, active, ..View::default() }
    }

    fn decide(digest: B256, sequence: u64, view: &View) -> Result<Next, &'static str> {
        next(Trusted { digest, sequence }, view).map_err(|error| error.code())
    }

    #[test]
    fn only_a_release_for_this_avs_by_one_of_its_publishers_is_trusted() {
        let publisher = Wallet::from_bytes(&[0x51; 32]).unwrap();
        let service = Service { avs: "oracle".parse().unwrap(), chain_id: 1, service_manager: Address::repeat_byte(7) };
        let bundle = Bundle::new(vec![1; 8], "name = \"x\"");
        let digest = bundle.digest();
        let release = Release::sign(bundle, service.clone(), 3, None, |hash| publisher.sign_hash(hash)).unwrap();
        let check = |release: &Release, service: &Service, account: Address| {
            Trusted::check(release, service, &Publishers::new(&[account], 1)).map_err(|error| error.code())
        };
        assert_eq!(check(&release, &service, publisher.address()), Ok(Trusted { digest, sequence: 3 }));
        assert_eq!(check(&release, &service, Address::repeat_byte(9)), Err("release-untrusted"));
        let two = Publishers::new(&[publisher.address(), Address::repeat_byte(9)], 2);
        assert_eq!(Trusted::check(&release, &service, &two), Err(ReleaseError::Undersigned { signed: 1, needed: 2 }));
        let altered = Release { bundle: Bundle::new(vec![2; 8], "name = \"x\""), ..release.clone() };
        assert_eq!(check(&altered, &service, publisher.address()), Err("release-untrusted"));
        let other = Service { chain_id: 2, ..service };
        assert_eq!(check(&release, &other, publisher.address()), Err("release-other-avs"));
    }

    #[test]
    fn a_current_release_is_proposed_unless_it_is_proposed_or_active() {
        assert_eq!(decide(SECOND, 0, &view(0, FIRST)), Ok(Next::Propose));
        assert_eq!(decide(SECOND, 0, &View { proposed: vec![SECOND], ..view(0, FIRST) }), Ok(Next::UpToDate));
        assert_eq!(decide(SECOND, 0, &view(1, SECOND)), Ok(Next::UpToDate));
        assert_eq!(decide(FIRST, 0, &view(0, FIRST)), Ok(Next::UpToDate));
    }

    #[test]
    fn a_release_waits_until_this_node_has_caught_up() {
        assert_eq!(decide(FIRST, 0, &View::default()), Ok(Next::Wait));
        // The publisher goes back to the first bundle, which this node still takes for the active one.
        assert_eq!(decide(FIRST, 1, &view(0, FIRST)), Ok(Next::Wait));
        assert_eq!(decide(FIRST, 1, &view(1, SECOND)), Ok(Next::Propose));
    }

    #[test]
    fn a_tag_that_is_moved_back_is_stale() {
        assert!(matches!(
            next(Trusted { digest: FIRST, sequence: 0 }, &view(1, SECOND)),
            Err(ReleaseError::Stale { sequence: 0, activations: 1 })
        ));
    }

    #[test]
    fn a_release_that_was_rolled_back_needs_a_new_signature() {
        let view = View { rolled_back: vec![SECOND], ..view(2, FIRST) };
        assert!(matches!(next(Trusted { digest: SECOND, sequence: 0 }, &view), Err(ReleaseError::RolledBack { .. })));
        assert_eq!(decide(SECOND, 2, &view), Ok(Next::Propose));
    }

    #[test]
    fn failures_double_the_interval_up_to_a_limit_and_a_success_resets_it() {
        let minutes = |count: u64| Duration::from_secs(60 * count);
        let mut schedule = Schedule::default();
        assert!(schedule.is_due(Duration::ZERO));
        let mut delay = |has_failed, interval, jitter| {
            schedule.record(has_failed, Duration::ZERO, interval, jitter);
            schedule.due
        };
        assert_eq!([(); 4].map(|()| delay(true, minutes(5), 0)), [10, 20, 30, 30].map(minutes));
        assert!((0..100).all(|_| delay(true, minutes(600), 0) == minutes(600)));
        assert_eq!(delay(false, minutes(5), 0), minutes(5));
        let latest = delay(false, minutes(4), u8::MAX);
        assert!(minutes(4) < latest && latest < minutes(5), "{latest:?}");
    }
}
