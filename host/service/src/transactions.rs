//! Sends the transactions of an operator's or a team's command, or formats them for an external wallet.

use std::time::Duration;

use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::{Chain, Error, EthereumChain, Receipt, Signer, TransactionRequest};
use eigenshift_env::Env;
use eigenshift_types::{Address, B256};

use crate::Progress;

/// Timeout for one transaction to be mined. Ethereum produces a block every 12 seconds.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Why a command cannot complete a transaction.
#[derive(Debug, thiserror::Error)]
pub enum SendingError {
    /// An endpoint or a signer failed, the account lacks funds, or the transaction reverted.
    #[error("the chain: {0}")]
    Chain(#[from] Error),
    /// An earlier transaction of the account has been pending for five minutes.
    #[error(
        "a transaction of {0} is stuck: speed it up or cancel it in the account's wallet, and run the command again"
    )]
    Stuck(Address),
    /// The transaction has no receipt after five minutes, or the endpoint did not confirm the broadcast. It may still be mined.
    #[error(
        "transaction {0} was not mined in time: if it is pending, speed it up or cancel it in the account's wallet; then run the \
         command again"
    )]
    NotMined(B256),
}

impl SendingError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Chain(_) => "transaction-failed",
            Self::Stuck(_) | Self::NotMined(_) => "transaction-stuck",
        }
    }
}

/// Waits until an account has no pending transaction, which an interrupted command may have left. Returns whether it had one.
#[eigenshift_env::boxed]
pub async fn wait_for_pending(
    env: &Env,
    chain: &EthereumChain,
    account: Address,
    progress: Progress,
) -> Result<bool, SendingError> {
    if chain.waiting(account).await? == 0 {
        return Ok(false);
    }
    progress("waiting for an earlier transaction of the account");
    let deadline = env.clock.monotonic() + TRANSACTION_TIMEOUT;
    while chain.waiting(account).await? > 0 {
        if env.clock.monotonic() >= deadline {
            return Err(SendingError::Stuck(account));
        }
        env.clock.sleep(RETRY_INTERVAL).await;
    }
    Ok(true)
}

/// Sends a transaction, and waits until the endpoint shows its effects. Returns its hash.
#[eigenshift_env::boxed]
pub async fn send(
    env: &Env,
    chain: &dyn Chain,
    signer: &dyn Signer,
    what: &str,
    request: &TransactionRequest,
    progress: Progress,
) -> Result<B256, SendingError> {
    let nonce = chain.transaction_count(signer.address()).await?;
    let transaction = chain.prepare(signer, request, nonce, 0).await?;
    progress(&format!("{what}: transaction {} on chain {}", transaction.hash, chain.chain_id()));
    let receipt = match send_and_wait(chain, env, &transaction, TRANSACTION_TIMEOUT).await {
        Err(Error::Timeout { .. }) => return Err(SendingError::NotMined(transaction.hash)),
        receipt => receipt?,
    };
    wait_for_effects(env, chain, &receipt).await
}

/// Waits until the endpoint shows the effects of a transaction that another program has broadcast. Returns its hash.
pub(crate) async fn wait_for_transaction(env: &Env, chain: &dyn Chain, tx: B256) -> Result<B256, SendingError> {
    let deadline = env.clock.monotonic() + TRANSACTION_TIMEOUT;
    while env.clock.monotonic() < deadline {
        match chain.receipt(tx).await {
            Ok(Some(receipt)) => return wait_for_effects(env, chain, &receipt).await,
            Err(error) if !error.is_transient() => return Err(error.into()),
            _ => env.clock.sleep(RETRY_INTERVAL).await,
        }
    }
    Err(SendingError::NotMined(tx))
}

async fn wait_for_effects(env: &Env, chain: &dyn Chain, receipt: &Receipt) -> Result<B256, SendingError> {
    if !receipt.success {
        return Err(Error::TransactionFailed(receipt.tx).into());
    }
    // Behind a load balancer, the next request may reach a server that lacks the block.
    let deadline = env.clock.monotonic() + TRANSACTION_TIMEOUT;
    while chain.head().await?.block.number < receipt.block.number {
        if env.clock.monotonic() >= deadline {
            return Err(Error::Timeout { what: "reading the transaction's block" }.into());
        }
        env.clock.sleep(RETRY_INTERVAL).await;
    }
    Ok(receipt.tx)
}

/// Formats `cast send` commands for one account on one chain. Each names its nonce, so it works only once, and only in order.
pub struct CastCommands {
    from: Address,
    chain_id: u64,
    next_nonce: u64,
    /// The shell variable that stands for the endpoint's URL, which may hold an access key.
    rpc_variable: &'static str,
}

impl CastCommands {
    /// The first command follows the account's pending transactions.
    pub async fn new(chain: &dyn Chain, from: Address, rpc_variable: &'static str) -> Result<Self, Error> {
        let next_nonce = chain.pending_count(from).await?;
        Ok(Self { from, chain_id: chain.chain_id(), next_nonce, rpc_variable })
    }

    /// Returns the command for the account's next transaction.
    pub fn command(&mut self, request: &TransactionRequest) -> String {
        let Self { from, chain_id, next_nonce: nonce, rpc_variable } = *self;
        self.next_nonce = nonce.saturating_add(1);
        let to = request.to.unwrap_or_default();
        let value = if request.value.is_zero() { String::new() } else { format!(" --value {}", request.value) };
        format!(
            "cast send {to} {}{value} --from {from} --nonce {nonce} --chain {chain_id} --rpc-url \"${rpc_variable}\" --ledger",
            request.data
        )
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use eigenshift_chain::{EmbeddedChain, EmbeddedOptions, Wallet};
    use eigenshift_env::Clock;
    use futures::FutureExt;
    use futures::future::{BoxFuture, pending, ready};

    use super::*;
    use crate::ServiceError;

    /// A clock on which [`TRANSACTION_TIMEOUT`] is over at once, and the next block never comes.
    struct NoBlocks;

    impl Clock for NoBlocks {
        fn unix_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            if duration == TRANSACTION_TIMEOUT { ready(()).boxed() } else { pending().boxed() }
        }
    }

    fn request() -> TransactionRequest {
        TransactionRequest::call(Address::repeat_byte(0x22), vec![0xab_u8])
    }

    /// Sends a transaction that stays pending.
    async fn send_in_vain() -> (EmbeddedChain, Address, SendingError) {
        let env = Env { clock: Arc::new(NoBlocks), ..Env::real() };
        let wallet = Wallet::from_bytes(&[1; 32]).unwrap();
        let options = EmbeddedOptions { funded: vec![wallet.address()], ..EmbeddedOptions::default() };
        let chain = EmbeddedChain::start(options, &env).unwrap();
        let error = send(&env, &chain, &wallet, "register", &request(), |_| {}).await.unwrap_err();
        (chain, wallet.address(), error)
    }

    #[test]
    fn a_cast_command_sends_the_ether_of_its_transaction() {
        let mut commands = CastCommands { from: Address::ZERO, chain_id: 1, next_nonce: 0, rpc_variable: "RPC" };
        assert!(commands.command(&request()).contains(" 0xab --from "));
        let paying = TransactionRequest { value: eigenshift_types::U256::from(7), ..request() };
        assert!(commands.command(&paying).contains(" 0xab --value 7 --from "));
    }

    #[tokio::test]
    async fn a_transaction_that_is_never_mined_ends_with_a_code_and_the_fix() {
        let (_, _, error) = send_in_vain().await;
        let message = ServiceError::from(error).to_string();
        assert!(message.starts_with("transaction-stuck: transaction 0x"), "{message}");
        assert!(message.contains("speed it up or cancel it"), "{message}");
    }

    #[tokio::test]
    async fn printed_commands_have_consecutive_nonces_after_the_pending_transactions() {
        let (chain, from, _) = send_in_vain().await;
        let mut commands = CastCommands::new(&chain, from, "RPC").await.unwrap();
        for nonce in [1, 2] {
            let command = commands.command(&request());
            let end = format!(" 0xab --from {from} --nonce {nonce} --chain 31337 --rpc-url \"$RPC\" --ledger");
            assert!(command.ends_with(&end), "{command}");
        }
    }
}
