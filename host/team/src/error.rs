//! Why a team command fails.

use std::path::PathBuf;

use eigenshift_artifact::ArtifactError;
use eigenshift_env::files::FileError;
use eigenshift_release::DescriptorError;
use eigenshift_service::transactions::SendingError;
use eigenshift_types::Address;

/// A team command cannot take its next step.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TeamError {
    /// A file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// An endpoint failed, or a transaction reverted.
    #[error(transparent)]
    Chain(#[from] eigenshift_chain::Error),
    /// The command needs contracts that `team launch` has not deployed yet.
    #[error("the launch is not finished: run `eigenshift team launch` with this file first")]
    NotLaunched,
    /// The key belongs to another account than the launch file's `owner`.
    #[error("the key is that of {account}, but the AVS's owner is {owner}: pass the owner's key, or --safe")]
    NotOwner { account: Address, owner: Address },
    /// The launch file is not valid TOML, lacks a key, or has invalid values. The message has a line for each problem.
    #[error("{0}")]
    InvalidFile(String),
    /// `team init` has no terminal on which to ask for a value that has no default.
    #[error("{what} is not known: run the command again with {flag}")]
    Unanswered { what: &'static str, flag: &'static str },
    /// `--network` is neither a built-in name nor a file.
    #[error("there is no such network or file: pass --network with one of {0}, or with a rehearsal's network.toml")]
    UnknownNetwork(String),
    /// `team init` never replaces a launch file, which may describe a running AVS.
    #[error("{path} exists, with other content: edit it, or move it away and run the command again", path = path.display())]
    FileExists { path: PathBuf },
    /// The lock file was written for other chains, or for another owner, id, registry kind or operator set.
    #[error(
        "{path} belongs to another launch, with a different `{key}`: restore that key, or give this launch a folder of its own",
        path = path.display()
    )]
    OtherLock { path: PathBuf, key: &'static str },
    /// The descriptor names a deployed contract that the lock lacks, and the launch would use another one.
    #[error(
        "the descriptor names the deployed contract {address}, which {path} lacks: restore that file, or add {key} = \"{address}\" at \
         its top; to launch a second AVS, move the descriptor away",
        path = path.display()
    )]
    Unrecorded { path: PathBuf, key: &'static str, address: Address },
    /// An earlier launch created the operator set. Its lock is missing, so its contracts may exist at other addresses.
    #[error(
        "the operator set is launched, but {path} is missing: restore it, or write the addresses of `checker` and `service-manager` \
         into it; to deploy new contracts, create it empty",
        path = path.display()
    )]
    LostLock { path: PathBuf },
    /// An endpoint serves another chain than the launch file names.
    #[error("{flag} serves chain {found}, but the launch file names chain {expected}: correct the URL or `chain-id`")]
    WrongChain { flag: &'static str, expected: u64, found: u64 },
    /// Operators register on another chain than the AVS's, and there is no endpoint for it.
    #[error("operators register on chain {0}: give an endpoint of that chain with --source-rpc")]
    NoSourceRpc(u64),
    /// A stake registry reaches another chain only through the OP stack's bridge, whose messenger there must name one on the chain where
    /// operators register.
    #[error(
        "chain {chain_id} is no OP-stack rollup of chain {source_id}, so a stake registry cannot reach it: check both endpoints, or \
         choose another chain or `registry-kind`"
    )]
    NoBridge { chain_id: u64, source_id: u64 },
    /// The follower was deployed first, and the launch file or the release of EigenShift has changed since.
    #[error(
        "the deployed follower needs the contract {0} where operators register, which this launch would not deploy: execute the earlier \
         transactions there, or restore the launch file"
    )]
    FollowerDiffers(Address),
    /// The chain lacks the standard CREATE2 factory, through which all contracts are deployed.
    #[error(
        "chain {0} has no CREATE2 factory at 0x4e59b44847b379578588920cA78FbF26c0B4956C: deploy the deterministic deployment proxy first"
    )]
    NoFactory(u64),
    /// The owner is a Safe, but has no code on one of the chains. Nobody, or somebody else, would control the contracts there.
    #[error("the owner {owner} has no code on chain {chain_id}: deploy the Safe there first, or correct `owner`")]
    NoSafe { owner: Address, chain_id: u64 },
    /// An address in the launch file holds no contract.
    #[error("there is no contract at `{key}` ({address}): correct the address, or the endpoint")]
    NoCode { key: &'static str, address: Address },
    /// EigenLayer's `StrategyManager` accepts no deposits into a strategy of the launch file.
    #[error(
        "the strategy {0} is not whitelisted, so nobody can deposit into it: give the strategy's address, not its token's"
    )]
    Strategy(Address),
    /// A new operator set would have the strategy for natively restaked ether. ELIP-018 pauses its allocation and slashing, and an operator
    /// allocates all strategies in one transaction.
    #[error(
        "the strategy {0} is native ether, whose allocation EigenLayer pauses (ELIP-018), so no operator could join: remove it from \
         `strategies`, and use that of a token, such as stETH"
    )]
    NativeEther(Address),
    /// A `StakeRegistry` and Eigen Labs' calculators add up the shares of all strategies, whatever they are worth.
    #[error(
        "the shares of all strategies are added up without prices: list one strategy, set equal-shares = true if a share of each has \
         the same value, or use operator tables with a calculator of your own"
    )]
    UnequalShares,
    /// The table calculator reverts, or its table is for the other signature scheme. EigenLayer would transport no tables.
    #[error("the calculator {0} returns no operator table of this `registry-kind`: correct `calculator`")]
    Calculator(Address),
    /// The table calculator reads another `KeyRegistrar` than the one with which operators register. Its tables would omit them.
    #[error("the calculator {0} belongs to another deployment of EigenLayer: correct `calculator`")]
    CalculatorKeys(Address),
    /// The calculator is an early version, which hashes operators without EigenLayer's salt. Nodes would refuse its tables.
    #[error("the calculator {0} is obsolete: delete `calculator`, to use the current one")]
    ObsoleteCalculator(Address),
    /// EigenLayer's scheduled transport to the AVS's chain is overdue, and a table of its last one would be stale.
    #[error(
        "EigenLayer has transported no operator tables to chain {chain_id} for {hours} hours, so the AVS could not answer: ask Eigen \
         Labs, and launch when tables arrive again, or choose registry-kind = \"operator-registry\""
    )]
    TransportStopped { chain_id: u64, hours: u64 },
    /// Tables would expire before the next one arrives, or stay valid after an operator's stake has stopped being slashable.
    #[error(
        "staleness is {seconds} s: choose at least {min} s, the interval between operator tables, and less than {max} s, the \
         deallocation delay"
    )]
    Staleness { seconds: u32, min: u32, max: u64 },
    /// The AVS's chain is not among the destinations of EigenLayer's `CrossChainRegistry`.
    #[error(
        "EigenLayer transports no operator tables to chain {0}: choose another chain, or registry-kind = \"operator-registry\""
    )]
    Destination(u64),
    /// The certificate verifier is not the one that receives the tables of this signature scheme.
    #[error("the tables of this `registry-kind` go to another verifier: set verifier = \"{expected}\"")]
    Verifier { expected: Address },
    /// The operator set or its checker exists with other values than the launch file has. A launch never changes them.
    #[error(
        "the operator set exists with {key} = {found}: write that into the launch file, or launch with another owner"
    )]
    SetDiffers { key: &'static str, found: String },
    /// EigenLayer keeps one registrar for each AVS. Replacing it would close the owner's other operator sets.
    #[error(
        "the owner already has an operator set with the registrar {0}: restore the lock file of that launch, set \
         reuse-set = true for a stake-registry, or choose another owner"
    )]
    OtherRegistrar(Address),
    /// The launch file has `reuse-set = true`, but its owner has no such operator set.
    #[error("the owner has no operator set {0} to reuse: correct `owner` and `operator-set`, or delete `reuse-set`")]
    NoSet(u32),
    /// `key-registrar` and `allocation-manager` do not belong to one deployment of EigenLayer.
    #[error("{0} is not the key registrar of this allocation manager: correct `key-registrar` or `allocation-manager`")]
    KeyRegistrar(Address),
    /// A refresh of the stake registry must read every member in one transaction: at most 200, and at most 600 divided by the number of
    /// strategies.
    #[error("a stake registry with these strategies can read only {0} members: eject some first")]
    TooManyMembers(usize),
    /// A snapshot lasts 7 days, which is safe only if stake stays slashable for 14.
    #[error("EigenLayer releases stake after {hours} hours, too soon for a stake registry: upgrade eigenshift")]
    ShortDeallocation { hours: u64 },
    /// A question's snapshot could expire before its deadline.
    #[error(
        "the contract's response window is {window} s, but the stake registry's grace is {grace} s: raise `grace` under [eigenlayer] \
         before the launch, to 3d at most, or shorten `responseWindow()`"
    )]
    Grace { window: u64, grace: u64 },
    /// The artifact is missing or invalid, or has no deployable bytecode.
    #[error(transparent)]
    InvalidArtifact(ArtifactError),
    /// The arguments do not suit the constructor in the artifact.
    #[error(transparent)]
    Artifact(FileError),
    /// The artifact does not match its sources or its structs. The code is that of the underlying error.
    #[error(transparent)]
    StaleArtifact(ArtifactError),
    /// The contract's constructor gives authority to `msg.sender`, which is the CREATE2 factory.
    #[error(
        "the CREATE2 factory, not you, is the owner of the contract at {0}: let its constructor take the owner as an argument"
    )]
    FactoryOwns(Address),
    /// The contract's constructor gives authority to `tx.origin`. Anybody can send a deployment to the CREATE2 factory first.
    #[error(
        "whoever deploys the contract at {0} would be its owner: let its constructor take the owner as an argument, not from `tx.origin`"
    )]
    OriginOwns(Address),
    /// The contract's `owner()` would return zero. The launch deploys no proxy, and calls no initializer.
    #[error(
        "the contract at {0} would have no owner: let its constructor take one, or deploy and initialize its proxy yourself, and set \
         `address` under [contract]"
    )]
    NoOwner(Address),
    /// `[fees]` has a key that the contract cannot take. The `Fees` of release 0.4 has only the five terms of `setTerms`.
    #[error("the contract has no `{0}`: let it inherit this release's `Fees`, or delete those keys under [fees]")]
    NoFees(&'static str),
    /// Nodes would refuse to run the AVS on this chain.
    #[error(
        "nodes refuse chain {chain_id}, because {why}: launch on another chain, and read this one as a source chain"
    )]
    UnsupportedChain { chain_id: u64, why: &'static str },
    /// The contract's code exceeds the limit of EIP-170, or its creation code that of EIP-3860. The chain refuses to deploy it.
    #[error(
        "the contract's {part} has {bytes} bytes, but the chain allows {max}: set `optimizer = true` and `via_ir = true` in \
         foundry.toml, lower `optimizer_runs`, or move code into another contract; then compile, and run the command again"
    )]
    TooLarge { part: &'static str, bytes: usize, max: usize },
    /// A single transaction uses up the gas of the endpoint's `eth_call`.
    #[error(
        "the transaction to {0} runs out of gas in the simulation: compile a large contract with the optimizer, or use an endpoint \
         with a higher gas cap"
    )]
    GasCap(String),
    /// The contract would verify answers with another checker than this launch's.
    #[error(
        "the contract's `registry()` is {found}, but this launch's checker is {checker}: deploy the contract with that checker"
    )]
    OtherChecker { found: Address, checker: Address },
    /// The contract would refuse the answers of a cluster with these settings.
    #[error("the contract needs {key} = {needed}: correct that key under [cluster], or delete it")]
    ClusterDiffers { key: &'static str, needed: String },
    /// `[cluster]` has a key that only an existing cluster may have, or `expiry` without `deadline`.
    #[error("[cluster]: {0}")]
    ClusterOutdated(String),
    /// The cluster would wait longer for a question's confirmations than the contract accepts its answer. On Ethereum and its
    /// rollups, `"finalized"` takes 19 minutes or more.
    #[error(
        "{0}: let the contract's `responseWindow()` return more, or lower `confirmations` under [cluster] if it checks the block's hash"
    )]
    SlowConfirmations(String),
    /// `[contract]` names neither an artifact nor an address, so the launch stops after the checker.
    #[error(
        "the checker is ready: deploy your contract with the checker {0}, set `address` under [contract], and run this command again"
    )]
    NoContract(Address),
    /// A transaction reverts in the simulation that precedes the first one, or the first of its part.
    #[error(
        "the transaction to {what} would revert ({reason}), so it was not sent: correct the cause, and run the command again"
    )]
    WouldRevert { what: String, reason: String },
    /// The owner had pending transactions, so the state that the command has read is outdated.
    #[error("earlier transactions of the owner were mined meanwhile; nothing was sent: run the command again")]
    Outdated,
    /// An earlier transaction of the owner has been pending for five minutes.
    #[error(
        "a transaction of {0} is stuck: speed it up or cancel it in the account's wallet, and run the command again"
    )]
    Stuck(Address),
    /// The release is a local file, and the launch file has no OCI registry to push it to.
    #[error(
        "operators cannot fetch a local file: set channel = \"oci://HOST/NAME:TAG\", or upload the release and pass its URL"
    )]
    NoChannel,
    /// The descriptor has a `cluster-id`, so its cluster is running.
    #[error(
        "{path} describes a running cluster: ship versions with `eigenshift plugin push`, and update it with `eigenshift avs describe`",
        path = path.display()
    )]
    ClusterRuns { path: PathBuf },
    /// `avs join` would refuse the descriptor.
    #[error(transparent)]
    Descriptor(#[from] DescriptorError),
}

impl From<ArtifactError> for TeamError {
    fn from(error: ArtifactError) -> Self {
        match error {
            ArtifactError::Stale { .. } | ArtifactError::SchemaHash { .. } => Self::StaleArtifact(error),
            error => Self::InvalidArtifact(error),
        }
    }
}

// Team commands keep the codes of earlier releases.
impl From<SendingError> for TeamError {
    fn from(error: SendingError) -> Self {
        match error {
            SendingError::Chain(error) => Self::Chain(error),
            SendingError::Stuck(account) => Self::Stuck(account),
            SendingError::NotMined(_) => Self::Chain(eigenshift_chain::Error::Timeout { what: "mining a transaction" }),
        }
    }
}

impl TeamError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::File(_) => "team-file",
            Self::Chain(_) => "team-chain",
            Self::NotLaunched => "not-launched",
            Self::NotOwner { .. } => "not-owner",
            Self::InvalidFile(_) => "launch-file-invalid",
            Self::Unanswered { .. } => "init-missing-value",
            Self::UnknownNetwork(_) => "init-unknown-network",
            Self::FileExists { .. } => "init-file-exists",
            Self::OtherLock { .. } => "launch-other-lock",
            Self::Unrecorded { .. } => "launch-unrecorded-contract",
            Self::LostLock { .. } => "launch-lost-lock",
            Self::WrongChain { .. } => "launch-wrong-chain",
            Self::NoSourceRpc(_) => "launch-no-source-rpc",
            Self::NoBridge { .. } => "launch-no-bridge",
            Self::FollowerDiffers(_) => "launch-follower-differs",
            Self::NoFactory(_) => "launch-no-factory",
            Self::NoSafe { .. } => "launch-no-safe",
            Self::NoCode { .. } => "launch-no-code",
            Self::Strategy(_) => "launch-strategy",
            Self::NativeEther(_) => "launch-native-ether",
            Self::UnequalShares => "launch-unequal-shares",
            Self::Calculator(_) | Self::CalculatorKeys(_) | Self::ObsoleteCalculator(_) => "launch-calculator",
            Self::TransportStopped { .. } => "launch-transport-stopped",
            Self::Staleness { .. } => "launch-staleness",
            Self::Destination(_) => "launch-destination",
            Self::Verifier { .. } => "launch-verifier",
            Self::SetDiffers { .. } => "launch-set-differs",
            Self::NoSet(_) => "launch-no-set",
            Self::KeyRegistrar(_) => "launch-key-registrar",
            Self::TooManyMembers(_) => "too-many-members",
            Self::ShortDeallocation { .. } => "launch-short-deallocation",
            Self::Grace { .. } => "launch-grace",
            Self::OtherRegistrar(_) => "launch-other-registrar",
            Self::InvalidArtifact(_) | Self::Artifact(_) => "launch-artifact",
            Self::StaleArtifact(error) => error.code(),
            Self::FactoryOwns(_) => "launch-factory-owns",
            Self::OriginOwns(_) => "launch-origin-owns",
            Self::NoOwner(_) => "launch-no-owner",
            Self::NoFees(_) => "launch-no-fees",
            Self::UnsupportedChain { .. } => "launch-unsupported-chain",
            Self::TooLarge { .. } => "launch-contract-too-large",
            Self::GasCap(_) => "team-gas-cap",
            Self::OtherChecker { .. } => "launch-other-checker",
            Self::ClusterDiffers { .. } => "launch-cluster-differs",
            Self::SlowConfirmations(_) => "launch-slow-confirmations",
            Self::NoContract(_) => "launch-no-contract",
            Self::WouldRevert { .. } => "team-would-revert",
            Self::Outdated => "team-outdated",
            Self::Stuck(_) => "team-stuck-transaction",
            Self::NoChannel => "launch-no-channel",
            Self::ClusterOutdated(_) => "launch-cluster-outdated",
            Self::ClusterRuns { .. } => "launch-cluster-runs",
            Self::Descriptor(error) => error.code(),
        }
    }
}
