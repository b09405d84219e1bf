//! Recognizes keys whose secret is public, so that nobody uses one on a chain where it matters.

use alloy_primitives::{Address, address, hex};
use eigenshift_bls::SecretKey;

use crate::ethereum::anvil::DEVELOPMENT_ACCOUNTS;

/// The default chain ids of anvil and Hardhat, and of `geth --dev`.
const DEVELOPMENT_CHAINS: [u64; 2] = [31_337, 1337];

/// Accounts with public keys, besides [`DEVELOPMENT_ACCOUNTS`].
const MORE_ACCOUNTS: [Address; 11] = [
    // Hardhat derives twenty accounts from the mnemonic from which anvil derives ten.
    address!("0xBcd4042DE499D14e55001CcbB24a551F3b954096"),
    address!("0x71bE63f3384f5fb98995898A86B02Fb2426c5788"),
    address!("0xFABB0ac9d68B0B445fB7357272Ff202C5651694a"),
    address!("0x1CBd3b2770909D4e10f157cABC84C7264073C9Ec"),
    address!("0xdF3e18d64BC6A983f673Ab319CCaE4f1a57C7097"),
    address!("0xcd3B766CCDd6AE721141F452C550Ca635964ce71"),
    address!("0x2546BcD3c84621e976D8185a91A922aE77ECEc30"),
    address!("0xbDA5747bFD65F08deb54cb465eB87D40e51B197E"),
    address!("0xdD2FD4581271e230360230F9337D5c0430Bf44C0"),
    address!("0x8626f6940E2eb28930eFb4CeF49B2d1F2C9C1199"),
    // Deploys the contracts of `eigenshift dev`.
    address!("0xDeb0f202Bc967885592a0F834B3b1a3eF205F79F"),
];

/// The BLS keys in `examples/price-oracle/keys`. The accounts there are anvil's.
const EXAMPLE_BLS_KEYS: [[u8; 32]; 4] = [
    hex!("111e6f6e372c543d9872b6564c3215eb2ef709427641f5a843146c1949d97cde"),
    hex!("1095ee7fa98a9bac072001dfd51d565a2b5352291621364cdf612f29504ea68c"),
    hex!("00887c7745c228ba45b5d00d39d9bdaf50b66b396b8ef606c1dce6b0764f724c"),
    hex!("29cc862849f3c5b0c166f4b305caa9e02f16202ae093c07f82ee2d4316eadb9b"),
];

/// A key, in the role in which it is used.
#[derive(Clone, Copy, Debug)]
pub enum Key<'a> {
    /// The account that controls an operator's stake.
    Operator(Address),
    /// The account that pays for a node's transactions.
    Sender(Address),
    /// An account that signs plugin versions.
    Publisher(Address),
    /// The key that signs an operator's responses.
    Bls(&'a SecretKey),
    /// The address of the ECDSA key that signs an operator's responses.
    Signing(Address),
}

/// A key whose secret is public. The message names the danger and the fix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KnownKey {
    /// Anybody can act as this operator.
    #[error(
        "the operator {0} is a development account whose secret key is public, so anybody can withdraw its stake or replace its \
         node: register with an account of your own"
    )]
    Operator(Address),
    /// Anybody can spend this sender's ether.
    #[error(
        "the sender {0} is a development account whose secret key is public, so anybody can take its ether: create another with \
         `eigenshift keys new ecdsa`"
    )]
    Sender(Address),
    /// Anybody can sign as this publisher.
    #[error(
        "the publisher {0} is a development account whose secret key is public, so anybody can sign a plugin version: replace it \
         in `publishers`, and in a running cluster with `eigenshift cluster set`"
    )]
    Publisher(Address),
    /// Anybody can sign this operator's responses.
    #[error(
        "the BLS key is a public example key, so anybody can sign with the operator's stake: create another with `eigenshift keys \
         new bls`, and register that one"
    )]
    Bls,
    /// Anybody can sign this operator's responses.
    #[error(
        "the signing key {0} is a development account whose secret key is public, so anybody can sign with the operator's stake: \
         create another with `eigenshift keys new ecdsa`, and register that one"
    )]
    Signing(Address),
}

impl Key<'_> {
    fn as_known(self) -> Option<KnownKey> {
        let is_known = |account: Address| DEVELOPMENT_ACCOUNTS.contains(&account) || MORE_ACCOUNTS.contains(&account);
        match self {
            Self::Operator(account) => is_known(account).then_some(KnownKey::Operator(account)),
            Self::Sender(account) => is_known(account).then_some(KnownKey::Sender(account)),
            Self::Publisher(account) => is_known(account).then_some(KnownKey::Publisher(account)),
            Self::Signing(account) => is_known(account).then_some(KnownKey::Signing(account)),
            Self::Bls(key) => {
                let id = key.operator_id();
                let mut examples =
                    EXAMPLE_BLS_KEYS.iter().filter_map(|secret| SecretKey::from_bytes(key.curve(), secret).ok());
                examples.any(|example| example.operator_id() == id).then_some(KnownKey::Bls)
            }
        }
    }
}

/// Whether this is the id of a local chain, such as anvil's.
#[must_use]
pub fn is_development_chain(chain_id: u64) -> bool {
    DEVELOPMENT_CHAINS.contains(&chain_id)
}

/// Returns those of `keys` whose secret is public, each once. Always empty on a development chain, for which these keys are meant.
#[must_use]
pub fn known_keys<'a>(chain_id: u64, keys: impl IntoIterator<Item = Key<'a>>) -> Vec<KnownKey> {
    if is_development_chain(chain_id) {
        return Vec::new();
    }
    let mut known = Vec::new();
    for key in keys.into_iter().filter_map(Key::as_known) {
        if !known.contains(&key) {
            known.push(key);
        }
    }
    known
}

#[cfg(test)]
mod tests {
    use alloy_primitives::keccak256;
    use eigenshift_bls::Curve;

    use super::*;
    use crate::Wallet;

    fn roles(account: Address) -> [Key<'static>; 3] {
        [Key::Operator(account), Key::Sender(account), Key::Publisher(account)]
    }

    #[test]
    fn a_public_account_is_reported_once_in_each_role_except_on_a_development_chain() {
        let dev_owner = Wallet::from_bytes(&keccak256(b"eigenshift dev")).unwrap().address();
        for account in DEVELOPMENT_ACCOUNTS.into_iter().chain(MORE_ACCOUNTS).chain([dev_owner]) {
            let expected = [KnownKey::Operator(account), KnownKey::Sender(account), KnownKey::Publisher(account)];
            assert_eq!(known_keys(1, roles(account).repeat(2)), expected);
            for chain_id in DEVELOPMENT_CHAINS {
                assert!(known_keys(chain_id, roles(account)).is_empty());
            }
        }
        assert!(known_keys(1, roles(Address::repeat_byte(0x11))).is_empty());
    }

    #[test]
    fn every_example_key_of_the_repository_is_known() {
        macro_rules! keys {
            ($($name:literal),*) => {
                [$(include_str!(concat!("../../../examples/price-oracle/keys/operator-", $name))),*]
            };
        }
        let accounts = keys!("1.key", "2.key", "3.key", "4.key");
        let bls_keys = keys!("1.bls", "2.bls", "3.bls", "4.bls");
        for curve in [Curve::Bn254, Curve::Bls12381] {
            for (account, bls) in accounts.into_iter().zip(bls_keys) {
                let account = Wallet::from_hex(account).unwrap().address();
                let secret: [u8; 32] = hex::decode(bls.trim()).unwrap().try_into().unwrap();
                let bls = SecretKey::from_bytes(curve, &secret).unwrap();
                let known = known_keys(8453, [Key::Operator(account), Key::Bls(&bls)]);
                assert_eq!(known, [KnownKey::Operator(account), KnownKey::Bls]);
            }
            assert!(known_keys(8453, [Key::Bls(&SecretKey::from_bytes(curve, &[7; 32]).unwrap())]).is_empty());
        }
    }
}
