//! Sends the operator's transactions, or describes them if the key is in an external wallet.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::{Chain, Elsewhere, Error, EthereumChain, TransactionRequest};
use eigenshift_types::RegistryKind;

use super::steps::REGISTER;
use super::{Delivery, Operator, OperatorError, safe};
use crate::ServiceError;

/// Timeout for one transaction to be mined. Ethereum produces a block every 12 seconds.
pub(super) const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// The steps that one run of a registration has taken.
#[derive(Default)]
struct TakenSteps(BTreeSet<&'static str>);

impl TakenSteps {
    /// Rejects a repeated step: it would cost gas again, and could loop forever.
    fn add(&mut self, what: &'static str) -> Result<(), ServiceError> {
        if self.0.insert(what) {
            return Ok(());
        }
        Err(OperatorError::RepeatedStep(what).into())
    }
}

impl Operator {
    /// Sends the missing transactions sequentially until the operator is registered.
    pub async fn register(&self, metadata_url: &str) -> Result<(), ServiceError> {
        self.register_with(metadata_url, None).await
    }

    /// Does the same as `register`. If `batch` is given, writes each transaction to that file for a Safe multisig instead of sending it.
    #[eigenshift_env::boxed]
    pub async fn register_with(&self, metadata_url: &str, batch: Option<&Path>) -> Result<(), ServiceError> {
        let mut taken_steps = TakenSteps::default();
        loop {
            self.wait_for_pending().await?;
            let Some((what, request)) = self.next_step(metadata_url).await? else { return Ok(()) };
            taken_steps.add(what)?;
            let result = if self.uses_own_wallet(batch) {
                self.describe_and_wait(what, &request, batch).await
            } else {
                self.send(what, &self.source, &request).await
            };
            let Err(error) = result else { continue };
            // The usual reason for a failure here is too little stake. In that case, add the shortfall to the error.
            if what == REGISTER && self.avs.registry_kind == RegistryKind::Middleware {
                let registration_status =
                    self.coordinator().await?.registration_status(self.wallet.address(), &self.quorums).await?;
                if let Some(shortfall) = self.missing_stake(&registration_status) {
                    return Err(OperatorError::TooLittleStake { error: Box::new(error), shortfall }.into());
                }
            }
            return Err(error);
        }
    }

    /// Waits for pending transactions from an interrupted run of this command, to avoid sending duplicates.
    async fn wait_for_pending(&self) -> Result<(), ServiceError> {
        let account = self.wallet.address();
        let deadline = self.env.clock.monotonic() + TRANSACTION_TIMEOUT;
        // Some endpoints do not report pending transactions.
        while self.source.waiting(account).await.is_ok_and(|waiting| waiting > 0) {
            if self.env.clock.monotonic() >= deadline {
                return Err(OperatorError::StuckTransaction { account }.into());
            }
            (self.progress)("waiting for an earlier transaction of the account");
            self.env.clock.sleep(Duration::from_secs(2)).await;
        }
        Ok(())
    }

    async fn send(&self, what: &str, chain: &EthereumChain, request: &TransactionRequest) -> Result<(), ServiceError> {
        let nonce = chain.transaction_count(self.wallet.address()).await?;
        let transaction = chain.prepare(self.wallet.as_ref(), request, nonce, 0).await?;
        (self.progress)(&format!("{what}: transaction {}", transaction.hash));
        let receipt = send_and_wait(chain, &self.env, &transaction, TRANSACTION_TIMEOUT).await?;
        if !receipt.success {
            return Err(Error::TransactionFailed(receipt.tx).into());
        }
        // Wait until the endpoint knows the transaction's block. Otherwise the next read could still return the old
        // state.
        let _ = chain.heads().wait_for(|head| head.block.number >= receipt.block.number).await;
        (self.progress)(&format!("{what}: done in transaction {}", receipt.tx));
        Ok(())
    }

    /// Returns whether the operator sends the transactions from its own wallet.
    fn uses_own_wallet(&self, batch: Option<&Path>) -> bool {
        batch.is_some() || self.wallet.is_elsewhere()
    }

    /// Describes a transaction for the operator's wallet, and writes it into the file `batch` for a Safe.
    fn describe(
        &self,
        what: &str,
        chain: &EthereumChain,
        request: &TransactionRequest,
        batch: Option<&Path>,
    ) -> Result<(), ServiceError> {
        let id = chain.chain_id();
        let from = self.wallet.address();
        let to = request.to.unwrap_or_default();
        let data = &request.data;
        let instructions = match batch {
            Some(path) => {
                safe::write(path, &safe::batch(what, id, from, request, self.env.clock.unix_ms()))?;
                format!("Load {} into Safe's Transaction Builder.", path.display())
            }
            // Do not print the configured RPC URL: it may hold an access key.
            None => format!(
                "Send it from your wallet, for example:\n  \
                 cast send {to} {data} --from {from} --chain {id} --rpc-url \"$ETH_RPC_URL\" --ledger\n\
                 On a Ledger, enable \"Blind signing\" in the settings of the Ethereum app first. With a Trezor, use --trezor."
            ),
        };
        (self.progress)(&format!(
            "{what}:\n  chain {id}\n  from  {from}\n  to    {to}\n  data  {data}\nNothing is sent yet. {instructions}"
        ));
        Ok(())
    }

    /// Fails if the transaction would revert. Funds and fees are left to the wallet: a Safe does not pay for its own gas.
    async fn simulate(&self, chain: &EthereumChain, request: &TransactionRequest) -> Result<(), ServiceError> {
        match chain.prepare(&Elsewhere(self.wallet.address()), request, 0, 0).await {
            Err(error @ Error::Reverted(_)) => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Describes a registration step, and waits until it is mined. There is no timeout, because a person must sign it.
    async fn describe_and_wait(
        &self,
        what: &str,
        request: &TransactionRequest,
        batch: Option<&Path>,
    ) -> Result<(), ServiceError> {
        self.simulate(&self.source, request).await?;
        self.describe(what, &self.source, request, batch)?;
        (self.progress)("Waiting until it is mined. You can stop this command, and run it again later.");
        let mut heads = self.source.heads();
        loop {
            heads.mark_unchanged();
            match self.missing_step().await {
                Ok(Some(next)) if next == what => {}
                Ok(_) | Err(ServiceError::NotYet(_)) => break,
                Err(ServiceError::Chain(error)) if error.is_transient() || matches!(error, Error::UnknownBlock(_)) => {}
                Err(error) => return Err(error),
            }
            heads.changed().await.map_err(|_| Error::Stopped)?;
        }
        (self.progress)(&format!("{what}: done"));
        Ok(())
    }

    /// Sends or describes a command's only transaction. `what` names it. Without one, `done` is reported.
    pub async fn deliver(
        &self,
        (what, done): (&str, &str),
        chain: &EthereumChain,
        step: Option<TransactionRequest>,
        delivery: &Delivery,
    ) -> Result<(), ServiceError> {
        let batch = delivery.safe.as_deref();
        match step {
            None => (self.progress)(done),
            Some(request) if self.uses_own_wallet(batch) => {
                if !delivery.dry_run {
                    self.simulate(chain, &request).await?;
                }
                self.describe(what, chain, &request, batch)?;
            }
            Some(request) if delivery.dry_run => {
                (self.progress)(&format!(
                    "{what}:\n  to    {}\n  data  {}",
                    request.to.unwrap_or_default(),
                    request.data
                ));
            }
            Some(request) => self.send(what, chain, &request).await?,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_takes_each_step_at_most_once() {
        let mut taken_steps = TakenSteps::default();
        assert_eq!(["first", REGISTER, "first"].map(|what| taken_steps.add(what).is_ok()), [true, true, false]);
    }
}
