//! The error of a failed call names what the host refused, also when the plugin does not repeat it.

use std::sync::Arc;

use eigenshift_plugin::{BlockHeader, ChainReadError, ChainReader};
use eigenshift_testing::sandbox::asking::{OUT, ask, asking};
use eigenshift_testing::sandbox::fixtures::{chain, load, task};
use eigenshift_testing::sandbox::greedy::with_all_imports;
use eigenshift_testing::sandbox::guest::{ADDRESS, ANSWER, Guest, IMPORT_CALL, manifest, result};
use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog};

/// Ends a callback with the error `other`. Its text is the name in the guest's fixed data.
fn failed() -> String {
    result(&[1, 3, 1024, 5])
}

async fn why(guest: &Guest, chain: Arc<dyn ChainReader>) -> CallError {
    load(guest).await.unwrap().on_task_request(&task(), chain).await.unwrap_err()
}

#[tokio::test]
async fn a_refused_request_is_named_with_the_setting_that_would_allow_it() {
    let mut guest = asking("evil.example.org");
    guest.body("on-task-request", &format!("{} {}", ask("evil.example.org"), failed()));
    let hint = "http://evil.example.org:80 is not on the allow-list: add it to http.allow in avs.toml, and ask the operator to allow it";
    assert_eq!(why(&guest, chain()).await, CallError::Guest(format!("probe; earlier in this call: {hint}")));

    guest.manifest = manifest("", "");
    let hint = "the plugin used `http`, which avs.toml does not list, or which this callback may not use";
    assert_eq!(why(&guest, chain()).await, CallError::Guest(format!("probe; earlier in this call: {hint}")));
}

/// Every read fails because the contract reverts.
struct Reverting;

#[async_trait::async_trait]
impl ChainReader for Reverting {
    async fn call(&self, _: Address, _: Bytes, _: BlockRef) -> Result<Bytes, ChainReadError> {
        Err(ChainReadError::Reverted { data: Bytes::new(), why: "the contract reverted: too late".to_owned() })
    }

    async fn logs(&self, _: Address, _: &[B256], _: u64, _: u64, _: BlockRef) -> Result<Vec<EventLog>, ChainReadError> {
        Err(ChainReadError::UnknownBlock)
    }

    async fn header(&self, _: Option<u64>, _: BlockRef) -> Result<BlockHeader, ChainReadError> {
        Err(ChainReadError::UnknownBlock)
    }

    async fn at_number(&self, _: u64, _: BlockRef) -> Result<BlockRef, ChainReadError> {
        Err(ChainReadError::UnknownBlock)
    }
}

#[tokio::test]
async fn a_contracts_revert_is_named_in_words() {
    let call = format!(
        "(call $call (i32.const {ADDRESS}) (i32.const 20) (i32.const {ANSWER}) (i32.const 4)
         (i32.const 0) (i64.const 0) (i32.const {OUT}))"
    );
    let mut guest = Guest::with("on-task-request", &format!("{call} {}", failed()));
    guest.imports = IMPORT_CALL.to_owned();
    let expected = "probe; earlier in this call: the contract reverted: too late";
    assert_eq!(why(&guest, Arc::new(Reverting)).await, CallError::Guest(expected.to_owned()));
}

#[tokio::test]
async fn of_all_that_a_plugin_logs_only_the_panic_of_a_trap_enters_its_error() {
    for (line, ending, is_shown) in [
        ("account 4711 is closed", failed(), false),
        ("account 4711 is closed", "unreachable".to_owned(), false),
        ("panicked at src/lib.rs:4711:5: no price", failed(), false),
        ("panicked at src/lib.rs:4711:5: no price", "unreachable".to_owned(), true),
        ("panicked: Error: no price (plugin.ts:4711)", "unreachable".to_owned(), true),
    ] {
        let text = format!("(i32.const 10000) (i32.const {})", line.len() + 1);
        let body =
            format!("(call $write (call $stderr) {text} (i32.const {OUT})) (call $emit (i32.const 4) {text}) {ending}");
        let guest = Guest {
            extra: format!("(data (i32.const 10000) \"{line}\\n\")"),
            ..with_all_imports("on-task-request", &body)
        };
        let error = why(&guest, chain()).await.to_string();
        assert_eq!(error.contains(line), is_shown, "{error}");
    }
}
