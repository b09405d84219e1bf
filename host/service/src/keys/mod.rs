//! Opens key files, and connects to remote signers. Decrypting a key takes about a second, and blocks.

mod error;
mod open;
pub mod password;
mod signing;

pub use error::KeyError;
pub(crate) use open::open_operator_account;
pub use open::{
    Content, account, bls, keystore_error, open_operator_keys, open_retired_keys, open_sender, open_signing_key,
    parse_plain_secret, read,
};
pub use signing::SigningKey;
