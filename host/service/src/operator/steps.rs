//! Reads the chain to determine which transactions the operator still has to send.

use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::registry::enrol::{Coordinator, QuorumStatus, RegistrationStatus};
use eigenshift_chain::registry::members::{Allocation, OperatorSetContracts};
use eigenshift_chain::registry::waits::{Allocations, Wait};
use eigenshift_chain::registry::{self, table};
use eigenshift_chain::{Chain, TransactionRequest};
use eigenshift_types::{Address, Bytes, OperatorId, Registry, TableRegistry};

use super::{NotYet, Operator, OperatorError, Shortfall};
use crate::ServiceError;

sol! {
    function nameSubmitter(address submitter, bool allowed);
}

pub(crate) const REGISTER: &str = "register with the AVS";
const SET_DELAY_STEP: &str = "set the allocation delay, which EigenLayer needs before the first allocation";
/// Describes the transaction of [`Operator::publish_request`].
pub const PUBLISH: &str = "publish the node's URL";
pub(super) const BECOME_OPERATOR: &str = "become an operator of EigenLayer";
pub(crate) const NAME_SENDER: &str = "name the sender";
pub(crate) const ALLOCATE: &str = "allocate stake to the AVS";
const MAY_ALLOCATE: &str = "EigenLayer lets the operator allocate stake";
const MAY_JOIN: &str = "the operator can join the operator set that it has left";

/// One transaction of the operator.
pub(super) struct Step {
    pub what: &'static str,
    pub request: TransactionRequest,
    /// Whether a waiting period ends with the next block, so that a simulation would still fail.
    pub needs_next_block: bool,
}

impl Step {
    pub const fn new(what: &'static str, request: TransactionRequest) -> Self {
        Self { what, request, needs_next_block: false }
    }
}

/// Whether a step's contract takes its caller for the operator, so that no admin can send it.
pub(super) fn needs_own_account(what: &str) -> bool {
    [BECOME_OPERATOR, PUBLISH, NAME_SENDER].contains(&what)
}

/// Returns whether another program published this socket (the operator's address string in the registry). EigenShift nodes always publish
/// HTTP URLs.
pub fn is_foreign_socket(socket: &str) -> bool {
    !(socket.is_empty() || socket.starts_with("http://") || socket.starts_with("https://"))
}

impl Operator {
    /// Returns the URL to publish.
    fn public_url(&self) -> Result<&str, ServiceError> {
        if ["http://0.0.0.0:", "http://[::]:"].iter().any(|wildcard| self.url.starts_with(wildcard)) {
            return Err(OperatorError::WildcardUrl.into());
        }
        Ok(&self.url)
    }

    /// Finds the middleware's contracts at the newest block.
    pub async fn coordinator(&self) -> Result<Coordinator<'_>, ServiceError> {
        let head = self.source.head().await?.block;
        Ok(Coordinator::find(&self.source, self.avs.registry, head.hash).await?)
    }

    /// Returns the description of the next registration step. Returns `None` if nothing is missing.
    pub async fn missing_step(&self) -> Result<Option<&'static str>, ServiceError> {
        Ok(self.next_step("").await?.map(|(what, _)| what))
    }

    /// Returns the next transaction of the registration, with its description. Returns `None` if nothing
    /// is missing.
    #[eigenshift_env::boxed]
    pub async fn next_step(
        &self,
        metadata_url: &str,
    ) -> Result<Option<(&'static str, TransactionRequest)>, ServiceError> {
        let account = self.wallet.address();
        if let Some(set) = self.avs.registry().operator_set() {
            let steps = self.operator_set_steps(set, metadata_url, false).await?;
            return Ok(steps.into_iter().next().map(|step| (step.what, step.request)));
        }
        match self.avs.registry() {
            Registry::OperatorRegistry(_) => return self.own_registry_step().await,
            Registry::EcdsaStakeRegistry(_) => return self.stake_registry_step(metadata_url).await,
            _ => {}
        }
        let url = self.public_url()?;
        let coordinator = self.coordinator().await?;
        let registration_status = coordinator.registration_status(account, &self.quorums).await?;
        self.check_key(registration_status.key)?;
        if !registration_status.is_operator {
            return Ok(Some((BECOME_OPERATOR, coordinator.become_operator(metadata_url))));
        }
        let missing: Vec<u8> =
            registration_status.quorums.iter().filter(|quorum| !quorum.is_member).map(|quorum| quorum.number).collect();
        if !missing.is_empty() {
            // Registering also overwrites the socket of the quorums that the operator is already in.
            let is_in_use = registration_status.is_registered && is_foreign_socket(&registration_status.socket);
            let socket = if is_in_use { &registration_status.socket } else { url };
            let proof = self.key_proof().await?;
            let request = coordinator.register_proven(account, &proof, socket, &missing)?;
            return Ok(Some((REGISTER, request)));
        }
        let is_up_to_date = registration_status.socket == url || is_foreign_socket(&registration_status.socket);
        Ok((!is_up_to_date).then(|| (PUBLISH, coordinator.update_socket(url))))
    }

    /// Returns the next step. If `is_batch`, also the later steps that can succeed in the same transaction.
    pub(super) async fn next_steps(&self, metadata_url: &str, is_batch: bool) -> Result<Vec<Step>, ServiceError> {
        if let Some(set) = self.avs.registry().operator_set() {
            return self.operator_set_steps(set, metadata_url, is_batch).await;
        }
        Ok(Vec::from_iter(self.next_step(metadata_url).await?.map(|(what, request)| Step::new(what, request))))
    }

    /// Returns the transaction that publishes the node's URL. Returns `None` if the URL is already published.
    pub async fn publish_request(&self) -> Result<Option<TransactionRequest>, ServiceError> {
        let Registry::Middleware { .. } = self.avs.registry() else {
            return Err(OperatorError::NoSockets.into());
        };
        let url = self.public_url()?;
        let coordinator = self.coordinator().await?;
        let registration_status = coordinator.registration_status(self.wallet.address(), &[]).await?;
        if !registration_status.is_registered {
            return Err(OperatorError::NotRegistered.into());
        }
        Ok((registration_status.socket != url).then(|| coordinator.update_socket(url)))
    }

    /// Returns the transaction that transports the newest operator table. Returns `None` if the AVS's chain already has that table.
    pub async fn table_update_request(&self) -> Result<Option<TransactionRequest>, ServiceError> {
        let Some(set) = self.avs.registry().tables() else {
            return Err(OperatorError::NoTables.into());
        };
        Ok(table::update(&self.source, &self.chain, &set).await?)
    }

    /// Does the same as `next_step` for this project's own registry. In that registry, the owner adds operators to an allowlist and sets
    /// their stakes.
    async fn own_registry_step(&self) -> Result<Option<(&'static str, TransactionRequest)>, ServiceError> {
        let contract = self.avs.registry;
        let account = self.wallet.address();
        let head = self.source.head().await?.block.hash;
        if registry::is_registered(&self.source, self.avs.registry(), account, head).await? {
            return Ok(None);
        }
        let proof = self.key_proof().await?;
        let data = registry::register_calldata(&proof.signature, &proof.key, &proof.public)?;
        Ok(Some((REGISTER, TransactionRequest::call(contract, data))))
    }

    /// Finds an operator set's contracts at the newest block.
    pub async fn set_contracts(&self, set: TableRegistry) -> Result<OperatorSetContracts<'_>, ServiceError> {
        let head = self.source.head().await?.block;
        let contracts = OperatorSetContracts::find(&self.source, set, head.hash).await?;
        contracts.check_scheme(self.avs.registry_kind.is_ecdsa()).await?;
        Ok(contracts)
    }

    /// Does the same as `next_steps` for an operator set.
    async fn operator_set_steps(
        &self,
        set: TableRegistry,
        metadata_url: &str,
        is_batch: bool,
    ) -> Result<Vec<Step>, ServiceError> {
        let contracts = self.set_contracts(set).await?;
        let account = self.wallet.address();
        let status = contracts.core_status(account).await?;
        self.check_key(status.key)?;
        let mut steps = Vec::new();
        if !status.is_operator {
            steps.push(Step::new(BECOME_OPERATOR, contracts.become_operator(metadata_url)));
        }
        // The key signs its own registration, so the operator's account may be a contract.
        if status.key.is_none() && (is_batch || steps.is_empty()) {
            let proof = self.key_proof().await?;
            let request = contracts.register_proven_key(account, &proof);
            let what =
                if self.avs.registry_kind.is_ecdsa() { "register the signing key" } else { "register the BLS key" };
            steps.push(Step::new(what, request));
        }
        if !is_batch && !steps.is_empty() {
            return Ok(steps);
        }
        if status.allocations.is_empty() {
            return Err(OperatorError::NoStrategies.into());
        }
        let is_allocated = |part: &Allocation| part.magnitude > 0 || part.pending > 0;
        let percent = self.avs.allocate.filter(|_| !status.allocations.iter().any(is_allocated));
        let manager = contracts.allocation_manager();
        let allocations = Allocations { source: &self.source, manager, operator: account };
        if let Some(percent) = percent {
            // Before core 1.9, a new operator's allocation delay takes effect in a later block.
            if !status.is_operator {
                return Ok(steps);
            }
            let wait = allocations.until_allocating().await?;
            let next_block = self.source.head().await?.block.number + 1;
            match wait {
                Wait::No => {}
                Wait::Until(block) if is_batch && block <= next_block => {}
                Wait::Forever => {
                    steps.push(Step::new(SET_DELAY_STEP, allocations.set_delay()));
                    return Ok(steps);
                }
                _ if !steps.is_empty() => return Ok(steps),
                Wait::Until(block) => return Err(self.not_yet_error(block, MAY_ALLOCATE).await?),
                Wait::Unknown => return Err(NotYet::Unknown { what: MAY_ALLOCATE }.into()),
            }
            let request = contracts.allocate(account, percent).await?;
            steps.push(Step { what: ALLOCATE, request, needs_next_block: wait != Wait::No });
        }
        if status.is_member || (!is_batch && !steps.is_empty()) {
            return Ok(steps);
        }
        let wait = allocations.until_joining(&set).await?;
        // A wallet may have joined since `status` was read. A member looks like an operator that must wait.
        let head = self.source.head().await?.block.hash;
        if wait != Wait::No && registry::is_registered(&self.source, self.avs.registry(), account, head).await? {
            return Ok(steps);
        }
        match wait {
            Wait::No | Wait::Forever => {}
            _ if !steps.is_empty() => return Ok(steps),
            Wait::Until(block) => return Err(self.not_yet_error(block, MAY_JOIN).await?),
            Wait::Unknown => return Err(NotYet::Unknown { what: MAY_JOIN }.into()),
        }
        // EigenLayer registrars that store sockets decode the socket from this data. Other registrars ignore the data.
        let socket = Bytes::from((self.url.clone(),).abi_encode_params());
        steps.push(Step::new(REGISTER, contracts.join(account, socket)));
        Ok(steps)
    }

    /// Returns the error for a step that is not possible before `block`.
    async fn not_yet_error(&self, block: u64, what: &'static str) -> Result<ServiceError, ServiceError> {
        let blocks_left = block.saturating_sub(self.source.head().await?.block.number);
        // Operators register on Ethereum, which has a block every 12 seconds.
        let days = (blocks_left * 12).div_ceil(24 * 3600);
        Ok(NotYet::Until { what, block, days }.into())
    }

    /// Returns the transaction with which the operator leaves its quorums. Returns `None` if it is in none of them.
    pub async fn deregister_request(&self) -> Result<Option<TransactionRequest>, ServiceError> {
        if let Some(set) = self.avs.registry().operator_set() {
            let contracts = self.set_contracts(set).await?;
            let account = self.wallet.address();
            let head = self.source.head().await?.block.hash;
            let is_member = registry::is_registered(&self.source, self.avs.registry(), account, head).await?;
            return Ok(is_member.then(|| contracts.leave(account)));
        }
        match self.avs.registry() {
            Registry::OperatorRegistry(address) => {
                return Ok(Some(TransactionRequest::call(address, registry::deregister_calldata())));
            }
            Registry::EcdsaStakeRegistry(_) => {
                let is_registered = self.stake_status().await?.is_registered;
                return Ok(Some(self.stake_contracts().await?.deregister()).filter(|_| is_registered));
            }
            _ => {}
        }
        let coordinator = self.coordinator().await?;
        let account = self.wallet.address();
        let all = (0..coordinator.quorum_count().await?).collect();
        let quorums = if self.quorums.is_empty() { all } else { self.quorums.clone() };
        let registration_status = coordinator.registration_status(account, &quorums).await?;
        let member: Vec<u8> =
            registration_status.quorums.iter().filter(|quorum| quorum.is_member).map(|quorum| quorum.number).collect();
        Ok((!member.is_empty()).then(|| coordinator.deregister(account, &member)))
    }

    /// Returns the transaction that authorizes the sender account. Returns `None` if `contract` already maps it to this operator.
    pub async fn name_sender_request(&self, contract: Address) -> Result<Option<TransactionRequest>, ServiceError> {
        let sender = self.sender()?.address();
        self.name_request(contract, sender).await
    }

    /// Like [`Self::name_sender_request`], without the sender's key.
    pub(crate) async fn name_request(
        &self,
        contract: Address,
        submitter: Address,
    ) -> Result<Option<TransactionRequest>, ServiceError> {
        let mapped_operator =
            self.operator_of(contract, submitter).await?.ok_or(OperatorError::NoOperatorOf(contract))?;
        let calldata = nameSubmitterCall { submitter, allowed: true }.abi_encode();
        Ok((mapped_operator != self.wallet.address()).then(|| TransactionRequest::call(contract, calldata)))
    }

    /// Fails if the registry has another key for the operator: the AVS would reject all of this node's responses.
    fn check_key(&self, registered: Option<OperatorId>) -> Result<(), ServiceError> {
        match registered.filter(|key| *key != self.key.contract_key().operator_id()) {
            None => Ok(()),
            Some(_) if self.avs.registry_kind.is_ecdsa() => Err(OperatorError::OtherEcdsaKey.into()),
            Some(key) => Err(OperatorError::OtherBlsKey(key).into()),
        }
    }

    /// Returns a message if the operator has too little stake for one of the quorums.
    pub fn missing_stake(&self, registration_status: &RegistrationStatus) -> Option<String> {
        let understaked = registration_status
            .quorums
            .iter()
            .find(|quorum| !quorum.is_member && quorum.stake < quorum.minimum_stake)?;
        let QuorumStatus { number: quorum, stake, minimum_stake: minimum, .. } = *understaked;
        Some(Shortfall::BelowMinimum { quorum, stake, minimum }.to_string())
    }
}
