//! Benchmarks compare their figures with targets. A missed target is reported, and fails nothing: it depends on the machine.

use std::fmt::Debug;

/// Prints a figure beside its upper limit.
pub fn report<T: Debug + PartialOrd + Copy>(what: &str, measured: T, limit: T) {
    let verdict = if measured <= limit { "met" } else { "MISSED" };
    println!("{what}: {measured:.2?}; the target of at most {limit:.2?} is {verdict}");
}
