//! Decides whether an AVS may use its signing key on this node.

use eigenshift_bls::{ContractKey, Scheme};
use eigenshift_engine::BlsKey;
use eigenshift_types::{Address, AvsId};

use crate::{AvsOptions, NodeError};

/// The keys that an AVS uses.
pub(crate) struct KeyClaim {
    /// The signing key, and the retired ones.
    keys: Vec<ContractKey>,
    /// Whether other AVSs of this node may use the same BLS key.
    shared: bool,
    /// The operator's account, and the account that sends transactions.
    accounts: [Address; 2],
}

impl KeyClaim {
    /// Fails if a key is not of the registry's scheme, or is one of the AVS's accounts.
    pub(crate) fn new(keys: Vec<ContractKey>, options: &AvsOptions<BlsKey>) -> Result<Self, NodeError> {
        let is_ecdsa = options.entrance.registry().kind().is_ecdsa();
        if let Some(key) = keys.iter().find(|key| is_ecdsa != (key.scheme() == Scheme::Ecdsa)) {
            return Err(NodeError::KeyScheme { key: key.scheme() });
        }
        let operator = options.wallet.address();
        let sender = options.transactions.sender.as_ref().map_or(operator, |sender| sender.address());
        let claim = Self { keys, shared: options.share_bls_key, accounts: [operator, sender] };
        claim.check_is_no_account_of(&claim)?;
        Ok(claim)
    }

    /// Fails if a signature for one of the two AVSs could be valid for the other.
    pub(crate) fn check_against(&self, other: &Self, other_avs: &AvsId) -> Result<(), NodeError> {
        let common = self.keys.iter().find(|key| other.keys.contains(key));
        if common.is_some_and(|key| key.scheme() == Scheme::Ecdsa) {
            return Err(NodeError::SharedSigningKey { other: other_avs.clone() });
        }
        if common.is_some() && !(self.shared && other.shared) {
            return Err(NodeError::SharedKey { other: other_avs.clone() });
        }
        self.check_is_no_account_of(other)?;
        other.check_is_no_account_of(self)
    }

    /// A plugin chooses the personal messages that an ECDSA key signs, and such a signature can log in to a service or approve a Safe's
    /// transaction.
    fn check_is_no_account_of(&self, other: &Self) -> Result<(), NodeError> {
        match self.keys.iter().filter_map(|key| key.address()).find(|key| other.accounts.contains(key)) {
            Some(account) => Err(NodeError::SigningKeyIsAccount { account }),
            None => Ok(()),
        }
    }
}
