//! EigenLayer's BLS scheme over BN254: signatures and operator ids in G1, verification keys in G2.
//!
//! `encode` and `decode` use the encoding of EigenLayer's contracts and of the precompiles of EIP-196 and EIP-197:
//! coordinates of 32 bytes, big-endian, the imaginary part of a G2 coordinate first, the identity all zeros.
//!
//! # Libraries
//! Pairings take most of the time of a task, so on x86-64 this crate computes them itself (`pairing`, `field`). `cargo xtask bench bls mcl`
//! compares that code with arkworks (Rust) and mcl (C++). Multiplication by a secret key is also this crate's code
//! (`constant_time`, `coordinate`), because arkworks is not constant-time. Everything else builds on arkworks' point arithmetic, which runs on
//! every processor. This crate and arkworks represent field elements in the same form, so nothing is converted.

mod combine;
mod constant_time;
mod coordinate;
mod encoding;
#[cfg(target_arch = "x86_64")]
mod field;
mod hash;
mod multiply;
mod pairing;
mod points;
mod secret;
mod verify;

pub use hash::{hash_to_g1, operator_id};
pub use points::{G1, G2};
pub use secret::SecretKey;
pub use verify::{PreparedKey, all_match, matches, verify, verify_each};
