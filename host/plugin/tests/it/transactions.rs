//! Which transactions of a plugin the host signs.

use eigenshift_plugin::manifest::{Receiver, TransactionRule};
use eigenshift_plugin::{Grants, Import, LoadError, Manifest, Plugin};
use eigenshift_testing::sandbox::fixtures::{host, service};
use eigenshift_testing::sandbox::guest::{Guest, leb, manifest};
use eigenshift_types::logic::Transaction;
use eigenshift_types::{Address, Amount, Bundle, Bytes, U256, keccak256};

const OTHER: Address = Address::repeat_byte(0x44);

fn rule(receiver: Receiver, functions: &[&str], max_value: &str) -> TransactionRule {
    let functions: Vec<_> = functions.iter().map(|function| function.parse().unwrap()).collect();
    let functions = (!functions.is_empty()).then_some(functions);
    TransactionRule { receiver, functions, max_value: max_value.parse().unwrap() }
}

/// Loads a guest. `rules` is the part of its manifest about transactions.
async fn load(rules: &str, transactions: Vec<TransactionRule>) -> Result<Plugin, LoadError> {
    let (top, tables) = if rules.starts_with('[') { ("", rules) } else { (rules, "") };
    let guest = Guest { manifest: manifest(top, tables), ..Guest::default() };
    let grants = Grants { transactions, ..Import::ALL.into_iter().collect() };
    host().load(guest.bundle(), &grants).await
}

/// A call of a function. Without one, a plain transfer.
fn call(to: Address, function: &str, value: &str) -> Transaction {
    let selector = keccak256(function);
    let data = if function.is_empty() { Bytes::new() } else { Bytes::copy_from_slice(&selector[..4]) };
    Transaction { to, data, value: value.parse::<Amount>().unwrap().0 }
}

#[tokio::test]
async fn a_plugin_may_call_only_what_both_its_manifest_and_the_operator_allow() {
    let manager = service().service_manager;
    let other = "[[transactions]]\ncontract = \"0x4444444444444444444444444444444444444444\"\n";
    let only_respond = "[[transactions]]\ncontract = \"service-manager\"\nfunctions = [\"respond(uint32)\"]\n";
    let any = "[[transactions]]\ncontract = \"any\"\nmax-value = \"1 ether\"\n";
    let of_other = || rule(Receiver::Contract(OTHER), &["respond(uint32)"], "0 ether");
    let listed = "transaction-not-listed";
    let granted = "transaction-not-granted";
    let value = "transaction-value";
    let cases = [
        ("", vec![], call(manager, "respond(uint32)", "0 ether"), None),
        ("", vec![], call(manager, "respond(uint32)", "1 wei"), Some(value)),
        ("", vec![], call(manager, "", "0 ether"), Some(listed)),
        ("", vec![], call(OTHER, "respond(uint32)", "0 ether"), Some(listed)),
        ("", vec![of_other()], call(OTHER, "respond(uint32)", "0 ether"), Some(listed)),
        ("transactions = []", vec![], call(manager, "respond(uint32)", "0 ether"), Some(listed)),
        (only_respond, vec![], call(manager, "respond(uint32)", "0 ether"), None),
        (only_respond, vec![], call(manager, "leave()", "0 ether"), Some(listed)),
        (
            "",
            vec![rule(Receiver::ServiceManager, &["respond(uint32)"], "0 ether")],
            call(manager, "leave()", "0 ether"),
            Some(granted),
        ),
        (other, vec![of_other()], call(OTHER, "respond(uint32)", "0 ether"), None),
        (other, vec![of_other()], call(OTHER, "leave()", "0 ether"), Some(granted)),
        (other, vec![of_other()], call(manager, "respond(uint32)", "0 ether"), Some(listed)),
        (any, vec![rule(Receiver::Contract(OTHER), &[], "1 ether")], call(OTHER, "pay()", "1 ether"), None),
        (any, vec![rule(Receiver::Contract(OTHER), &[], "1 ether")], call(OTHER, "pay()", "1.1 ether"), Some(value)),
        (any, vec![rule(Receiver::Contract(OTHER), &[], "1 ether")], call(manager, "pay()", "1 wei"), Some(value)),
        (
            any,
            vec![rule(Receiver::Contract(OTHER), &[], "1 ether")],
            call(Address::ZERO, "pay()", "0 wei"),
            Some(granted),
        ),
    ];
    for (rules, transactions, transaction, expected) in cases {
        let what = format!("{rules:?}, {transactions:?}, {transaction:?}");
        let plugin = load(rules, transactions).await.unwrap();
        let checked = plugin.check_transaction(&service(), &transaction);
        assert_eq!(checked.err().map(|error| error.code()), expected, "{what}");
    }
}

#[tokio::test]
async fn delegating_privileges_must_be_listed_by_both_manifest_and_operator() {
    let manager = service().service_manager;
    for function in [
        "nameSubmitter(address,bool)",
        "transferOwnership(address)",
        "submitBatch(uint32,bytes,bytes32[],bytes,bytes[])",
    ] {
        let naming = format!("[[transactions]]\ncontract = \"service-manager\"\nfunctions = [\"{function}\"]\n");
        let every = rule(Receiver::ServiceManager, &[], "0 ether");
        let named = rule(Receiver::ServiceManager, &[function], "0 ether");
        let transaction = call(manager, function, "0 ether");
        for transactions in [vec![], vec![every.clone()], vec![named.clone()]] {
            let plugin = load("", transactions).await.unwrap();
            let refused = plugin.check_transaction(&service(), &transaction).unwrap_err();
            assert_eq!(refused.code(), "transaction-gives-rights");
            assert!(refused.to_string().contains("`[[avs.transactions]]`"), "{refused}");
            assert!(refused.to_string().contains(function), "{refused}");
        }
        for transactions in [vec![], vec![every]] {
            assert_eq!(load(&naming, transactions).await.unwrap_err().code(), "transactions-not-granted");
        }
        load(&naming, vec![named]).await.unwrap().check_transaction(&service(), &transaction).unwrap();
    }
}

#[tokio::test]
async fn a_bundle_that_may_send_more_than_its_operator_allows_is_not_loaded() {
    let other = "[[transactions]]\ncontract = \"0x4444444444444444444444444444444444444444\"\n";
    let paid = "[[transactions]]\ncontract = \"service-manager\"\nmax-value = \"1 gwei\"\n";
    let any = "[[transactions]]\ncontract = \"any\"\n";
    let two = format!("{other}functions = [\"respond(uint32)\", \"leave()\"]\n");
    for (rules, transactions) in [
        (other, vec![]),
        (paid, vec![]),
        (any, vec![]),
        (two.as_str(), vec![rule(Receiver::Contract(OTHER), &["respond(uint32)"], "0 ether")]),
        (other, vec![rule(Receiver::Contract(Address::ZERO), &[], "1 ether")]),
    ] {
        let refused = load(rules, transactions.clone()).await.unwrap_err();
        assert_eq!(refused.code(), "transactions-not-granted", "{rules:?}, {transactions:?}");
        assert!(refused.to_string().contains("[[avs.transactions]]"), "{refused}");
    }
    let everything = TransactionRule { max_value: Amount(U256::MAX), receiver: Receiver::Any, functions: None };
    for rules in [other, paid, any, two.as_str()] {
        load(rules, vec![everything.clone()]).await.unwrap();
    }
}

#[tokio::test]
async fn a_refused_call_has_the_name_that_a_rule_gives_its_function() {
    let plugin = load("", vec![rule(Receiver::Contract(OTHER), &["respond(uint32)"], "0 ether")]).await.unwrap();
    let refused = |function| plugin.check_transaction(&service(), &call(OTHER, function, "0 ether")).unwrap_err();
    assert!(refused("respond(uint32)").to_string().contains(" (respond(uint32)); "));
    assert!(refused("leave()").to_string().contains("function 0xd66d9e19; "));
}

#[test]
fn a_gas_floor_is_bounded_covers_only_its_rule_and_needs_approval_when_it_rises() {
    let parse = |gas: i64| {
        let all = "[[transactions]]\ncontract = \"service-manager\"\n";
        Manifest::parse(&manifest("", &format!("{all}{all}functions = [\"respond(uint32)\"]\nmin-gas = {gas}\n")))
    };
    let manager = service().service_manager;
    let floored = parse(3_000_000).unwrap();
    let min_gas = |to, function| floored.min_gas(manager, &call(to, function, "0 ether"));
    assert_eq!(min_gas(manager, "respond(uint32)"), 3_000_000);
    assert_eq!([min_gas(manager, "leave()"), min_gas(manager, ""), min_gas(OTHER, "respond(uint32)")], [0; 3]);

    for before in [0, 2_999_999] {
        let asks: Vec<String> = floored.asks_beyond(&parse(before).unwrap()).iter().map(ToString::to_string).collect();
        assert_eq!(asks, ["transactions.min-gas = 3000000"]);
    }
    assert!(floored.asks_beyond(&parse(16_777_216).unwrap()).is_empty());
    for gas in [-1, 16_777_217] {
        assert!(parse(gas).unwrap_err().to_string().contains("from 0 to 16777216"));
    }
}

#[tokio::test]
async fn the_contracts_errors_come_from_the_component_and_an_invalid_section_is_ignored() {
    const NAME: &str = "eigenshift:errors";
    const ERRORS: &str = "TooLate(uint64 deadline)\n";
    let guest = Guest::default();
    for (data, expected) in [(ERRORS.as_bytes().to_vec(), ERRORS), (vec![0xff], ""), (vec![b'a'; 64 * 1024 + 1], "")] {
        let section = [leb(NAME.len()), NAME.as_bytes().to_vec(), data].concat();
        let component = [guest.component(), vec![0], leb(section.len()), section].concat();
        let plugin = host().load(Bundle::new(component, guest.manifest.clone()), &Grants::all()).await.unwrap();
        assert_eq!(plugin.contract_errors(), expected);
    }
}
