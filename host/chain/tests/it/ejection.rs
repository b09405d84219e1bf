//! Tests that the table checkers end a former operator's signing power, on EigenLayer's own contracts.

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_bls::{Curve, Scheme, SecretKey};
use eigenshift_chain::batch::Statement;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::ProofForm;
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::registry::table::{self, Table};
use eigenshift_chain::{TransactionRequest, Wallet};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_types::{Bitmap, Certificate, Quorums, Registry, ResponseKey, SigningDomain};

use crate::service_managers::{SQUARES, assert_refused, squares};
use crate::world::{Blocks, TEST_TIMEOUT, World, wallet};

sol! {
    struct SlashParams { address operator; uint32 set; address[] strategies; uint256[] parts; string reason; }
    function slashOperator(address avs, SlashParams params);

    interface Bn254Checker {
        event CertificateChecked(address indexed caller, bytes32 indexed digest, uint32 table, uint32[] nonSigners);
    }
}

sol! {
    interface EcdsaChecker {
        event CertificateChecked(address indexed caller, bytes32 indexed digest, uint32 table, address[] signers);
    }
}

const BN254_CHECKER: &str = include_str!("../../../../contracts/out/TableChecker.json");
const ECDSA_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaTableChecker.json");

/// The member with 70 % of the stake, which is enough to answer alone.
const EJECTED: usize = 0;
const HONEST: usize = 1;

/// `Squares` on an operator set whose tables never go stale.
struct Avs {
    world: World,
    source: Source,
    verifier: Verifier,
    registry: Registry,
    contract: Address,
    scheme: Scheme,
    accounts: [Wallet; 2],
    keys: [SecretKey; 2],
}

struct Question {
    request: squares::Request,
    response: squares::Response,
    digest: B256,
}

impl Question {
    fn answer(&self, proof: Bytes) -> Bytes {
        squares::answerCall { request: self.request.clone(), response: self.response.clone(), proof }
            .abi_encode()
            .into()
    }
}

impl Avs {
    async fn start(scheme: Scheme) -> Self {
        let accounts = [10, 11].map(wallet);
        let keys = [20, 21].map(|seed| SecretKey::from_bytes(scheme, &[seed; 32]).unwrap());
        let world = World::embedded_with(Blocks::OnTimer, accounts.iter().map(Wallet::address)).await;
        let contracts = eigenshift_testing::chain::eigenlayer();
        let owner = world.setup();
        let deployer = Deployer::new(&owner, &contracts).await.unwrap();
        let source = Source::deploy(&deployer).await.unwrap();
        let verifier = Verifier::deploy(&deployer).await.unwrap();
        let verifier = if scheme == Scheme::Ecdsa { verifier.for_ecdsa() } else { verifier };
        let set = source.create_set(&deployer, verifier, 0, vec![source.core.strategy], 0).await.unwrap();
        for (member, tokens) in [(EJECTED, 70_000), (HONEST, 30_000)] {
            let setup =
                Setup { chain: world.chain(), env: &world.env, wallet: &accounts[member], timeout: TEST_TIMEOUT };
            source.enrol(set, &setup, &keys[member], tokens).await.unwrap();
        }
        let (registry, code) = if scheme == Scheme::Ecdsa {
            (Registry::EcdsaOperatorSet(set), ECDSA_CHECKER)
        } else {
            (Registry::OperatorSet(set), BN254_CHECKER)
        };
        let checker = owner.deploy(code, &(set.verifier, set.avs, set.id).abi_encode_params()).await.unwrap();
        let contract = owner.deploy(SQUARES, &checker.abi_encode()).await.unwrap();
        Self { world, source, verifier, registry, contract, scheme, accounts, keys }
    }

    async fn transport(&self) -> Table {
        let set = self.registry.tables().unwrap();
        transport(self.world.chain(), &[set], &[(&self.world.setup(), self.verifier)]).await.unwrap();
        table::newest(self.world.chain(), &set, self.world.head().await.hash).await.unwrap().unwrap()
    }

    async fn slash_and_eject(&self) {
        let set = self.registry.tables().unwrap();
        let operator = self.accounts[EJECTED].address();
        let params = SlashParams {
            operator,
            set: set.id,
            strategies: vec![self.source.core.strategy],
            parts: vec![U256::from(10_u64.pow(18))],
            reason: "a test".to_owned(),
        };
        let owner = self.world.setup();
        owner
            .send(self.source.core.allocations, slashOperatorCall { avs: set.avs, params }.abi_encode())
            .await
            .unwrap();
        let contracts =
            OperatorSetContracts::find(self.world.chain(), set, self.world.head().await.hash).await.unwrap();
        owner.run(&contracts.leave(operator)).await.unwrap();
    }

    /// Asks with nearly the least gas that succeeds, as an asker does that wants to skip the note.
    async fn ask(&self, index: u32) -> Question {
        let number = U256::from(3);
        let call = TransactionRequest::call(self.contract, squares::askCall { number }.abi_encode());
        let mut gas = 60_000;
        let block = loop {
            match self.world.setup().run(&TransactionRequest { gas: Some(gas), ..call.clone() }).await {
                Ok(receipt) => break receipt.block,
                Err(error) => assert!(gas < 1_000_000, "{error}"),
            }
            gas += 10_000;
        };
        let request = squares::Request { index, createdBlock: block.number.try_into().unwrap(), number };
        let response = squares::Response { taskIndex: index, numberSquared: U256::from(9) };
        let call = squares::digestCall { response: response.clone() }.abi_encode();
        let digest = self.world.chain().call(self.contract, call.into(), block.hash).await.unwrap();
        Question { request, response, digest: B256::from_slice(&digest) }
    }

    /// The proof of one member's signature.
    async fn proof(&self, message: B256, member: usize, table: &Table) -> Bytes {
        let set = table::operators(self.world.chain(), &self.registry.tables().unwrap(), table).await.unwrap();
        let digest = SigningDomain::of(&self.registry, Some(table.time)).signed_digest(message);
        let signs = |position: usize| set.operators[position].address == self.accounts[member].address();
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(b"key".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest,
            signers: Bitmap::from_fn(set.operators.len(), signs),
            signature: self.scheme.combine([(self.keys[member].sign(digest), 1)]),
        };
        let quorums = Quorums { numbers: vec![0], thresholds: vec![1] };
        let parts = contract_parts(&Operators::from_set(&set).unwrap(), &quorums, &certificate).unwrap();
        ProofForm::Table { time: table.time, message }.encode(&parts).unwrap()
    }

    async fn alone(&self, question: &Question, member: usize, table: &Table) -> TransactionRequest {
        TransactionRequest::call(self.contract, question.answer(self.proof(question.digest, member, table).await))
    }

    async fn batched(&self, question: &Question, member: usize, table: &Table, block: u32) -> TransactionRequest {
        let statement = Statement {
            chain_id: self.world.chain().chain_id(),
            service_manager: self.contract,
            reference_block: block,
            digests: vec![question.digest],
        };
        let proof = self.proof(statement.digest(), member, table).await;
        TransactionRequest::call(self.contract, statement.calldata(&[0], proof, vec![question.answer(Bytes::new())]))
    }
}

async fn an_ejected_operator_answers_no_later_question(scheme: Scheme) {
    let avs = Avs::start(scheme).await;
    let owner = avs.world.setup();
    let old = avs.transport().await;
    let earlier = avs.ask(0).await;
    let overtaken = avs.ask(1).await;
    avs.slash_and_eject().await;
    let new = avs.transport().await;
    let later = avs.ask(2).await;
    let block = later.request.createdBlock;
    // A check notes the table too, so a simulation in the question's block would hide a missing note.
    avs.world.mine().await;

    assert_refused(owner.run(&avs.alone(&later, EJECTED, &old).await).await, "TableSuperseded");
    assert_refused(owner.run(&avs.batched(&later, EJECTED, &old, block).await).await, "TableSuperseded");
    assert_refused(owner.run(&avs.batched(&later, EJECTED, &old, block - 1).await).await, "BatchBlockOutOfRange");
    owner.run(&avs.batched(&later, HONEST, &new, block).await).await.unwrap();
    // Nodes use a newer table than the noted one if it arrives later in the question's block.
    owner.run(&avs.alone(&overtaken, HONEST, &new).await).await.unwrap();

    // A disabled table does not bring the previous one back, but earlier questions keep theirs.
    eigenshift_testing::chain::disable_root(avs.verifier, &owner, new.time).await;
    let last = avs.ask(3).await;
    assert_refused(owner.run(&avs.alone(&last, EJECTED, &old).await).await, "TableSuperseded");
    let receipt = owner.run(&avs.alone(&earlier, EJECTED, &old).await).await.unwrap();

    let (signature, data) = match avs.keys[EJECTED].contract_key().address() {
        Some(signer) => {
            (EcdsaChecker::CertificateChecked::SIGNATURE_HASH, (old.time, vec![signer]).abi_encode_params())
        }
        None => {
            (Bn254Checker::CertificateChecked::SIGNATURE_HASH, (old.time, vec![U256::from(HONEST)]).abi_encode_params())
        }
    };
    let event = receipt.logs.iter().find(|log| log.topics[0] == signature).unwrap();
    assert_eq!(event.topics[1..], [avs.contract.into_word(), earlier.digest]);
    assert_eq!(event.data, Bytes::from(data));
}

#[tokio::test]
async fn an_ejected_operator_answers_no_later_question_with_bn254() {
    an_ejected_operator_answers_no_later_question(Scheme::Bls(Curve::Bn254)).await;
}

#[tokio::test]
async fn an_ejected_operator_answers_no_later_question_with_ecdsa() {
    an_ejected_operator_answers_no_later_question(Scheme::Ecdsa).await;
}
