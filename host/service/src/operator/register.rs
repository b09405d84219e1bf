//! Takes an operator through its registration, one transaction or one Safe batch at a time.

use std::collections::BTreeSet;

use eigenshift_chain::registry::slashing::Slashing;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, RegistryKind};

use super::steps::{BECOME_OPERATOR, REGISTER, Step};
use super::{Delivery, Operator, OperatorError};
use crate::ServiceError;
use crate::transactions::wait_for_pending;

const APPOINT: &str = "appoint the signer of join authorizations";

/// What a registration does besides the steps that the registry needs.
#[derive(Debug, Default)]
pub struct Registration {
    /// URL of a public description of the operator.
    pub metadata_url: String,
    /// The account to appoint as a signer of the operator's joins.
    pub join_signer: Option<Address>,
    pub delivery: Delivery,
}

/// The steps that one run of a registration has taken.
#[derive(Default)]
pub(crate) struct TakenSteps(BTreeSet<&'static str>);

impl TakenSteps {
    /// Rejects a repeated step: it would cost gas again, and could loop forever.
    pub(crate) fn add(&mut self, what: &'static str) -> Result<(), ServiceError> {
        if self.0.insert(what) {
            return Ok(());
        }
        Err(OperatorError::RepeatedStep(what).into())
    }
}

impl Operator {
    /// Reads who can slash the stake in the operator set. `None` for other registries.
    pub async fn slashing(&self) -> Result<Option<Slashing>, Error> {
        super::risks::read_slashing(&self.source, &self.avs).await
    }

    /// Sends the missing transactions sequentially until the operator is registered.
    pub async fn register(&self, metadata_url: &str) -> Result<(), ServiceError> {
        self.register_with(&Registration { metadata_url: metadata_url.to_owned(), ..Registration::default() }).await
    }

    /// Does the same as `register`, with options. A dry run delivers only what can be sent next.
    #[eigenshift_env::boxed]
    pub async fn register_with(&self, registration: &Registration) -> Result<(), ServiceError> {
        let delivery = &registration.delivery;
        let mut taken_steps = TakenSteps::default();
        loop {
            if !delivery.dry_run {
                wait_for_pending(&self.env, &self.source, self.wallet.address(), self.progress).await?;
            }
            let steps = self.next_delivery(registration).await?;
            let Some(what) = steps.first().map(|step| step.what) else {
                if delivery.dry_run {
                    (self.progress)("nothing is missing");
                }
                return Ok(());
            };
            if taken_steps.0.is_empty() {
                self.check_joinable(registration.join_signer).await?;
                if let Some(slashing) = self.slashing().await? {
                    (self.progress)(&format!("slashing:\n  {}", slashing.to_string().replace('\n', "\n  ")));
                }
            }
            taken_steps.add(what)?;
            if let Err(error) = self.deliver_steps(&self.source, &steps, delivery).await {
                if self.uses_own_wallet(what, delivery) && self.is_taken_meanwhile(what, registration).await {
                    continue;
                }
                return Err(self.with_shortfall(what, error).await?);
            }
            if delivery.dry_run {
                (self.progress)("Later steps depend on this one.");
                return Ok(());
            }
            if self.uses_own_wallet(what, delivery) {
                self.wait_until_mined(what, registration).await?;
            }
        }
    }

    /// Returns the next step. For a Safe, adds the later ones that the same transaction can take.
    async fn next_delivery(&self, registration: &Registration) -> Result<Vec<Step>, ServiceError> {
        let delivery = &registration.delivery;
        let is_batch = delivery.safe.is_some();
        let appointment = match registration.join_signer {
            Some(signer) => self.appointment(signer).await?,
            None => None,
        };
        let mut steps = match self.next_steps(&registration.metadata_url, is_batch).await {
            Err(ServiceError::NotYet(_)) if appointment.is_some() => Vec::new(),
            steps => steps?,
        };
        if let Some(request) = appointment {
            let position = usize::from(steps.first().is_some_and(|step| step.what == BECOME_OPERATOR));
            steps.insert(position, Step::new(APPOINT, request));
        }
        let first_sender = steps.first().map(|step| self.sending_account(step.what, delivery));
        let count =
            steps.iter().take_while(|step| Some(self.sending_account(step.what, delivery)) == first_sender).count();
        steps.truncate(if is_batch { count } else { 1 });
        Ok(steps)
    }

    /// A wallet that runs `eigenshift operator sign` does not wait for this command, and the simulation of a step that it has sent fails.
    async fn is_taken_meanwhile(&self, what: &str, registration: &Registration) -> bool {
        if wait_for_pending(&self.env, &self.source, self.wallet.address(), self.progress).await.is_err() {
            return false;
        }
        self.next_delivery(registration).await.is_ok_and(|steps| steps.first().is_none_or(|step| step.what != what))
    }

    /// The usual reason why the middleware refuses a registration is too little stake. Adds that to the error.
    async fn with_shortfall(&self, what: &str, error: ServiceError) -> Result<ServiceError, ServiceError> {
        if what == REGISTER && self.avs.registry_kind == RegistryKind::Middleware {
            let status = self.coordinator().await?.registration_status(self.wallet.address(), &self.quorums).await?;
            if let Some(shortfall) = self.missing_stake(&status) {
                return Ok(OperatorError::TooLittleStake { error: Box::new(error), shortfall }.into());
            }
        }
        Ok(error)
    }

    /// Waits until a step is no longer the next one. There is no timeout, because a person must sign it.
    async fn wait_until_mined(&self, what: &str, registration: &Registration) -> Result<(), ServiceError> {
        (self.progress)("Waiting until it is mined. You can stop this command, and run it again later.");
        let mut heads = self.source.heads();
        loop {
            heads.mark_unchanged();
            match self.next_delivery(registration).await {
                Ok(steps) if steps.first().is_some_and(|step| step.what == what) => {}
                Ok(_) | Err(ServiceError::NotYet(_)) => break,
                Err(ServiceError::Chain(error)) if error.is_transient() || matches!(error, Error::UnknownBlock(_)) => {}
                Err(error) => return Err(error),
            }
            heads.changed().await.map_err(|_| Error::Stopped)?;
        }
        (self.progress)(&format!("{what}: done"));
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
