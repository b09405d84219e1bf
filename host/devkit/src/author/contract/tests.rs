use alloy_primitives::U256;
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::Chain;
use eigenshift_env::Env;
use eigenshift_testing::root;
use serde_json::json;

use super::diagnosis::diagnose;
use super::test_chain::{AskError, TestChain};
use super::*;
use crate::author::tasks::parse;

sol! {
    struct Leg { string flight; uint64 departure; }
    function claim(address insurer, string policy, Leg[] legs);

    struct Question {
        uint32 index; uint32 createdBlock; uint64 deadline; address consumer; uint32 callbackGas; bytes request;
    }
    function answer(Question question, bytes response, bytes proof);
    function isRefundable(address sender);
}

const SQUARES: &str = "plugins/templates/squares/rust/contracts/out/Squares.json";
const PAID: &str = "plugins/templates/paid/contracts/out/Squares.json";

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
fn checker_and_owner_are_inferred_unless_arguments_are_given() {
    let contract = Contract::read(&root().join(PAID)).unwrap();
    assert!(!ContractFile::text("A.json", &contract.artifact).contains("TODO"));
    assert_eq!(contract.deployment().unwrap().arguments, (CHECKER_ADDRESS, SENDER).abi_encode_params());
    let owner = Address::repeat_byte(1);
    let contract = contract.with_arguments(&["registry".to_owned(), owner.to_string()]);
    assert_eq!(contract.deployment().unwrap().arguments, (CHECKER_ADDRESS, owner).abi_encode_params());
}

/// Asks the paid template, after these lines of `contract.toml`. Returns whether the operator is listed for refunds.
async fn ask_paid(lines: &str, keys: &str) -> Result<bool, AskError> {
    let folder = tempfile::tempdir().unwrap();
    let text = format!("artifact = {:?}\n{lines}", root().join(PAID));
    std::fs::write(folder.path().join("contract.toml"), text).unwrap();
    let contract = Contract::from_file(folder.path(), ContractFile::read(folder.path()).unwrap().unwrap()).unwrap();
    let (test, _) = TestChain::ask(&Env::real(), &contract, &question(keys), 5, false).await?;
    let data = isRefundableCall { sender: test.operator() }.abi_encode();
    let head = test.chain.head().await?.block.hash;
    Ok(bool::abi_decode(&test.chain.call(CONTRACT_ADDRESS, data.into(), head).await?).unwrap())
}

#[tokio::test]
async fn a_question_pays_the_fee_under_any_terms_unless_it_has_a_value() {
    assert!(ask_paid("", "args = [12]").await.unwrap());
    // The base fee makes up nearly all of this fee.
    let terms = "[[after]]\ncall = 'setTerms'\nargs = [[1000000, 1, 0, 0, 0]]";
    assert!(ask_paid(terms, "args = [12]").await.unwrap());
    let refused = ask_paid("", "args = [12]\nvalue = '0 wei'").await.unwrap_err();
    assert!(matches!(refused, AskError::Question(_)), "{refused}");
}

#[tokio::test]
async fn a_contract_with_another_owner_is_asked_but_refunds_no_operator() {
    let constructor = format!("constructor = ['$checker', '{}']", Address::repeat_byte(1));
    assert!(!ask_paid(&constructor, "args = [12]").await.unwrap());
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
    let digest = keccak256((digest, event.block.hash).abi_encode());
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
