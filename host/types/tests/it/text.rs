//! Amounts and durations in human-readable form.

use eigenshift_types::duration::text;
use eigenshift_types::{Amount, InvalidAmount, U256};

#[test]
fn an_amount_is_read_as_it_was_written() {
    let ten = |exponent: u64| U256::from(10).pow(U256::from(exponent));
    for (text, wei) in [
        ("0 ether", U256::ZERO),
        ("1 ether", ten(18)),
        ("0.5 ether", ten(17) * U256::from(5)),
        ("1200.000000000000000001 ether", ten(20) * U256::from(12) + U256::from(1)),
        ("20 gwei", ten(9) * U256::from(20)),
        ("1.5 gwei", ten(8) * U256::from(15)),
        ("7 wei", U256::from(7)),
    ] {
        let amount: Amount = text.parse().unwrap();
        assert_eq!((amount.0, amount.to_string().as_str()), (wei, text));
    }
    for (text, same) in
        [("10000000 gwei", "0.01 ether"), ("0.2 ETH", "0.2 ether"), ("100gwei", "100 gwei"), ("1  Ether", "1 ether")]
    {
        assert_eq!(text.parse::<Amount>().unwrap().to_string(), same);
    }
    for text in
        ["", "1", "ether", " ether", "1 ethers", "1. ether", ".5 ether", "-1 wei", "+1 wei", "0.5 wei", "1e3 wei"]
    {
        assert_eq!(text.parse::<Amount>(), Err(InvalidAmount), "{text:?}");
    }
    let too_much = format!("{} ether", "9".repeat(70));
    assert_eq!(too_much.parse::<Amount>(), Err(InvalidAmount));
    for wei in [U256::MAX, ten(15), ten(14), ten(6), ten(5), U256::from(123_456_789_012_345_u64)] {
        assert_eq!(Amount(wei).to_string().parse::<Amount>().unwrap().0, wei);
    }
}

#[test]
fn a_duration_has_the_largest_unit_that_leaves_a_whole_number() {
    assert_eq!([0, 1500, 90_000, 120_000, 86_400_000].map(text), ["0ms", "1500ms", "90s", "2m", "24h"]);
}
