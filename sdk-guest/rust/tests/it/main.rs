//! Tests of the SDK from both sides: through the traits that authors use, and through the WIT interfaces that the host
//! calls.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a panic fails the test")]

mod chains;
mod codecs;
mod events;
mod http;
mod lifecycle;
mod observe;
mod onchain;
mod optional;
mod shared_state;
