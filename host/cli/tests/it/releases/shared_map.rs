//! The data directory of a node that keeps a shared map.

use alloy_primitives::{Address, B256, U256};
use eigenshift_state::Map;
use eigenshift_testing::process::alone;
use eigenshift_testing::releases::{self, Release};
use eigenshift_testing::test_each_release;
use serde_json::Value;

use super::ecdsa::{Avs, Plugin};
use super::questions::restore_chains;
use super::{current, includes, pack, read_json, unpack};

const ARCHIVE: &str = "shared-map.tar.gz";
const ACCOUNTS: [Address; 3] = [Address::repeat_byte(1), Address::repeat_byte(2), Address::repeat_byte(3)];

/// Waits until the node serves this score, and returns the entry with its proof.
fn until_score(avs: &Avs, account: Address, score: u128) -> Value {
    let entry = || avs.member.get(&format!("state/{}", account.into_word()));
    let value = B256::from(U256::from(score)).to_string();
    avs.until(&format!("{account} has the score {score}"), || entry()["value"] == value);
    entry()
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_a_shared_map() {
    let _alone = alone();
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let mut avs = Avs::new(&releases::program("eigenshift"), folder, Plugin::Scores);
    avs.release("1.0.0", "release.wasm", &[]);
    avs.bootstrap();
    for account in ACCOUNTS {
        avs.award(account, 12);
        until_score(&avs, account, 12);
    }
    std::fs::write(folder.join("entry.json"), until_score(&avs, ACCOUNTS[0], 12).to_string()).unwrap();
    avs.member.node.kill();
    avs.chain.save_with_history(&folder.join("chain.json"));
    pack(folder, &["chain.json", "data", "entry.json", "release.wasm"], &Release::selected().frozen().join(ARCHIVE));
}

test_each_release!(V0_5.., a_stored_map_is_served_and_extended);

fn a_stored_map_is_served_and_extended(release: Release) {
    let _alone = alone();
    let temporary = unpack(release, ARCHIVE);
    let folder = temporary.path();
    let before = read_json(&folder.join("entry.json"));
    // A node could hide an unreadable file by computing the map again.
    let root: B256 = serde_json::from_value(before["root"].clone()).unwrap();
    let mut files = folder.join("data/avs/frozen/state").read_dir().unwrap();
    assert!(files.any(|file| Map::verify(std::fs::read(file.unwrap().path()).unwrap().into(), root).is_ok()));

    let mut avs = Avs::new(current(), folder, Plugin::Scores);
    restore_chains(&avs, folder);
    avs.start(&[]);
    let now = until_score(&avs, ACCOUNTS[0], 12);
    assert!(includes(&now, &before), "{now:#}\n{before:#}");
    avs.award(ACCOUNTS[0], 30);
    until_score(&avs, ACCOUNTS[0], 42);
    until_score(&avs, ACCOUNTS[2], 12);
    avs.member.node.stop();
}
