//! Sign with an account, wherever its key is.

use std::fmt;

use alloy::consensus::{SignableTransaction, TxEip1559};
use alloy::eips::eip2718::Encodable2718;
use alloy_primitives::{Address, Signature, TxKind, keccak256};
use async_trait::async_trait;
use eigenshift_types::{Join, SignedJoin};

use crate::fees::Fees;
use crate::{Error, SignedTransaction, TransactionRequest};

/// An Ethereum account that signs. [`Wallet`](crate::Wallet) has the key in this process.
///
/// The signer gets whole messages instead of hashes, because a remote signer may hash them itself, or refuse some kinds. The first bytes
/// identify the kind of message: a transaction begins with its type (EIP-2718), typed data with 0x1901 (EIP-712).
#[async_trait]
pub trait Signer: fmt::Debug + Send + Sync + 'static {
    fn address(&self) -> Address;

    /// Signs the Keccak-256 hash of `message`. The signature has a low s (EIP-2).
    async fn sign(&self, message: &[u8]) -> Result<Signature, Error>;

    /// Returns whether the key is offline, in its owner's wallet. [`Signer::sign`] then always fails.
    fn is_elsewhere(&self) -> bool {
        false
    }

    /// Checks that a remote signer is reachable and has the key. Returns `None` if there is no remote signer.
    async fn health(&self) -> Option<Result<(), String>> {
        None
    }
}

/// A watch-only account: its key is offline, and this machine knows only its address. The owner signs with an external wallet.
#[derive(Clone, Copy, Debug)]
pub struct Elsewhere(pub Address);

#[async_trait]
impl Signer for Elsewhere {
    fn address(&self) -> Address {
        self.0
    }

    async fn sign(&self, _message: &[u8]) -> Result<Signature, Error> {
        Err(Error::Signer(format!(
            "the key of {} is not on this machine; sign a join authorization with `eigenshift operator authorize`",
            self.0
        )))
    }

    fn is_elsewhere(&self) -> bool {
        true
    }
}

/// Signs the join authorization with which the account's operator joins a cluster.
pub async fn sign_join(signer: &dyn Signer, join: Join) -> Result<SignedJoin, Error> {
    if join.operator != signer.address() {
        let message = format!("the join is for operator {}, this account is {}", join.operator, signer.address());
        return Err(Error::InvalidInput(message));
    }
    let signature = signer.sign(&join.signing_bytes()).await?;
    let Join { service, cluster_id, operator, raft_url, http_url, node_key, .. } = &join;
    let avs = service.avs.as_str();
    tracing::info!(
        target: "eigenshift::audit", event = "join", avs, %cluster_id, %operator, %node_key, raft_url, http_url
    );
    Ok(SignedJoin { join, signature: signature.as_bytes().into() })
}

pub(crate) async fn sign_transaction(
    signer: &dyn Signer,
    chain_id: u64,
    request: &TransactionRequest,
    nonce: u64,
    gas_limit: u64,
    fees: Fees,
) -> Result<SignedTransaction, Error> {
    let transaction = TxEip1559 {
        chain_id,
        nonce,
        gas_limit,
        max_fee_per_gas: fees.max,
        max_priority_fee_per_gas: fees.tip,
        to: request.to.map_or(TxKind::Create, TxKind::Call),
        value: request.value,
        access_list: Default::default(),
        input: request.data.clone(),
    };
    let signature = signer.sign(&transaction.encoded_for_signing()).await?;
    let signed = transaction.into_signed(signature);
    let tx = signed.hash();
    let from = signer.address();
    let to = request.to.unwrap_or_default();
    let value = request.value;
    let calldata = &request.data;
    tracing::info!(
        target: "eigenshift::audit", event = "transaction", chain_id, %tx, %from, %to, nonce, %value, %calldata
    );
    Ok(SignedTransaction {
        hash: *signed.hash(),
        raw: signed.encoded_2718().into(),
        nonce,
        from: signer.address(),
        calldata_hash: keccak256(&request.data),
        value: request.value,
        max_fee: fees.max_cost(gas_limit),
    })
}
