//! Opens the keys that an AVS's configuration names.

use std::path::Path;
use std::sync::Arc;

use eigenshift_bls::keystore::{AccountKeystore, KeystoreError};
use eigenshift_bls::{Scheme, SecretKey};
use eigenshift_chain::{Elsewhere, RpcUrl, Signer, Web3Signer};
use eigenshift_env::Env;
use eigenshift_keys::password::Password;
use eigenshift_keys::{Content, KeyError, account, bls, read};
use eigenshift_types::Address;

use super::SigningKey;
use crate::config::AvsConfig;

/// Returns the operator's account and signing key. Blocks.
pub fn open_operator_keys(avs: &AvsConfig) -> Result<(Arc<dyn Signer>, SigningKey), KeyError> {
    let account = open_operator_account(avs)?;
    let key = open_signing_key(avs)?;
    key.check_is_not(account.address())?;
    Ok((account, key))
}

/// Opens `operator-key`. If the configuration sets `operator` instead, returns a watch-only account, which cannot sign. Blocks.
pub(crate) fn open_operator_account(avs: &AvsConfig) -> Result<Arc<dyn Signer>, KeyError> {
    let Some(path) = &avs.operator_key else {
        return Ok(Arc::new(Elsewhere(avs.operator.ok_or(KeyError::NoOperator)?)));
    };
    let password = Password::Configured { key: "operator-password", file: avs.operator_password.as_deref() };
    let wallet = account(path, password)?;
    Ok(Arc::new(wallet))
}

/// Opens the key that signs the operator's responses. Blocks.
pub fn open_signing_key(avs: &AvsConfig) -> Result<SigningKey, KeyError> {
    if let (Some(address), Some(url)) = (avs.signing_address, &avs.signing_signer) {
        return Ok(SigningKey::Remote(web3signer(avs, url, address)?));
    }
    let path = avs.signing_key.as_ref().or(avs.bls_key.as_ref()).ok_or(KeyError::NoSigningKey)?;
    open_signing_file(avs, path)
}

/// Opens `retired-signing-keys`. Blocks.
pub fn open_retired_keys(avs: &AvsConfig) -> Result<Vec<SigningKey>, KeyError> {
    avs.retired_signing_keys.iter().map(|path| open_signing_file(avs, path)).collect()
}

fn open_signing_file(avs: &AvsConfig, path: &Path) -> Result<SigningKey, KeyError> {
    let key = if avs.bls_key.is_some() { "bls-password" } else { "signing-password" };
    let password = Password::Configured { key, file: avs.signing_password.as_deref().or(avs.bls_password.as_deref()) };
    let wrong_scheme =
        |found, needed, key_type| KeyError::WrongScheme { path: path.to_owned(), found, needed, key_type };
    let secret = match avs.scheme() {
        // Releases 0.1 and 0.2 report an account's file in `bls-key` with the key file's own code.
        Scheme::Bls(_) if avs.signing_key.is_some() && is_account_file(path) => {
            return Err(wrong_scheme("an ECDSA", "a BLS", "bls"));
        }
        Scheme::Bls(curve) => bls(path, curve, password)?,
        Scheme::Ecdsa => match account(path, password) {
            Err(KeyError::Keystore { error: KeystoreError::NotAccount, .. }) => {
                return Err(wrong_scheme("a BLS", "an ECDSA", "ecdsa"));
            }
            wallet => SecretKey::from_bytes(Scheme::Ecdsa, &wallet?.to_bytes())
                .map_err(|_| KeyError::Number(path.to_owned()))?,
        },
    };
    Ok(SigningKey::Local(Arc::new(secret)))
}

fn is_account_file(path: &Path) -> bool {
    matches!(read(path), Ok(Content::Encrypted(json)) if AccountKeystore::parse(&json).is_ok())
}

fn web3signer(avs: &AvsConfig, url: &RpcUrl, address: Address) -> Result<Arc<dyn Signer>, KeyError> {
    let signer = avs
        .proxies(avs.proxy.as_ref())
        .and_then(|proxies| Web3Signer::with_proxies(url.clone(), address, &proxies, &Env::real()))
        .map_err(|error| KeyError::Signer(error.to_string()))?;
    Ok(Arc::new(signer))
}

/// Returns the account that sends the AVS's transactions, if the configuration names one. Blocks.
pub fn open_sender(avs: &AvsConfig) -> Result<Option<Arc<dyn Signer>>, KeyError> {
    if let (Some(address), Some(url)) = (avs.sender, &avs.sender_signer) {
        return web3signer(avs, url, address).map(Some);
    }
    let Some(path) = &avs.sender_key else { return Ok(None) };
    let wallet = account(path, Password::Configured { key: "sender-password", file: avs.sender_password.as_deref() })?;
    Ok(Some(Arc::new(wallet)))
}

/// Returns the account that keeps the stake registry fresh, if the configuration names one. Blocks.
pub fn open_upkeep(avs: &AvsConfig) -> Result<Option<Arc<dyn Signer>>, KeyError> {
    let Some(path) = &avs.upkeep_key else { return Ok(None) };
    let wallet = account(path, Password::Configured { key: "upkeep-password", file: avs.upkeep_password.as_deref() })?;
    Ok(Some(Arc::new(wallet)))
}

#[cfg(test)]
mod tests {
    use eigenshift_bls::Curve;
    use eigenshift_chain::Wallet;
    use eigenshift_plugin::{SecretValue, TenantOptions};
    use eigenshift_types::NodeKey;

    use super::*;

    #[test]
    fn a_panic_that_prints_the_holders_of_secrets_shows_no_secret() {
        let secret = [0x1e; 32];
        let wallet = Wallet::from_bytes(&secret).unwrap();
        let bls = [Curve::Bn254, Curve::Bls12381].map(|curve| SecretKey::from_bytes(curve, &secret).unwrap());
        let value = SecretValue::new(hex::encode(secret).into_bytes()).unwrap();
        let secrets = [("api-key".to_owned(), value)].into_iter().collect();
        let plugin = TenantOptions { secrets, ..TenantOptions::default() };
        let url: RpcUrl = format!("https://rpc.example.org/{}", hex::encode(secret)).parse().unwrap();
        let holders = (wallet, bls, plugin, NodeKey::from_seed(&secret), url);
        let payload = std::thread::spawn(move || panic!("{holders:?}")).join().unwrap_err();
        let printed = payload.downcast_ref::<String>().unwrap();
        assert!(printed.contains("api-key") && printed.contains("rpc.example.org"), "{printed}");
        for form in [hex::encode([0x1e; 8]), "30, 30, 30".to_owned()] {
            assert!(!printed.contains(&form), "{printed}");
        }
    }
}
