//! Decides whether an operator's signed sender may be refunded. Does no I/O.

use std::collections::BTreeMap;

use eigenshift_types::Address;

use super::members::Member;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    NotAdmitted,
    /// The node is unreachable, or has no signed sender.
    Unsigned,
    /// The operator has signed for several senders.
    Ambiguous,
    /// The team knows another sender of the operator.
    Replaces {
        known: Address,
        signed: Address,
    },
    /// The account is, or belongs to, another operator.
    Shared(Address),
    Accepted(Address),
}

/// `known` has the senders in the launch file and its lock, by operator.
pub(super) fn judge(
    operator: Address,
    members: &BTreeMap<Address, Member>,
    known: &BTreeMap<Address, Address>,
) -> Verdict {
    let Some(member) = members.get(&operator).filter(|member| member.is_admitted) else { return Verdict::NotAdmitted };
    let Some(&signed) = member.senders.first() else { return Verdict::Unsigned };
    if member.senders.len() > 1 {
        return Verdict::Ambiguous;
    }
    let is_signed_by_other = members.iter().any(|(other, member)| {
        *other != operator && member.is_admitted && (*other == signed || member.senders.contains(&signed))
    });
    let is_known_of_other = known.iter().any(|(other, sender)| *other == signed || *sender == signed);
    match known.get(&operator) {
        // The team's own record outweighs another operator's claim.
        Some(&known) if known == signed => Verdict::Accepted(signed),
        Some(&known) => Verdict::Replaces { known, signed },
        None if is_signed_by_other || is_known_of_other => Verdict::Shared(signed),
        None => Verdict::Accepted(signed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operator_gets_one_sender_and_never_that_of_another() {
        let [own, other, first, second] = [1, 2, 3, 4].map(Address::repeat_byte);
        let member = |senders: Vec<Address>| Member {
            is_admitted: true,
            senders: senders.into_iter().collect(),
            ..Member::default()
        };
        for (signed, signed_by_other, known, expected) in [
            (vec![first], vec![second], None, Verdict::Accepted(first)),
            (vec![own], vec![], None, Verdict::Accepted(own)),
            (vec![], vec![first], None, Verdict::Unsigned),
            (vec![first, second], vec![], None, Verdict::Ambiguous),
            (vec![second], vec![], Some((own, first)), Verdict::Replaces { known: first, signed: second }),
            (vec![first], vec![first], None, Verdict::Shared(first)),
            (vec![first], vec![], Some((other, first)), Verdict::Shared(first)),
            (vec![other], vec![], None, Verdict::Shared(other)),
            (vec![first], vec![first], Some((own, first)), Verdict::Accepted(first)),
        ] {
            let members = BTreeMap::from([(own, member(signed)), (other, member(signed_by_other))]);
            let known: BTreeMap<Address, Address> = known.into_iter().collect();
            assert_eq!(judge(own, &members, &known), expected, "{members:?} {known:?}");
        }
    }
}
