//! `eigenshift team init`: writes a launch file from the project, a network, and the team's few decisions.

use std::io::IsTerminal;
use std::path::Path;

use clap::Args;
use eigenshift_config::{ValueError, number_parser, parse_address};
use eigenshift_devkit::author::AuthorError;
use eigenshift_devkit::author::bindings::{CONTRACT_FILE, ContractFile};
use eigenshift_devkit::author::project::Project;
use eigenshift_env::files::file_error;
use eigenshift_release::Source;
use eigenshift_team::TeamError;
use eigenshift_team::file::draft::Draft;
use eigenshift_types::{Amount, AvsId, RegistryKind};
use toml::{Table, Value};

use super::input;
use super::launch::endpoints;
use crate::CliError;

const LAUNCH_FILE: &str = "launch.toml";

#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    /// Your contract's chain: ethereum, base, sepolia or base-sepolia. Or a file with defaults, such as a rehearsal's network.toml.
    #[arg(long, value_name = "NAME|FILE")]
    network: String,
    /// The AVS's id. [default: the name in avs.toml]
    #[arg(long, value_name = "ID")]
    id: Option<AvsId>,
    /// The Safe or account that owns the AVS.
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    owner: Option<String>,
    /// An account that may sign releases; not a Safe. May be repeated. [default: with a network's file, the owner]
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    publisher: Vec<String>,
    /// How many publishers must sign each release. [default: a majority]
    #[arg(long, value_name = "NUMBER", value_parser = number_parser::<u32>(1, None))]
    publisher_threshold: Option<u32>,
    /// Where nodes look for releases: oci://HOST/NAME:TAG.
    #[arg(long, value_name = "SOURCE")]
    channel: Option<String>,
    /// An EigenLayer strategy whose stake counts. May be repeated.
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    strategy: Vec<String>,
    /// Confirm that a share of each strategy has the same value, because stake is added up without prices.
    #[arg(long)]
    equal_shares: bool,
    /// The least total stake with which the AVS answers, in shares. `ether` stands for 10^18 of them.
    #[arg(long, value_name = "AMOUNT")]
    min_stake: Option<String>,
    /// The account that may slash operators, or `none`.
    #[arg(long, value_name = "ADDRESS", value_parser = slasher)]
    slasher: Option<String>,
    /// The URL of the JSON file that describes the AVS in EigenLayer's app.
    #[arg(long, value_name = "URL")]
    metadata_url: Option<String>,
    /// An operator that may register. May be repeated.
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    operator: Vec<String>,
}

fn address(text: &str) -> Result<String, ValueError> {
    parse_address(text).map(|address| address.to_string())
}

fn slasher(text: &str) -> Result<String, ValueError> {
    if text == "none" { Ok(text.to_owned()) } else { address(text) }
}

#[derive(Clone, Copy)]
enum Shape {
    One,
    List,
    /// A section for each address.
    Sections,
}

/// A key that the team must decide.
struct Question {
    key: &'static str,
    flag: &'static str,
    what: &'static str,
    shape: Shape,
    /// Returns what is wrong with a typed word. The finished file gets all checks.
    problem: fn(&str) -> Option<String>,
}

const OWNER: Question = Question {
    key: "owner",
    flag: "--owner",
    what: "the owner's address",
    shape: Shape::One,
    problem: address_problem,
};
const PUBLISHERS: Question = Question {
    key: "publishers",
    flag: "--publisher",
    what: "the list of publishers' addresses",
    shape: Shape::List,
    problem: address_problem,
};
const CHANNEL: Question = Question {
    key: "channel",
    flag: "--channel",
    what: "the channel (oci://HOST/NAME:TAG)",
    shape: Shape::One,
    problem: |text| text.parse::<Source>().err().map(|error| error.to_string()),
};
const STRATEGIES: Question = Question {
    key: "eigenlayer.strategies",
    flag: "--strategy",
    what: "the list of strategies' addresses",
    shape: Shape::List,
    problem: address_problem,
};
const MIN_STAKE: Question = Question {
    key: "eigenlayer.min-stake",
    flag: "--min-stake",
    what: "the least total stake in shares (such as 100 ether)",
    shape: Shape::One,
    problem: |text| text.parse::<Amount>().err().map(|error| error.to_string()),
};
const SLASHER: Question = Question {
    key: "eigenlayer.slasher",
    flag: "--slasher",
    what: "the slasher (an address, or none)",
    shape: Shape::One,
    problem: |text| slasher(text).err().map(|error| error.to_string()),
};
const METADATA: Question = Question {
    key: "eigenlayer.metadata-url",
    flag: "--metadata-url",
    what: "the URL of the AVS's metadata",
    shape: Shape::One,
    problem: |_| None,
};
const OPERATORS: Question = Question {
    key: "operators",
    flag: "--operator",
    what: "the list of operators' addresses",
    shape: Shape::Sections,
    problem: address_problem,
};

fn address_problem(text: &str) -> Option<String> {
    address(text).err().map(|error| error.to_string())
}

impl Question {
    /// Takes the flag's values, or else keeps the network's, or else asks.
    fn fill(&self, draft: &mut Draft, given: &[String]) -> Result<(), TeamError> {
        let words = match given {
            [] if draft.get(self.key).is_some() => return Ok(()),
            [] => self.ask().ok_or(TeamError::Unanswered { what: self.what, flag: self.flag })?,
            given => given.to_vec(),
        };
        let section = |word: String| Value::Table(Table::from_iter([("address".to_owned(), Value::String(word))]));
        let value = match self.shape {
            Shape::One => Value::String(words.concat()),
            Shape::List => Value::Array(words.into_iter().map(Value::String).collect()),
            Shape::Sections => Value::Array(words.into_iter().map(section).collect()),
        };
        draft.set(self.key, value);
        Ok(())
    }

    /// Asks until the reply is valid. `None` without a terminal.
    fn ask(&self) -> Option<Vec<String>> {
        if !std::io::stdin().is_terminal() {
            return None;
        }
        loop {
            let reply = input::line(&format!("Enter {}", self.what))?;
            let separators: &[char] = if matches!(self.shape, Shape::One) { &[] } else { &[' ', ','] };
            let words: Vec<String> =
                reply.split(separators).filter(|word| !word.is_empty()).map(str::to_owned).collect();
            match words.iter().find_map(|word| (self.problem)(word)) {
                Some(problem) => eprintln!("{problem}"),
                None if words.is_empty() => {}
                None => return Some(words),
            }
        }
    }
}

/// Blocks.
pub(super) fn run(args: &InitArgs) -> Result<(), CliError> {
    let mut draft = Draft::of_network(&args.network)?;
    add_project(&mut draft, args.id.as_ref())?;
    OWNER.fill(&mut draft, args.owner.as_slice())?;
    // On a public network, the owner should be a Safe, which cannot sign releases.
    let may_publish = !draft.is_built_in() && draft.get(PUBLISHERS.key).is_none();
    if let Some(owner) = draft.get(OWNER.key).filter(|_| may_publish).cloned() {
        draft.set(PUBLISHERS.key, Value::Array(vec![owner]));
    }
    PUBLISHERS.fill(&mut draft, &args.publisher)?;
    if args.publisher_threshold.is_some() || draft.get("publisher-threshold").is_none() {
        let count = draft.get(PUBLISHERS.key).and_then(Value::as_array).map_or(0, Vec::len);
        let majority = u32::try_from(count / 2 + 1).unwrap_or(u32::MAX);
        draft.set("publisher-threshold", i64::from(args.publisher_threshold.unwrap_or(majority)));
    }
    CHANNEL.fill(&mut draft, args.channel.as_slice())?;
    if draft.get("eigenlayer").is_some() {
        STRATEGIES.fill(&mut draft, &args.strategy)?;
        let kind = draft.get("registry-kind").and_then(Value::as_str);
        if args.min_stake.is_some() || kind == Some(RegistryKind::StakeRegistry.name()) {
            MIN_STAKE.fill(&mut draft, args.min_stake.as_slice())?;
        }
        SLASHER.fill(&mut draft, args.slasher.as_slice())?;
        METADATA.fill(&mut draft, args.metadata_url.as_slice())?;
    }
    if args.equal_shares {
        draft.set("eigenlayer.equal-shares", true);
    }
    OPERATORS.fill(&mut draft, &args.operator)?;

    let file = draft.write(Path::new(LAUNCH_FILE))?;
    if file.registry_kind.has_tables() {
        eprintln!("{}", eigenshift_team::launch::SHUTDOWN_NOTICE);
    }
    let command = format!("eigenshift team launch {LAUNCH_FILE} {}", endpoints(&file));
    println!(
        "wrote {LAUNCH_FILE}. Read it, and then launch with key files, or with a Safe and the publishers' wallets:"
    );
    println!("  {command} --key FILE --publisher-key FILE");
    println!("  {command} --safe batch.json --wait");
    Ok(())
}

/// Adds the id and the contract of the project in the current folder.
fn add_project(draft: &mut Draft, id: Option<&AvsId>) -> Result<(), CliError> {
    let author = |error: AuthorError| CliError::from(eigenshift_devkit::Error::from(error));
    let Some(contract) = ContractFile::read(Path::new("")).map_err(|error| author(error.into()))? else {
        let why = "there is no such file: run the command in a project with a contract, as `eigenshift plugin new --template paid` creates";
        return Err(TeamError::File(file_error(Path::new(CONTRACT_FILE), why)).into());
    };
    let id = match id {
        Some(id) => id.to_string(),
        None => Project::at(Path::new(".")).manifest().map_err(author)?.0.name,
    };
    draft.set("id", id);
    draft.set("contract.artifact", contract.artifact.display().to_string());
    if let Some(arguments) = contract.constructor {
        draft.set("contract.arguments", Value::Array(arguments));
    }
    Ok(())
}
