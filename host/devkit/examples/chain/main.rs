//! `cargo xtask bench chain`: measures an AVS's RPC load and gas costs. Prints one figure on each line: `name value unit`.
//!
//! Each kind of operator registry has an anvil of its own: this project's registry, EigenLayer's middleware, and an
//! operator table of EigenLayer.
//!
//! With the argument `gas`, only the comparison of signature schemes runs. It starts no nodes, and a debug build gives the same figures.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a bench stops at the first error"
)]

mod calls;
mod committee;
mod eigenlayer;
mod gas;
mod submission;

use std::time::{Duration, Instant};

use eigenshift_chain::ethereum::anvil::{AnvilNode, fund};
use eigenshift_chain::{EthereumChain, EthereumOptions};
use eigenshift_env::Env;
use eigenshift_node::{OperatorKeys, Scheme};
use eigenshift_types::{OperatorSet, U256};

use eigenlayer::Kind;

/// Number of operators in a large operator set. EigenLayer's middleware allows no more.
const LARGE_SET_SIZE: usize = 200;

const MAX_CONCURRENT_REGISTRATIONS: usize = 8;

/// Number of timed reads of an operator set.
const READS: usize = 21;

/// Opens a connection with a short poll interval.
async fn connect_with_fast_polling(node: &AnvilNode, env: &Env) -> EthereumChain {
    let options = EthereumOptions { poll_interval: Duration::from_millis(20), ..EthereumOptions::default() };
    node.connect(options, env).await.unwrap()
}

/// Generates operator keys, and funds their accounts.
async fn new_operators(chain: &EthereumChain, env: &Env, scheme: Scheme, count: usize) -> Vec<OperatorKeys> {
    let keys: Vec<_> = (0..count).map(|_| OperatorKeys::generate(env, scheme).unwrap()).collect();
    let accounts: Vec<_> = keys.iter().map(|keys| keys.wallet.address()).collect();
    fund(chain, &accounts, U256::from(10).pow(U256::from(21))).await.unwrap();
    keys
}

/// Prints the median time of reading a set of [`LARGE_SET_SIZE`] operators.
async fn print_snapshot(registry: &str, read: impl AsyncFn() -> OperatorSet) {
    let mut times = Vec::new();
    for _ in 0..READS {
        let start = Instant::now();
        let set = read().await;
        times.push(start.elapsed());
        assert_eq!(set.operators.len(), LARGE_SET_SIZE);
    }
    times.sort_unstable();
    println!("registry_snapshot_{registry}_ms {:.1} ms", times[READS / 2].as_secs_f64() * 1e3);
}

#[tokio::main]
async fn main() {
    let env = Env::real();
    gas::run(&env).await;
    if std::env::args().skip(1).eq(["gas"]) {
        return;
    }
    calls::run(&env).await;
    submission::run(&env, Kind::Middleware).await;
    submission::run(&env, Kind::Table).await;
}
