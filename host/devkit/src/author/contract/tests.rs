use alloy_primitives::U256;
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_env::Env;
use eigenshift_testing::root;
use serde_json::json;

use super::diagnosis::diagnose;
use super::test_chain::TestChain;
use super::*;
use crate::author::tasks::parse;

sol! {
    struct Leg { string flight; uint64 departure; }
    function claim(address insurer, string policy, Leg[] legs);

    struct Question {
        uint32 index; uint32 createdBlock; uint64 deadline; address consumer; uint32 callbackGas; bytes request;
    }
    function answer(Question question, bytes response, bytes proof);
}

const SQUARES: &str = "plugins/templates/squares/rust/contracts/out/Squares.json";

fn deployment(types: &[&str], given: &[&str]) -> Result<Deployment, AuthorError> {
    let inputs: Vec<_> = types.iter().map(|kind| json!({ "type": kind, "name": "" })).collect();
    let constructor = json!({ "type": "constructor", "stateMutability": "nonpayable", "inputs": inputs });
    let text = json!({ "abi": [constructor], "bytecode": "0x60" }).to_string();
    let artifact = Artifact::parse(Path::new("A.json"), &text)?;
    let given: Vec<String> = given.iter().map(|text| (*text).to_owned()).collect();
    Contract::new(artifact).with_arguments(&given).deployment()
}

fn question(keys: &str) -> QuestionCall {
    parse(&format!("[[question]]\nname = \"a\"\n{keys}")).unwrap().tasks.remove(0).question.unwrap()
}

#[test]
fn a_constructor_gets_arguments_of_its_types() {
    assert_eq!(deployment(&["address"], &[]).unwrap().arguments, CHECKER_ADDRESS.abi_encode());
    let given = ["EUR/USD", "registry", "12", &format!("[{SENDER}]")];
    let expected = ("EUR/USD".to_owned(), CHECKER_ADDRESS, 12_u64, vec![SENDER]).abi_encode_params();
    assert_eq!(deployment(&["string", "address", "uint64", "address[]"], &given).unwrap().arguments, expected);
    for (types, given, why) in [
        (&["address", "address"][..], &[][..], "(address, address): list the arguments"),
        (&[], &["1"], "takes ()"),
        (&["uint256"], &["registry"], "\"registry\" is not of type uint256"),
        (&["bool", "uint8"], &["true", "256"], "\"256\" is not of type uint8"),
        (&["address[]"], &["[0x5FbDB2315678afecb367f032d93F642f64180aa4]"], "copy it again"),
    ] {
        let message = deployment(types, given).unwrap_err().to_string();
        assert!(message.contains(why), "{message}");
    }
}

#[test]
fn a_source_contract_takes_no_arguments() {
    let message = Contract::read_source(&root().join(SQUARES)).unwrap_err().to_string();
    assert!(message.contains("its constructor takes arguments"), "{message}");
}

#[test]
fn a_question_takes_structs_by_name_or_position_and_names_what_is_wrong() {
    let contract = Contract::read(&root().join("plugins/flights/rust/contracts/out/FlightDelay.json")).unwrap();
    let keys = "call = 'claim'\nargs = ['$sender', 'a, b', [{ departure = 1, flight = 'LH4' }, ['BA1', '2']]]";
    let legs = vec![Leg { flight: "LH4".to_owned(), departure: 1 }, Leg { flight: "BA1".to_owned(), departure: 2 }];
    let expected = Bytes::from(claimCall { insurer: SENDER, policy: "a, b".to_owned(), legs }.abi_encode());
    assert_eq!(contract.ask(&question(keys)).unwrap().data, expected);
    let text = format!("{SENDER}, \"a, b\", [(LH4, 1), (BA1, 2)]");
    assert_eq!(contract.ask_with(&question(keys), &text).unwrap().data, expected);
    for (from, to, why) in [
        ("'claim'", "'clam'", "claim(address,string,(string,uint64)[])"),
        ("'claim'", "'claim'\nvalue = '1 wei'", "not payable"),
        ("departure", "arrival", "(string flight, uint64 departure)"),
        ("= 1", "= -1", "-1 is not of type uint64"),
        ("= 1", "= 1.5", "1.5 is not of type uint64"),
        ("'$sender', ", "", "(address insurer, "),
    ] {
        let message = contract.ask(&question(&keys.replace(from, to))).unwrap_err().to_string();
        assert!(message.contains(why), "{message}");
    }
}

#[tokio::test]
async fn the_base_accepts_the_operators_proof_and_a_swap_of_equal_types_is_found() {
    let contract = Contract::read(&root().join(SQUARES)).unwrap();
    let (chain, asked) = TestChain::ask(&Env::real(), &contract, &question("args = [12]"), 5, false).await.unwrap();
    let event = &asked.receipt.logs[0];
    assert_eq!((event.address, event.block.number), (CONTRACT_ADDRESS, 100));
    let response = Bytes::from(U256::from(144).abi_encode());
    let schema = keccak256("Schema((uint256),(uint256))") ^ keccak256("(number) -> (square)");
    let mut question_hash = keccak256(&event.data);
    question_hash[28..].copy_from_slice(&schema[28..]);
    let digest = keccak256((31_337_u64, event.address, question_hash, keccak256(&response)).abi_encode());
    let proof = chain.proof(digest, &[0]);
    let request = |response: &Bytes, proof: &Bytes| {
        let question = Question::abi_decode(&event.data).unwrap();
        let call = answerCall { question, response: response.clone(), proof: proof.clone() };
        TransactionRequest::call(event.address, call.abi_encode())
    };
    let swapped = diagnose(&chain, Some(contract.abi()), &request(&proof, &response), &[digest]).await.unwrap_err();
    assert!(swapped.to_string().contains("swapped arguments 2 and 3"), "{swapped}");
    assert_eq!(chain.answer(&request(&response, &proof), 3_000_000).await.unwrap().gas_limit, 3_000_000);
}
