//! How long the aggregator waits for signers.

use std::time::Duration;

use eigenshift_aggregation::core::Core;
use eigenshift_aggregation::{Accepted, Event, Policy, ResponseError};
use eigenshift_bls::Curve;

use crate::fixture::{CURVES, Cluster, both_curves, digest, give, ms, quorums};

const NOW: Duration = Duration::ZERO;

fn the_policy_decides_for_how_many_non_signers_to_wait(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 5);
    for (non_signers, signers) in [(0, 5), (1, 4), (2, 3), (9, 3)] {
        let mut core = Core::new(1);
        let mut task = cluster.task(1, &[60], ms(0));
        task.policy = Policy::Wait { at_most: ms(50), non_signers };
        core.open(task).unwrap();
        let mut certified = None;
        for operator in 0..5 {
            let (_, events) = give(&mut core, &cluster.response(1, "k", operator, 1), NOW);
            if let Some(Event::Certified(certificate)) = events.into_iter().next() {
                certified.get_or_insert((operator + 1, certificate));
            }
        }
        let (after, certificate) = certified.unwrap();
        assert_eq!(after, signers, "{non_signers}");
        assert_eq!(cluster.signers(&quorums(&[60]), &certificate).len(), signers);
    }
    // Nor does the aggregator wait for operators that have signed another digest.
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[60], ms(50))).unwrap();
    for (operator, value) in [(0, 1), (1, 2), (2, 1), (3, 2)] {
        assert_eq!(give(&mut core, &cluster.response(1, "k", operator, value), NOW).1, []);
    }
    let (_, events) = give(&mut core, &cluster.response(1, "k", 4, 1), NOW);
    let [Event::Certified(certificate)] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!((certificate.digest, cluster.signers(&quorums(&[60]), certificate)), (digest(1), vec![0, 2, 4]));
}

both_curves! {
    the_policy_decides_for_how_many_non_signers_to_wait
}

#[test]
fn a_late_tick_leaves_no_deadline_behind() {
    for curve in CURVES {
        let cluster = Cluster::equal_on(curve, 3);
        let mut core = Core::new(2);
        core.open(cluster.task(1, &[50], ms(40))).unwrap();
        for operator in [0, 1] {
            assert_eq!(
                give(&mut core, &cluster.response(1, "k", operator, 1), ms(10)),
                (Ok(Accepted::Counted), vec![])
            );
        }
        let events = core.tick(ms(100));
        let [Event::Certified(_)] = events.as_slice() else { panic!("{events:?}") };
        assert_eq!(core.next_deadline(), None);
        core.open(cluster.task(2, &[50], ms(40))).unwrap();
        for operator in [0, 1] {
            give(&mut core, &cluster.response(2, "k", operator, 1), ms(110)).0.unwrap();
        }
        assert!(matches!(core.tick(ms(150)).as_slice(), [Event::Certified(_)]));
    }
}

#[test]
fn a_decoded_response_of_an_operator_without_stake_is_refused() {
    for curve in CURVES {
        let cluster = Cluster::on(curve, &[&[100, 0], &[0, 100]]);
        let mut core = Core::new(1);
        core.open(cluster.task(1, &[50], ms(50))).unwrap();
        let response = cluster.response(1, "k", 1, 1);
        let admitted = core.admit_decoded(&response, cluster.secrets[1].sign(digest(1)));
        assert_eq!(admitted.unwrap_err(), ResponseError::NoStake(response.operator));
    }
}
