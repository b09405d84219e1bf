//! Operators for which another account acts: who signs their joins, and who sends their transactions.

use eigenshift_chain::registry::permissions::{self, Controller, Permission};
use eigenshift_chain::{Chain, Error, TransactionRequest};
use eigenshift_types::{Address, Bytes};
use serde_json::json;

use super::{Operator, OperatorError};
use crate::ServiceError;

/// Starts the code of an ordinary account that has delegated to a contract (EIP-7702). Its key still signs.
const DELEGATION_PREFIX: [u8; 3] = [0xef, 0x01, 0x00];

impl Operator {
    /// Whether an account has no key, and so cannot sign a join.
    async fn is_contract(&self, account: Address) -> Result<bool, ServiceError> {
        let code = self.source.raw_request("eth_getCode", json!([account, "latest"])).await?;
        let code: Bytes = serde_json::from_value(code).map_err(|_| Error::Malformed("invalid code".to_owned()))?;
        Ok(!code.is_empty() && !code.starts_with(&DELEGATION_PREFIX))
    }

    /// Returns the transaction that lets `signer` sign the operator's joins. `None` if it already may.
    pub(super) async fn appointment(&self, signer: Address) -> Result<Option<TransactionRequest>, ServiceError> {
        let account = self.wallet.address();
        if signer == account {
            return Ok(None);
        }
        let head = self.source.head().await?.block.hash;
        let controller = Controller::find(&self.source, self.avs.registry(), head).await?;
        let controller = controller.ok_or(OperatorError::NoDelegates)?;
        let permission = Permission::join(self.avs.service_manager);
        let is_allowed = controller.allows(account, signer, permission).await?;
        Ok((!is_allowed).then(|| controller.appoint(account, signer, permission)))
    }

    /// Fails if the operator's node could not join after the registration. `join_signer` is about to be appointed.
    pub(super) async fn check_joinable(&self, join_signer: Option<Address>) -> Result<(), ServiceError> {
        let account = self.wallet.address();
        let is_contract = self.wallet.is_elsewhere() && self.is_contract(account).await?;
        let delegate = join_signer.filter(|signer| *signer != account);
        if !is_contract && delegate.is_none() {
            return Ok(());
        }
        if !self.avs.registry().has_permission_controller() {
            return Err(OperatorError::NoDelegates.into());
        }
        match delegate {
            Some(signer) if self.is_contract(signer).await? => return Err(OperatorError::ContractSigner(signer).into()),
            Some(_) => {}
            None => self.check_has_signer().await?,
        }
        Ok(())
    }

    async fn check_has_signer(&self) -> Result<(), ServiceError> {
        let account = self.wallet.address();
        let registry = self.avs.registry();
        for signer in permissions::join_signers(&self.source, registry, self.avs.service_manager, account).await? {
            if !self.is_contract(signer).await? {
                return Ok(());
            }
        }
        Err(OperatorError::NoJoinSigner(account).into())
    }
}
