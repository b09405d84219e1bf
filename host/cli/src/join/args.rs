//! The flags of `eigenshift avs join`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use eigenshift_config::{FromText, InvalidText, ValueError, listener_url, number_parser, parse_address};
use eigenshift_service::config::{AddressException, ExceptionError};
use eigenshift_service::join::ReviewOptions;
use eigenshift_types::{Address, B256};

use super::host::Host;
use crate::client::NodeArgs;
use crate::operator::DelegateArgs;
use crate::provided::ProvidedArgs;

#[derive(Args, Debug)]
pub struct JoinArgs {
    /// The descriptor that the AVS's team publishes: a file or an https URL. End the URL with #sha256=DIGEST to pin it.
    pub(super) descriptor: String,
    /// JSON-RPC endpoint of the AVS's chain. Repeat the flag to add fallbacks.
    #[arg(long, value_name = "URL", required = true)]
    pub(super) rpc: Vec<String>,
    /// JSON-RPC endpoint of a source chain that the plugin reads, after the chain's id. Repeat the flag for other chains and for
    /// fallbacks.
    #[arg(long, value_name = "ID=URL")]
    pub(super) chain_rpc: Vec<String>,
    /// How often the node polls the endpoint while a new block is due. [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) poll: Option<String>,
    /// The operator's account. Its key stays in your wallet.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    pub(super) operator: Address,
    /// Write the operator's transactions into this file for Safe's Transaction Builder, one batch after another.
    #[arg(long, value_name = "FILE")]
    pub(super) safe: Option<PathBuf>,
    #[command(flatten)]
    pub(super) delegates: DelegateArgs,
    /// Bootstrap the AVS's cluster with the settings in the descriptor's [cluster]. Do this once, on one node.
    #[arg(long, conflicts_with = "outbound_only")]
    pub(super) bootstrap: bool,
    /// Consent without a prompt. --check shows the digest, which covers the descriptor and the release.
    #[arg(long, value_name = "DIGEST", value_parser = B256::from_text)]
    pub(super) accept: Option<B256>,
    /// Check the descriptor, show what you would consent to, and write nothing.
    #[arg(long, conflicts_with = "print")]
    pub(super) check: bool,
    /// For a read-only configuration: write the plugin and the keys below the current folder, and print the [[avs]] section. Add the
    /// section, and run the command again without this flag.
    #[arg(long)]
    pub(super) print: bool,
    /// If the node does not run, print the command that starts it instead of running it in the foreground.
    #[arg(long)]
    pub(super) no_run: bool,
    /// Skip the checks of `eigenshift doctor` at the end.
    #[arg(long)]
    pub(super) no_doctor: bool,
    /// Join although the plugin reads a chain whose endpoints prune a question's state before its deadline.
    #[arg(long)]
    pub(super) no_archive: bool,
    #[command(flatten)]
    pub(super) provided: ProvidedArgs,
    /// A contract that the plugin may call, if its avs.toml leaves the choice to the operator. May be repeated.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    pub(super) contract: Vec<Address>,
    /// Allow a host in the plugin's avs.toml to have a private address, as the key http-addresses does. May be repeated.
    #[arg(long, value_name = "HOST=RANGE", value_parser = exception)]
    pub(super) http_addresses: Vec<String>,
    /// The longest time limit that a version of the plugin may have, 10s to 15m. [default: 15m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) max_time: Option<String>,
    /// How many tasks the plugin may work on at once. [default: its share of the node]
    #[arg(long, value_name = "NUMBER", value_parser = number_parser(1_u32, None))]
    pub(super) max_concurrent_calls: Option<u32>,
    /// How many HTTP requests the plugin may send in one day. [default: no limit]
    #[arg(long, value_name = "NUMBER", value_parser = number_parser(1_u32, None))]
    pub(super) max_http_requests_per_day: Option<u32>,
    /// Public URL of a member, instead of those in the descriptor. May be repeated.
    #[arg(long, value_name = "URL", value_parser = http_url)]
    pub(super) member: Vec<String>,
    /// Allow a host in the descriptor to have a private address, as the key channel-addresses does. May be repeated.
    #[arg(long, value_name = "HOST=RANGE", value_parser = exception)]
    pub(super) channel_addresses: Vec<String>,
    /// File with the credentials for the team's OCI registry, in the format of Docker's config.json.
    #[arg(long, value_name = "FILE")]
    pub(super) channel_credentials: Option<PathBuf>,
    /// How often the node polls the descriptor's channel, 1s to 1d. [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(super) channel_every: Option<String>,
    /// The quorums of EigenLayer's middleware to register for, separated by commas. [default: those in the descriptor, or 0]
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', value_parser = number_parser(0, Some(u8::MAX)))]
    pub(super) quorums: Vec<u8>,
    /// For an operator set: endpoint of the chain where operators register with EigenLayer, if that is not the AVS's chain.
    #[arg(long, value_name = "URL")]
    pub(super) source_rpc: Vec<String>,
    /// For an operator set: the share of your stake that the AVS may slash. [default: allocations stay as they are]
    #[arg(long, value_name = "PERCENT", value_parser = number_parser(1_u8, Some(100)))]
    pub(super) allocate: Option<u8>,
    /// An existing file with the key that signs responses: BLS or ECDSA, as the AVS needs. [default: a new key]
    #[arg(long, visible_alias = "signing-key", value_name = "FILE")]
    pub(super) bls_key: Option<PathBuf>,
    /// File with the password of that key. A new key is encrypted with it. [default: the key is not encrypted]
    #[arg(long, visible_alias = "signing-password", value_name = "FILE")]
    pub(super) bls_password: Option<PathBuf>,
    /// Use that BLS key although another AVS of this node does, as when a team reuses its operator set. That AVS's section needs
    /// `share-bls-key = true` too.
    #[arg(long, requires = "bls_key")]
    pub(super) share_bls_key: bool,
    /// An existing key file of the account that pays for the AVS's transactions. [default: a new key]
    #[arg(long, value_name = "FILE")]
    pub(super) sender_key: Option<PathBuf>,
    /// File with the password of the sender's key. A new key is encrypted with it. [default: the key is not encrypted]
    #[arg(long, value_name = "FILE")]
    pub(super) sender_password: Option<PathBuf>,
    #[command(flatten)]
    pub(super) file: NodeArgs,
    #[command(flatten)]
    pub(super) node: NodeFlags,
}

impl JoinArgs {
    pub(super) fn review_options(&self) -> ReviewOptions {
        let addresses = self.channel_addresses.iter().filter_map(|text| AddressException::from_text(text).ok());
        ReviewOptions {
            addresses: addresses.collect(),
            credentials: self.channel_credentials.clone(),
            has_own_members: !self.member.is_empty(),
            bootstrap: self.bootstrap,
            no_archive: self.no_archive,
            outbound_only: self.node.outbound_only,
        }
    }
}

/// The keys of `[node]`, for a node that has no AVS yet.
#[derive(Args, Debug)]
#[command(next_help_heading = "For a new node")]
pub struct NodeFlags {
    /// Name or IP address at which the other members reach this machine. It gives both URLs. With a loopback address, the node listens
    /// only there.
    #[arg(long, value_name = "HOST", value_parser = Host::parse, conflicts_with_all = ["raft_url", "http_url", "outbound_only"])]
    pub(super) host: Option<Host>,
    /// Add this to the default ports 7100, 8100 and 7190, to run several nodes on one machine. [default: 0]
    #[arg(long, value_name = "NUMBER", value_parser = number_parser(0_u16, Some(89)))]
    pub(super) port_offset: Option<u16>,
    /// URL at which the other members reach the Raft listener, like https://node.example.org:7100.
    #[arg(long, value_name = "URL", value_parser = raft_url)]
    pub(super) raft_url: Option<String>,
    /// URL at which the other members reach the public listener, like http://node.example.org:8100.
    #[arg(long, value_name = "URL", value_parser = http_url)]
    pub(super) http_url: Option<String>,
    /// Run without an open inbound port, instead of giving URLs. The node signs, but never votes, leads or aggregates.
    #[arg(long, conflicts_with_all = ["raft", "raft_url", "http_url"])]
    pub(super) outbound_only: bool,
    /// Address of the Raft listener. [default: 0.0.0.0:7100]
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = SocketAddr::from_text)]
    pub(super) raft: Option<SocketAddr>,
    /// Address of the public listener. [default: 0.0.0.0:8100, or 127.0.0.1:8100 with --outbound-only]
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = SocketAddr::from_text)]
    pub(super) http: Option<SocketAddr>,
    /// Address of the admin listener, on loopback. [default: 127.0.0.1:7190]
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = SocketAddr::from_text)]
    pub(super) admin: Option<SocketAddr>,
    /// The node's data directory. [default: data, beside the configuration]
    #[arg(long, value_name = "FOLDER")]
    pub(super) data_dir: Option<PathBuf>,
}

pub(super) fn http_url(text: &str) -> Result<String, ValueError> {
    listener_url(text, &["http"])
}

fn raft_url(text: &str) -> Result<String, ValueError> {
    listener_url(text, &["https"])
}

/// Checks a duration, and keeps its text for the configuration.
fn duration(text: &str) -> Result<String, ValueError> {
    Duration::from_text(text).map(|_| text.to_owned())
}

/// Checks an exception, and keeps its text for the configuration.
fn exception(text: &str) -> Result<String, InvalidText<ExceptionError>> {
    AddressException::from_text(text).map(|_| text.to_owned())
}
