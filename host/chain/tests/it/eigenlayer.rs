//! Lets EigenLayer's own contracts check certificates from this project, and register operators.

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_bls::{Curve, SecretKey, Signature};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::ProofForm;
use eigenshift_chain::registry::enrol::Coordinator;
use eigenshift_chain::registry::verify::{self, ProofError};
use eigenshift_chain::{TransactionRequest, Wallet, registry};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::{Core, Middleware, Quorum};
use eigenshift_types::{Bitmap, BlockRef, Certificate, OperatorSet, Quorums, Registry, ResponseKey};

use crate::history::assert_history_equals_state;
use crate::proofs::{assert_only_untampered_verifies, stakes};
use crate::world::{Blocks, TEST_TIMEOUT, World, wallet};

sol! {
    struct G1Point { uint256 X; uint256 Y; }
    struct G2Point { uint256[2] X; uint256[2] Y; }
    struct Proof {
        uint32[] nonSignerQuorumBitmapIndices;
        G1Point[] nonSignerPubkeys;
        G1Point[] quorumApks;
        G2Point apkG2;
        G1Point sigma;
        uint32[] quorumApkIndices;
        uint32[] totalStakeIndices;
        uint32[][] nonSignerStakeIndices;
    }
    struct Totals { uint96[] signed; uint96[] total; }
    function checkSignatures(bytes32 digest, bytes quorums, uint32 referenceBlock, Proof proof) external view
        returns (Totals totals, bytes32 nonSigners);
    function updateOperators(address[] operators) external;
}

const DIGEST: B256 = B256::repeat_byte(0x42);

struct Member {
    wallet: Wallet,
    key: SecretKey,
}

/// An AVS with two quorums on EigenLayer's middleware.
struct Avs {
    world: World,
    core: Core,
    middleware: Middleware,
    members: Vec<Member>,
}

impl Avs {
    /// Deploys the contracts and registers operators, each for its quorums.
    async fn start(quorums_of: &[&[u8]]) -> Self {
        let members: Vec<Member> = (0..quorums_of.len())
            .map(|number| {
                let seed = u8::try_from(10 + number).unwrap();
                let key = SecretKey::from_bytes(Curve::Bn254, &[seed; 32]).unwrap();
                Member { wallet: wallet(seed), key }
            })
            .collect();
        let world = World::embedded_with(Blocks::OnTimer, members.iter().map(|member| member.wallet.address())).await;
        let contracts = eigenshift_testing::chain::eigenlayer();
        let owner = world.setup();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let core = Core::deploy(&deployer).await.unwrap();
        let quorum = Quorum { multiplier: 10_u128.pow(18), minimum_stake: 1 };
        let middleware = Middleware::deploy(&deployer, &core, &[quorum, quorum]).await.unwrap();
        let avs = Self { world, core, middleware, members };
        for (member, quorums) in avs.members.iter().zip(quorums_of) {
            avs.core.deposit(&avs.setup(member), 1_000).await.unwrap();
            avs.register(member, quorums).await;
        }
        avs
    }

    fn setup<'a>(&'a self, member: &'a Member) -> Setup<'a> {
        Setup { chain: self.world.chain(), env: &self.world.env, wallet: &member.wallet, timeout: TEST_TIMEOUT }
    }

    async fn coordinator(&self) -> Coordinator<'_> {
        let head = self.world.head().await;
        Coordinator::find(self.world.chain(), self.middleware.coordinator, head.hash).await.unwrap()
    }

    async fn register(&self, member: &Member, quorums: &[u8]) {
        let coordinator = self.coordinator().await;
        let operator = member.wallet.address();
        let url = "http://127.0.0.1:8100";
        self.setup(member).run(&coordinator.become_operator("https://operator.example")).await.unwrap();
        let request = coordinator.register(operator, &member.key, url, quorums).await.unwrap();
        self.setup(member).run(&request).await.unwrap();
    }

    fn registry(&self) -> Registry {
        Registry::Middleware { address: self.middleware.coordinator }
    }

    async fn set(&self, at: BlockRef, quorums: &[u8]) -> OperatorSet {
        registry::operators(self.world.chain(), self.registry(), Curve::Bn254, quorums, at).await.unwrap()
    }

    /// The call that checks a certificate of all operators but `absent`.
    async fn question(&self, at: BlockRef, quorums: &[u8], absent: &[usize]) -> checkSignaturesCall {
        let set = self.set(at, quorums).await;
        let operators = Operators::from_set(&set).unwrap();
        let quorums = Quorums { numbers: quorums.to_vec(), thresholds: vec![1; quorums.len()] };
        let absent: Vec<Address> = absent.iter().map(|number| self.members[*number].wallet.address()).collect();
        let signs = |position: usize| !absent.contains(&set.operators[position].address);
        let signed =
            operators.all().iter().enumerate().filter(|(position, _)| signs(*position)).map(|(position, operator)| {
                let address = set.operators[position].address;
                let member = self.members.iter().find(|member| member.wallet.address() == address).unwrap();
                let times = operator.stakes.iter().filter(|stake| !stake.get().is_zero()).count();
                (member.key.sign(DIGEST), times as u64)
            });
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(b"key".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest: DIGEST,
            signers: Bitmap::from_fn(operators.len(), signs),
            signature: Signature::weighted_sum(Curve::Bn254, signed).encode(),
        };
        let parts = contract_parts(&operators, &quorums, &certificate).unwrap();
        let form = ProofForm::read(self.world.chain(), self.registry(), Curve::Bn254, &parts, at).await.unwrap();
        let proof = form.encode(&parts).unwrap();
        checkSignaturesCall {
            digest: DIGEST,
            quorums: quorums.numbers.into(),
            referenceBlock: at.number.try_into().unwrap(),
            proof: Proof::abi_decode_validate(&proof).unwrap(),
        }
    }

    /// Signed and total stake of each quorum, or the contract's error.
    async fn check(&self, call: &checkSignaturesCall) -> Result<Vec<(u128, u128)>, String> {
        let head = self.world.head().await;
        let output = self.world.chain().call(self.middleware.task_manager, call.abi_encode().into(), head.hash).await;
        let output = output.map_err(|error| error.to_string())?;
        let totals = checkSignaturesCall::abi_decode_returns_validate(&output).unwrap().totals;
        Ok(totals.signed.iter().zip(&totals.total).map(|(signed, total)| (signed.to(), total.to())).collect())
    }

    async fn next_block(&self) {
        let mut heads = self.world.chain().heads();
        heads.mark_unchanged();
        heads.changed().await.unwrap();
    }
}

#[tokio::test]
async fn eigenlayers_middleware_accepts_certificates_with_and_without_non_signers() {
    let avs = Avs::start(&[&[0, 1], &[0, 1], &[0, 1], &[0]]).await;
    let at = avs.world.head().await;
    avs.next_block().await;
    let accepted = |absent: &'static [usize]| {
        let avs = &avs;
        async move { avs.check(&avs.question(at, &[0, 1], absent).await).await }
    };
    assert_eq!(accepted(&[]).await, Ok(vec![(4_000, 4_000), (3_000, 3_000)]));
    assert_eq!(accepted(&[1]).await, Ok(vec![(3_000, 4_000), (2_000, 3_000)]));
    assert_eq!(accepted(&[0, 3]).await, Ok(vec![(2_000, 4_000), (2_000, 3_000)]));
    let one = avs.question(at, &[1], &[2]).await;
    assert_eq!(avs.check(&one).await, Ok(vec![(2_000, 3_000)]), "one quorum alone");

    // Each case has the expected error and a change after which the contract must refuse the certificate.
    let valid = avs.question(at, &[0, 1], &[0, 1]).await;
    type Damage = fn(&mut checkSignaturesCall);
    let cases: [(&str, Damage); 4] = [
        ("InvalidBLSSignature", |call| call.digest = B256::ZERO),
        ("NonSignerPubkeysNotSorted", |call| call.proof.nonSignerPubkeys.reverse()),
        ("BytesArrayNotOrdered", |call| call.quorums = vec![1, 0].into()),
        ("InvalidReferenceBlocknumber", |call| call.referenceBlock += 1_000_000),
    ];
    for (name, damage) in cases {
        let mut call = valid.clone();
        damage(&mut call);
        let refused = avs.check(&call).await.unwrap_err();
        assert!(refused.contains(name), "{name}: {refused}");
    }
}

#[tokio::test]
async fn a_set_stays_as_it_was_when_an_operator_leaves() {
    let avs = Avs::start(&[&[0], &[0], &[0, 1]]).await;
    let before = avs.world.head().await;
    let set = avs.set(before, &[0]).await;
    assert_eq!(set.operators.len(), 3);

    let coordinator = avs.coordinator().await;
    let leaving = &avs.members[1];
    let operator = leaving.wallet.address();
    let registration_status = coordinator.registration_status(operator, &[0, 1]).await.unwrap();
    assert!(registration_status.is_operator && registration_status.is_registered);
    assert_eq!(registration_status.socket, "http://127.0.0.1:8100");
    assert_eq!(registration_status.quorums.iter().map(|quorum| quorum.is_member).collect::<Vec<_>>(), [true, false]);
    assert_eq!((registration_status.quorums[1].stake, registration_status.quorums[1].minimum_stake), (1_000, 1));

    let change = coordinator.update_socket("http://127.0.0.1:9");
    avs.setup(leaving).run(&change).await.unwrap();
    assert_eq!(avs.coordinator().await.registration_status(operator, &[0]).await.unwrap().socket, "http://127.0.0.1:9");
    avs.setup(leaving).run(&coordinator.deregister(operator, &[0])).await.unwrap();
    let after = avs.world.head().await;
    assert!(!avs.coordinator().await.registration_status(operator, &[0]).await.unwrap().is_registered);
    assert_eq!(avs.set(after, &[0]).await.operators.len(), 2);
    assert_eq!(avs.set(before, &[0]).await, set);
    let old = avs.question(before, &[0], &[1]).await;
    assert_eq!(avs.check(&old).await, Ok(vec![(2_000, 3_000)]), "the contract, too, keeps the stakes of old blocks");
}

#[tokio::test]
async fn a_stake_that_changes_during_a_task_counts_as_it_was_before() {
    let avs = Avs::start(&[&[0], &[0]]).await;
    let before = avs.world.head().await;
    let set = avs.set(before, &[0]).await;
    let richer = &avs.members[0];
    avs.core.deposit(&avs.setup(richer), 500).await.unwrap();
    let update = updateOperatorsCall { operators: vec![richer.wallet.address()] }.abi_encode();
    avs.setup(richer).send(avs.middleware.coordinator, update).await.unwrap();
    let after = avs.world.head().await;
    avs.next_block().await;

    assert_eq!(avs.set(before, &[0]).await, set);
    assert_eq!(avs.check(&avs.question(before, &[0], &[1]).await).await, Ok(vec![(1_000, 2_000)]));
    assert_eq!(avs.check(&avs.question(after, &[0], &[1]).await).await, Ok(vec![(1_500, 2_500)]));
}

#[tokio::test]
async fn an_operator_without_enough_stake_learns_why_it_cannot_register() {
    let avs = Avs::start(&[]).await;
    let member = Member { wallet: wallet(1), key: SecretKey::from_bytes(Curve::Bn254, &[9; 32]).unwrap() };
    let coordinator = avs.coordinator().await;
    avs.setup(&member).run(&coordinator.become_operator("")).await.unwrap();
    let request: TransactionRequest =
        coordinator.register(member.wallet.address(), &member.key, "", &[0]).await.unwrap();
    let refused = avs.setup(&member).run(&request).await.unwrap_err().to_string();
    assert!(refused.contains("BelowMinimumStakeRequirement: the operator has less stake"), "{refused}");
    assert_eq!(U256::from(avs.set(avs.world.head().await, &[0]).await.operators.len()), U256::ZERO);
}

const FORWARDER: &str = include_str!("../../../../contracts/out/AggregatorForwarder.json");

#[tokio::test]
async fn the_forwarder_admits_operators_and_their_authorized_senders() {
    sol! {
        function latestTaskNum() external view returns (uint32);
        function nameSubmitter(address submitter, bool allowed) external;
    }
    let avs = Avs::start(&[&[0], &[0]]).await;
    let arguments = (avs.middleware.coordinator, avs.middleware.task_manager).abi_encode_params();
    let forwarder = avs.world.setup().deploy(FORWARDER, &arguments).await.unwrap();
    let outsider = Setup { wallet: &avs.world.other, ..avs.world.setup() };
    let [first, second] = [0, 1].map(|number| avs.setup(&avs.members[number]));
    let ask = latestTaskNumCall {}.abi_encode();
    let name = |submitter: Address| nameSubmitterCall { submitter, allowed: true }.abi_encode();

    first.send(forwarder, ask.clone()).await.unwrap();
    assert!(outsider.send(forwarder, ask.clone()).await.is_err());
    assert!(outsider.send(forwarder, name(avs.world.other.address())).await.is_err(), "an outsider names nobody");
    first.send(forwarder, name(avs.world.other.address())).await.unwrap();
    outsider.send(forwarder, ask.clone()).await.unwrap();
    assert!(second.send(forwarder, name(avs.world.other.address())).await.is_err(), "the account has an operator");

    // The first operator names the second operator's account as its own submitter, and leaves. The second operator can
    // still send answers and name submitters.
    first.send(forwarder, name(avs.members[1].wallet.address())).await.unwrap();
    let leave = avs.coordinator().await.deregister(avs.members[0].wallet.address(), &[0]);
    first.run(&leave).await.unwrap();
    second.send(forwarder, ask.clone()).await.unwrap();
    assert!(outsider.send(forwarder, ask.clone()).await.is_err(), "its operator has left");
    second.send(forwarder, name(avs.world.other.address())).await.unwrap();
    outsider.send(forwarder, ask).await.unwrap();
}

#[tokio::test]
async fn a_proof_for_the_middleware_verifies_only_with_the_bytes_that_its_checker_needs() {
    let avs = Avs::start(&[&[0, 1], &[0, 1], &[0, 1], &[0]]).await;
    let at = avs.world.head().await;
    avs.next_block().await;
    let mut call = avs.question(at, &[0, 1], &[1]).await;
    let bytes = call.proof.abi_encode();
    let proof = verify::Proof {
        registry: avs.registry(),
        quorums: &[0, 1],
        reference: at,
        table_time: None,
        message: DIGEST,
        bytes: &bytes,
    };
    let chain = avs.world.chain();
    assert_only_untampered_verifies(chain, proof, &[stakes(3_000, 4_000), stakes(2_000, 3_000)]).await;

    call.proof.totalStakeIndices[0] += 1;
    let wrong_index = call.proof.abi_encode();
    let verdict = verify::Proof { bytes: &wrong_index, ..proof }.signed_stakes(chain).await;
    assert_eq!(verdict, Err(ProofError::Encoding));
    call.proof.nonSignerPubkeys.clear();
    let all_signed = call.proof.abi_encode();
    let verdict = verify::Proof { bytes: &all_signed, ..proof }.signed_stakes(chain).await;
    assert_eq!(verdict, Err(ProofError::Signature));
}

#[tokio::test]
async fn the_history_of_the_middleware_equals_its_old_state() {
    let avs = Avs::start(&[&[0], &[0, 1], &[1]]).await;
    let first = avs.world.head().await.number;
    let [richer, leaving] = [0, 1].map(|number| &avs.members[number]);
    avs.core.deposit(&avs.setup(richer), 500).await.unwrap();
    let update = updateOperatorsCall { operators: vec![richer.wallet.address()] }.abi_encode();
    avs.setup(richer).send(avs.middleware.coordinator, update).await.unwrap();
    let coordinator = avs.coordinator().await;
    for quorum in [0, 1] {
        avs.next_block().await;
        avs.setup(leaving).run(&coordinator.deregister(leaving.wallet.address(), &[quorum])).await.unwrap();
    }
    let newcomer = Member { wallet: wallet(2), key: SecretKey::from_bytes(Curve::Bn254, &[9; 32]).unwrap() };
    avs.core.deposit(&avs.setup(&newcomer), 700).await.unwrap();
    avs.register(&newcomer, &[0, 1]).await;
    assert_history_equals_state(&avs.world, avs.registry(), Curve::Bn254, &[0, 1], first).await;
}
