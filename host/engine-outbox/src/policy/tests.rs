use super::Action::{Cancel, Rebroadcast, Reprice};
use super::*;
use crate::fixtures::slot;

/// The AVS `a` with a limit of 1,000 wei, at a base fee of 100 wei. The account's next nonce is 5.
struct World {
    nonces: Nonces,
    sender: Sender,
    seen: Observation,
    block_time: Duration,
    decision: Option<Decision>,
}

impl World {
    /// Each transaction is in the pool, and is given by its owner, nonce and fee cap.
    fn with(transactions: &[(&str, u64, u64)]) -> Self {
        let at = Moment::default();
        let slots = transactions.iter().map(|&(owner, nonce, max)| (nonce, slot(owner, nonce, max, at)));
        let nonces = Nonces { slots: slots.collect(), ..Nonces::default() };
        let avs = "a".parse().unwrap();
        let sender = Sender {
            wanted: nonces.slots.values().filter(|slot| slot.owner == avs).map(|slot| slot.tx).collect(),
            avs,
            max_fee_per_gas: 1000,
            grace_blocks: 5,
            stuck_after: Duration::from_secs(60),
            recorded: BTreeSet::new(),
        };
        let pending = transactions.last().map_or(5, |(_, nonce, _)| nonce + 1);
        let seen = Observation { at, mined: 5, pending, price: Some(GasPrice { base_fee: 100, tip: 1 }) };
        let mut world = Self { nonces, sender, seen, block_time: Duration::from_secs(2), decision: None };
        assert_eq!(world.after(0), []);
        world
    }

    fn price(&mut self, base_fee: u128, tip: u128) -> &mut Self {
        self.seen.price = Some(GasPrice { base_fee, tip });
        self
    }

    fn slot(&mut self, nonce: u64) -> &mut Slot {
        self.nonces.slots.get_mut(&nonce).unwrap()
    }

    fn after(&mut self, blocks: u32) -> Vec<(u64, Action)> {
        self.seen.at.block += u64::from(blocks);
        self.seen.at.time += self.block_time * blocks;
        let decision = decide(&mut self.nonces, &self.sender, self.seen, self.decision.as_ref());
        self.decision.insert(decision).actions.iter().map(|(nonce, _, action)| (*nonce, *action)).collect()
    }

    fn blocked(&self) -> Option<Blocked> {
        self.decision.as_ref().unwrap().blocked
    }
}

#[test]
fn all_underpriced_transactions_are_repriced_in_the_next_block() {
    let mut world = World::with(&[("a", 5, 201), ("a", 6, 700), ("a", 7, 201)]);
    assert_eq!(world.price(200, 1).after(1), []);
    assert_eq!(world.price(600, 1).after(1), [(5, Reprice), (7, Reprice)]);
}

#[test]
fn stuck_or_outbid_transactions_are_repriced_together() {
    let pending = [("a", 5, 201), ("a", 6, 201)];
    let mut world = World::with(&pending);
    assert_eq!(world.after(29), []);
    assert_eq!(world.after(1), [(5, Reprice), (6, Reprice)]);
    world.seen.mined = 6;
    assert_eq!(world.after(1), [], "the account makes progress");
    let mut world = World::with(&pending);
    assert_eq!(world.price(100, 2).after(1), []);
    assert_eq!(world.after(1), [(5, Reprice), (6, Reprice)]);
}

#[test]
fn nothing_is_sent_or_blamed_while_fees_exceed_the_limit() {
    let mut world = World::with(&[("a", 5, 201), ("a", 6, 1000)]);
    world.price(1000, 1).seen.pending = 5;
    assert!((0..1800).all(|_| world.after(1).is_empty() && world.blocked().is_none()));
    assert_eq!(world.price(999, 1).after(1), [(5, Reprice), (6, Rebroadcast)]);
    assert_eq!(world.price(100, 1).after(1), [(5, Rebroadcast), (6, Rebroadcast)]);
    assert_eq!(world.blocked(), None);
}

#[test]
fn a_halted_chain_raises_no_fees() {
    let mut world = World::with(&[("a", 5, 201)]);
    world.seen.at.time += Duration::from_secs(3600);
    assert_eq!((world.after(0), world.blocked()), (vec![], None));
}

#[test]
fn only_refused_or_missing_transactions_are_rebroadcast_and_with_a_backoff() {
    let mut world = World::with(&[("a", 5, 201), ("a", 6, 201), ("a", 7, 201)]);
    world.slot(6).has_broadcast_failed = true;
    world.slot(7).rebroadcasts = 40;
    world.seen.pending = 7;
    assert_eq!(world.after(3), [(6, Rebroadcast)]);
    assert_eq!(world.after(1), [(6, Rebroadcast), (7, Rebroadcast)]);
}

#[test]
fn an_unwanted_transaction_is_cancelled_unless_a_reorg_dropped_it() {
    let mut world = World::with(&[("a", 5, 201), ("a", 6, 201)]);
    world.sender.wanted.clear();
    world.seen.mined = 6;
    assert_eq!(world.after(4), []);
    assert_eq!(world.price(5000, 1).after(1), [(6, Cancel)], "a cancellation need not meet the gas price");
    world.seen = Observation { mined: 5, pending: 5, ..world.seen };
    assert_eq!(world.price(100, 1).after(1), [(5, Rebroadcast), (6, Cancel)]);
}

#[test]
fn another_programs_transaction_is_named_and_never_replaced() {
    for (block_ms, blocks) in [(12_000, 5), (250, 40)] {
        let mut world = World::with(&[("a", 6, 201)]);
        world.block_time = Duration::from_millis(block_ms);
        assert_eq!((world.after(blocks - 1), world.blocked()), (vec![], None));
        assert_eq!((world.after(1), world.blocked()), (vec![], Some(Blocked::Foreign(5))));
        assert_eq!(world.after(10_000), []);
        world.seen.mined = 6;
        assert_eq!((world.after(1), world.blocked()), (vec![], None));
    }
}

#[test]
fn a_nonce_that_no_replacement_moves_is_named() {
    let mut world = World::with(&[("a", 5, 1000)]);
    assert_eq!((world.after(59), world.blocked()), (vec![], None));
    assert_eq!((world.after(1), world.blocked()), (vec![], Some(Blocked::NotMined(5))));
}

#[test]
fn small_gaps_are_filled_unless_a_worker_has_the_nonce() {
    let mut world = World::with(&[("a", 9, 201), ("a", 74, 201)]);
    world.seen.pending = 5;
    world.nonces.leased.insert(6);
    world.sender.recorded.insert(7);
    assert_eq!(world.after(4), [(9, Rebroadcast)]);
    assert_eq!(world.after(1), [(5, Cancel), (8, Cancel), (9, Rebroadcast)]);
}

#[test]
fn an_empty_transaction_is_bumped_a_limited_number_of_times() {
    let mut world = World::with(&[("a", 5, 201), ("a", 6, 201)]);
    world.sender.wanted.clear();
    world.slot(5).cancellations = 7;
    world.slot(6).cancellations = 8;
    assert_eq!(world.after(4), []);
    assert_eq!(world.after(1), [(5, Cancel)]);
    assert_eq!(world.price(600, 1).after(1), [(5, Cancel), (6, Cancel)]);
}

#[test]
fn an_underpriced_transaction_of_another_avs_is_replaced_only_if_it_is_in_the_way() {
    let mut world = World::with(&[("b", 5, 500), ("a", 6, 1000), ("b", 7, 500)]);
    assert_eq!(world.price(600, 1).after(1), []);
    assert_eq!(world.after(4), [], "its owner may still reprice it");
    assert_eq!(world.after(1), [(5, Cancel)]);
}

#[test]
fn transactions_from_before_a_restart_are_not_taken_for_another_programs() {
    let mut world = World::with(&[("a", 5, 201), ("a", 6, 201), ("a", 7, 201)]);
    (5..8).for_each(|nonce| world.slot(nonce).signed = None);
    world.sender.wanted.clear();
    world.sender.recorded.insert(6);
    world.seen.pending = 7;
    assert_eq!((world.after(10), world.blocked()), (vec![(5, Cancel)], None));
}

#[test]
fn a_lost_transaction_from_before_a_restart_blocks_later_ones_only_while_a_task_follows_it() {
    let mut world = World::with(&[("a", 5, 201), ("a", 6, 201)]);
    world.slot(5).signed = None;
    world.seen.pending = 5;
    assert_eq!(world.after(10), [(6, Rebroadcast)]);
    let lost = world.slot(5).tx;
    world.sender.wanted.remove(&lost);
    assert_eq!(world.after(1), [(5, Cancel), (6, Rebroadcast)]);
}

#[test]
fn an_endpoint_that_drops_transactions_gets_them_again_but_with_bounded_tips() {
    let mut world = World::with(&[("a", 5, 201), ("a", 6, 201)]);
    world.slot(6).fees = Some(Fees { max: 201, tip: 8 });
    world.seen.pending = 5;
    assert_eq!(world.after(30), [(5, Rebroadcast), (5, Reprice), (6, Rebroadcast)]);
}

#[test]
fn an_idle_avs_frees_the_account_from_a_stopped_one() {
    let mut world = World::with(&[("b", 5, 201)]);
    assert_eq!(world.after(29), []);
    assert_eq!(world.after(1), [(5, Cancel)]);
}

#[test]
fn an_underpriced_nonce_that_cannot_be_outbid_is_named() {
    let mut world = World::with(&[("b", 5, 950), ("a", 6, 1000)]);
    assert_eq!((world.price(980, 1).after(1), world.blocked()), (vec![], None));
    assert_eq!((world.after(5), world.blocked()), (vec![], Some(Blocked::Irreplaceable(5))));
    assert_eq!((world.price(900, 1).after(1), world.blocked()), (vec![], None));
}
