//! Opens key files, and connects to remote signers. Decrypting a key takes about a second, and blocks.

mod open;
mod signing;

pub use eigenshift_keys::{Content, KeyError, account, bls, keystore_error, parse_plain_secret, password, read};
pub(crate) use open::open_operator_account;
pub use open::{open_operator_keys, open_retired_keys, open_sender, open_signing_key, open_upkeep};
pub use signing::SigningKey;
