//! Chooses one reply among those of several members, any of which may lag or be malicious. Does no I/O.

use std::cmp::Ordering;

/// Returns the reply that the fewest others contradict. `compare` returns `None` for replies that differ but have no order.
///
/// Without an order, this is the most common reply. With one, replies on opposite sides offset each other, so this is the median: a
/// minority cannot move it outside the range of the honest replies, even if those all differ. In a tie, the greater reply wins, because
/// the other may lag; then the last one.
pub fn choose<T>(replies: &[T], compare: impl Fn(&T, &T) -> Option<Ordering>) -> Option<&T> {
    replies.iter().rev().min_by_key(|&reply| {
        let count = |order: Option<Ordering>| replies.iter().filter(|&other| compare(other, reply) == order).count();
        let greater = count(Some(Ordering::Greater));
        (count(None) + greater.max(count(Some(Ordering::Less))), greater)
    })
}

/// [`choose`] for replies that have no order.
pub fn most_common<T: PartialEq>(replies: &[T]) -> Option<&T> {
    choose(replies, |one, other| (one == other).then_some(Ordering::Equal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_an_order_the_most_common_reply_wins_and_in_a_tie_the_last() {
        assert_eq!(most_common(&[1, 1, 2, 3, 4]), Some(&1));
        assert_eq!(most_common(&[2, 1, 2, 1, 3]), Some(&1));
        assert_eq!(most_common::<u8>(&[]), None);
    }

    #[test]
    fn with_an_order_the_median_wins_although_a_minority_colludes() {
        let median = |replies: &[u8]| choose(replies, |one, other| Some(one.cmp(other))).copied();
        assert_eq!(median(&[99, 99, 5, 6, 7]), Some(7));
        assert_eq!(median(&[5, 6, 7, 0, 0]), Some(5));
        assert_eq!(median(&[6, 5]), Some(6));
    }
}
