//! Keeps one transaction of an account in flight, and reprices it.

use std::time::Duration;

use eigenshift_chain::{Bid, Chain, Error, Receipt, SignedTransaction, TransactionRequest, Wallet};
use eigenshift_types::B256;

const REPRICE_INTERVAL: Duration = Duration::from_secs(30);
/// Later replacements need a gas price above the offer. Otherwise a halted chain would drive the fees up to their cap.
const MAX_BLIND_REPLACEMENTS: usize = 6;

pub(super) struct Sender {
    wallet: Wallet,
    /// In wei.
    max_fee_per_gas: u128,
    /// Ends when the account's nonce is no longer its own, or when the endpoint refuses it.
    pending: Option<Pending>,
}

struct Pending {
    newest: SignedTransaction,
    /// Of `newest`, and of the transactions that it replaces. Any of them may be mined.
    hashes: Vec<B256>,
    /// Monotonic time.
    signed_at: Duration,
    is_broadcast: bool,
}

pub(super) enum Turn {
    /// A transaction is in flight, or the caller's head does not show its effects yet.
    Wait,
    /// The caller may send. Holds the receipt of the previous transaction, once.
    Send(Option<Receipt>),
}

impl Sender {
    pub(super) const fn new(wallet: Wallet, max_fee_per_gas: u128) -> Self {
        Self { wallet, max_fee_per_gas, pending: None }
    }

    pub(super) async fn turn(&mut self, chain: &dyn Chain, head: u64, now: Duration) -> Result<Turn, Error> {
        let Some(pending) = &self.pending else { return Ok(Turn::Send(None)) };
        if chain.transaction_count(self.wallet.address()).await? == pending.newest.nonce {
            if now.saturating_sub(pending.signed_at) >= REPRICE_INTERVAL {
                return Ok(Turn::Send(None));
            }
            if !pending.is_broadcast {
                let sent = chain.send(&pending.newest).await;
                self.note_broadcast(sent, None)?;
            }
            return Ok(Turn::Wait);
        }
        let mut mined = None;
        for hash in pending.hashes.iter().rev() {
            mined = chain.receipt(*hash).await?;
            if mined.is_some() {
                break;
            }
        }
        if mined.as_ref().is_some_and(|receipt| receipt.block.number > head) {
            return Ok(Turn::Wait);
        }
        self.pending = None;
        Ok(Turn::Send(mined))
    }

    /// Sends a transaction in place of the one in flight, if there is one.
    pub(super) async fn send(
        &mut self,
        chain: &dyn Chain,
        request: &TransactionRequest,
        now: Duration,
    ) -> Result<(), Error> {
        let mut bid = Bid::default();
        bid.max_fee_per_gas = Some(self.max_fee_per_gas);
        let (nonce, mut hashes) = match &self.pending {
            None => (chain.transaction_count(self.wallet.address()).await?, Vec::new()),
            Some(pending) => {
                let offer = pending.newest.fees_and_gas().map(|(fees, _)| fees);
                let price = chain.gas_price().await?;
                let is_outbid = offer.zip(price).is_some_and(|(offer, price)| price.total() > offer.max);
                if pending.hashes.len() > MAX_BLIND_REPLACEMENTS && !is_outbid {
                    let sent = chain.send(&pending.newest).await;
                    self.note_broadcast(sent, None)?;
                    return Err(Error::Timeout { what: "mining a transaction" });
                }
                bid.floor = offer.map(|offer| offer.bumped(1));
                (pending.newest.nonce, pending.hashes.clone())
            }
        };
        let newest = chain.prepare_bid(&self.wallet, request, nonce, bid).await?;
        hashes.push(newest.hash);
        // Recorded first, because a failed broadcast may have reached the pool.
        let pending = Pending { newest: newest.clone(), hashes, signed_at: now, is_broadcast: false };
        let replaced = self.pending.replace(pending);
        let sent = chain.send(&newest).await;
        self.note_broadcast(sent, replaced)
    }

    /// A refused transaction is not in the pool, so the one that it should have `replaced` is still the one in flight.
    fn note_broadcast(&mut self, sent: Result<(), Error>, replaced: Option<Pending>) -> Result<(), Error> {
        if matches!(sent, Err(Error::Refused { .. })) {
            self.pending = replaced;
        } else if let Some(pending) = &mut self.pending {
            pending.is_broadcast |= sent.is_ok();
        }
        sent
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{Address, Bytes, U256};

    use super::*;

    fn pending(nonce: u64) -> Pending {
        let newest = SignedTransaction {
            hash: B256::ZERO,
            from: Address::ZERO,
            nonce,
            raw: Bytes::new(),
            calldata_hash: B256::ZERO,
            value: U256::ZERO,
            max_fee: U256::ZERO,
        };
        Pending { newest, hashes: Vec::new(), signed_at: Duration::ZERO, is_broadcast: false }
    }

    #[test]
    fn only_a_definite_refusal_drops_a_transaction() {
        let refused = Error::Refused { code: -32000, message: "oversized data".to_owned() };
        let unknown = Error::Timeout { what: "a request" };
        for (error, replaced, kept) in
            [(refused.clone(), None, None), (refused, Some(pending(1)), Some(1)), (unknown, None, Some(2))]
        {
            let mut sender = Sender::new(Wallet::from_bytes(&[1; 32]).unwrap(), 1);
            sender.pending = Some(pending(2));
            assert!(sender.note_broadcast(Err(error), replaced).is_err());
            assert_eq!(sender.pending.map(|pending| pending.newest.nonce), kept);
        }
    }
}
