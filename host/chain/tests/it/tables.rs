//! Lets EigenLayer's own verifier of operator tables check certificates from this project.

use alloy_primitives::{B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_bls::{Curve, SecretKey, Signature};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::history::History;
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::registry::table::{self, Table};
use eigenshift_chain::registry::verify::Proof;
use eigenshift_chain::registry::{self, ProofForm};
use eigenshift_chain::{Error, Wallet};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, abi, transport};
use eigenshift_types::{
    Bitmap, Certificate, OperatorSet, Quorums, Registry, ResponseKey, Stake, TableRegistry, certificate_digest,
};
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::proofs::assert_only_untampered_verifies;
use crate::world::{Blocks, TEST_TIMEOUT, World, wallet};

sol! {
    struct SlashParams { address operator; uint32 set; address[] strategies; uint256[] parts; string reason; }
    function slashOperator(address avs, SlashParams params);
}

const MESSAGE: B256 = B256::repeat_byte(0x42);

/// Half of a stake, for `slashOperator`.
const HALF: u64 = 5 * 10_u64.pow(17);

/// Tokens of each operator.
const DEPOSIT: u128 = 1_000_000;

/// The maximal staleness of tables that never go stale.
const NEVER_STALE: u32 = 0;

/// Operators and an AVS on EigenLayer's contracts.
struct Avs {
    world: World,
    source: Source,
    verifier: Verifier,
    members: Vec<Wallet>,
}

/// An operator's key for a set. EigenLayer wants a new one for each set.
fn key(member: usize, set: &TableRegistry) -> SecretKey {
    let number = U256::from(1000 * (member + 1)) + U256::from(set.id);
    SecretKey::from_bytes(Curve::Bn254, &number.to_be_bytes()).unwrap()
}

impl Avs {
    /// Deploys the contracts, and makes operators with tokens.
    async fn start(members: u8) -> Self {
        let members: Vec<Wallet> = (0..members).map(|number| wallet(10 + number)).collect();
        let world = World::embedded_with(Blocks::OnTimer, members.iter().map(Wallet::address)).await;
        Self::on(world, members).await
    }

    /// The members' accounts must have funds.
    async fn on(world: World, members: Vec<Wallet>) -> Self {
        let contracts = eigenshift_testing::chain::eigenlayer();
        let owner = world.setup();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let source = Source::deploy(&deployer).await.unwrap();
        let verifier = Verifier::deploy(&deployer).await.unwrap();
        let avs = Self { world, source, verifier, members };
        for member in 0..avs.members.len() {
            avs.source.core.deposit(&avs.setup(member), DEPOSIT).await.unwrap();
        }
        avs
    }

    fn setup(&self, member: usize) -> Setup<'_> {
        let wallet = &self.members[member];
        Setup { chain: self.world.chain(), env: &self.world.env, wallet, timeout: TEST_TIMEOUT }
    }

    /// Creates an operator set with the first members. Each allocates a tenth of its stake.
    async fn set(&self, id: u32, members: usize, max_staleness: u32) -> TableRegistry {
        let contracts = eigenshift_testing::chain::eigenlayer();
        let owner = self.world.setup();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let strategies = vec![self.source.core.strategy];
        let set = self.source.create_set(&deployer, self.verifier, id, strategies, max_staleness).await.unwrap();
        for member in 0..members {
            self.register(&set, member).await;
        }
        set
    }

    async fn contracts(&self, set: &TableRegistry) -> OperatorSetContracts<'_> {
        OperatorSetContracts::find(self.world.chain(), *set, self.world.head().await.hash).await.unwrap()
    }

    async fn register(&self, set: &TableRegistry, member: usize) {
        let contracts = self.contracts(set).await;
        let setup = self.setup(member);
        let operator = self.members[member].address();
        if !contracts.registration_status(self.world.chain(), operator).await.unwrap().is_operator {
            setup.run(&contracts.become_operator("")).await.unwrap();
        }
        setup.run(&contracts.register_key(operator, &key(member, set)).await.unwrap()).await.unwrap();
        setup.run(&contracts.allocate(operator, 10).await.unwrap()).await.unwrap();
        setup.run(&contracts.join(operator, Bytes::new())).await.unwrap();
    }

    async fn transport(&self, sets: &[TableRegistry]) -> u32 {
        transport(self.world.chain(), sets, &[(&self.world.setup(), self.verifier)]).await.unwrap()
    }

    async fn table(&self, set: &TableRegistry) -> Table {
        table::newest(self.world.chain(), set, self.world.head().await.hash).await.unwrap().unwrap()
    }

    async fn operators(&self, set: &TableRegistry, table: &Table) -> OperatorSet {
        // The engine needs a future that can move between threads.
        let reading: BoxFuture<'_, _> = table::operators(self.world.chain(), set, table).boxed();
        reading.await.unwrap()
    }

    /// The certificate of all operators of the newest table but the members `absent`.
    async fn certificate(&self, set: &TableRegistry, absent: &[usize]) -> abi::Certificate {
        let table = self.table(set).await;
        let operators = self.operators(set, &table).await;
        self.sign(set, &table, &operators, &[0], absent)
    }

    /// The certificate for some of the set's quorums.
    fn sign(
        &self,
        registry: &TableRegistry,
        table: &Table,
        set: &OperatorSet,
        quorums: &[u8],
        absent: &[usize],
    ) -> abi::Certificate {
        let operators = Operators::from_set(set).unwrap();
        let member = |position: usize| {
            let address = set.operators[position].address;
            self.members.iter().position(|wallet| wallet.address() == address).unwrap()
        };
        let signs = |position: usize| !absent.contains(&member(position));
        let digest = certificate_digest(table.time, MESSAGE);
        let signers = (0..operators.len()).filter(|position| signs(*position));
        let signatures = signers.map(|position| (key(member(position), registry).sign(digest), 1));
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(b"key".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest,
            signers: Bitmap::from_fn(operators.len(), signs),
            signature: Signature::weighted_sum(Curve::Bn254, signatures).encode(),
        };
        let quorums = Quorums { numbers: quorums.to_vec(), thresholds: vec![1; quorums.len()] };
        let parts = contract_parts(&operators, &quorums, &certificate).unwrap();
        let proof = ProofForm::Table { time: table.time, message: MESSAGE }.encode(&parts).unwrap();
        abi::Certificate::abi_decode_validate(&proof).unwrap()
    }

    async fn check(&self, set: &TableRegistry, certificate: &abi::Certificate, threshold: u16) -> Result<bool, String> {
        check(&self.world, set, certificate, &[threshold]).await
    }
}

fn question(set: &TableRegistry, certificate: &abi::Certificate, thresholds: &[u16]) -> Bytes {
    let set = abi::OperatorSet { avs: set.avs, id: set.id };
    let certificate = certificate.clone();
    let thresholds = thresholds.to_vec();
    abi::verifyCertificateProportionCall { set, certificate, thresholds }.abi_encode().into()
}

/// The verifier's result, or its error. `thresholds` are in basis points, one for each type of weight.
async fn check(
    world: &World,
    set: &TableRegistry,
    certificate: &abi::Certificate,
    thresholds: &[u16],
) -> Result<bool, String> {
    let call = question(set, certificate, thresholds);
    let output = world.chain().call(set.verifier, call, world.head().await.hash).await;
    let output = output.map_err(|error| error.to_string())?;
    Ok(abi::verifyCertificateProportionCall::abi_decode_returns_validate(&output).unwrap())
}

#[tokio::test]
async fn the_verifier_accepts_certificates_over_tables_of_every_size() {
    let avs = Avs::start(5).await;
    let sets = [avs.set(1, 1, NEVER_STALE).await, avs.set(3, 3, NEVER_STALE).await, avs.set(5, 5, NEVER_STALE).await];
    avs.transport(&sets).await;
    let cases: [(usize, &[usize], u16); 7] = [
        (0, &[], 10_000),
        (1, &[], 10_000),
        (1, &[2], 6_666),
        (2, &[], 10_000),
        (2, &[0], 8_000),
        (2, &[4], 8_000),
        (2, &[1, 3], 6_000),
    ];
    for (set, absent, threshold) in cases {
        let certificate = avs.certificate(&sets[set], absent).await;
        assert_eq!(certificate.nonSignerWitnesses.len(), absent.len());
        let result = avs.check(&sets[set], &certificate, threshold).await;
        assert_eq!(result, Ok(true), "set {set} without {absent:?}");
        if !absent.is_empty() {
            let result = avs.check(&sets[set], &certificate, threshold + 1).await;
            assert_eq!(result, Ok(false), "set {set} without {absent:?}, below the threshold");
        }
    }
}

#[tokio::test]
async fn tables_are_read_from_an_endpoint_too() {
    // The accounts that have funds.
    let avs = Avs::on(World::anvil(Blocks::OnTimer).await, vec![wallet(1), wallet(2)]).await;
    let set = avs.set(0, 1, NEVER_STALE).await;
    avs.transport(&[set]).await;
    let old = avs.table(&set).await;
    avs.register(&set, 1).await;
    assert_eq!(avs.operators(&set, &old).await.operators.len(), 1);
    avs.transport(&[set]).await;
    let certificate = avs.certificate(&set, &[0]).await;
    assert_eq!(avs.check(&set, &certificate, 5_000).await, Ok(true));
}

#[tokio::test]
async fn a_certificate_is_valid_on_every_chain_and_after_the_next_table() {
    let avs = Avs::start(4).await;
    let far = World::embedded_on(8453, Blocks::OnTimer, []).await;
    let near_owner = avs.world.setup();
    let far_owner = far.setup();
    let far_verifier =
        Verifier::deploy(&Deployer::new(&far_owner, &eigenshift_testing::chain::eigenlayer()).await.unwrap())
            .await
            .unwrap();
    let set = avs.set(0, 3, NEVER_STALE).await;
    let far_set = TableRegistry { verifier: far_verifier.verifier, ..set };
    let to = [(&near_owner, avs.verifier), (&far_owner, far_verifier)];
    let time = transport(avs.world.chain(), &[set], &to).await.unwrap();

    let table = avs.table(&set).await;
    assert_eq!(table.time, time);
    let at = far.head().await.hash;
    assert_eq!(table::newest(far.chain(), &far_set, at).await.unwrap(), Some(table.clone()));
    let operators = avs.operators(&set, &table).await;
    let certificate = avs.certificate(&set, &[1]).await;
    assert_eq!(avs.check(&set, &certificate, 6_000).await, Ok(true));
    assert_eq!(check(&far, &far_set, &certificate, &[6_000]).await, Ok(true));

    avs.register(&set, 3).await;
    let next = avs.transport(&[set]).await;
    assert_eq!(avs.table(&set).await.time, next);
    assert_eq!(avs.check(&set, &certificate, 6_000).await, Ok(true), "the old table is still valid");
    assert_eq!(avs.check(&set, &avs.certificate(&set, &[1]).await, 7_500).await, Ok(true), "and so is the new one");

    // The operators of the old table are not those of the newest block.
    let head = avs.world.head().await.hash;
    assert_eq!(table::of_time(avs.world.chain(), &set, time, head).await.unwrap(), Some(table.clone()));
    assert_eq!(table::of_time(avs.world.chain(), &set, time - 1, head).await.unwrap(), None);
    let again = avs.operators(&set, &table).await;
    assert_eq!((again.digest, again.block.number), (operators.digest, table.source_block));
    let forged = Table { root: B256::ZERO, ..table };
    let refused = table::operators(avs.world.chain(), &set, &forged).await;
    assert_eq!(refused, Err(Error::OtherTable { block: table.source_block }));
}

#[tokio::test]
async fn a_question_without_an_accepted_table_gets_the_oldest_later_one() {
    let avs = Avs::start(2).await;
    let set = avs.set(0, 1, NEVER_STALE).await;
    let before_first = avs.world.head().await.number;
    let first = avs.transport(&[set]).await;
    let after_first = avs.world.head().await.number;
    // Equal tables share their root, and would be disabled together.
    avs.register(&set, 1).await;
    let second = avs.transport(&[set]).await;
    avs.transport(&[set]).await;
    let chain = avs.world.chain();
    let history = History::default();
    let in_force = async |asked: u64, own: Option<u32>| {
        let last_change = avs.world.head().await.number;
        while chain.finalized().await.unwrap().block.number < last_change {
            avs.world.mine().await;
        }
        let head = chain.head().await.unwrap();
        history.table_in_force(chain, &set, asked, own, &head).await.unwrap().map(|table| table.time)
    };
    assert_eq!(in_force(before_first, None).await, Some(first));
    assert_eq!(in_force(after_first, Some(first)).await, Some(first));
    eigenshift_testing::chain::disable_root(avs.verifier, &avs.world.setup(), first).await;
    assert_eq!(in_force(after_first, Some(first)).await, Some(second));
}

#[tokio::test]
async fn tables_that_were_replaced_between_two_polls_are_found() {
    let avs = Avs::start(1).await;
    let set = avs.set(1, 1, NEVER_STALE).await;
    let first = avs.transport(&[set]).await;
    let second = avs.transport(&[set]).await;
    let newest = avs.transport(&[set]).await;
    let chain = avs.world.chain();
    let head = chain.head().await.unwrap();
    for (after, expected) in [(0, vec![first, second]), (first, vec![second]), (newest, Vec::new())] {
        let found = registry::transport::tables_between(chain, &set, after.into(), newest, &head).await.unwrap();
        assert_eq!(found.iter().map(|table| table.time).collect::<Vec<_>>(), expected);
    }
    let without_event = registry::transport::tables_between(chain, &set, 0, newest + 1, &head).await;
    assert!(matches!(without_event, Err(Error::Unavailable(_))));

    let age = registry::transport::root_age(chain, set.verifier).await.unwrap();
    assert!(age < u64::from(newest), "the age counts from the newest root");
    let cadence = registry::transport::cadence(chain, set.registry).await.unwrap();
    assert_eq!(cadence, None, "a local deployment has no schedule");
}

#[tokio::test]
async fn a_refused_certificate_gets_the_contracts_error_and_what_it_means() {
    let avs = Avs::start(4).await;
    let set = avs.set(0, 4, NEVER_STALE).await;
    let time = avs.transport(&[set]).await;
    let valid = avs.certificate(&set, &[0, 2]).await;
    assert_eq!(avs.check(&set, &valid, 5_000).await, Ok(true));
    type Damage = fn(&mut abi::Certificate);
    let cases: [(&str, Damage); 7] = [
        ("VerificationFailed: the aggregated signature", |call| {
            call.signature = call.nonSignerWitnesses[0].operatorInfo.pubkey.clone();
        }),
        ("VerificationFailed: the aggregated signature", |call| call.messageHash = B256::ZERO),
        ("VerificationFailed: the aggregated signature", |call| drop(call.nonSignerWitnesses.pop())),
        ("VerificationFailed: the aggregated signature", |call| {
            call.nonSignerWitnesses[0].operatorInfoProof = Bytes::new();
        }),
        ("NonSignerIndicesNotSorted: the non-signers are not sorted", |call| call.nonSignerWitnesses.reverse()),
        ("InvalidOperatorIndex: the operator table has no", |call| call.nonSignerWitnesses[1].operatorIndex = 4),
        ("ReferenceTimestampDoesNotExist: the contract has no", |call| call.referenceTimestamp -= 1),
    ];
    for (error, damage) in cases {
        let mut certificate = valid.clone();
        damage(&mut certificate);
        let refused = avs.check(&set, &certificate, 5_000).await.unwrap_err();
        assert!(refused.contains(error), "{error}: {refused}");
    }

    eigenshift_testing::chain::disable_root(avs.verifier, &avs.world.setup(), time).await;
    assert!(avs.table(&set).await.is_disabled);
    let refused = avs.check(&set, &valid, 5_000).await.unwrap_err();
    assert!(refused.contains("RootDisabled: EigenLayer has disabled"), "{refused}");
}

#[tokio::test]
async fn a_table_that_is_stale_is_stale_for_the_contract_too() {
    let avs = Avs::start(1).await;
    let set = avs.set(0, 1, 2).await;
    avs.transport(&[set]).await;
    let table = avs.table(&set).await;
    let certificate = avs.certificate(&set, &[]).await;
    let mut heads = avs.world.chain().heads();
    loop {
        let head = *heads.borrow_and_update();
        let call = question(&set, &certificate, &[10_000]);
        let output = avs.world.chain().call(set.verifier, call, head.block.hash).await;
        if table.is_stale(head.timestamp) {
            assert!(output.unwrap_err().to_string().contains("CertificateStale: the operator table is too old"));
            return;
        }
        output.unwrap();
        heads.changed().await.unwrap();
    }
}

#[tokio::test]
async fn an_operator_that_registers_is_in_the_next_table() {
    let avs = Avs::start(2).await;
    let set = avs.set(0, 1, NEVER_STALE).await;
    avs.transport(&[set]).await;
    let chain = avs.world.chain();
    let operator = avs.members[1].address();
    let before = avs.contracts(&set).await.registration_status(chain, operator).await.unwrap();
    assert!(!before.is_operator && before.key.is_none() && !before.is_member);
    assert_eq!((before.allocations[0].magnitude, before.weights), (0, vec![]));
    assert_eq!((before.table, before.is_in_table), (Some(avs.table(&set).await), Some(false)));

    avs.register(&set, 1).await;
    let after = avs.contracts(&set).await.registration_status(chain, operator).await.unwrap();
    assert!(after.is_operator && after.key.is_some() && after.is_member);
    assert_eq!((after.allocations[0].magnitude, after.allocations[0].pending), (10_u64.pow(17), 0));
    assert_eq!((after.weights, after.is_in_table), (vec![Stake::from(DEPOSIT / 10)], Some(false)));
    let registry = Registry::OperatorSet(set);
    assert!(registry::is_registered(chain, registry, operator, avs.world.head().await.hash).await.unwrap());

    avs.transport(&[set]).await;
    assert_eq!(avs.contracts(&set).await.registration_status(chain, operator).await.unwrap().is_in_table, Some(true));

    // The last operator takes the place of the one that leaves.
    let leave = avs.contracts(&set).await.leave(avs.members[0].address());
    avs.setup(0).run(&leave).await.unwrap();
    avs.transport(&[set]).await;
    let left = avs.operators(&set, &avs.table(&set).await).await;
    assert_eq!(
        left.operators.iter().map(|record| (record.address, record.table_index)).collect::<Vec<_>>(),
        [(operator, Some(0))]
    );
}

#[tokio::test]
async fn an_operator_that_is_slashed_during_a_task_has_its_old_weight_until_the_next_table() {
    let avs = Avs::start(3).await;
    let set = avs.set(0, 3, NEVER_STALE).await;
    avs.transport(&[set]).await;
    let table = avs.table(&set).await;
    let operators = avs.operators(&set, &table).await;
    let certificate = avs.certificate(&set, &[1]).await;

    let params = SlashParams {
        operator: avs.members[0].address(),
        set: set.id,
        strategies: vec![avs.source.core.strategy],
        parts: vec![U256::from(HALF)],
        reason: "a test".to_owned(),
    };
    let slash = slashOperatorCall { avs: set.avs, params }.abi_encode();
    avs.world.setup().send(avs.source.core.allocations, slash).await.unwrap();
    assert_eq!(avs.operators(&set, &table).await.digest, operators.digest);
    assert_eq!(avs.check(&set, &certificate, 6_666).await, Ok(true));

    // Now the signers have a half and a whole of two and a half.
    avs.transport(&[set]).await;
    let certificate = avs.certificate(&set, &[1]).await;
    assert_eq!(avs.check(&set, &certificate, 6_000).await, Ok(true));
    assert_eq!(avs.check(&set, &certificate, 6_001).await, Ok(false));
}

#[tokio::test]
async fn a_key_counts_once_also_with_several_types_of_weight() {
    let avs = Avs::start(3).await;
    let contracts = eigenshift_testing::chain::eigenlayer();
    let owner = avs.world.setup();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let second = avs.source.core.with_strategy(&deployer).await.unwrap();
    second.deposit(&avs.setup(0), DEPOSIT).await.unwrap();
    second.deposit(&avs.setup(1), DEPOSIT).await.unwrap();
    let strategies = vec![avs.source.core.strategy, second.strategy];
    let set = avs.source.create_set(&deployer, avs.verifier, 0, strategies, NEVER_STALE).await.unwrap();
    for member in 0..3 {
        avs.register(&set, member).await;
    }
    avs.transport(&[set]).await;
    let table = avs.table(&set).await;
    let operators = avs.operators(&set, &table).await;
    assert_eq!(operators.quorums.iter().map(|quorum| quorum.number).collect::<Vec<_>>(), [0, 1]);

    let both = avs.sign(&set, &table, &operators, &[0, 1], &[1]);
    assert_eq!(check(&avs.world, &set, &both, &[6_000, 5_000]).await, Ok(true));
    // An operator without stake in the task's only quorum needs a proof too.
    let one = avs.sign(&set, &table, &operators, &[1], &[2]);
    assert_eq!(one.nonSignerWitnesses.len(), 1);
    assert_eq!(check(&avs.world, &set, &one, &[0, 10_000]).await, Ok(true));
}

#[tokio::test]
async fn a_proof_for_a_table_verifies_with_the_weight_that_signed() {
    let avs = Avs::start(5).await;
    let set = avs.set(5, 5, NEVER_STALE).await;
    avs.transport(&[set]).await;
    let table = avs.table(&set).await;
    let total = avs.operators(&set, &table).await.quorums[0].total_stake.get();
    let bytes = avs.certificate(&set, &[4]).await.abi_encode();
    let proof = Proof {
        registry: Registry::OperatorSet(set),
        quorums: &[0],
        reference: avs.world.head().await,
        table_time: Some(table.time),
        message: MESSAGE,
        bytes: &bytes,
    };
    let signed = total / U256::from(5) * U256::from(4);
    assert_only_untampered_verifies(avs.world.chain(), proof, &[(signed, total)]).await;
}
