//! EigenLayer's `PermissionController`, which records the accounts that act for an operator or an AVS.
//!
//! An account's *admins* may do everything for it. An account without admins is its own admin. An *appointee* may call
//! one function of one contract.

use alloy_primitives::{Address, B256, FixedBytes};
use alloy_sol_types::{SolCall, sol};
use eigenshift_types::Registry;

use super::operator_set::allocationManagerCall;
use super::{decode, read};
use crate::{Chain, Error, TransactionRequest};

mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contracts' interfaces")]
    use super::sol;

    sol! {
        // Allocation manager.
        function permissionController() external view returns (address);

        function canCall(address account, address caller, address target, bytes4 id) external view returns (bool);
        function getAdmins(address account) external view returns (address[]);
        function getAppointees(address account, address target, bytes4 id) external view returns (address[]);
        function setAppointee(address account, address appointee, address target, bytes4 id) external;
        function removeAppointee(address account, address appointee, address target, bytes4 id) external;

        function authorizeEigenShiftJoin() external;
    }
}

/// A function of a contract, for which an account can have appointees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission {
    pub target: Address,
    pub selector: FixedBytes<4>,
}

impl Permission {
    /// The permission to sign an operator's joins for one AVS. No contract has the function
    /// `authorizeEigenShiftJoin()`, so it grants nothing on chain.
    #[must_use]
    pub const fn join(service_manager: Address) -> Self {
        Self { target: service_manager, selector: FixedBytes(abi::authorizeEigenShiftJoinCall::SELECTOR) }
    }
}

/// The controller, on the chain where operators register.
pub struct Controller<'a> {
    source: &'a dyn Chain,
    address: Address,
    at: B256,
}

impl<'a> Controller<'a> {
    /// Finds the controller behind a registry, if its kind has one. All reads see the state after the block `at`.
    pub async fn find(source: &'a dyn Chain, registry: Registry, at: B256) -> Result<Option<Self>, Error> {
        if !registry.has_permission_controller() {
            return Ok(None);
        }
        let manager = read(source, registry.address(), &allocationManagerCall {}, at).await?;
        Self::of_manager(source, manager, at).await.map(Some)
    }

    pub(super) async fn of_manager(source: &'a dyn Chain, manager: Address, at: B256) -> Result<Self, Error> {
        let address = read(source, manager, &abi::permissionControllerCall {}, at).await?;
        Ok(Self { source, address, at })
    }

    /// Whether `caller` is an admin of `account`, or its appointee for the permission.
    pub async fn allows(&self, account: Address, caller: Address, permission: Permission) -> Result<bool, Error> {
        let call = abi::canCallCall { account, caller, target: permission.target, id: permission.selector };
        read(self.source, self.address, &call, self.at).await
    }

    /// Returns the admins of `account`, followed by its other appointees for the permission.
    pub async fn holders(&self, account: Address, permission: Permission) -> Result<Vec<Address>, Error> {
        let admins = read(self.source, self.address, &abi::getAdminsCall { account }, self.at).await?;
        let call = abi::getAppointeesCall { account, target: permission.target, id: permission.selector };
        let mut appointees = read(self.source, self.address, &call, self.at).await?;
        appointees.retain(|appointee| !admins.contains(appointee));
        Ok([admins, appointees].concat())
    }

    /// The transaction with which an admin of `account` grants the permission.
    #[must_use]
    pub fn appoint(&self, account: Address, appointee: Address, permission: Permission) -> TransactionRequest {
        let call = abi::setAppointeeCall { account, appointee, target: permission.target, id: permission.selector };
        TransactionRequest::call(self.address, call.abi_encode())
    }

    /// The transaction with which an admin of `account` revokes the permission.
    #[must_use]
    pub fn revoke(&self, account: Address, appointee: Address, permission: Permission) -> TransactionRequest {
        let call = abi::removeAppointeeCall { account, appointee, target: permission.target, id: permission.selector };
        TransactionRequest::call(self.address, call.abi_encode())
    }
}

/// Whether `signer` may sign joins for `operator` at the head of `source`, the chain where operators register. An error
/// is no verdict: the chain could not be read. Without a controller, only the operator itself may.
#[eigenshift_env::boxed]
pub async fn may_sign_joins(
    source: &dyn Chain,
    registry: Registry,
    service_manager: Address,
    operator: Address,
    signer: Address,
) -> Result<bool, Error> {
    if !registry.has_permission_controller() {
        return Ok(signer == operator);
    }
    let head = source.head().await?.block.hash;
    let manager = match source.call(registry.address(), allocationManagerCall {}.abi_encode().into(), head).await {
        // Middleware from before EigenLayer's slashing release has no controller.
        Err(Error::Reverted(reason)) if reason.is_empty() && registry.operator_set().is_none() => {
            return Ok(signer == operator);
        }
        output => decode::<allocationManagerCall>(registry.address(), &output?)?,
    };
    Controller::of_manager(source, manager, head)
        .await?
        .allows(operator, signer, Permission::join(service_manager))
        .await
}

/// Lists the accounts for which [`may_sign_joins`] holds.
#[eigenshift_env::boxed]
pub async fn join_signers(
    source: &dyn Chain,
    registry: Registry,
    service_manager: Address,
    operator: Address,
) -> Result<Vec<Address>, Error> {
    let head = source.head().await?.block.hash;
    let Some(controller) = Controller::find(source, registry, head).await? else { return Ok(Vec::new()) };
    controller.holders(operator, Permission::join(service_manager)).await
}
