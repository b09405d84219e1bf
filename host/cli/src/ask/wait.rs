//! Waits for a question's answer on chain, and asks the members why it is late.

use std::time::Duration;

use alloy_sol_types::sol;
use eigenshift_chain::{Chain, Error, Header, TransactionRequest};
use eigenshift_engine::status::QuestionState;
use eigenshift_service::diagnosis::{excerpt, title};
use eigenshift_types::avs_base::{Answered, Asked, isAnsweredCall};
use eigenshift_types::{Amount, B256, Bytes, EventLog, U256, keccak256};
use serde::Deserialize;

use super::avs::{Avs, SCAN_BLOCKS};
use super::error::AskingError;
use crate::{logs, questions};

const CHAIN_INTERVAL: Duration = Duration::from_millis(500);
/// A member asks its peers before it explains a question, so a prompt answer should cause no such request.
const MEMBER_INTERVAL: Duration = Duration::from_secs(5);
const RECLAIM: &str = "reclaim((uint32,uint32,uint64,address,uint32,bytes))";

sol! {
    function escrowed(uint32 index) returns (uint256);
}

/// A question's state on chain.
enum State {
    /// Its transaction is not mined, or the endpoint has not caught up with it.
    Pending,
    NotAsked,
    /// `refund` says how to get the fee back. It is empty or starts a new line.
    Unanswered {
        is_expired: bool,
        refund: String,
    },
    Answered {
        response: Bytes,
        tx: B256,
    },
}

/// Returns the response to the first question in the transaction `tx`.
pub(super) async fn for_answer(avs: &Avs, tx: B256, timeout: Duration) -> Result<Bytes, AskingError> {
    eprintln!("waiting for the answer");
    let explain = avs.command(&format!("task explain {tx}"));
    let command = avs.resume_command(tx);
    let (state, ending) = tokio::select! {
        state = until_ended(avs, tx) => (state, None),
        // The chain has the last word: the members may be wrong.
        ending = until_closed(avs, tx) => (read(avs, tx).await, Some(ending)),
        () = avs.env.clock.sleep(timeout) => (Ok(State::Pending), None),
    };
    match (state, ending) {
        (Ok(State::Answered { response, tx: answer }), _) => {
            if let Err(error) = show_gas(avs, tx, answer).await {
                logs::warn(&format!("cannot read the receipts: {error}"));
            }
            Ok(response)
        }
        (Ok(State::NotAsked), _) => Err(AskingError::NotAsked(tx)),
        (Ok(State::Unanswered { is_expired: true, refund }), _) => Err(AskingError::Expired { explain, refund }),
        (Ok(State::Unanswered { refund, .. }), Some(why)) => Err(AskingError::Closed { why, explain, refund }),
        (Ok(State::Pending | State::Unanswered { .. }), _) => Err(AskingError::Timeout { explain, command }),
        (Err(error), _) => Err(AskingError::Interrupted { why: error.to_string(), command }),
    }
}

async fn until_ended(avs: &Avs, tx: B256) -> Result<State, Error> {
    let mut has_warned = false;
    loop {
        match read(avs, tx).await {
            Ok(State::Pending | State::Unanswered { is_expired: false, .. }) => {}
            Err(Error::UnknownBlock(_)) => {}
            Err(error) if error.is_transient() => {
                if !std::mem::replace(&mut has_warned, true) {
                    logs::warn(&format!("still waiting, although {error}"));
                }
            }
            end => return end,
        }
        avs.env.clock.sleep(CHAIN_INTERVAL).await;
    }
}

/// Reports each new reason for a delay. Returns why the question has ended, once most members say that it has.
async fn until_closed(avs: &Avs, tx: B256) -> String {
    let mut shown = None;
    loop {
        avs.env.clock.sleep(MEMBER_INTERVAL).await;
        let Some(row) = questions::row_of(&avs.descriptor, tx).await else { continue };
        let cause = row.diagnosis.as_ref().filter(|diagnosis| diagnosis.cause.is_incident()).map(title);
        if row.state == QuestionState::Closed {
            return row.ending.as_deref().map(excerpt).or(cause).unwrap_or_else(|| "no reason given".to_owned());
        }
        if let Some(new) = cause.filter(|cause| shown.as_ref() != Some(cause)) {
            eprintln!("still waiting: {new}");
            shown = Some(new);
        }
    }
}

/// Starts from the receipt each time, because a reorg can give the question another index.
async fn read(avs: &Avs, tx: B256) -> Result<State, Error> {
    let Some(receipt) = avs.chain.receipt(tx).await? else { return Ok(State::Pending) };
    let asked = avs.events::<Asked>(receipt.logs).into_iter().next();
    let Some((Asked { index, question }, log)) = asked else { return Ok(State::NotAsked) };
    let head = avs.chain.head().await?;
    if head.block.number < log.block.number {
        return Ok(State::Pending);
    }
    if !avs.read(isAnsweredCall { index }, head.block.hash).await? {
        let refund = refund(avs, index, question.deadline, &log, head).await?;
        return Ok(State::Unanswered { is_expired: head.timestamp > question.deadline, refund });
    }
    let mut from = log.block.number;
    while from <= head.block.number {
        let to = from.saturating_add(SCAN_BLOCKS - 1).min(head.block.number);
        let answers = avs.scan::<Answered>(from, to).await?;
        if let Some((answer, log)) = answers.into_iter().find(|(answer, _)| answer.index == index) {
            return Ok(State::Answered { response: answer.response, tx: log.tx });
        }
        from = to.saturating_add(1);
    }
    Ok(State::Pending)
}

async fn refund(avs: &Avs, index: u32, deadline: u64, asked: &EventLog, head: Header) -> Result<String, Error> {
    let fee = avs.read(escrowedCall { index }, head.block.hash).await?;
    if fee.is_zero() {
        return Ok(String::new());
    }
    let when = match deadline.checked_sub(head.timestamp) {
        Some(seconds) => format!("After the deadline, in {} minutes, this", seconds / 60 + 1),
        None => "This".to_owned(),
    };
    // The event's data is the encoded question.
    let data = [keccak256(RECLAIM).split_at(4).0, asked.data.as_ref()].concat();
    let command = avs.cast_command(&TransactionRequest::call(avs.contract(), data));
    Ok(format!("\n{when} reclaims the fee of {} for its payer, less any nonrefundable part:\n{command}", Amount(fee)))
}

async fn show_gas(avs: &Avs, question: B256, answer: B256) -> Result<(), Error> {
    #[derive(Deserialize)]
    struct Used {
        #[serde(rename = "gasUsed")]
        gas: U256,
    }
    let missing = || Error::Unavailable("it lacks a receipt".to_owned());
    let asking: Used = avs.look_up("eth_getTransactionReceipt", question).await?.ok_or_else(missing)?;
    eprintln!("question  {} gas, in transaction {question}", asking.gas);
    let answering: Used = avs.look_up("eth_getTransactionReceipt", answer).await?.ok_or_else(missing)?;
    let receipt = avs.chain.receipt(answer).await?.ok_or_else(missing)?;
    let count = avs.events::<Answered>(receipt.logs).len().max(1);
    let shared = match count {
        1 => "for 1 answer".to_owned(),
        _ => format!("for {count} answers ({} each)", answering.gas / U256::from(count)),
    };
    eprintln!("answer    {} gas {shared}, in transaction {answer}", answering.gas);
    Ok(())
}
