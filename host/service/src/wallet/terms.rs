//! What the registry says about a registration. The wallet file names the registry, so it may say something else in each block.

use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::calls::try_call;
use eigenshift_chain::registry::slashing::Slashing;
use eigenshift_chain::{Chain, Error, TransactionRequest};
use eigenshift_types::{Address, Registry};

use crate::operator::{ALLOCATE, REGISTER};

sol! {
    struct RegisterParams { address avs; uint32[] operatorSetIds; bytes data; }

    function allocationManager() returns (address);
    function avs() returns (address);
    function registerForOperatorSets(address operator, RegisterParams params);
}

/// Empty for a registry that uses no allocation manager.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Terms {
    pub manager: Option<Address>,
    /// The AVS that the middleware's coordinator names.
    pub avs: Option<Address>,
    pub slashing: Option<Slashing>,
}

impl Terms {
    /// Reads everything at one block, so that the slashing terms are those of this manager.
    pub(super) async fn read(source: &dyn Chain, registry: Registry) -> Result<Self, Error> {
        let set = registry.operator_set();
        if set.is_none() && !matches!(registry, Registry::Middleware { .. }) {
            return Ok(Self::default());
        }
        let at = source.head().await?.block.hash;
        // A registry that does not reply yields zero, which matches no transaction.
        let manager =
            Some(try_call(source, registry.address(), allocationManagerCall {}, at).await?.unwrap_or_default());
        Ok(match set {
            Some(set) => Self { manager, avs: None, slashing: Some(Slashing::read(source, set, at).await?) },
            None => {
                let avs = try_call(source, registry.address(), avsCall {}, at).await?.unwrap_or_default();
                Self { manager, avs: Some(avs), slashing: None }
            }
        })
    }

    /// Whether a step puts stake at risk only on these terms. It may have been built from another block's replies.
    pub(super) fn cover(&self, what: &str, request: &TransactionRequest) -> bool {
        if self.manager.is_none() || ![ALLOCATE, REGISTER].contains(&what) {
            return true;
        }
        let joined = registerForOperatorSetsCall::abi_decode(&request.data).ok().map(|call| call.params.avs);
        request.to == self.manager && (self.avs.is_none() || joined == self.avs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stake_goes_only_to_the_manager_and_the_avs_that_were_shown() {
        let [manager, avs, other] = [1, 2, 3].map(Address::repeat_byte);
        let join = |to: Address, avs: Address| {
            let params = RegisterParams { avs, operatorSetIds: vec![0], data: Vec::<u8>::new().into() };
            TransactionRequest::call(to, registerForOperatorSetsCall { operator: other, params }.abi_encode())
        };
        let set = Terms { manager: Some(manager), ..Terms::default() };
        for what in [ALLOCATE, REGISTER] {
            assert!(set.cover(what, &join(manager, avs)) && !set.cover(what, &join(other, avs)));
        }
        let middleware = Terms { avs: Some(avs), ..set };
        assert!(middleware.cover(REGISTER, &join(manager, avs)) && !middleware.cover(REGISTER, &join(manager, other)));
        assert!(Terms::default().cover(REGISTER, &join(other, other)));
    }
}
