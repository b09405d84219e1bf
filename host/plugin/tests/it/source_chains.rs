//! Reads of source chains from inside the sandbox, and the callback for their events.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use async_trait::async_trait;
use eigenshift_plugin::capability::Verdict;
use eigenshift_plugin::inspect::inspect;
use eigenshift_plugin::{BlockHeader, ChainReadError, ChainReader, Grants, Import, LoadError, Manifest};
use eigenshift_testing::sandbox::fixtures::{BLOCK, EchoChain, chain, host, load, service, task};
use eigenshift_testing::sandbox::guest::{
    ADDRESS, ANSWER, CHAIN_EVENTS, CHAINS_READER, Guest, IMPORT_CALL, SCRATCH, SOURCE, manifest, result,
};
use eigenshift_types::logic::{Blame, CallError, NewTask, TriggerPlan};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog};

use crate::chain::{ACCESS_DENIED, OUT, UNKNOWN_BLOCK, answer_with_result, call as own_call};

const CHAINS: &str = "[[chain]]\nid = 40\nlag = \"1m\"\n[[chain]]\nid = 50\nlag = \"1m\"\n";
const UNAVAILABLE: [u8; 2] = [1, 4];

/// The AVS's chain. Each source chain is an [`EchoChain`], whose anchor has the chain's id as its number.
#[derive(Default)]
struct WithSources {
    lookups: AtomicU32,
}

#[async_trait]
impl ChainReader for WithSources {
    async fn call(&self, to: Address, data: Bytes, at: BlockRef) -> Result<Bytes, ChainReadError> {
        EchoChain.call(to, data, at).await
    }

    async fn logs(&self, _: Address, _: &[B256], _: u64, _: u64, _: BlockRef) -> Result<Vec<EventLog>, ChainReadError> {
        Ok(Vec::new())
    }

    async fn header(&self, number: Option<u64>, bound: BlockRef) -> Result<BlockHeader, ChainReadError> {
        EchoChain.header(number, bound).await
    }

    async fn at_number(&self, number: u64, bound: BlockRef) -> Result<BlockRef, ChainReadError> {
        EchoChain.at_number(number, bound).await
    }

    async fn source(&self, chain_id: u64, bound: BlockRef) -> Result<(Arc<dyn ChainReader>, BlockRef), ChainReadError> {
        assert_eq!(bound, BLOCK);
        self.lookups.fetch_add(1, Ordering::Relaxed);
        Ok((chain(), BlockRef { number: chain_id, hash: B256::ZERO }))
    }
}

/// A chain that replies to a call with its gas limit. So do its source chains.
struct EchoGas;

#[async_trait]
impl ChainReader for EchoGas {
    async fn call(&self, _: Address, _: Bytes, _: BlockRef) -> Result<Bytes, ChainReadError> {
        Ok(Bytes::new())
    }

    async fn call_with_gas(&self, _: Address, _: Bytes, _: BlockRef, gas: u64) -> Result<Bytes, ChainReadError> {
        Ok(gas.to_be_bytes().to_vec().into())
    }

    async fn logs(&self, _: Address, _: &[B256], _: u64, _: u64, _: BlockRef) -> Result<Vec<EventLog>, ChainReadError> {
        Ok(Vec::new())
    }

    async fn header(&self, number: Option<u64>, bound: BlockRef) -> Result<BlockHeader, ChainReadError> {
        EchoChain.header(number, bound).await
    }

    async fn at_number(&self, number: u64, bound: BlockRef) -> Result<BlockRef, ChainReadError> {
        EchoChain.at_number(number, bound).await
    }

    async fn source(&self, _: u64, bound: BlockRef) -> Result<(Arc<dyn ChainReader>, BlockRef), ChainReadError> {
        let reader: Arc<dyn ChainReader> = Arc::new(Self);
        Ok((reader, bound))
    }
}

/// Returns guest code that calls a contract on a source chain. `None` stands for the anchor.
fn call(chain_id: u64, at: Option<u64>) -> String {
    let (some, number) = at.map_or((0, 0), |number| (1, number));
    format!(
        "(call $source_call (i64.const {chain_id}) (i32.const {ADDRESS}) (i32.const 20) (i32.const {ANSWER}) (i32.const 1)
         (i32.const {some}) (i64.const {number}) (i32.const {OUT}))"
    )
}

/// Returns a guest whose manifest lists the chains 40 and 50, but not the import `chain`.
fn reader(body: &str) -> Guest {
    let mut guest = Guest::with("on-task-request", body);
    guest.imports =
        format!(r#"(import "{CHAINS_READER}" "call" (func $source_call (param i64 i32 i32 i32 i32 i32 i64 i32)))"#);
    guest.world.push_str(&format!("import {CHAINS_READER};"));
    guest.manifest = manifest("imports = [\"chains\"]", CHAINS);
    guest
}

fn echo(read: &str) -> Guest {
    reader(&format!("{read} {}", answer_with_result()))
}

async fn respond(guest: &Guest, chain: Arc<dyn ChainReader>) -> Result<Vec<u8>, CallError> {
    Ok(load(guest).await.unwrap().on_task_request(&task(), chain).await?[0].to_vec())
}

#[tokio::test]
async fn a_listed_chain_is_read_at_its_anchor_or_below_it_and_others_are_denied() {
    // The chain replies with the block's number and the calldata.
    for (chain_id, at, expected, lookups) in [
        (40, None, [40, 1], 1),
        (50, None, [50, 1], 1),
        (40, Some(39), [39, 1], 1),
        (40, Some(41), UNKNOWN_BLOCK, 1),
        (60, None, ACCESS_DENIED, 0),
    ] {
        let own = Arc::new(WithSources::default());
        assert_eq!(respond(&echo(&call(chain_id, at)), own.clone()).await.unwrap(), expected, "{chain_id} {at:?}");
        assert_eq!(own.lookups.load(Ordering::Relaxed), lookups, "{chain_id} {at:?}");
    }
}

#[tokio::test]
async fn calls_on_every_chain_have_the_manifests_gas_limit() {
    for read in [own_call(None, 1), call(40, None)] {
        let mut guest = echo(&read);
        guest.imports.push_str(IMPORT_CALL);
        for (key, gas) in [("", 50_000_000_u64), ("call-gas = 1_000_000", 1_000_000)] {
            guest.manifest = manifest(&format!("imports = [\"chain\", \"chains\"]\n{key}"), CHAINS);
            assert_eq!(respond(&guest, Arc::new(EchoGas)).await.unwrap(), gas.to_be_bytes(), "{read}");
        }
    }
}

#[tokio::test]
async fn the_imports_chain_and_chains_do_not_grant_each_other() {
    let own = Arc::new(WithSources::default());
    let mut guest = echo(&own_call(None, 1));
    guest.imports.push_str(IMPORT_CALL);
    assert_eq!(respond(&guest, own.clone()).await.unwrap(), ACCESS_DENIED);
    let guest = Guest { manifest: manifest("imports = [\"chain\"]", ""), ..echo(&call(40, None)) };
    assert_eq!(respond(&guest, own).await.unwrap(), ACCESS_DENIED);

    let guest = echo(&call(40, None));
    let grants: Grants = [Import::Chain].into_iter().collect();
    let error = host().load(guest.bundle(), &grants).await.unwrap_err();
    assert_eq!(error, LoadError::ImportNotGranted { import: Import::Chains });
    let report = inspect(&guest.component()).unwrap();
    let verdicts = report.verdicts(&Manifest::parse(&guest.manifest).unwrap(), &Grants::all());
    let used: Vec<Verdict> =
        verdicts.into_iter().map(|(_, verdict)| verdict).filter(|verdict| *verdict != Verdict::Types).collect();
    assert_eq!(used, [Verdict::Granted(Import::Chains)]);
}

#[tokio::test]
async fn all_chains_share_the_limit_on_reads_and_each_anchor_is_found_once_in_a_call() {
    // The guest reads each of three chains 30 times, and returns how many reads succeeded.
    let count = format!("(local.set $given (i32.add (local.get $given) (i32.eqz (i32.load8_u (i32.const {OUT})))))");
    let reads = [own_call(None, 1), call(40, None), call(50, None)].map(|read| format!("{read} {count}")).concat();
    let mut guest = reader(&format!(
        "(local $given i32) {} (i32.store (i32.const {ANSWER}) (local.get $given)) {}",
        reads.repeat(30),
        result(&[0, SCRATCH + 12, 1, ANSWER, 4])
    ));
    guest.imports.push_str(IMPORT_CALL);
    guest.manifest = manifest("imports = [\"chain\", \"chains\"]", CHAINS);
    let plugin = load(&guest).await.unwrap();
    let own = Arc::new(WithSources::default());
    for calls in 1..=2 {
        assert_eq!(plugin.on_task_request(&task(), own.clone()).await.unwrap()[0][..], [64, 0, 0, 0]);
        assert_eq!(own.lookups.load(Ordering::Relaxed), 2 * calls);
    }
}

#[tokio::test]
async fn a_call_that_fails_after_an_unavailable_source_chain_is_blamed_on_the_node() {
    // The fixture's chain has no source chains.
    let mut guest = echo(&call(40, None));
    assert!(matches!(respond(&guest, chain()).await, Err(CallError::Unavailable(_))));
    guest.manifest = format!("handles-node-errors = true\n{}", guest.manifest);
    assert_eq!(respond(&guest, chain()).await.unwrap(), UNAVAILABLE);
    // A trap, and the error `invalid-task`.
    for (failure, blame) in [("unreachable".to_owned(), Blame::Plugin), (result(&[1, 2, ANSWER, 0]), Blame::Input)] {
        let guest = reader(&format!("{} {failure}", call(40, None)));
        let error = respond(&guest, chain()).await.unwrap_err();
        assert!(matches!(&error, CallError::Unavailable(why) if why.contains("chain 40")), "{error:?}");
        assert_eq!(respond(&guest, Arc::new(WithSources::default())).await.unwrap_err().blame(), blame);
    }
}

#[tokio::test]
async fn a_trigger_on_a_source_chain_needs_both_exports_and_its_event_gives_a_plan() {
    let address = Address::repeat_byte(0x22);
    let trigger = format!("{CHAINS}[[trigger]]\ntype = \"event\"\nchain = 40\naddress = \"{address}\"\ntopics = []");
    let mut guest = Guest { manifest: manifest("imports = [\"chains\"]", &trigger), ..Guest::default() };
    assert_eq!(load(&guest).await.unwrap_err(), LoadError::TriggerWithoutSource);
    guest.export(SOURCE, &[("event-filters", result(&[0, 0, 0])), ("on-trigger", result(&[0, 2, ANSWER, 0]))]);
    assert_eq!(load(&guest).await.unwrap_err().code(), "chain-trigger-without-events");

    // The request is the chain id. In the arguments, it follows 24 bytes of the service and 16 of the block.
    let copy_id = format!("(i32.store (i32.const {ANSWER}) (i32.load offset=40 (local.get 0)))");
    guest.export(CHAIN_EVENTS, &[("on-chain-event", format!("{copy_id} {}", result(&[0, 0, 0, 0, ANSWER, 1, 1])))]);
    let plugin = load(&guest).await.unwrap();
    assert!(plugin.has_chain_events());
    let event = EventLog { address, topics: Vec::new(), data: Bytes::new(), block: BLOCK, tx: B256::ZERO, index: 0 };
    assert_eq!(
        plugin.on_chain_event(&service(), BLOCK, 40, &event, chain()).await,
        Ok(TriggerPlan::Create(NewTask { index: None, request: Bytes::from_static(&[40]), keys_expected: 1 }))
    );
    let plain = load(&Guest::default()).await.unwrap();
    assert_eq!(plain.on_chain_event(&service(), BLOCK, 40, &event, chain()).await, Err(CallError::Unsupported));
}
