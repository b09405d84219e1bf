//! Sends the operator's transactions, or describes them if the key is in an external wallet.

use eigenshift_chain::{Chain, Elsewhere, Error, EthereumChain, TransactionRequest};
use eigenshift_types::Address;

use super::steps::{Step, needs_own_account};
use super::{Delivery, Operator, safe};
use crate::ServiceError;
use crate::transactions::{CastCommands, send};

impl Operator {
    /// Returns the account that must send a step.
    pub(super) fn sending_account(&self, what: &str, delivery: &Delivery) -> Address {
        let is_for_admin = self.avs.registry().has_permission_controller() && !needs_own_account(what);
        delivery.from.filter(|_| is_for_admin).unwrap_or_else(|| self.wallet.address())
    }

    /// Returns whether a person sends the step from a wallet.
    pub(super) fn uses_own_wallet(&self, what: &str, delivery: &Delivery) -> bool {
        delivery.safe.is_some()
            || self.wallet.is_elsewhere()
            || self.sending_account(what, delivery) != self.wallet.address()
    }

    /// Describes transactions for the wallet of `from`, or writes them into one batch for that Safe.
    async fn describe(
        &self,
        chain: &EthereumChain,
        from: Address,
        steps: &[Step],
        delivery: &Delivery,
    ) -> Result<(), ServiceError> {
        let id = chain.chain_id();
        let mut commands = None;
        if let Some(path) = &delivery.safe {
            let names: Vec<&str> = steps.iter().map(|step| step.what).collect();
            let requests: Vec<TransactionRequest> = steps.iter().map(|step| step.request.clone()).collect();
            safe::write(path, &safe::batch(&names.join("; "), id, from, &requests, self.env.clock.unix_ms()))?;
        } else {
            commands = Some(CastCommands::new(chain, from, "ETH_RPC_URL").await?);
        }
        for Step { what, request, .. } in steps {
            let to = request.to.unwrap_or_default();
            let data = &request.data;
            (self.progress)(&format!("{what}:\n  chain {id}\n  from  {from}\n  to    {to}\n  data  {data}"));
            if let Some(commands) = &mut commands {
                let command = commands.command(request);
                (self.progress)(&format!(
                    "Nothing is sent yet. Send it from your wallet, for example:\n  {command}\n\
                     If the account sends another transaction first, raise --nonce, or omit it.\n\
                     On a Ledger, enable \"Blind signing\" in the settings of the Ethereum app first. With a Trezor, use --trezor."
                ));
            }
        }
        if let Some(path) = &delivery.safe {
            (self.progress)(&format!("Nothing is sent yet. Load {} into Safe's Transaction Builder.", path.display()));
        }
        Ok(())
    }

    /// Fails if the transaction would revert. Funds and fees are left to the wallet: a Safe does not pay for its own gas.
    pub(super) async fn simulate(
        &self,
        chain: &EthereumChain,
        from: Address,
        request: &TransactionRequest,
    ) -> Result<(), ServiceError> {
        match chain.prepare(&Elsewhere(from), request, 0, 0).await {
            Err(error @ Error::Reverted(_)) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Sends or describes steps that have the same sending account.
    pub(super) async fn deliver_steps(
        &self,
        chain: &EthereumChain,
        steps: &[Step],
        delivery: &Delivery,
    ) -> Result<(), ServiceError> {
        let Some(first) = steps.first() else { return Ok(()) };
        if self.uses_own_wallet(first.what, delivery) {
            let from = self.sending_account(first.what, delivery);
            // The later steps may depend on the first, so they cannot be simulated alone.
            if !delivery.dry_run && !first.needs_next_block {
                self.simulate(chain, from, &first.request).await?;
            }
            return self.describe(chain, from, steps, delivery).await;
        }
        for Step { what, request, .. } in steps {
            if delivery.dry_run {
                let to = request.to.unwrap_or_default();
                (self.progress)(&format!("{what}:\n  to    {to}\n  data  {}", request.data));
            } else {
                let tx = send(&self.env, chain, self.wallet.as_ref(), what, request, self.progress).await?;
                (self.progress)(&format!("{what}: done in transaction {tx}"));
            }
        }
        Ok(())
    }

    /// Sends or describes a command's only transaction. `what` names it. Without one, `done` is reported.
    pub async fn deliver(
        &self,
        (what, done): (&'static str, &str),
        chain: &EthereumChain,
        step: Option<TransactionRequest>,
        delivery: &Delivery,
    ) -> Result<(), ServiceError> {
        let Some(request) = step else {
            (self.progress)(done);
            return Ok(());
        };
        self.deliver_steps(chain, &[Step::new(what, request)], delivery).await
    }
}
