//! Simulates the operators whose observations `plugin test` passes to `combine`.

use eigenshift_types::logic::Observation;
use eigenshift_types::{B256, Bytes, OperatorId, U256};

/// Number of simulated operators that report the plugin's own observation, if the task lists no observations.
pub const DEFAULT_OBSERVERS: usize = 4;

/// Stake of an honest operator.
const STAKE: usize = 3;

fn operator(number: usize, stake: usize, value: Bytes) -> Observation {
    let id = B256::left_padding_from(&number.to_be_bytes());
    Observation { operator_id: OperatorId(id), stakes: vec![U256::from(stake)], value }
}

/// Returns the observations of honest operators, one for each value, sorted by operator id.
pub fn honest(values: Vec<Bytes>) -> Vec<Observation> {
    values.into_iter().zip(1..).map(|(value, number)| operator(number, STAKE, value)).collect()
}

/// Returns values that a Byzantine operator might report: wrong lengths, and extreme numbers in binary and in text.
pub fn garbage(honest: &[Observation], max_bytes: usize) -> Vec<Bytes> {
    let usual = honest.first().map_or(0, |observation| observation.value.len());
    let filled = |first: u8, rest: u8, length: usize| {
        Bytes::from(std::iter::once(first).chain(std::iter::repeat(rest)).take(length).collect::<Vec<u8>>())
    };
    vec![
        Bytes::new(),
        filled(0xff, 0xff, max_bytes),
        filled(b'9', b'9', max_bytes),
        filled(b'9', b'9', usual),
        filled(0, 0, usual),
        filled(0xff, 0xff, usual),
        filled(0x7f, 0xff, usual),
        filled(0x80, 0, usual),
    ]
}

/// Adds a Byzantine operator with at most a quarter of the stake: once as the first operator, and once as the last.
pub fn with_byzantine(honest: &[Observation], value: &Bytes) -> [Vec<Observation>; 2] {
    let byzantine = |number: usize| vec![operator(number, STAKE.min(honest.len()), value.clone())];
    [[byzantine(0), honest.to_vec()].concat(), [honest.to_vec(), byzantine(honest.len() + 1)].concat()]
}
