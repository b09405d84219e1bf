//! Releases of format 2.

use eigenshift_chain::Wallet;
use eigenshift_ledger::command::activation_hash;
use eigenshift_release::{Release, ReleaseError, Shadow};
use eigenshift_types::{Address, Bundle, Bytes, Service};
use serde_json::json;

use crate::{COMPONENT, publisher, release, service};

fn wallets() -> [Wallet; 3] {
    [publisher(), Wallet::from_bytes(&[8; 32]).unwrap(), Wallet::from_bytes(&[9; 32]).unwrap()]
}

fn verify(release: &Release) -> Result<usize, ReleaseError> {
    let accounts: [Address; 3] = wallets().map(|wallet| wallet.address());
    release.verify_threshold(&service(), &accounts, 2).map(|signers| signers.len())
}

fn unsigned() -> Release {
    Release::unsigned(release(3).bundle, service(), 3, Some(Shadow { tasks: 5, differences: 1 }))
}

fn sign(release: &mut Release, wallet: &Wallet) -> Result<Address, ReleaseError> {
    let signature = wallet.sign_hash(release.typed_hash()).unwrap();
    release.add_signature(&signature)
}

#[test]
fn a_release_collects_signatures_until_it_reaches_the_threshold() {
    let mut release = unsigned();
    for (signed, wallet) in wallets().iter().take(2).enumerate() {
        assert_eq!(Release::decode(&Bytes::from(release.encode())).as_ref(), Ok(&release));
        assert_eq!(verify(&release), Err(ReleaseError::Undersigned { signed, needed: 2 }));
        assert_eq!(sign(&mut release, wallet), Ok(wallet.address()));
        assert_eq!(sign(&mut release, wallet), Err(ReleaseError::SignedTwice { account: wallet.address() }));
    }
    assert_eq!(verify(&release), Ok(2));

    let altered = Release { bundle: Bundle::new(COMPONENT.to_vec(), "# other"), ..release.clone() };
    assert_eq!(verify(&altered).unwrap_err().code(), "release-untrusted");
    let elsewhere = Release { service: Service { chain_id: 2, ..service() }, ..release };
    assert_eq!(verify(&elsewhere).unwrap_err().code(), "release-other-avs");
}

#[test]
fn a_signed_release_takes_further_signatures_unless_it_has_format_1() {
    let mut single = release(0);
    assert_eq!(sign(&mut single, &wallets()[1]), Ok(wallets()[1].address()));
    assert_eq!(verify(&single), Ok(2));
    let hash = activation_hash(&service(), single.bundle.digest(), 0);
    single.publication.signature = publisher().sign_hash(hash).unwrap();
    assert_eq!(single.format(), 1);
    assert_eq!(verify(&single), Err(ReleaseError::Undersigned { signed: 1, needed: 2 }));
    assert_eq!(sign(&mut single, &wallets()[1]), Err(ReleaseError::SingleSignature));
}

/// The ledger's tests pin the hash of these types.
#[test]
fn the_typed_data_names_every_term() {
    let release = unsigned();
    let data = release.typed_data();
    let fields = |name: &str| {
        let fields = data["types"][name].as_array().unwrap().iter();
        let fields =
            fields.map(|field| format!("{} {}", field["type"].as_str().unwrap(), field["name"].as_str().unwrap()));
        fields.collect::<Vec<_>>().join(",")
    };
    assert_eq!(fields("EIP712Domain"), "string name,string version,uint256 chainId,address verifyingContract");
    assert_eq!(
        fields("Release"),
        "string avs,bytes32 bundle,uint64 sequence,uint32 shadowTasks,uint32 shadowDifferences"
    );
    let contract = service().service_manager.to_string();
    assert_eq!(
        data["domain"],
        json!({ "name": "EigenShift", "version": "1", "chainId": 1, "verifyingContract": contract })
    );
    let bundle = release.bundle.digest().to_string();
    let message = json!({ "avs": "oracle", "bundle": bundle, "sequence": 3, "shadowTasks": 5, "shadowDifferences": 1 });
    assert_eq!(data["message"], message);
}
