//! Tests of the embedded chain alone.

use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{
    Chain, EmbeddedChain, EmbeddedOptions, Error, Fork, Landmarks, SignedTransaction, TransactionRequest,
};
use eigenshift_env::Env;
use futures::future::join_all;

use crate::world::{Blocks, World, answer_at, price, wallet, within};

fn on_demand() -> EmbeddedOptions {
    let funded = vec![wallet(1).address(), wallet(2).address()];
    EmbeddedOptions { block_interval: Duration::from_secs(3600), funded, ..EmbeddedOptions::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn past_blocks_can_be_read_while_new_ones_are_mined() {
    let world = World::embedded(Blocks::OnTimer).await;
    let feed = world.feed().await;
    let mut blocks = Vec::new();
    for answer in 0..20 {
        blocks.push((answer, world.price(feed, answer).await.block.hash));
    }
    let writing = async {
        for answer in 100..110 {
            world.price(feed, answer).await;
        }
    };
    let reads = (0..100).map(|read| {
        let (answer, hash) = blocks[read % blocks.len()];
        let chain = world.chain();
        async move { assert_eq!(answer_at(chain, feed, hash).await, Ok(answer)) }
    });
    tokio::join!(writing, join_all(reads));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_contract_has_its_code_and_storage_from_its_block_on() {
    let env = Env::real();
    let chain = EmbeddedChain::start(on_demand(), &env).unwrap();
    chain.set_automine(true).await.unwrap();
    let owner = wallet(1);
    let setup = Setup { chain: &chain, env: &env, wallet: &owner, timeout: Duration::from_secs(60) };
    // The constructor stores 7 in slot 0, and the code returns that slot.
    let original = setup.deploy(r#"{"bytecode": "0x60075f55675f545f5260205ff35f5260086018f3"}"#, &[]).await.unwrap();
    let copy = Address::repeat_byte(9);
    let header = chain.copy_contract(original, copy).await.unwrap();
    assert_eq!(chain.call(copy, Bytes::new(), header.block.hash).await, Ok(B256::with_last_byte(7).into()));
    assert_eq!(chain.call(copy, Bytes::new(), header.parent).await, Ok(Bytes::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_has_the_gas_that_it_names() {
    let env = Env::real();
    let chain = EmbeddedChain::start(on_demand(), &env).unwrap();
    chain.set_automine(true).await.unwrap();
    let owner = wallet(1);
    let setup = Setup { chain: &chain, env: &env, wallet: &owner, timeout: Duration::from_secs(60) };
    // The code returns `GAS`.
    let meter = setup.deploy(r#"{"bytecode": "0x665a5f5260205ff35f5260076019f3"}"#, &[]).await.unwrap();
    let at = chain.head().await.unwrap().block.hash;
    for gas in [1_000_000_u64, 50_000_000] {
        let left = chain.call_with_gas(meter, Bytes::new(), at, gas).await.unwrap();
        assert_eq!(U256::from_be_slice(&left), U256::from(gas - 21_002));

        // Without `to`, the same code runs as init code.
        let call = serde_json::json!({ "input": "0x5a5f5260205ff3", "gas": format!("{gas:#x}") });
        let request =
            serde_json::json!({ "jsonrpc": "2.0", "id": 1, "method": "eth_call", "params": [call, "latest"] });
        let reply = chain.answer(request.to_string().as_bytes()).await;
        let left: Bytes = serde_json::from_value(reply["result"].clone()).unwrap();
        assert!((gas - 54_000..gas - 53_000).contains(&U256::from_be_slice(&left).to::<u64>()), "{reply}");
    }
}

/// The contract wants 100,000 gas to be left, and uses none of it.
#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_succeeds_with_the_estimated_gas_though_it_uses_less() {
    let chain = EmbeddedChain::start(on_demand(), &Env::real()).unwrap();
    let ask = async |method: &str, transaction: serde_json::Value| {
        let request = serde_json::json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": [transaction] });
        chain.answer(request.to_string().as_bytes()).await
    };
    let code = "0x601080600b6000396000f35a620186a01160 0a57005b60006000fd".replace(' ', "");
    let rich = wallet(1);
    let deploy =
        TransactionRequest { to: None, ..TransactionRequest::call(rich.address(), code.parse::<Bytes>().unwrap()) };
    let sent = chain.prepare(&rich, &deploy, 0, 0).await.unwrap();
    chain.send(&sent).await.unwrap();
    chain.mine_now().await.unwrap();
    let call = serde_json::json!({ "from": rich.address(), "to": rich.address().create(0) });
    let estimate = ask("eth_estimateGas", call.clone()).await["result"].as_str().unwrap().to_owned();
    let needed = u64::from_str_radix(&estimate[2..], 16).unwrap();
    assert!((121_000..122_000).contains(&needed), "{needed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocks_receipts_and_logs_agree() {
    let chain = EmbeddedChain::start(on_demand(), &Env::real()).unwrap();
    let result = async |method: &str, parameter: serde_json::Value| {
        let request = serde_json::json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": [parameter] });
        chain.answer(request.to_string().as_bytes()).await["result"].clone()
    };
    // Init code: `PUSH0 PUSH0 LOG0`.
    let emit = TransactionRequest { data: vec![0x5f, 0x5f, 0xa0].into(), ..TransactionRequest::default() };
    chain.send(&chain.prepare(&wallet(1), &emit, 0, 0).await.unwrap()).await.unwrap();
    let hash = serde_json::json!(chain.mine_now().await.unwrap().block.hash);
    let receipts = result("eth_getBlockReceipts", hash.clone()).await;
    let logs = result("eth_getLogs", serde_json::json!({ "blockHash": hash })).await;
    assert_eq!(logs[0]["transactionIndex"], "0x0");
    assert_eq!(receipts[0]["logs"], logs);
    assert!(result("eth_getBlockReceipts", serde_json::json!("0x99")).await.is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn json_rpc_errors_have_geths_codes_and_explain_reverts() {
    let chain = EmbeddedChain::start(on_demand(), &Env::real()).unwrap();
    let error = async |method: &str, parameter: serde_json::Value| {
        let request = serde_json::json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": [parameter] });
        chain.answer(request.to_string().as_bytes()).await["error"].clone()
    };
    // Init code: `PUSH1 0 PUSH1 0 REVERT`.
    let reverted = error("eth_call", serde_json::json!({ "input": "0x60006000fd" })).await;
    let expected = serde_json::json!({ "code": 3, "message": "the contract reverted: no reason given", "data": "0x" });
    assert_eq!(reverted, expected);
    let refused = error("eth_sendRawTransaction", serde_json::json!("0x02")).await;
    assert_eq!(refused["code"], -32000);
    assert!(refused["message"].as_str().unwrap().starts_with("the bytes are not a signed transaction"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_older_than_the_history_are_unknown_and_later_ones_can_be_read() {
    let env = Env::real();
    let chain = EmbeddedChain::start(EmbeddedOptions { history: 256, ..on_demand() }, &env).unwrap();
    let genesis = chain.head().await.unwrap();
    let rich = wallet(1);
    let send = TransactionRequest { gas: Some(21_000), ..TransactionRequest::call(wallet(9).address(), vec![]) };
    let transaction = chain.prepare(&rich, &send, 0, 0).await.unwrap();
    chain.send(&transaction).await.unwrap();
    for _ in 0..300 {
        chain.mine_now().await.unwrap();
    }
    let read = |at: B256| chain.call(wallet(9).address(), Bytes::new(), at);
    assert_eq!(read(genesis.block.hash).await, Err(Error::UnknownBlock(genesis.block.hash)));
    assert_eq!(chain.header_by_hash(genesis.block.hash).await, Ok(None));
    assert_eq!(chain.header_by_number(44).await, Ok(None));
    let oldest = chain.header_by_number(45).await.unwrap().unwrap();
    assert_eq!(read(oldest.block.hash).await, Ok(Bytes::new()));
    assert_eq!(
        chain.transaction_count(rich.address()).await,
        Ok(1),
        "a value written before the oldest kept block is still there"
    );
    assert_eq!(chain.receipt(transaction.hash).await, Ok(None));
    let logs = eigenshift_chain::LogFilter { address: wallet(9).address(), topics0: vec![], from: 0, to: 300 };
    assert!(matches!(chain.logs(&logs).await, Err(Error::Refused { .. })), "missing logs are not an empty list");
}

#[tokio::test(flavor = "multi_thread")]
async fn with_automine_each_transaction_has_a_block_at_once() {
    let chain = EmbeddedChain::start(on_demand(), &Env::real()).unwrap();
    let request = TransactionRequest { gas: Some(21_000), ..TransactionRequest::call(wallet(9).address(), vec![]) };
    for (nonce, automine) in [(0, true), (1, true), (2, false)] {
        chain.set_automine(automine).await.unwrap();
        let transaction = chain.prepare(&wallet(1), &request, nonce, 0).await.unwrap();
        chain.send(&transaction).await.unwrap();
        let block = chain.receipt(transaction.hash).await.unwrap().map(|receipt| receipt.block.number);
        assert_eq!(block, automine.then_some(nonce + 1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_chains_share_no_block() {
    let env = Env::real();
    let first = EmbeddedChain::start(on_demand(), &env).unwrap();
    let second = EmbeddedChain::start(on_demand(), &env).unwrap();
    assert_ne!(first.head().await.unwrap().block.hash, second.head().await.unwrap().block.hash);
    assert_ne!(first.mine_now().await.unwrap().block.hash, second.mine_now().await.unwrap().block.hash);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reorganisation_replaces_blocks_and_mines_their_transactions_again() {
    let chain = EmbeddedChain::start(on_demand(), &Env::real()).unwrap();
    let request = TransactionRequest { gas: Some(21_000), ..TransactionRequest::call(wallet(9).address(), vec![]) };
    let transaction = chain.prepare(&wallet(1), &request, 0, 0).await.unwrap();
    let kept = chain.mine_now().await.unwrap().block;
    chain.send(&transaction).await.unwrap();
    let orphan = chain.mine_now().await.unwrap().block;
    assert_eq!(chain.receipt(transaction.hash).await.unwrap().unwrap().block, orphan);

    let head = chain.reorganise(1).await.unwrap().block;
    assert_eq!(*chain.heads().borrow(), chain.head().await.unwrap());
    assert_eq!((chain.head().await.unwrap().block, head.number), (head, orphan.number + 1));
    assert_eq!(chain.is_canonical(orphan).await, Ok(false));
    assert_eq!(chain.is_canonical(kept).await, Ok(true));
    assert!(chain.receipt(transaction.hash).await.unwrap().unwrap().block.number > kept.number);
    assert_eq!(chain.transaction_count(wallet(1).address()).await, Ok(1));
    for depth in [0, 1_000_000] {
        assert!(matches!(chain.reorganise(depth).await, Err(Error::InvalidInput(_))));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_loop_ends_when_its_gas_is_used_up() {
    let world = World::embedded(Blocks::OnDemand).await;
    // Init code that deploys an endless loop: `JUMPDEST PUSH1 0 JUMP`.
    let init = Bytes::from_static(&[0x63, 0x5b, 0x60, 0x00, 0x56, 0x60, 0x00, 0x52, 0x60, 0x04, 0x60, 0x1c, 0xf3]);
    let deploy = TransactionRequest { data: init, ..TransactionRequest::default() };
    let receipt = world.settle(&world.prepare(&world.owner, &deploy, 0).await.unwrap()).await;
    let looping = receipt.contract.unwrap();
    let read = world.chain().call(looping, Bytes::new(), receipt.block.hash).await;
    assert!(matches!(read, Err(Error::Refused { .. })), "{read:?}");
    let sent = world.prepare(&world.owner, &TransactionRequest::call(looping, vec![]), 0).await;
    assert!(matches!(sent, Err(Error::Refused { .. })), "{sent:?}");
    world.mine().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bytes_after_a_transaction_are_refused() {
    let world = World::embedded(Blocks::OnDemand).await;
    let feed = world.feed().await;
    let valid = world.prepare(&world.owner, &price(feed, 1), 0).await.unwrap();
    let raw = [valid.raw.as_ref(), &[0]].concat();
    let longer = SignedTransaction { hash: keccak256(&raw), raw: raw.into(), ..valid };
    assert!(matches!(world.chain().send(&longer).await, Err(Error::Refused { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_pool_is_bounded_per_account() {
    let env = Env::real();
    let chain = EmbeddedChain::start(on_demand(), &env).unwrap();
    let request = TransactionRequest { gas: Some(21_000), ..TransactionRequest::call(wallet(9).address(), vec![]) };
    let mut refused = 0;
    for nonce in 0..80 {
        let transaction = chain.prepare(&wallet(1), &request, nonce, 0).await.unwrap();
        refused += u64::from(chain.send(&transaction).await.is_err());
    }
    assert_eq!(refused, 80 - 65, "the next nonce and 64 more");
    chain.mine_now().await.unwrap();
    assert_eq!(chain.transaction_count(wallet(1).address()).await, Ok(65));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_chain_ends_with_its_last_handle() {
    let env = Env::real();
    let options = EmbeddedOptions { block_interval: Duration::from_millis(5), ..on_demand() };
    let chain = EmbeddedChain::start(options, &env).unwrap();
    let mut heads = chain.heads();
    heads.wait_for(|head| head.block.number >= 2).await.unwrap();
    drop(chain.clone());
    let seen = heads.borrow_and_update().block.number;
    heads.wait_for(|head| head.block.number > seen).await.expect("one handle is left");
    drop(chain);
    within("the chain's end", async { while heads.changed().await.is_ok() {} }).await;
}

#[tokio::test]
async fn blocks_follow_a_new_interval_and_their_timestamps_never_pass_the_clock() {
    const BLOCKS: u64 = 20;
    let env = Env::real();
    let started = env.clock.monotonic();
    let start_time = on_demand().start_time;
    let chain = EmbeddedChain::start(on_demand(), &env).unwrap();
    // The timer has not started yet, because this runtime has one thread.
    assert!(matches!(chain.set_block_interval(Duration::ZERO), Err(Error::InvalidInput(_))));
    chain.set_block_interval(Duration::from_millis(5)).unwrap();
    let mut heads = chain.heads();
    let head = *within("fast blocks", heads.wait_for(|head| head.block.number >= BLOCKS)).await.unwrap();
    let elapsed = env.clock.monotonic().saturating_sub(started);
    assert!(head.timestamp <= start_time + elapsed.as_secs(), "{head:?} after {elapsed:?}");
}

#[test]
fn a_block_interval_of_zero_is_refused() {
    let options = EmbeddedOptions { block_interval: Duration::ZERO, ..EmbeddedOptions::default() };
    assert!(matches!(EmbeddedChain::start(options, &Env::real()), Err(Error::InvalidInput(_))));
}

#[tokio::test]
async fn an_underpriced_transaction_blocks_its_account_until_both_fees_are_raised() {
    const GWEI: u64 = 1_000_000_000;
    let chain = EmbeddedChain::start(on_demand(), &Env::real()).unwrap();
    let sender = wallet(1);
    let account = sender.address();
    let request = TransactionRequest::call(wallet(9).address(), vec![]);
    let cheap = chain.prepare(&sender, &request, 0, 0).await.unwrap();
    chain.set_base_fee(6 * GWEI).await.unwrap();
    assert_eq!(chain.base_fee(), Some(u128::from(GWEI)), "the newest block keeps its base fee");
    chain.mine_now().await.unwrap();
    chain.send(&cheap).await.unwrap();
    chain.send(&chain.prepare(&sender, &request, 1, 0).await.unwrap()).await.unwrap();
    chain.mine_now().await.unwrap();
    assert_eq!((chain.transaction_count(account).await, chain.pending_count(account).await), (Ok(0), Ok(2)));

    let same_tip = chain.prepare(&sender, &request, 0, 0).await.unwrap();
    assert!(matches!(chain.send(&same_tip).await, Err(Error::Refused { .. })));
    let replacement = chain.prepare(&sender, &request, 0, 1).await.unwrap();
    chain.send(&replacement).await.unwrap();
    chain.mine_now().await.unwrap();
    assert_eq!(chain.transaction_count(account).await, Ok(2));
    let fee = chain.receipt(replacement.hash).await.unwrap().unwrap().fee;
    assert_eq!(fee, U256::from(21_000 * (6 * GWEI + GWEI * 9 / 8)));

    chain.send(&chain.prepare(&sender, &request, 2, 0).await.unwrap()).await.unwrap();
    chain.evict(account).await.unwrap();
    assert_eq!(chain.pending_count(account).await, Ok(2));
}

#[tokio::test]
async fn a_gas_limit_above_the_cap_of_a_transaction_is_refused() {
    let chain = EmbeddedChain::start(on_demand(), &Env::real()).unwrap();
    for (gas, is_accepted) in [((1 << 24) + 1, false), (1 << 24, true)] {
        let request = TransactionRequest { gas: Some(gas), ..TransactionRequest::call(wallet(9).address(), vec![]) };
        let transaction = chain.prepare(&wallet(1), &request, 0, 0).await.unwrap();
        assert_eq!(chain.send(&transaction).await.is_ok(), is_accepted);
    }
}

/// Starts a chain that mines each transaction, with contracts that have these codes of at most 32 bytes.
async fn with_codes<const N: usize>(codes: [&str; N]) -> (EmbeddedChain, [Address; N]) {
    let env = Env::real();
    let chain = EmbeddedChain::start(on_demand(), &env).unwrap();
    chain.set_automine(true).await.unwrap();
    let owner = wallet(2);
    let setup = Setup { chain: &chain, env: &env, wallet: &owner, timeout: Duration::from_secs(60) };
    let mut addresses = [Address::ZERO; N];
    for (address, code) in addresses.iter_mut().zip(codes) {
        let artifact = format!(r#"{{"bytecode": "0x7f{code:0<64}5f5260205ff3"}}"#);
        *address = setup.deploy(&artifact, &[]).await.unwrap();
    }
    (chain, addresses)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_shows_what_a_starved_callback_needs_under_each_fork() {
    // The first emits the event 7, fills a slot, and calls the address in its calldata with 30,000 gas. The second fills a slot.
    let (chain, [service, consumer]) = with_codes(["60075f5fa160015f555f5f5f5f5f5f35617530f1", "60015f55"]).await;
    let landmarks = Landmarks { event: B256::with_last_byte(7), consumer, callback_gas: 30_000 };
    for (fork, slot) in [(Fork::Osaka, 22_100), (Fork::Amsterdam, 110_020)] {
        let request = TransactionRequest::call(service, consumer.into_word().to_vec());
        let profile = chain.profile(fork, wallet(1).address(), request, landmarks).await.unwrap();
        assert_eq!(profile.callback, Some(slot + 5), "{fork:?}");
        assert!((slot..slot + 4_000).contains(&profile.after_event.unwrap()), "{fork:?}: {profile:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gas_limit_from_before_a_fork_covers_one_new_slot_and_a_new_estimate_covers_more() {
    let (chain, [one, four]) = with_codes(["60015f55", "60015f55600160015560016002556001600355"]).await;
    let mut outcomes = Vec::new();
    for (nonce, (to, estimated_under)) in (0..).zip([(one, Fork::Osaka), (four, Fork::Osaka), (four, Fork::Amsterdam)])
    {
        chain.set_fork(estimated_under).await.unwrap();
        let signed = chain.prepare(&wallet(1), &TransactionRequest::call(to, vec![]), nonce, 0).await.unwrap();
        chain.set_fork(Fork::Amsterdam).await.unwrap();
        chain.send(&signed).await.unwrap();
        outcomes.push(chain.receipt(signed.hash).await.unwrap().unwrap().success);
    }
    assert_eq!(outcomes, [true, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn under_amsterdam_the_code_of_a_contract_may_cost_more_than_the_gas_cap() {
    let (chain, []) = with_codes([]).await;
    chain.set_fork(Fork::Amsterdam).await.unwrap();
    // Returns 24,000 bytes of code.
    let request = TransactionRequest {
        data: Bytes::from_static(&[0x61, 0x5d, 0xc0, 0x5f, 0xf3]),
        ..TransactionRequest::default()
    };
    // Such a limit has no margin, so the second estimate must not count on the first contract's account.
    for nonce in 0..2 {
        let signed = chain.prepare(&wallet(1), &request, nonce, 0).await.unwrap();
        assert!(signed.fees_and_gas().unwrap().1 > 24_000 * 1_530);
        chain.send(&signed).await.unwrap();
        assert!(chain.receipt(signed.hash).await.unwrap().unwrap().success, "nonce {nonce}");
    }
}
