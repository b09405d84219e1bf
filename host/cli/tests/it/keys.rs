//! `eigenshift keys`, and the key files that a node opens.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use eigenshift_bls::keystore::{Kdf, new_key_file};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::Wallet;
use eigenshift_env::Env;
use eigenshift_testing::process::{Finished, finish};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};

use crate::program::eigenshift;

const TIMEOUT: Duration = Duration::from_secs(180);
const CHEAP: Kdf = Kdf::Scrypt { n: 2, r: 8, p: 1 };

/// The first account of Foundry's anvil.
const SECRET: &str = "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80";
const ADDRESS: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";

fn keys(folder: &Path, words: &str) -> Finished {
    let words = words.split(' ').filter(|word| !word.is_empty());
    finish(&mut eigenshift(folder, ["keys"].into_iter().chain(words)), TIMEOUT)
}

fn read(folder: &Path, name: &str) -> String {
    std::fs::read_to_string(folder.join(name)).unwrap()
}

#[test]
fn a_new_key_is_encrypted_and_private_and_replaces_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    std::fs::write(folder.join("password"), "correct horse\n").unwrap();
    for (key_type, public) in [("ecdsa", "address  0x"), ("bls", "public key  E(["), ("bls12-381", "public key  ")] {
        let name = format!("{key_type}.json");
        let said = keys(folder, &format!("new {key_type} {name} --password-file password")).success();
        let public = said.lines().find(|line| line.starts_with(public)).unwrap();
        assert_eq!(folder.join(&name).metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let shown = keys(folder, &format!("show {name}")).success();
        assert_eq!(shown, format!("encrypted  yes\ntype  {key_type}\n{public}\n"));
        let before = read(folder, &name);
        for command in ["new", "import"] {
            let refused = keys(folder, &format!("{command} {key_type} {name} --password-file password")).refused();
            assert!(refused.contains("file-exists"), "{refused}");
        }
        assert_eq!(read(folder, &name), before);
    }
    let said = keys(folder, "new ecdsa plain.key --plain").success();
    assert!(said.contains("address  0x") && !said.contains(read(folder, "plain.key").trim()), "{said}");
    assert_eq!(folder.join("plain.key").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let shown = keys(folder, "show plain.key").success();
    assert!(shown.contains(said.lines().last().unwrap()) && shown.starts_with("encrypted  no"), "{shown}");
}

#[test]
fn show_checks_a_password_file() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    std::fs::write(folder.join("right"), "correct horse\n").unwrap();
    std::fs::write(folder.join("wrong"), "another\n").unwrap();
    let account = Wallet::from_hex(SECRET).unwrap().to_key_file("correct horse", CHEAP, &Env::real());
    let secret = SecretKey::from_bytes(Curve::Bn254, &[3; 32]).unwrap();
    for file in [account, new_key_file(&secret, "correct horse", CHEAP, |bytes| bytes.fill(9))] {
        std::fs::write(folder.join("key.json"), file.unwrap()).unwrap();
        let shown = keys(folder, "show key.json --password-file right").success();
        assert!(shown.contains(&keys(folder, "show key.json").success()), "{shown}");
        let refused = keys(folder, "show key.json --password-file wrong").refused();
        assert!(refused.contains("wrong-password"), "{refused}");
    }
}

#[test]
fn an_imported_key_is_the_same_key_and_its_password_may_come_from_the_environment() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    std::fs::write(folder.join("operator.key"), format!("0x{SECRET}\n")).unwrap();
    let refused = keys(folder, "import ecdsa operator.json --from operator.key").refused();
    assert!(refused.contains("no-terminal") && refused.contains("--password-file"), "{refused}");
    let import = ["keys", "import", "ecdsa", "operator.json", "--from", "operator.key"];
    let said = finish(eigenshift(folder, import).env("EIGENSHIFT_PASSWORD", "correct horse"), TIMEOUT).success();
    assert!(said.contains(ADDRESS), "{said}");
    let file = read(folder, "operator.json");
    assert!(!file.contains(SECRET), "{file}");

    // Foundry leaves out the address. Then it takes the password to show it.
    let mut foundry: serde_json::Value = serde_json::from_str(&file).unwrap();
    foundry["description"] = "".into();
    foundry.as_object_mut().unwrap().remove("address");
    std::fs::write(folder.join("foundry.json"), foundry.to_string()).unwrap();
    for (password, expected) in [("correct horse", ADDRESS), ("another", "wrong-password")] {
        let show = ["keys", "show", "foundry.json"];
        let said = finish(eigenshift(folder, show).env("EIGENSHIFT_PASSWORD", password), TIMEOUT);
        assert!(format!("{said:?}").contains(expected), "{said:?}");
    }
    let refused = keys(folder, "import ecdsa again.json --from operator.json").refused();
    assert!(refused.contains("not-hex: operator.json: this key is already encrypted"), "{refused}");
}

/// Runs a command on a terminal and types the input for its prompts. Returns the result, and what the terminal echoed of that input.
fn on_terminal(folder: &Path, words: &[&str], answers: &[&str]) -> (Finished, String) {
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&ours).unwrap();
    unlockpt(&ours).unwrap();
    let name = ptsname(&ours, Vec::new()).unwrap();
    let path = Path::new(std::ffi::OsStr::from_bytes(name.as_bytes()));
    let theirs = File::options().read(true).write(true).open(path).unwrap();
    let input = OwnedFd::from(theirs.try_clone().unwrap());
    let mut command = eigenshift(folder, words);
    let command = command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut ours = File::from(ours);
    let mut stderr = child.stderr.take().unwrap();
    let mut err = String::new();
    for answer in answers {
        // The command throws away what was typed before its question.
        while !err.ends_with(": ") {
            let mut byte = [0];
            assert_eq!(stderr.read(&mut byte).unwrap(), 1, "no question for {answer:?}: {err}");
            err.push(byte[0].into());
        }
        ours.write_all(format!("{answer}\n").as_bytes()).unwrap();
        err.push('\n');
    }
    stderr.read_to_string(&mut err).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(tcgetattr(&theirs).unwrap().local_modes.contains(LocalModes::ECHO), "the terminal stays silent");
    // Something must be there to read, or reading would wait for ever.
    (&theirs).write_all(b"end").unwrap();
    let mut shown = [0; 4096];
    let length = ours.read(&mut shown).unwrap();
    let finished = Finished { code: output.status.code(), out: String::from_utf8(output.stdout).unwrap(), err };
    (finished, String::from_utf8_lossy(&shown[..length]).into_owned())
}

#[test]
fn keys_and_passwords_are_asked_for_and_not_shown() {
    let folder = tempfile::tempdir().unwrap();
    let import = ["keys", "import", "ecdsa", "operator.json"];
    let (said, shown) = on_terminal(folder.path(), &import, &[SECRET, "correct horse", "correct house"]);
    assert!(said.code == Some(1) && said.err.contains("passwords-differ"), "{said:?}");
    assert_eq!(shown, "end");
    let (said, shown) = on_terminal(folder.path(), &import, &[SECRET, "correct horse", "correct horse"]);
    assert!(said.success().contains(ADDRESS));
    assert_eq!(shown, "end");
}

/// A configuration whose keys are in `keys`.
fn config(keys: &str) -> String {
    format!(
        r#"
        [node]
        data-dir = "data"
        raft = "127.0.0.1:7101"
        http = "127.0.0.1:8101"

        [[avs]]
        id = "squares"
        rpc = "http://127.0.0.1:1"
        chain-id = 1
        service-manager = "{ADDRESS}"
        registry = "{ADDRESS}"
        component = "none.wasm"
        manifest = "none.toml"
        grants = []
        {keys}
        "#
    )
}

#[test]
fn a_key_file_that_does_not_open_has_a_code_and_an_advice() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let write = |name: &str, text: &str| std::fs::write(folder.join(name), text).unwrap();
    let env = Env::real();
    let account = Wallet::from_hex(SECRET).unwrap().to_key_file("correct horse", CHEAP, &env).unwrap();
    let bls = SecretKey::from_bytes(Curve::Bn254, &[3; 32]).unwrap();
    let bls = new_key_file(&bls, "correct horse", CHEAP, |bytes| env.random.fill(bytes)).unwrap();
    for (name, text) in [("account", account.as_str()), ("bls", &bls), ("plain", SECRET), ("right", "correct horse\n")]
    {
        write(name, text);
    }
    write("wrong", "another\n");
    let account = "operator-key = \"account\"\noperator-password = \"right\"";
    for (keys, code, advice) in [
        ("operator-key = \"account\"\nbls-key = \"bls\"".to_owned(), "password-missing", "`operator-password`"),
        (format!("{account}\nbls-key = \"bls\""), "password-missing", "`bls-password`"),
        (account.replace("right", "wrong") + "\nbls-key = \"bls\"", "wrong-password", "try another password"),
        (account.replace("account", "plain") + "\nbls-key = \"bls\"", "not-encrypted", "eigenshift keys import"),
        // No password is needed to see that it is the wrong file.
        ("operator-key = \"bls\"\nbls-key = \"bls\"".to_owned(), "not-an-account-keystore", "Ethereum account's key"),
        (format!("{account}\nbls-key = \"account\""), "not-a-bls-keystore", "specify the file of the BLS key"),
        // The keys are valid: the next file is missing.
        (format!("{account}\nbls-key = \"bls\"\nbls-password = \"right\""), "none.wasm", "no such file"),
    ] {
        write("eigenshift.toml", &config(&keys));
        for command in [&["run"][..], &["operator", "status"]] {
            let said = finish(&mut eigenshift(folder, command), TIMEOUT).refused();
            let is_valid = code == "none.wasm" && command != ["run"];
            assert!(is_valid || said.contains(code) && said.contains(advice), "{keys}: {said}");
        }
    }
}
