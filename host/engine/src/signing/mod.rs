//! The operator's BLS key, the guard against double signing, and evidence of equivocation.

pub mod bls_key;
pub mod evidence;
pub mod guard;
