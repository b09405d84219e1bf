//! Ledger versions 4 to 7 are closed: their frozen logs give the same replies and states for ever.
//!
//! Each line of a log is an entry as in `testing/replay`, followed by the reply and by the digest of the snapshot after the entry.

use std::collections::BTreeSet;
use std::path::PathBuf;

use alloy_primitives::{hex, keccak256};
use eigenshift_ledger::{Command, LedgerEntry, Machine, Payload, Reply, SignedCommand, State};
use eigenshift_types::NodeId;
use serde::Deserialize;
use serde::de::value::{self, StrDeserializer};

use crate::frozen_scenarios::{SCENARIOS_OF_5, SCENARIOS_OF_6, SCENARIOS_OF_7};
use crate::groups::items;

/// A ledger version, and the release that closed it.
struct Frozen {
    version: u32,
    release: &'static str,
}

const VERSION_4: Frozen = Frozen { version: 4, release: "0.3" };
const VERSION_5: Frozen = Frozen { version: 5, release: "0.4" };
const VERSION_6: Frozen = Frozen { version: 6, release: "0.5" };
const VERSION_7: Frozen = Frozen { version: 7, release: "0.6" };

impl Frozen {
    fn path(&self, name: &str, extension: &str) -> PathBuf {
        let Self { version, release } = self;
        let file = format!("../../testing/releases/{release}/ledger-{version}/{name}.{extension}");
        PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(file)
    }

    fn read_log(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name, "log")).unwrap()
    }

    fn replay(&self, name: &str) {
        let mut machine = Machine::default();
        for line in self.read_log(name).lines() {
            assert_eq!(apply(&mut machine, &parse(line)), line, "{name}: a changed rule needs a new ledger version");
        }
        let snapshot = std::fs::read(self.path(name, "snapshot")).unwrap();
        assert_eq!(machine.state().version(), self.version);
        assert!(machine.snapshot() == snapshot, "{name}");
        assert!(State::restore(&snapshot).unwrap() == *machine.state(), "{name}");
    }
}

fn parse(line: &str) -> LedgerEntry {
    let words: Vec<&str> = line.split(' ').collect();
    let number = |word: &str| word.parse::<u64>().unwrap();
    let payload = match words[3] {
        "blank" => Payload::Blank,
        "command" => Payload::Command(hex::decode(words[4]).unwrap().into()),
        _ => Payload::Voters(words[4].split(',').map(|id| NodeId(number(id))).collect()),
    };
    LedgerEntry { index: number(words[0]), term: number(words[1]), leader: NodeId(number(words[2])), payload }
}

/// Applies an entry, and returns its line.
fn apply(machine: &mut Machine, entry: &LedgerEntry) -> String {
    let payload = match &entry.payload {
        Payload::Blank => "blank -".to_owned(),
        Payload::Command(bytes) => format!("command {}", hex::encode(bytes)),
        Payload::Voters(voters) => {
            format!("voters {}", voters.iter().map(|node| node.0.to_string()).collect::<Vec<_>>().join(","))
        }
    };
    let reply = hex::encode(machine.apply(std::slice::from_ref(entry))[0].encode());
    let state = hex::encode(keccak256(machine.snapshot()));
    format!("{} {} {} {payload} {reply} {state}", entry.index, entry.term, entry.leader.0)
}

#[test]
fn the_logs_of_version_4_give_the_frozen_replies_and_states() {
    for name in ["bls", "ecdsa"] {
        VERSION_4.replay(name);
    }
}

#[test]
fn the_logs_of_version_5_give_the_frozen_replies_and_states() {
    for (name, _) in SCENARIOS_OF_5 {
        VERSION_5.replay(name);
    }
}

#[test]
fn the_logs_of_version_6_give_the_frozen_replies_and_states() {
    for (name, _) in SCENARIOS_OF_6 {
        VERSION_6.replay(name);
    }
}

#[test]
fn the_logs_of_version_7_give_the_frozen_replies_and_states() {
    for (name, _) in SCENARIOS_OF_7 {
        VERSION_7.replay(name);
    }
}

/// The names of all variants of [`Command`]. Serde lists them in its error about an unknown one.
fn all_commands() -> BTreeSet<String> {
    let error = Command::deserialize(StrDeserializer::<value::Error>::new("?")).unwrap_err().to_string();
    let (_, names) = error.split_once("expected one of").unwrap();
    names.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// A group counts only if it has both an accepted and a refused command.
fn counts_as_accepted(reply: &Reply) -> bool {
    match reply {
        Reply::Accepted(_) => true,
        Reply::Group(_) => {
            let replies = items(reply);
            replies.iter().any(counts_as_accepted) && replies.iter().any(|item| matches!(item, Reply::Refused { .. }))
        }
        Reply::NoOp | Reply::Refused { .. } => false,
    }
}

#[test]
fn the_frozen_log_has_each_command_accepted() {
    let mut machine = Machine::default();
    let mut accepted = BTreeSet::new();
    for entry in VERSION_7.read_log("bls").lines().map(parse) {
        let reply = machine.apply(std::slice::from_ref(&entry)).remove(0);
        if let Payload::Command(bytes) = &entry.payload
            && counts_as_accepted(&reply)
        {
            let command = format!("{:?}", SignedCommand::decode(bytes).unwrap().command().unwrap());
            accepted.insert(command.chars().take_while(char::is_ascii_alphanumeric).collect::<String>());
        }
    }
    assert_eq!(accepted, all_commands(), "a new command needs a new ledger version, with a frozen log of its own");
}

#[test]
#[ignore = "writes the frozen files, which happens once"]
fn leaves_the_logs_of_version_7() {
    // All scenarios run first, so that a failing one leaves no files behind.
    let logs = SCENARIOS_OF_7.map(|(name, run)| (name, run().log));
    for (name, entries) in logs {
        let file = VERSION_7.path(name, "log");
        assert!(!file.exists(), "{file:?} exists: frozen files never change");
        let mut machine = Machine::default();
        let lines: String = entries.iter().map(|entry| apply(&mut machine, entry) + "\n").collect();
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, lines).unwrap();
        std::fs::write(VERSION_7.path(name, "snapshot"), machine.snapshot()).unwrap();
    }
}
