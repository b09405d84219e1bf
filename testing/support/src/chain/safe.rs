//! A genuine two-of-three Safe (1.4.1), which executes batch files as the Transaction Builder does.

use std::path::Path;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Error, Receipt, TransactionRequest, Wallet};
use serde_json::Value;

const THRESHOLD: usize = 2;
const DELEGATE_CALL: u8 = 1;

sol! {
    function setup(
        address[] owners, uint256 threshold, address to, bytes data, address fallbackHandler, address paymentToken, uint256 payment,
        address paymentReceiver
    );
    function createProxyWithNonce(address singleton, bytes initializer, uint256 saltNonce) returns (address);
    function nonce() returns (uint256);
    function getTransactionHash(
        address to, uint256 value, bytes data, uint8 operation, uint256 safeTxGas, uint256 baseGas, uint256 gasPrice, address gasToken,
        address refundReceiver, uint256 nonce
    ) returns (bytes32);
    function execTransaction(
        address to, uint256 value, bytes data, uint8 operation, uint256 safeTxGas, uint256 baseGas, uint256 gasPrice, address gasToken,
        address refundReceiver, bytes signatures
    ) returns (bool);
    function multiSend(bytes transactions);
}

pub struct Safe {
    pub address: Address,
    multi_send: Address,
    /// Sorted by address, as the Safe expects their signatures.
    owners: Vec<Wallet>,
}

impl Safe {
    /// `name` selects the owners' keys. `payer` sends the transactions.
    pub async fn deploy(payer: &Setup<'_>, name: &str) -> Self {
        let singleton = deploy(payer, "Safe.sol/Safe.json").await;
        let factory = deploy(payer, "proxies/SafeProxyFactory.sol/SafeProxyFactory.json").await;
        let multi_send = deploy(payer, "libraries/MultiSendCallOnly.sol/MultiSendCallOnly.json").await;
        let owner = |number| Wallet::from_bytes(&keccak256(format!("owner {number} of {name}")).0).unwrap();
        let mut owners: Vec<Wallet> = (0..3).map(owner).collect();
        owners.sort_by_key(Wallet::address);
        let initializer = setupCall {
            owners: owners.iter().map(Wallet::address).collect(),
            threshold: U256::from(THRESHOLD),
            to: Address::ZERO,
            data: Bytes::new(),
            fallbackHandler: Address::ZERO,
            paymentToken: Address::ZERO,
            payment: U256::ZERO,
            paymentReceiver: Address::ZERO,
        };
        let create =
            createProxyWithNonceCall { singleton, initializer: initializer.abi_encode().into(), saltNonce: U256::ZERO };
        let address = read(payer, factory, &create).await;
        payer.send(factory, create.abi_encode()).await.unwrap();
        Self { address, multi_send, owners }
    }

    /// Executes a batch file in one transaction.
    pub async fn execute_file(&self, payer: &Setup<'_>, file: &Path) -> Result<Receipt, Error> {
        let batch: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        assert_eq!(text(&batch["chainId"]), payer.chain.chain_id().to_string());
        assert_eq!(text(&batch["meta"]["createdFromSafeAddress"]), self.address.to_string());
        let request = |transaction: &Value| TransactionRequest {
            to: Some(text(&transaction["to"]).parse().unwrap()),
            value: text(&transaction["value"]).parse().unwrap(),
            data: text(&transaction["data"]).parse().unwrap(),
            gas: None,
        };
        let requests: Vec<_> = batch["transactions"].as_array().unwrap().iter().map(request).collect();
        self.execute(payer, &requests).await
    }

    /// Executes calls in one transaction, which reverts if one of them does.
    pub async fn execute(&self, payer: &Setup<'_>, requests: &[TransactionRequest]) -> Result<Receipt, Error> {
        let mut packed = Vec::new();
        for request in requests {
            packed.push(0);
            packed.extend(request.to.unwrap());
            packed.extend(request.value.to_be_bytes::<32>());
            packed.extend(U256::from(request.data.len()).to_be_bytes::<32>());
            packed.extend(request.data.iter());
        }
        let data: Bytes = multiSendCall { transactions: packed.into() }.abi_encode().into();
        let (zero, nobody) = (U256::ZERO, Address::ZERO);
        let nonce = read(payer, self.address, &nonceCall {}).await;
        let hash = (self.multi_send, zero, data.clone(), DELEGATE_CALL, zero, zero, zero, nobody, nobody, nonce);
        let hash: B256 = read(payer, self.address, &getTransactionHashCall::new(hash)).await;
        let signatures =
            self.owners.iter().take(THRESHOLD).flat_map(|owner| owner.sign_hash(hash).unwrap().to_vec()).collect();
        let call = execTransactionCall::new((
            self.multi_send,
            zero,
            data,
            DELEGATE_CALL,
            zero,
            zero,
            zero,
            nobody,
            nobody,
            signatures,
        ));
        payer.send(self.address, call.abi_encode()).await
    }
}

async fn deploy(payer: &Setup<'_>, artifact: &str) -> Address {
    let path = crate::setup::safe_contracts().join("build/artifacts/contracts").join(artifact);
    payer.deploy(&std::fs::read_to_string(path).unwrap(), &[]).await.unwrap()
}

/// Calls a function in the newest state.
pub async fn read<C: SolCall>(payer: &Setup<'_>, to: Address, call: &C) -> C::Return {
    let head = payer.chain.head().await.unwrap().block.hash;
    C::abi_decode_returns(&payer.chain.call(to, call.abi_encode().into(), head).await.unwrap()).unwrap()
}
