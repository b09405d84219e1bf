//! The contract of the template `paid`, whose owner is a refunded sender.

use alloy_sol_types::{SolCall, SolEvent, SolValue};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{EthereumChain, TransactionRequest};
use eigenshift_types::avs_base::bind;
use eigenshift_types::{Address, Bytes, U256};
use serde_json::json;

use super::{Question, gas_of, read};
use crate::committee::Committee;

const ARTIFACT: &str = include_str!("../../../../../plugins/templates/paid/contracts/out/Squares.json");
const FEE_WEI: u64 = 10_u64.pow(17);

mod abi {
    #![allow(missing_docs, reason = "the contract documents itself")]
    alloy_sol_types::sol! {
        struct Question { uint32 index; uint32 createdBlock; uint64 deadline; address consumer; uint32 callbackGas; bytes request; }
        event Asked(uint32 indexed index, Question question);

        function setRefundable(address sender, bool refundable);
        function ask(uint256 number);
        function digest(Question question, bytes response) returns (bytes32);
        function answer(Question question, bytes response, bytes proof);
    }
}

pub(super) struct Paid(Address);

impl Paid {
    pub(super) async fn deploy(owner: &Setup<'_>, committee: &Committee) -> Self {
        let sender = owner.wallet.address();
        let checker = committee.avs.deploy_checker(owner).await;
        let contract = owner.deploy(ARTIFACT, &(checker, sender).abi_encode_params()).await.unwrap();
        owner.send(contract, abi::setRefundableCall { sender, refundable: true }.abi_encode()).await.unwrap();
        Self(contract)
    }

    /// Returns a new question, and its gas.
    pub(super) async fn ask(&self, chain: &EthereumChain, user: &Setup<'_>) -> (Question, U256) {
        let data = abi::askCall { number: U256::from(12) }.abi_encode().into();
        let request =
            TransactionRequest { to: Some(self.0), value: U256::from(FEE_WEI), data, ..TransactionRequest::default() };
        let receipt = user.run(&request).await.unwrap();
        // Registries accept only a reference block in the past, also when the gas is estimated.
        chain.raw_request("evm_mine", json!([])).await.unwrap();
        let asked =
            receipt.logs.iter().find_map(|log| abi::Asked::decode_raw_log(log.topics.iter().copied(), &log.data).ok());
        let abi::Asked { index, question } = asked.unwrap();
        let response = Bytes::from(U256::from(144).abi_encode());
        let call = abi::digestCall { question: question.clone(), response: response.clone() };
        let digest = bind(read(chain, self.0, &call).await, receipt.block.hash);
        let calldata =
            move |proof| abi::answerCall { question: question.clone(), response: response.clone(), proof }.abi_encode();
        let question =
            Question { contract: self.0, index, digest, created: receipt.block, calldata: Box::new(calldata) };
        (question, gas_of(chain, receipt.tx).await)
    }
}
