//! Reads operators with ECDSA keys from EigenLayer's own contracts, and lets these contracts check certificates from this project.

use std::collections::BTreeMap;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256, uint};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_aggregation::{ContractParts, Operators, contract_parts};
use eigenshift_bls::{Curve, Scheme, SecretKey};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::registry::stake::Reader;
use eigenshift_chain::registry::table::{self, Table};
use eigenshift_chain::registry::verify::{Proof, ProofError};
use eigenshift_chain::registry::{self, ProofForm};
use eigenshift_chain::{Error, Wallet};
use eigenshift_eigenlayer::Core;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_testing::chain::stake::StakeAvs;
use eigenshift_testing::chain::stake::abi as hello;
use eigenshift_types::{
    Bitmap, BlockRef, Certificate, OperatorRecord, OperatorSet, Quorums, Registry, ResponseKey, SigningDomain, Stake,
    StakeRegistry, TableRegistry,
};

use crate::history::assert_history_equals_state;
use crate::proofs::{assert_only_untampered_verifies, stakes};
use crate::world::{Blocks, TEST_TIMEOUT, World, wallet};

sol! {
    struct SetId { address avs; uint32 id; }
    struct EcdsaCertificate { uint32 referenceTimestamp; bytes32 messageHash; bytes sig; }
    function verifyCertificateProportion(SetId set, EcdsaCertificate certificate, uint16[] thresholds)
        returns (bool reached, address[] signers);
    function calculateCertificateDigest(uint32 time, bytes32 message) returns (bytes32);

    function checkCertificate(bytes32 digest, bytes quorums, uint32 referenceBlock, bytes proof)
        returns (uint96[] signed, uint96[] total);
}

const TABLE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaTableChecker.json");
const STAKE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaStakeChecker.json");

const MESSAGE: B256 = B256::repeat_byte(0x42);

/// The weight of each member.
const WEIGHTS: [u128; 4] = [1_000, 2_000, 3_000, 4_000];
const TOTAL_WEIGHT: u128 = 10_000;

/// The weight that the stake registry demands.
const THRESHOLD_WEIGHT: u128 = 6_000;

/// The order of secp256k1.
const CURVE_ORDER: U256 = uint!(0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141_U256);

fn address(key: &SecretKey) -> Address {
    key.contract_key().address().unwrap()
}

fn key_of(record: &OperatorRecord) -> Address {
    Address::from_slice(&record.g1)
}

/// The signing key and the weight of each account.
type Rows = BTreeMap<Address, (Address, Stake)>;

fn rows(set: &OperatorSet) -> Rows {
    set.operators.iter().map(|record| (record.address, (key_of(record), record.stakes[0]))).collect()
}

/// The result of a call that reverts with an error without arguments.
fn reverted<T>(error: &str) -> Result<T, Error> {
    Err(Error::Reverted(Bytes::copy_from_slice(&keccak256(error)[..4])))
}

/// Replaces the first signature with its malleable twin, from which `ecrecover` yields the same key.
fn with_high_s(mut parts: ContractParts) -> ContractParts {
    let mut signature = parts.ecdsa_signers[0].signature.to_vec();
    let high = CURVE_ORDER - U256::from_be_slice(&signature[32..64]);
    signature[32..64].copy_from_slice(&high.to_be_bytes::<32>());
    signature[64] = if signature[64] == 27 { 28 } else { 27 };
    parts.ecdsa_signers[0].signature = signature.into();
    parts
}

/// A chain with four members. Accounts ascend and keys descend, so a proof in the order that the other registry wants is refused.
struct Members {
    world: World,
    accounts: Vec<Wallet>,
    keys: Vec<SecretKey>,
}

impl Members {
    async fn start(scheme: Scheme) -> Self {
        let mut accounts: Vec<Wallet> = (10..14).map(wallet).collect();
        accounts.sort_by_key(Wallet::address);
        let mut keys: Vec<SecretKey> =
            (20..24).map(|seed| SecretKey::from_bytes(scheme, &[seed; 32]).unwrap()).collect();
        keys.sort_by_key(|key| key.contract_key().address());
        keys.reverse();
        let world = World::embedded_with(Blocks::OnTimer, accounts.iter().map(Wallet::address)).await;
        Self { world, accounts, keys }
    }

    fn setup(&self, member: usize) -> Setup<'_> {
        Setup { chain: self.world.chain(), env: &self.world.env, wallet: &self.accounts[member], timeout: TEST_TIMEOUT }
    }

    /// The rows of these members, each with its own key.
    fn rows(&self, members: &[usize]) -> Rows {
        let row = |member: usize| {
            (self.accounts[member].address(), (address(&self.keys[member]), Stake::from(WEIGHTS[member])))
        };
        members.iter().copied().map(row).collect()
    }

    /// Lets the members `signers` sign `digest`, each with the key that it has in the set.
    fn sign(&self, set: &OperatorSet, signers: &[usize], digest: B256) -> ContractParts {
        let signs =
            |record: &OperatorRecord| signers.iter().any(|member| self.accounts[*member].address() == record.address);
        let key = |record: &OperatorRecord| self.keys.iter().find(|key| address(key) == key_of(record)).unwrap();
        let signatures =
            set.operators.iter().filter(|record| signs(record)).map(|record| (key(record).sign(digest), 1));
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(b"key".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest,
            signers: Bitmap::from_fn(set.operators.len(), |position| signs(&set.operators[position])),
            signature: Scheme::Ecdsa.combine(signatures),
        };
        let quorums = Quorums { numbers: vec![0], thresholds: vec![1] };
        contract_parts(&Operators::from_set(set).unwrap(), &quorums, &certificate).unwrap()
    }

    /// Calls a contract in a new block, because a stake registry accepts only reference blocks in the past.
    async fn call<C: SolCall>(&self, contract: Address, call: &C) -> Result<C::Return, Error> {
        self.world.mine().await;
        let output = self.world.chain().call(contract, call.abi_encode().into(), self.world.head().await.hash).await?;
        Ok(C::abi_decode_returns_validate(&output).unwrap())
    }

    /// Returns the signed and the total weight, as an `ICertificateChecker` counts them.
    async fn check(&self, checker: Address, digest: B256, block: u64, proof: &Bytes) -> Result<(u128, u128), Error> {
        let quorums = Bytes::from_static(&[0]);
        let call =
            checkCertificateCall { digest, quorums, referenceBlock: block.try_into().unwrap(), proof: proof.clone() };
        let weights = self.call(checker, &call).await?;
        Ok((weights.signed[0].to::<u128>(), weights.total[0].to::<u128>()))
    }
}

/// An AVS with an operator set, whose table has all members.
struct SetAvs {
    members: Members,
    verifier: Verifier,
    set: TableRegistry,
}

impl SetAvs {
    async fn start(scheme: Scheme) -> Self {
        let members = Members::start(scheme).await;
        let contracts = eigenshift_testing::chain::eigenlayer();
        let owner = members.world.setup();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let source = Source::deploy(&deployer).await.unwrap();
        let verifier = Verifier::deploy(&deployer).await.unwrap();
        let verifier = if scheme == Scheme::Ecdsa { verifier.for_ecdsa() } else { verifier };
        let set = source.create_set(&deployer, verifier, 0, vec![source.core.strategy], 0).await.unwrap();
        for (member, weight) in WEIGHTS.into_iter().enumerate() {
            // An operator allocates a tenth of its tokens.
            source.enrol(set, &members.setup(member), &members.keys[member], 10 * weight).await.unwrap();
        }
        let avs = Self { members, verifier, set };
        avs.transport().await;
        avs
    }

    async fn transport(&self) {
        let world = &self.members.world;
        transport(world.chain(), &[self.set], &[(&world.setup(), self.verifier)]).await.unwrap();
    }

    async fn contracts(&self) -> OperatorSetContracts<'_> {
        let world = &self.members.world;
        OperatorSetContracts::find(world.chain(), self.set, world.head().await.hash).await.unwrap()
    }

    async fn table(&self) -> Table {
        let world = &self.members.world;
        table::newest(world.chain(), &self.set, world.head().await.hash).await.unwrap().unwrap()
    }

    async fn operators(&self, table: &Table) -> OperatorSet {
        table::operators(self.members.world.chain(), &self.set, table).await.unwrap()
    }

    fn digest(&self, table: &Table) -> B256 {
        SigningDomain::of(&Registry::EcdsaOperatorSet(self.set), Some(table.time)).signed_digest(MESSAGE)
    }

    async fn sign(&self, table: &Table, signers: &[usize]) -> ContractParts {
        self.members.sign(&self.operators(table).await, signers, self.digest(table))
    }

    /// Returns whether the verifier finds the threshold reached. `threshold` is in basis points.
    async fn verify(&self, table: &Table, parts: &ContractParts, threshold: u16) -> Result<bool, Error> {
        let call = verifyCertificateProportionCall {
            set: SetId { avs: self.set.avs, id: self.set.id },
            certificate: EcdsaCertificate::abi_decode_validate(&table_proof(table, parts)).unwrap(),
            thresholds: vec![threshold],
        };
        Ok(self.members.call(self.set.verifier, &call).await?.reached)
    }
}

fn table_proof(table: &Table, parts: &ContractParts) -> Bytes {
    ProofForm::Table { time: table.time, message: MESSAGE }.encode(parts).unwrap()
}

#[tokio::test]
async fn a_table_keeps_the_account_key_and_weight_of_an_operator_that_has_left() {
    let avs = SetAvs::start(Scheme::Ecdsa).await;
    let old = avs.table().await;
    let before = avs.operators(&old).await;
    assert_eq!(rows(&before), avs.members.rows(&[0, 1, 2, 3]));
    assert_eq!(before.quorums[0].total_stake, Stake::from(TOTAL_WEIGHT));

    let leave = avs.contracts().await.leave(avs.members.accounts[1].address());
    avs.members.setup(1).run(&leave).await.unwrap();
    avs.transport().await;
    assert_eq!(rows(&avs.operators(&avs.table().await).await), avs.members.rows(&[0, 2, 3]));
    assert_eq!(avs.operators(&old).await.digest, before.digest);
    assert_eq!(avs.verify(&old, &avs.sign(&old, &[1, 3]).await, 6_000).await, Ok(true));
}

#[tokio::test]
async fn the_signed_digest_is_that_of_the_verifier() {
    let avs = SetAvs::start(Scheme::Ecdsa).await;
    let table = avs.table().await;
    let call = calculateCertificateDigestCall { time: table.time, message: MESSAGE };
    assert_eq!(avs.members.call(avs.set.verifier, &call).await, Ok(avs.digest(&table)));
}

#[tokio::test]
async fn the_verifier_and_its_checker_count_exactly_the_weight_that_signed() {
    let avs = SetAvs::start(Scheme::Ecdsa).await;
    let table = avs.table().await;
    let arguments = (avs.set.verifier, avs.set.avs, avs.set.id).abi_encode_params();
    let checker = avs.members.world.setup().deploy(TABLE_CHECKER, &arguments).await.unwrap();
    // The total weight is 10,000, so a weight is also a share in basis points.
    let cases: [(&[usize], u16); 3] = [(&[0, 1, 2, 3], 10_000), (&[0, 2, 3], 8_000), (&[1], 2_000)];
    for (signers, weight) in cases {
        let parts = avs.sign(&table, signers).await;
        assert_eq!(avs.verify(&table, &parts, weight).await, Ok(true), "{signers:?}");
        assert_eq!(avs.verify(&table, &parts, weight + 1).await, Ok(false), "{signers:?}");
        let proof = table_proof(&table, &parts);
        assert_eq!(avs.members.check(checker, MESSAGE, 0, &proof).await, Ok((u128::from(weight), TOTAL_WEIGHT)));
        assert!(matches!(avs.members.check(checker, B256::ZERO, 0, &proof).await, Err(Error::Reverted(_))));
    }
}

#[tokio::test]
async fn the_verifier_refuses_a_high_s() {
    let avs = SetAvs::start(Scheme::Ecdsa).await;
    let table = avs.table().await;
    let parts = avs.sign(&table, &[2, 3]).await;
    assert_eq!(avs.verify(&table, &parts, 7_000).await, Ok(true));
    assert_eq!(avs.verify(&table, &with_high_s(parts), 7_000).await, reverted("InvalidSignature()"));
}

#[tokio::test]
async fn a_set_with_keys_of_the_other_scheme_is_refused() {
    for scheme in [Scheme::Ecdsa, Scheme::Bls(Curve::Bn254)] {
        let avs = SetAvs::start(scheme).await;
        let is_ecdsa = scheme == Scheme::Ecdsa;
        let chain = avs.members.world.chain();
        let head = chain.head().await.unwrap();
        for registry in [Registry::EcdsaOperatorSet(avs.set), Registry::OperatorSet(avs.set)] {
            let configured = registry.kind().is_ecdsa();
            let expected = if configured == is_ecdsa { Ok(()) } else { Err(Error::OtherScheme { is_ecdsa }) };
            assert_eq!(table::usable(chain, &registry, head.block.hash, head.timestamp).await.map(drop), expected);
            assert_eq!(avs.contracts().await.check_scheme(configured).await, expected);
        }
    }
}

/// An AVS with a stake registry.
struct RegistryAvs {
    members: Members,
    core: Core,
    contracts: StakeAvs,
}

impl RegistryAvs {
    /// Registers the members `registered`, each with its own key and weight.
    async fn start(registered: &[usize]) -> Self {
        let members = Members::start(Scheme::Ecdsa).await;
        let code = eigenshift_testing::chain::eigenlayer();
        let owner = members.world.setup();
        let deployer = Deployer::new(&owner, &code).await.unwrap();
        let core = Core::deploy(&deployer).await.unwrap();
        let contracts = StakeAvs::deploy(&deployer, &core, THRESHOLD_WEIGHT).await;
        let avs = Self { members, core, contracts };
        for member in registered.iter().copied() {
            avs.enrol(member, member, WEIGHTS[member]).await;
        }
        avs
    }

    /// Registers a member with the key of the member `key`.
    async fn enrol(&self, member: usize, key: usize, weight: u128) {
        self.contracts.enrol(&self.core, &self.members.setup(member), address(&self.members.keys[key]), weight).await;
    }

    async fn head(&self) -> BlockRef {
        self.members.world.head().await
    }

    async fn read(&self, reader: &Reader, hints: &[Address], at: BlockRef) -> OperatorSet {
        reader.operators(self.members.world.chain(), &self.contracts.registry, hints.to_vec(), at).await.unwrap()
    }

    /// Reads the set as a node does that knows no operator yet.
    async fn operators(&self, at: BlockRef) -> OperatorSet {
        self.read(&Reader::default(), &[], at).await
    }

    fn registry(&self) -> Registry {
        Registry::EcdsaStakeRegistry(self.contracts.registry)
    }

    fn digest(&self, message: B256) -> B256 {
        SigningDomain::of(&self.registry(), None).signed_digest(message)
    }

    fn sign(&self, set: &OperatorSet, signers: &[usize]) -> ContractParts {
        self.members.sign(set, signers, self.digest(MESSAGE))
    }

    async fn proof(&self, parts: &ContractParts, at: BlockRef) -> Bytes {
        let form = ProofForm::read(self.members.world.chain(), self.registry(), Curve::Bn254, parts, at).await;
        form.unwrap().encode(parts).unwrap()
    }

    /// Lets the registry check signatures of `MESSAGE`, with the reference block `at`.
    async fn verify(&self, parts: &ContractParts, at: BlockRef) -> Result<(), Error> {
        let call =
            hello::isValidSignatureCall { digest: self.digest(MESSAGE), signatureData: self.proof(parts, at).await };
        let magic = self.members.call(self.contracts.registry.address, &call).await?;
        assert_eq!(magic.0, hello::isValidSignatureCall::SELECTOR);
        Ok(())
    }
}

#[tokio::test]
async fn hints_do_not_change_the_set_of_a_stake_registry() {
    let avs = RegistryAvs::start(&[0, 1, 2]).await;
    let at = avs.head().await;
    let set = avs.operators(at).await;
    assert_eq!(rows(&set), avs.members.rows(&[0, 1, 2]));
    assert_eq!(set.quorums[0].total_stake, Stake::from(6_000_u128));
    let accounts: Vec<Address> = avs.members.accounts.iter().map(Wallet::address).collect();
    let wrong = [Address::ZERO, accounts[3], address(&avs.members.keys[0])];
    for hints in [&accounts[..3], &accounts[2..], &wrong[..]] {
        assert_eq!(avs.read(&Reader::default(), hints, at).await.digest, set.digest, "{hints:?}");
    }
}

#[tokio::test]
async fn a_registry_block_after_a_registration_is_reported_as_missing_weight() {
    let avs = RegistryAvs::start(&[0]).await;
    let block = avs.head().await.number + 1;
    avs.enrol(1, 1, WEIGHTS[1]).await;
    let late = StakeRegistry { block, ..avs.contracts.registry };
    let chain = avs.members.world.chain();
    let at = avs.head().await;
    let reader = Reader::default();
    let missing = Error::MissingWeight { found: U256::from(2_000), total: U256::from(3_000), block };
    assert_eq!(reader.operators(chain, &late, [], at).await.unwrap_err(), missing);

    let hinted = reader.operators(chain, &late, [avs.members.accounts[0].address()], at).await.unwrap();
    assert_eq!(rows(&hinted), avs.members.rows(&[0, 1]));
}

#[tokio::test]
async fn a_reader_follows_operators_that_leave_and_join() {
    let avs = RegistryAvs::start(&[0, 1, 2]).await;
    let chain = avs.members.world.chain();
    let reader = Reader::default();
    let before = avs.head().await;
    let old = avs.read(&reader, &[], before).await;

    avs.members.setup(1).run(&avs.contracts.contracts(chain).await.deregister()).await.unwrap();
    avs.enrol(3, 3, WEIGHTS[3]).await;
    let after = avs.head().await;
    let new = avs.read(&reader, &[], after).await;
    assert_eq!(rows(&new), avs.members.rows(&[0, 2, 3]));
    assert_eq!(avs.operators(after).await.digest, new.digest);
    let left = avs.members.accounts[1].address();
    assert_eq!(registry::is_registered(chain, avs.registry(), left, after.hash).await, Ok(false));

    assert_eq!(avs.read(&reader, &[], before).await.digest, old.digest);
    assert_eq!(avs.verify(&avs.sign(&old, &[0, 1, 2]), before).await, Ok(()));
    assert_eq!(avs.verify(&avs.sign(&new, &[2, 3]), after).await, Ok(()));
}

#[tokio::test]
async fn an_operator_is_in_the_set_only_once_the_registry_has_recorded_its_weight() {
    let avs = RegistryAvs::start(&[0]).await;
    let chain = avs.members.world.chain();
    let account = avs.members.accounts[1].address();
    avs.enrol(1, 1, 0).await;
    avs.core.deposit(&avs.members.setup(1), WEIGHTS[1]).await.unwrap();
    let contracts = avs.contracts.contracts(chain).await;
    let status = contracts.registration_status(account).await.unwrap();
    assert!(status.is_registered);
    assert_eq!(registry::is_registered(chain, avs.registry(), account, avs.head().await.hash).await, Ok(false));
    assert_eq!((status.weight, status.current_weight), (Stake::default(), Stake::from(WEIGHTS[1])));
    assert_eq!(rows(&avs.read(&Reader::default(), &[account], avs.head().await).await), avs.members.rows(&[0]));

    avs.members.world.setup().run(&contracts.update_weight(account)).await.unwrap();
    assert_eq!(rows(&avs.operators(avs.head().await).await), avs.members.rows(&[0, 1]));
}

#[tokio::test]
async fn two_operators_with_one_key_both_count() {
    let avs = RegistryAvs::start(&[0, 1]).await;
    avs.enrol(3, 1, WEIGHTS[3]).await;
    let at = avs.head().await;
    let set = avs.operators(at).await;
    assert_eq!(set.operators.iter().filter(|record| key_of(record) == address(&avs.members.keys[1])).count(), 2);
    assert_eq!(avs.verify(&avs.sign(&set, &[1, 3]), at).await, Ok(()));
}

#[tokio::test]
async fn a_task_from_before_a_key_rotation_needs_the_old_key() {
    let avs = RegistryAvs::start(&[2, 3]).await;
    let before = avs.head().await;
    let new_key = address(&avs.members.keys[0]);
    let rotate = avs.contracts.contracts(avs.members.world.chain()).await.replace_key(new_key);
    avs.members.setup(3).run(&rotate).await.unwrap();
    let after = avs.head().await;

    let reader = Reader::default();
    let new = avs.read(&reader, &[], after).await;
    let old = avs.read(&reader, &[], before).await;
    assert_eq!(rows(&old), avs.members.rows(&[2, 3]));
    assert_eq!(rows(&new)[&avs.members.accounts[3].address()].0, new_key);
    for (set, own_block, other_block) in [(old, before, after), (new, after, before)] {
        let parts = avs.sign(&set, &[2, 3]);
        assert_eq!(avs.verify(&parts, own_block).await, Ok(()));
        assert_eq!(avs.verify(&parts, other_block).await, reverted("InvalidSignature()"));
    }
}

#[tokio::test]
async fn the_stake_registry_and_its_checker_count_exactly_the_weight_that_signed() {
    let avs = RegistryAvs::start(&[0, 1, 2, 3]).await;
    let arguments = avs.contracts.registry.address.abi_encode();
    let checker = avs.members.world.setup().deploy(STAKE_CHECKER, &arguments).await.unwrap();
    let at = avs.head().await;
    let set = avs.operators(at).await;
    let cases: [(&[usize], u128); 3] =
        [(&[0, 1, 2, 3], TOTAL_WEIGHT), (&[0, 2, 3], 8_000), (&[1, 3], THRESHOLD_WEIGHT)];
    for (signers, weight) in cases {
        let parts = avs.sign(&set, signers);
        assert_eq!(avs.verify(&parts, at).await, Ok(()), "{signers:?}");
        let proof = avs.proof(&parts, at).await;
        assert_eq!(avs.members.check(checker, MESSAGE, at.number, &proof).await, Ok((weight, TOTAL_WEIGHT)));
        assert_eq!(avs.members.check(checker, B256::ZERO, at.number, &proof).await, reverted("InvalidSignature()"));
        assert!(matches!(avs.members.check(checker, MESSAGE, at.number - 1, &proof).await, Err(Error::Reverted(_))));
    }
}

#[tokio::test]
async fn the_stake_registry_refuses_too_little_weight_and_a_high_s() {
    let avs = RegistryAvs::start(&[0, 1, 2, 3]).await;
    let at = avs.head().await;
    let set = avs.operators(at).await;
    assert_eq!(avs.verify(&avs.sign(&set, &[0, 3]), at).await, reverted("InsufficientSignedStake()"));
    assert_eq!(avs.verify(&with_high_s(avs.sign(&set, &[2, 3])), at).await, reverted("InvalidSignature()"));
}

#[tokio::test]
async fn the_hello_world_contract_accepts_a_proof_once() {
    let avs = RegistryAvs::start(&[2, 3]).await;
    let owner = avs.members.world.setup();
    let manager = avs.contracts.service_manager;
    let name = "Ada".to_owned();
    let at = owner.send(manager, hello::createNewTaskCall { name: name.clone() }.abi_encode()).await.unwrap().block;
    let parts = avs.members.sign(&avs.operators(at).await, &[2, 3], avs.digest(keccak256("Hello, Ada")));
    let task = hello::Task { name, taskCreatedBlock: at.number.try_into().unwrap() };
    let respond = hello::respondToTaskCall { task, index: 0, proof: avs.proof(&parts, at).await };

    let is_answered = hello::taskWasRespondedCall { index: 0 };
    assert_eq!(avs.members.call(manager, &is_answered).await, Ok(false));
    owner.send(manager, respond.abi_encode()).await.unwrap();
    assert_eq!(avs.members.call(manager, &is_answered).await, Ok(true));
    assert!(matches!(avs.members.call(manager, &respond).await, Err(Error::Reverted(_))));
}

#[tokio::test]
async fn the_stake_checker_refuses_a_certificate_while_nobody_has_weight() {
    let operator = wallet(10);
    let world = World::embedded_with(Blocks::OnTimer, [operator.address()]).await;
    let owner = world.setup();
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let core = Core::deploy(&deployer).await.unwrap();
    let avs = StakeAvs::deploy(&deployer, &core, 0).await;
    let key = SecretKey::from_bytes(Scheme::Ecdsa, &[1; 32]).unwrap();
    let setup = Setup { chain: world.chain(), env: &world.env, wallet: &operator, timeout: TEST_TIMEOUT };
    avs.enrol(&core, &setup, address(&key), 0).await;
    let block = u32::try_from(world.head().await.number).unwrap();
    let checker = owner.deploy(STAKE_CHECKER, &avs.registry.address.abi_encode()).await.unwrap();
    world.mine().await;

    let signature = key.sign(SigningDomain::PersonalMessage.signed_digest(MESSAGE)).encode();
    let proof = (vec![operator.address()], vec![signature], block).abi_encode_params().into();
    let call = checkCertificateCall { digest: MESSAGE, quorums: vec![0].into(), referenceBlock: block, proof };
    let error = world.chain().call(checker, call.abi_encode().into(), world.head().await.hash).await.unwrap_err();
    assert!(error.to_string().contains("EmptyQuorum"), "{error}");
}

#[tokio::test]
async fn a_proof_for_an_ecdsa_table_verifies_only_for_its_message_and_table() {
    let avs = SetAvs::start(Scheme::Ecdsa).await;
    let table = avs.table().await;
    let bytes = table_proof(&table, &avs.sign(&table, &[0, 2, 3]).await);
    let world = &avs.members.world;
    let proof = Proof {
        registry: Registry::EcdsaOperatorSet(avs.set),
        quorums: &[0],
        reference: world.head().await,
        table_time: Some(table.time),
        message: MESSAGE,
        bytes: &bytes,
    };
    assert_only_untampered_verifies(world.chain(), proof, &[stakes(8_000, TOTAL_WEIGHT)]).await;
    let verdict = Proof { table_time: Some(table.time + 1), ..proof }.signed_stakes(world.chain()).await;
    assert_eq!(verdict, Err(ProofError::Other("operator table")));
}

#[tokio::test]
async fn a_proof_for_a_stake_registry_verifies_only_for_its_message_and_block() {
    let avs = RegistryAvs::start(&[0, 1, 2, 3]).await;
    let at = avs.head().await;
    let bytes = avs.proof(&avs.sign(&avs.operators(at).await, &[0, 2, 3]), at).await;
    let world = &avs.members.world;
    world.mine().await;
    let proof = Proof {
        registry: avs.registry(),
        quorums: &[0],
        reference: at,
        table_time: None,
        message: MESSAGE,
        bytes: &bytes,
    };
    assert_only_untampered_verifies(world.chain(), proof, &[stakes(8_000, TOTAL_WEIGHT)]).await;
    let reference = BlockRef { number: at.number - 1, ..at };
    assert_eq!(Proof { reference, ..proof }.signed_stakes(world.chain()).await, Err(ProofError::Other("block")));
}

#[tokio::test]
async fn the_history_of_a_stake_registry_equals_its_old_state() {
    let avs = RegistryAvs::start(&[1, 2]).await;
    let world = &avs.members.world;
    let first = avs.head().await.number;
    let contracts = avs.contracts.contracts(world.chain()).await;
    avs.members.setup(1).run(&contracts.deregister()).await.unwrap();
    avs.enrol(3, 3, WEIGHTS[3]).await;
    avs.members.setup(2).run(&contracts.replace_key(address(&avs.members.keys[0]))).await.unwrap();
    avs.core.deposit(&avs.members.setup(2), 500).await.unwrap();
    world.setup().run(&contracts.update_weight(avs.members.accounts[2].address())).await.unwrap();
    assert_history_equals_state(world, avs.registry(), Curve::Bn254, &[0], first).await;
}

#[tokio::test]
async fn the_history_of_either_verifier_names_the_table_of_each_block() {
    let check = async |scheme: Scheme, registry: fn(TableRegistry) -> Registry| {
        let avs = SetAvs::start(scheme).await;
        let world = &avs.members.world;
        let first = world.head().await.number;
        avs.transport().await;
        assert_history_equals_state(world, registry(avs.set), Curve::Bn254, &[0], first).await;
    };
    check(Scheme::Ecdsa, Registry::EcdsaOperatorSet).await;
    check(Curve::Bn254.into(), Registry::OperatorSet).await;
}
