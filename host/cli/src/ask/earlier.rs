//! Finds the open question of an interrupted run, so that a rerun does not pay again.

use eigenshift_chain::avs_base::{Asked, countCall, isAnsweredCall, responseWindowCall};
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, B256, Bytes};
use futures::future::try_join_all;
use serde::Deserialize;

use super::avs::{Avs, SCAN_BLOCKS};

/// How many of the contract's newest questions are searched. Each costs a request.
const MAX_QUESTIONS: u32 = 64;

#[derive(Deserialize)]
struct Transaction {
    from: Address,
    input: Bytes,
}

/// Returns the transaction in which `account` has asked with this calldata, if that question can still be answered.
pub(super) async fn find(avs: &Avs, account: Address, data: &Bytes) -> Result<Option<B256>, Error> {
    let head = avs.chain.head().await?;
    let at = head.block.hash;
    let count = avs.read(countCall {}, at).await?;
    let newest = count.saturating_sub(MAX_QUESTIONS)..count;
    let answered = try_join_all(newest.clone().map(|index| avs.read(isAnsweredCall { index }, at))).await?;
    let open: Vec<u32> = newest.zip(answered).filter(|(_, is_answered)| !is_answered).map(|(index, _)| index).collect();
    let Some(&oldest) = open.first() else { return Ok(None) };
    let window = avs.read(responseWindowCall {}, at).await?;
    // The event does not name the asker, so only its transaction tells.
    let mut to = head.block.number;
    loop {
        let from = to.saturating_sub(SCAN_BLOCKS - 1);
        for (Asked { index, question }, log) in avs.scan::<Asked>(from, to).await?.into_iter().rev() {
            if open.contains(&index) && question.deadline >= head.timestamp {
                let transaction: Option<Transaction> = avs.look_up("eth_getTransactionByHash", log.tx).await?;
                let transaction = transaction.ok_or(Error::UnknownBlock(log.block.hash))?;
                if transaction.from == account && transaction.input == *data {
                    return Ok(Some(log.tx));
                }
            }
            if index <= oldest {
                return Ok(None);
            }
        }
        let start = avs.chain.header_by_number(from).await?;
        if from == 0 || start.is_none_or(|start| start.timestamp.saturating_add(window) < head.timestamp) {
            return Ok(None);
        }
        to = from - 1;
    }
}
