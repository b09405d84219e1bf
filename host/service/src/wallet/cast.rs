//! Signs with Foundry's `cast`, which supports hardware wallets. Everything here blocks.

use std::process::{Command, Stdio};
use std::str::FromStr;

use alloy_primitives::Signature;
use eigenshift_chain::TransactionRequest;
use eigenshift_types::{Address, B256, Bytes, Join};

use super::WalletError;
use crate::authorize::typed_data;
use crate::join::one_line;

const MAX_MESSAGE_WORDS: usize = 60;

/// The flags that select a wallet, such as `--ledger`. They may hold a secret.
pub struct Cast(pub Vec<String>);

/// The account, nonce and chain of a transaction.
pub(super) struct Slot<'a> {
    pub from: Address,
    pub nonce: u64,
    pub chain_id: u64,
    pub rpc: &'a str,
}

impl Cast {
    /// Broadcasts a transaction, and returns its hash. `cast` refuses a wallet with another account.
    pub(super) fn send(
        &self,
        what: &'static str,
        slot: &Slot<'_>,
        request: &TransactionRequest,
    ) -> Result<B256, WalletError> {
        let mut command = Command::new("cast");
        command.args(["send", "--async"]).arg(request.to.unwrap_or_default().to_string()).arg(request.data.to_string());
        command.arg("--value").arg(request.value.to_string()).arg("--from").arg(slot.from.to_string());
        command.arg("--nonce").arg(slot.nonce.to_string()).arg("--chain").arg(slot.chain_id.to_string());
        if let Some(gas) = request.gas {
            command.arg("--gas-limit").arg(gas.to_string());
        }
        // Other users can read a process's arguments, and the URL may hold an access key.
        command.env("ETH_RPC_URL", slot.rpc);
        self.run(what, command)
    }

    /// Returns the normalized signature of a join authorization.
    pub(super) fn sign(&self, what: &'static str, join: &Join) -> Result<Bytes, WalletError> {
        let mut command = Command::new("cast");
        command.args(["wallet", "sign", "--data"]).arg(typed_data(join, None).to_string());
        let signature: Signature = self.run(what, command)?;
        Ok(signature.normalized_s().as_bytes().into())
    }

    /// Runs the command, and parses the last word that it prints.
    fn run<T: FromStr>(&self, what: &'static str, mut command: Command) -> Result<T, WalletError> {
        let failed = |why: String| WalletError::Cast { what, why };
        let output = command.args(&self.0).stdin(Stdio::inherit()).output();
        let output = output.map_err(|error| failed(error.to_string()))?;
        if !output.status.success() {
            return Err(failed(self.redact(&String::from_utf8_lossy(&output.stderr))));
        }
        let printed = String::from_utf8_lossy(&output.stdout);
        let result = printed.split_whitespace().next_back().and_then(|word| word.parse().ok());
        result.ok_or_else(|| failed("its output has an unknown form".to_owned()))
    }

    /// Shortens an error message of `cast`, and omits URLs and the values of flags.
    fn redact(&self, message: &str) -> String {
        let given = self.0.iter().flat_map(|flag| flag.split(['=', ' ']));
        let values: Vec<&str> = given.filter(|value| !value.starts_with('-')).collect();
        let is_secret = |word: &str| {
            let bare = word.trim_matches(|letter: char| !letter.is_alphanumeric());
            word.contains("://") || values.iter().any(|value| *value == word || *value == bare)
        };
        let words = message.split_whitespace().take(MAX_MESSAGE_WORDS);
        one_line(&words.map(|word| if is_secret(word) { "..." } else { word }).collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_cast_shows_no_url_and_no_value_of_a_flag() {
        let cast = Cast(["--ledger", "--password=hunter2", "--private-key", "0xabc"].map(str::to_owned).to_vec());
        let shown = cast.redact("Error: url (https://rpc.example/key)\n '0xabc' hunter2 --ledger\u{1b}");
        assert_eq!(shown, "Error: url ... ... ... --ledger\\u{1b}");
    }
}
