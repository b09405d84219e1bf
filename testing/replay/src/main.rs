//! Apply a log from standard input to the ledger, and print each reply and the state's digest.
//!
//! Tests build these sources twice: with the crates of this checkout, and with those of a release (`xtask/src/releases`). So use
//! only what release 0.1 has.
//!
//! A log is text. Each line is an entry: index, term, leader, kind and content, with a space between them. The kind is `blank`, `command`
//! with the command's bytes in hexadecimal, or `voters` with their ids, separated by commas. The output for an entry is a line with its
//! index, the reply's encoding, and the digest of the snapshot after it. There is a digest after each 16th entry and the last one, because
//! a snapshot takes long.

use std::error::Error;
use std::io::{BufRead, Write};
use std::process::ExitCode;

use alloy_primitives::{Bytes, hex, keccak256};
use eigenshift_ledger::{LedgerEntry, Machine, Payload};
use eigenshift_types::NodeId;

/// Number of entries between two digests.
const DIGEST_EVERY: u64 = 16;

fn entry(line: &str) -> Result<LedgerEntry, Box<dyn Error>> {
    let mut words = line.split(' ');
    let mut word = || words.next().ok_or_else(|| format!("the line {line:?} has fewer than five words"));
    let index = word()?.parse()?;
    let term = word()?.parse()?;
    let leader = NodeId(word()?.parse()?);
    let kind = word()?;
    let content = word()?;
    let payload = match kind {
        "blank" => Payload::Blank,
        "command" => Payload::Command(Bytes::from(hex::decode(content)?)),
        "voters" => {
            let ids = content.split(',').map(|id| id.parse().map(NodeId));
            Payload::Voters(ids.collect::<Result<_, _>>()?)
        }
        _ => return Err(format!("{kind:?} is no kind of entry").into()),
    };
    Ok(LedgerEntry { index, term, leader, payload })
}

fn run(log: impl BufRead, answers: &mut impl Write) -> Result<(), Box<dyn Error>> {
    let mut machine = Machine::default();
    let lines = log.lines().collect::<Result<Vec<String>, _>>()?;
    for (number, line) in (1..).zip(&lines) {
        let entry = entry(line)?;
        let replies = machine.apply(std::slice::from_ref(&entry));
        let reply = replies.first().ok_or("the ledger gave no reply")?;
        let shows_digest = entry.index.is_multiple_of(DIGEST_EVERY) || number == lines.len();
        let digest = if shows_digest { hex::encode(keccak256(machine.snapshot())) } else { "-".to_owned() };
        writeln!(answers, "{} {} {digest}", entry.index, hex::encode(reply.encode()))?;
    }
    Ok(())
}

fn main() -> ExitCode {
    match run(std::io::stdin().lock(), &mut std::io::stdout().lock()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("replay: {error}");
            ExitCode::FAILURE
        }
    }
}
