//! What editors and clipboards do to key files and password files: the error names the character, the encoding or the line.

use std::fs;
use std::path::Path;
use std::time::Duration;

use eigenshift_bls::keystore::Kdf;
use eigenshift_chain::Wallet;
use eigenshift_env::Env;
use eigenshift_testing::process::{Finished, finish};

use crate::commands::config;
use crate::program::eigenshift;

/// The first account of Foundry's anvil.
const SECRET: &str = "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80";

fn run(folder: &Path, command: &str) -> Finished {
    finish(&mut eigenshift(folder, command.split(' ')), Duration::from_secs(180))
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_key_file_is_refused_with_its_encoding_character_or_line() {
    let folder = tempfile::tempdir().unwrap();
    for (content, part) in [
        (utf16(SECRET), "UTF-16"),
        (format!("{SECRET}\u{200b}\n").into_bytes(), "line 1, column 65 has an invisible character (U+200B)"),
        (format!("{SECRET}\n\nmy operator\n").into_bytes(), "line 3"),
    ] {
        fs::write(folder.path().join("key"), content).unwrap();
        let said = run(folder.path(), "keys show key").refused();
        assert!(said.contains("not-hex") && said.contains(part) && !said.contains(SECRET), "{part}: {said}");
    }
}

#[test]
fn a_key_file_is_the_same_in_each_encoding_that_editors_use() {
    let folder = tempfile::tempdir().unwrap();
    let marked = format!("\u{feff}{SECRET}\r\n");
    let shown = [format!("\n{SECRET}\u{a0}\n\n").into_bytes(), utf16(&marked), marked.into_bytes()].map(|content| {
        fs::write(folder.path().join("key"), content).unwrap();
        run(folder.path(), "keys show key").success()
    });
    assert!(shown[0] == shown[1] && shown[0] == shown[2], "{shown:?}");
}

#[test]
fn a_multiline_password_causes_a_warning_but_still_opens_its_key() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let sender = "[[avs]]\nsender-key = \"key\"\nsender-password = \"password\"";
    fs::write(folder.join("eigenshift.toml"), config().replace("[[avs]]", sender)).unwrap();
    let check = |made_with: &str, given: &[u8]| {
        let cheap = Kdf::Scrypt { n: 2, r: 8, p: 1 };
        let key = Wallet::from_hex(SECRET).unwrap().to_key_file(made_with, cheap, &Env::real()).unwrap();
        fs::write(folder.join("key"), key).unwrap();
        fs::write(folder.join("password"), given).unwrap();
        run(folder, "config check")
    };
    let opened = check("correct horse\nbattery", b"correct horse\nbattery\n");
    assert!(opened.code == Some(0) && opened.err.contains("line 2"), "{opened:?}");
    let said = check("correct horse", b"correct horse\nbattery\n").refused();
    assert!(said.contains("it has more than one line") && !said.contains("battery"), "{said}");
    let opened = check("correct horse", b"correct horse\r\n\r\n");
    assert!(opened.code == Some(0) && !opened.err.contains("line 2"), "{opened:?}");
    check("correct horse", &utf16("\u{feff}correct horse")).success();
    check("\u{feff}correct horse", "\u{feff}correct horse".as_bytes()).success();
    check("a\0b\0", &utf16("ab")).success();
    let said = check("correct horse", &utf16("correct horse")).refused();
    assert!(said.contains("UTF-16"), "{said}");
}
