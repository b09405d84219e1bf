//! `cargo xtask bench chain`: measures what an AVS asks of its chain. Prints one figure on each line: `name value unit`.
//!
//! Each kind of operator registry has an anvil of its own: this project's registry, EigenLayer's middleware, and an
//! operator table of EigenLayer.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a bench stops at the first surprise"
)]

mod calls;
mod eigenlayer;
mod submission;

use std::time::{Duration, Instant};

use eigenshift_chain::ethereum::anvil::{AnvilNode, fund};
use eigenshift_chain::{EthereumChain, EthereumOptions};
use eigenshift_env::Env;
use eigenshift_node::{Curve, OperatorKeys};
use eigenshift_types::{OperatorSet, U256};

use eigenlayer::Kind;

/// Number of operators in a large operator set. EigenLayer's middleware takes no more.
const MANY: usize = 200;

/// How often an operator set is read.
const READS: usize = 21;

/// Opens a connection that sees each block at once.
async fn quick(node: &AnvilNode, env: &Env) -> EthereumChain {
    let options = EthereumOptions { poll_interval: Duration::from_millis(20), ..EthereumOptions::default() };
    node.connect(options, env).await.unwrap()
}

/// Makes keys of operators, and gives their accounts funds.
async fn new_operators(chain: &EthereumChain, env: &Env, count: usize) -> Vec<OperatorKeys> {
    let keys: Vec<_> = (0..count).map(|_| OperatorKeys::random(env, Curve::Bn254).unwrap()).collect();
    let accounts: Vec<_> = keys.iter().map(|keys| keys.wallet.address()).collect();
    fund(chain, &accounts, U256::from(10).pow(U256::from(21))).await.unwrap();
    keys
}

/// Prints the median time of reading a set of [`MANY`] operators.
async fn print_snapshot(registry: &str, read: impl AsyncFn() -> OperatorSet) {
    let mut times = Vec::new();
    for _ in 0..READS {
        let start = Instant::now();
        let set = read().await;
        times.push(start.elapsed());
        assert_eq!(set.operators.len(), MANY);
    }
    times.sort_unstable();
    println!("registry_snapshot_{registry}_ms {:.1} ms", times[READS / 2].as_secs_f64() * 1e3);
}

#[tokio::main]
async fn main() {
    let env = Env::real();
    calls::run(&env).await;
    submission::run(&env, Kind::Middleware).await;
    submission::run(&env, Kind::Table).await;
}
