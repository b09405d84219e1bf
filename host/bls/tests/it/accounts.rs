//! Key files of Ethereum accounts: other tools' files open, ours open again, and BLS key files are refused.

use std::time::{Duration, Instant};

use alloy_primitives::{Address, address};
use eigenshift_bls::keystore::{AccountKeystore, Damage, Kdf, Keystore, KeystoreError, new_key_file, public_key_text};
use eigenshift_bls::{Curve, SecretKey};
use serde_json::{Value, json};

const CHEAP: Kdf = Kdf::Scrypt { n: 2, r: 8, p: 1 };
const PASSWORD: &str = "correct horse";
const ACCOUNT: Address = address!("0x36cacfc85697f462fd755995d2b689f458a0db64");

/// eigensdk-go, `crypto/utils/test_data/ecdsa_keys/keys/1.ecdsa.key.json`, which go-ethereum's library wrote. Password
/// and key are from the files next to it.
fn eigenlayer() -> Value {
    json!({
        "address": "36cacfc85697f462fd755995d2b689f458a0db64",
        "crypto": {
            "cipher": "aes-128-ctr",
            "ciphertext": "b3ea1639651eb83e3383b3b642e660c65c54b512b1f08a03d0d1ffc040ed8adb",
            "cipherparams": {"iv": "2c67bf1eaf194bcfa6abf4d2352bef39"},
            "kdf": "scrypt",
            "kdfparams": {
                "dklen": 32, "n": 262144, "p": 1, "r": 8,
                "salt": "413ddd05d7668c9b2a818e8af894aaaea3ceeee5f0c632f004481141d77f1967"
            },
            "mac": "226de9d821e506d05979a469139439467982e384e5bb4e09e13230c90817f8c9"
        },
        "id": "6db0cfb6-6438-43c0-a2f8-5dace3ab2cd2",
        "version": 3
    })
}

/// eth-keystore-rs, `tests/test-keys/key-scrypt.json`. Foundry's `cast wallet` uses this library. The file has no address.
fn foundry() -> Value {
    json!({
        "version": 3,
        "id": "23fb6c51-79c8-4ce5-a02a-0f4f169a4168",
        "crypto": {
            "ciphertext": "eb7302cc8669683e49fc40f3445464020568a1d82e71c977264f286a3099be58",
            "cipherparams": {"iv": "2a9fc5d709ab79e7f015111b93872f6c"},
            "cipher": "aes-128-ctr",
            "kdf": "scrypt",
            "kdfparams": {
                "dklen": 32, "n": 8192, "r": 8, "p": 1,
                "salt": "19a1b0af7a3f4f04a4e8d1cf722550e905da18b369029b0460b12765f19d8a99"
            },
            "mac": "b2987a6adb597af26705042977c55ea132ca1391220455769eba2bc0b239089b"
        }
    })
}

/// The vector for PBKDF2 in the definition of web3 secret storage.
fn pbkdf2() -> Value {
    json!({
        "crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": {"iv": "6087dab2f9fdbbfaddc31a909735c1e6"},
            "ciphertext": "5318b4d5bcd28de64ee5559e671353e16f075ecae9f99c7a79a38af5f869aa46",
            "kdf": "pbkdf2",
            "kdfparams": {
                "c": 262144, "dklen": 32, "prf": "hmac-sha256",
                "salt": "ae3cd4e7013836a3df6bd7241b12db061dbe2c6785853cce422d148a624ce0bd"
            },
            "mac": "517ead924a9d0dc3124507e3393d175ce3ff7c1e96529c6c555ce9e51205e9b2"
        },
        "id": "3198bc9c-6672-5ab3-d995-4942343ae5b6",
        "version": 3
    })
}

/// The scrypt vector of the format's specification. Until 2023, web3.py wrote files with these parameters.
fn scrypt() -> Value {
    json!({
        "crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": { "iv": "83dbcc02d8ccb40e466191a123791e0e" },
            "ciphertext": "d172bf743a674da9cdad04534d56926ef8358534d458fffccd4e6ad2fbde479c",
            "kdf": "scrypt",
            "kdfparams": {
                "dklen": 32, "n": 262144, "r": 1, "p": 8,
                "salt": "ab0c7876052600dd703518d6fc3fe8984592145b591fc8fb5c6d43190334ba19"
            },
            "mac": "2103ac29920d71da29f15d75b4a16dbe95cfd7ff8faea1056c33131d846e3097"
        },
        "id": "3198bc9c-6672-5ab3-d995-4942343ae5b6",
        "version": 3
    })
}

const OTHERS: Address = address!("0x9d8a62f656a8d1615c1294fd71e9cfb3e4855a4f");

/// Written by ethers 6.17.
fn ethers() -> Value {
    json!({
        "address": "9d8a62f656a8d1615c1294fd71e9cfb3e4855a4f",
        "id": "21f99d6f-b319-4739-b1d9-be596792713b",
        "version": 3,
        "Crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": { "iv": "6245af7ce6ad5ffe627523f9c030b54a" },
            "ciphertext": "f7b1903eef62a38f5d149299ebc79f2958da675e864bcfacbfb4415802a4fbb5",
            "kdf": "scrypt",
            "kdfparams": {
                "salt": "11227472626f2626591822bc5bfb497fe65bc753ae81fff8507d141b9d952a64",
                "n": 1024, "dklen": 32, "p": 1, "r": 8
            },
            "mac": "995741bbe97520e6d1c513a25cd953ac781d31fecb8c99cfa7689cbd3d3bff09"
        }
    })
}

/// NFKC changes each of its four words.
const UNNORMALISED: &str = "n\u{ba} \u{b5} \u{ff21} e\u{301}";

/// Written by ethers 6.17 with the password [`UNNORMALISED`], for the first account of anvil's mnemonic.
fn ethers_with_mnemonic() -> Value {
    json!({
        "address": "f39fd6e51aad88f6f4ce6ab8827279cfffb92266",
        "id": "60de08c4-0ce2-4261-8283-777475571aba",
        "version": 3,
        "Crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": {
                "iv": "7a3b183a2a05bb77bb68620b4dd616fa"
            },
            "ciphertext": "6b7ee1f32d4be979e2883ca21d66b4406e6669062bd87733f687a4113fb7d53a",
            "kdf": "scrypt",
            "kdfparams": {
                "salt": "8ad545c1a3f98a4c11e7aaef85ffbcbea35f23da406d93164adb459bc5c194f8",
                "n": 16,
                "dklen": 32,
                "p": 1,
                "r": 8
            },
            "mac": "6a635f68306797255cbf27fd389836e91f1fc609bb1451de358758bf9f1a5a50"
        },
        "x-ethers": {
            "client": "ethers/6.17.0",
            "gethFilename": "UTC--2027-01-04T14-10-34.0Z--f39fd6e51aad88f6f4ce6ab8827279cfffb92266",
            "path": "m/44'/60'/0'/0/0",
            "locale": "en",
            "mnemonicCounter": "ac7934235e8694b81b7d4b659ff0f501",
            "mnemonicCiphertext": "e9a10f99dc7d96c3f36ef1afec72e02d",
            "version": "0.1"
        }
    })
}

/// Written by ox, the library of viem, which does not normalise the password.
fn ox() -> Value {
    json!({
        "crypto": {
            "cipher": "aes-128-ctr",
            "ciphertext": "292213e5b4bb427be7f76de4a7842b619769d0ced70d8d161acf5caee80fbdcf",
            "cipherparams": {
                "iv": "e7b1bb0447f18ab6c8cc1d1fdccd924c"
            },
            "kdf": "scrypt",
            "kdfparams": {
                "dklen": 32,
                "n": 16,
                "p": 8,
                "r": 1,
                "salt": "51b4767a8a46c99824053a72005b260b77d446ba3866bc0e6f79764d88d8d28f"
            },
            "mac": "9e5240b23ba6e897ffca11ad902852971d9a2dad397fd7c54cc5fbdd61d362e0"
        },
        "id": "3848307b-8393-4ccb-b15b-fdcd12e3ddf0",
        "version": 3
    })
}

/// Written by eth-account 0.14, the library of web3.py. Its salt has 16 bytes, and its address capital letters.
fn web3py() -> Value {
    json!({
        "address": "9d8A62f656a8d1615C1294fd71e9CFb3E4855A4F",
        "crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": { "iv": "2b974fcba5dbb03c4018b0f2ab6798ae" },
            "ciphertext": "52b0f706745e835f8d93e2dc0ef391744d3969f4d0035ab223970130d9408cff",
            "kdf": "scrypt",
            "kdfparams": { "dklen": 32, "n": 1024, "r": 8, "p": 1, "salt": "e61fcafd77d18d16c34aa546650ddc70" },
            "mac": "f1b111b48b5bd63b7eba9d5e791166de2d765bd7711e7f466192a64d2791f058"
        },
        "id": "8943b8d0-0b8c-485f-b539-8ced7512f3aa",
        "version": 3
    })
}

/// The key file in Nethereum's documentation, "Accounts in Web3" (MIT licence). Its key is that of Nethereum's examples.
fn nethereum() -> Value {
    json!({
        "crypto": {
            "cipher": "aes-128-ctr",
            "ciphertext": "b4f42e48903879b16239cd5508bc5278e5d3e02307deccbec25b3f5638b85f91",
            "cipherparams": { "iv": "dc3f37d304047997aa4ef85f044feb45" },
            "kdf": "scrypt",
            "mac": "ada930e08702b89c852759bac80533bd71fc4c1ef502291e802232b74bd0081a",
            "kdfparams": {
                "n": 65536, "r": 1, "p": 8, "dklen": 32,
                "salt": "2c39648840b3a59903352b20386f8c41d5146ab88627eaed7c0f2cc8d5d95bd4"
            }
        },
        "id": "19883438-6d67-4ab8-84b9-76a846ce544b",
        "address": "12890d2cce102216644c59dae5baed380d84830c",
        "version": 3
    })
}

fn parse(file: &Value) -> Result<AccountKeystore, KeystoreError> {
    AccountKeystore::parse(&serde_json::to_vec(file).unwrap())
}

fn written() -> String {
    AccountKeystore::encrypt(&[7; 32], ACCOUNT, PASSWORD, CHEAP, |bytes| bytes.fill(9)).unwrap()
}

#[test]
fn files_of_geth_foundry_ethers_web3py_nethereum_and_eigenlayer_open() {
    let mut capital = pbkdf2();
    let crypto = capital.as_object_mut().unwrap().remove("crypto").unwrap();
    capital["Crypto"] = crypto;
    let of_pbkdf2 = "7a28b5ba57c53603b0b07b56bba752f7784bf506fa95edc395f5cf6c7514fe9d";
    for (file, password, address, secret) in [
        (
            eigenlayer(),
            "TV/2%P?|_l[Dr*]Q8^d+",
            Some(ACCOUNT),
            "64540125e6bf2ade614af37e7c644eb0c75ad1e64e54f84843bce49cd164dcbb",
        ),
        (foundry(), "grOQ8QDnGHvpYJf", None, "80d3a6ed7b24dcd652949bc2f3827d2f883b3722e3120b15a93a2e0790f03829"),
        (pbkdf2(), "testpassword", None, of_pbkdf2),
        (capital, "testpassword", None, of_pbkdf2),
        (scrypt(), "testpassword", None, of_pbkdf2),
        (ethers(), "ethers-password", Some(OTHERS), &"46".repeat(32)),
        (
            ethers_with_mnemonic(),
            UNNORMALISED,
            Some(address!("0xf39fd6e51aad88f6f4ce6ab8827279cfffb92266")),
            "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80",
        ),
        (ox(), "n\u{ba}", None, &"46".repeat(32)),
        (web3py(), "web3-password", Some(OTHERS), &"46".repeat(32)),
        (
            nethereum(),
            "password",
            Some(address!("0x12890d2cce102216644c59dae5baed380d84830c")),
            "b5b1870957d373ef0eeffecc6e4812c0fd08f554b37b233526acc331bf1544f7",
        ),
    ] {
        let keystore = parse(&file).unwrap();
        assert_eq!((keystore.address, keystore.sealed), (address, false));
        assert_eq!(hex::encode(keystore.decrypt(password).unwrap().as_slice()), secret);
        let wrong = keystore.decrypt("another").unwrap_err();
        assert_eq!(wrong, KeystoreError::WrongPassword { sealed: false });
    }
}

#[test]
fn a_bls_key_in_geths_format_opens_with_a_password_that_its_writer_normalised() {
    let key = SecretKey::from_bytes(Curve::Bn254, &[3; 32]).unwrap();
    let file = new_key_file(&key, "no \u{3bc} A \u{e9}", CHEAP, |bytes| bytes.fill(9)).unwrap();
    let keystore = Keystore::parse(file.as_bytes()).unwrap();
    assert_eq!(*keystore.open(UNNORMALISED, Curve::Bn254).unwrap().to_bytes(), *key.to_bytes());
    let wrong = keystore.decrypt("n\u{ba}", Curve::Bn254).unwrap_err();
    assert_eq!(wrong, KeystoreError::WrongPassword { sealed: true });
}

#[test]
fn our_files_open_again_and_have_the_members_of_go_ethereum() {
    let file = written();
    let keystore = AccountKeystore::parse(file.as_bytes()).unwrap();
    assert_eq!((keystore.address, keystore.sealed), (Some(ACCOUNT), true));
    assert_eq!(*keystore.decrypt(PASSWORD).unwrap(), [7; 32]);
    assert_eq!(keystore.decrypt("another").unwrap_err(), KeystoreError::WrongPassword { sealed: true });
    let (file, theirs): (Value, Value) = (serde_json::from_str(&file).unwrap(), eigenlayer());
    assert_eq!((&file["address"], &file["version"]), (&theirs["address"], &theirs["version"]));
    let names = |value: &Value| value.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&file["crypto"]), names(&theirs["crypto"]));
    assert_eq!(names(&file["crypto"]["kdfparams"]), names(&theirs["crypto"]["kdfparams"]));
    let shown = format!("{keystore:?}");
    assert!(!shown.contains(file["crypto"]["ciphertext"].as_str().unwrap()), "{shown}");
}

#[test]
fn bls_and_account_key_files_are_not_interchangeable() {
    for curve in [Curve::Bn254, Curve::Bls12381] {
        let key = SecretKey::from_bytes(curve, &[3; 32]).unwrap();
        let file = new_key_file(&key, PASSWORD, CHEAP, |bytes| bytes.fill(9)).unwrap();
        assert_eq!(AccountKeystore::parse(file.as_bytes()).unwrap_err().code(), "not-an-account-keystore");
        let keystore = Keystore::parse(file.as_bytes()).unwrap();
        assert_eq!(keystore.public_key, Some(public_key_text(&key)));
        assert_eq!(*keystore.open(PASSWORD, curve).unwrap().to_bytes(), *key.to_bytes());
    }
    assert_eq!(Keystore::parse(written().as_bytes()).unwrap_err().code(), "not-a-bls-keystore");
}

#[test]
fn a_hostile_file_is_refused_before_its_key_derivation_starts() {
    let start = Instant::now();
    for (params, code) in [
        (json!({"n": 1_u64 << 40, "r": 8, "p": 1}), "keystore-out-of-bounds"),
        (json!({"n": 1 << 20, "r": 16, "p": 16}), "keystore-out-of-bounds"),
        (json!({"n": 1 << 18, "r": 8, "p": 1_000_000}), "keystore-out-of-bounds"),
        (json!({"n": 0, "r": 8, "p": 1}), "keystore-out-of-bounds"),
        (json!({"n": -1, "r": 8, "p": 1}), "damaged-keystore"),
    ] {
        let mut file = eigenlayer();
        for (name, value) in params.as_object().unwrap() {
            file["crypto"]["kdfparams"][name] = value.clone();
        }
        assert_eq!(parse(&file).unwrap_err().code(), code, "{params}");
    }
    let mut file = pbkdf2();
    file["crypto"]["kdfparams"]["c"] = json!(u64::MAX);
    assert_eq!(parse(&file).unwrap_err().code(), "keystore-out-of-bounds");
    assert!(start.elapsed() < Duration::from_secs(5), "{:?}", start.elapsed());
}

#[test]
fn damaged_files_are_refused() {
    let changed = |change: fn(&mut Value)| {
        let mut file = eigenlayer();
        change(&mut file);
        parse(&file).unwrap_err()
    };
    let length = Damage::Length { member: "address", found: 2 };
    assert_eq!(changed(|file| file["address"] = json!("1234")), length.into());
    assert_eq!(changed(|file| file["address"] = json!(7)), Damage::Member("address").into());
    // One tool could read the first of the two, another the second.
    assert_eq!(changed(|file| file["Crypto"] = file["crypto"].clone()), Damage::NotJson.into());
    assert_eq!(changed(|file| file["version"] = json!(1)).code(), "unsupported-keystore");
    let sealed = written().replace("36cacf", "36cacd");
    assert_eq!(AccountKeystore::parse(sealed.as_bytes()).unwrap_err(), Damage::Seal.into());
    let empty = AccountKeystore::encrypt(&[7; 32], ACCOUNT, "", CHEAP, |bytes| bytes.fill(9));
    assert_eq!(empty.unwrap_err(), KeystoreError::EmptyPassword);
}
