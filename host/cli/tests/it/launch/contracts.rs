//! What the contracts of a rehearsal have seen, read without the program under test.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, SolEvent, sol};
use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_chain::registry::ProofForm;
use eigenshift_chain::registry::table::{self, Table};
use eigenshift_chain::{Chain, LogFilter, TransactionRequest};
use eigenshift_testing::chain::safe::read;
use eigenshift_types::{Bitmap, Certificate, EventLog, Quorums, Registry, ResponseKey, SigningDomain, TableRegistry};
use serde_json::json;

use super::operator::Operator;
use super::rehearsal::Rehearsal;

sol! {
    function checkCertificate(bytes32 digest, bytes quorums, uint32 referenceBlock, bytes proof);

    struct OperatorSet { address avs; uint32 id; }
    struct Multiplier { address strategy; uint96 multiplier; }
    struct Reward { address operator; uint256 amount; }
    struct Submission { Multiplier[] strategies; address token; Reward[] rewards; uint32 start; uint32 duration; string description; }
    event OperatorDirectedOperatorSetRewardsSubmissionCreated(
        address indexed caller, bytes32 indexed hash, OperatorSet set, uint256 nonce, Submission submission
    );

    struct EarnerLeaf { address earner; bytes32 tokenRoot; }
    struct TokenLeaf { address token; uint256 earnings; }
    struct Claim {
        uint32 rootIndex; uint32 earnerIndex; bytes earnerProof; EarnerLeaf earner; uint32[] tokenIndexes; bytes[] tokenProofs;
        TokenLeaf[] tokens;
    }
    function rewardsUpdater() returns (address);
    function getDistributionRootsLength() returns (uint32);
    function calculateTokenLeafHash(TokenLeaf leaf) returns (bytes32);
    function calculateEarnerLeafHash(EarnerLeaf leaf) returns (bytes32);
    function submitRoot(bytes32 root, uint32 calculatedUntil);
    function processClaim(Claim claim, address recipient);
}

impl Rehearsal {
    fn operator_set(&self) -> TableRegistry {
        TableRegistry {
            registry: self.eigenlayer("registry"),
            verifier: self.eigenlayer("verifier"),
            avs: self.safe.address,
            id: 0,
        }
    }

    pub async fn events(&self, address: Address, topic: B256) -> Vec<EventLog> {
        let to = self.chain.head().await.unwrap().block.number;
        self.chain.logs(&LogFilter { address, topics0: vec![topic], from: 0, to }).await.unwrap()
    }

    pub async fn newest_table(&self) -> Option<Table> {
        let head = self.chain.head().await.unwrap().block.hash;
        table::newest(&self.chain, &self.operator_set(), head).await.unwrap()
    }

    /// Waits until the verifier's newest table has exactly these operators.
    pub async fn until_table_has(&self, operators: &[Operator]) {
        let expected: BTreeSet<Address> = operators.iter().map(|operator| operator.account).collect();
        let probe = async || {
            let set = table::operators(&self.chain, &self.operator_set(), &self.newest_table().await?).await.ok()?;
            (set.operators.iter().map(|operator| operator.address).collect::<BTreeSet<_>>() == expected).then_some(())
        };
        self.until("the operator table arrives", probe).await;
    }

    /// Asks the checker whether it accepts these operators' BN254 certificate under `table`, for a question of `block`.
    pub async fn check_certificate(
        &self,
        table: &Table,
        signers: &[Operator],
        block: u64,
    ) -> Result<Bytes, eigenshift_chain::Error> {
        let message = keccak256("an answer");
        let set = table::operators(&self.chain, &self.operator_set(), table).await.unwrap();
        let digest =
            SigningDomain::of(&Registry::OperatorSet(self.operator_set()), Some(table.time)).signed_digest(message);
        let signs = |position: usize| signers.iter().any(|signer| signer.account == set.operators[position].address);
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(b"key".to_vec()).unwrap(),
            payload: Bytes::new(),
            digest,
            signers: Bitmap::from_fn(set.operators.len(), signs),
            signature: signers[0].scheme.combine(signers.iter().map(|signer| (signer.signing_key.sign(digest), 1))),
        };
        let quorums = Quorums { numbers: vec![0], thresholds: vec![66] };
        let parts = contract_parts(&Operators::from_set(&set).unwrap(), &quorums, &certificate).unwrap();
        let proof = ProofForm::Table { time: table.time, message }.encode(&parts).unwrap();
        let call = checkCertificateCall {
            digest: message,
            quorums: vec![0].into(),
            referenceBlock: block.try_into().unwrap(),
            proof,
        };
        let head = self.chain.head().await.unwrap().block.hash;
        self.chain.call(self.locked("checker"), call.abi_encode().into(), head).await
    }

    /// Sums all submissions that the rewards coordinator has accepted, by operator.
    pub async fn submitted_rewards(&self) -> BTreeMap<Address, U256> {
        type Created = OperatorDirectedOperatorSetRewardsSubmissionCreated;
        let mut amounts: BTreeMap<Address, U256> = BTreeMap::new();
        for log in self.events(self.eigenlayer("rewards-coordinator"), Created::SIGNATURE_HASH).await {
            let event = Created::decode_raw_log(log.topics.iter().copied(), &log.data).unwrap();
            assert_eq!((event.set.avs, event.submission.token), (self.safe.address, self.token));
            for reward in event.submission.rewards {
                *amounts.entry(reward.operator).or_default() += reward.amount;
            }
        }
        amounts
    }

    /// Plays EigenLayer's off-chain calculation with a root of one leaf, and has the operator claim that leaf.
    pub async fn claim(&self, operator: &Operator, amount: U256) {
        let payer = self.payer();
        let coordinator = self.eigenlayer("rewards-coordinator");
        let token = TokenLeaf { token: self.token, earnings: amount };
        let token_root = read(&payer, coordinator, &calculateTokenLeafHashCall { leaf: token.clone() }).await;
        let earner = EarnerLeaf { earner: operator.account, tokenRoot: token_root };
        let root = read(&payer, coordinator, &calculateEarnerLeafHashCall { leaf: earner.clone() }).await;
        let index = read(&payer, coordinator, &getDistributionRootsLengthCall {}).await;

        // The rehearsal sends from the updater's account too, so another account takes over the role.
        sol! {
            function setRewardsUpdater(address updater);
        }
        let updater = read(&payer, coordinator, &rewardsUpdaterCall {}).await;
        if updater != payer.wallet.address() {
            let data = Bytes::from(setRewardsUpdaterCall { updater: payer.wallet.address() }.abi_encode());
            self.chain.raw_request("anvil_impersonateAccount", json!([updater])).await.unwrap();
            self.chain
                .raw_request("eth_sendTransaction", json!([{ "from": updater, "to": coordinator, "data": data }]))
                .await
                .unwrap();
            let has_role = async || (read(&payer, coordinator, &rewardsUpdaterCall {}).await != updater).then_some(());
            self.until("the test may submit roots", has_role).await;
        }
        payer.send(coordinator, submitRootCall { root, calculatedUntil: index + 1 }.abi_encode()).await.unwrap();

        let claim = Claim {
            rootIndex: index,
            earnerIndex: 0,
            earnerProof: Bytes::new(),
            earner,
            tokenIndexes: vec![0],
            tokenProofs: vec![Bytes::new()],
            tokens: vec![token],
        };
        let call = processClaimCall { claim, recipient: operator.account };
        operator.send(self, TransactionRequest::call(coordinator, call.abi_encode())).await;
    }
}
