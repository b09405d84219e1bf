//! The signing guard of a killed node of each release: its newest records are only in the journal.

use std::process::Command;

use eigenshift_env::Env;
use eigenshift_testing::releases::{Release, V0_1};
use eigenshift_testing::test_each_release;
use eigenshift_types::{B256, NodeId, NodeKey, Service, TaskIndex};
use serde_json::Value;

use crate::guard::{Guard, GuardError, GuardedTask, Owner, SignedResponse};

test_each_release!(V0_1.., no_signed_response_gets_a_second_digest);

fn no_signed_response_gets_a_second_digest(release: Release) {
    // In release 0.1, the last of seven signatures was not in the audit trail when the node was killed.
    let audited_signatures = if release == V0_1 { 6 } else { 7 };
    let folder = tempfile::tempdir().unwrap();
    let archive = release.frozen().join("killed.tar.gz");
    assert!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(folder.path()).status().unwrap().success());
    let data = folder.path().join("data");
    let key = NodeKey::from_seed(&std::fs::read(data.join("node.key")).unwrap().try_into().unwrap());
    let owner = Owner { node: NodeId(1), key: key.public() };
    let service = Service {
        avs: "price-oracle".parse().unwrap(),
        chain_id: 31337,
        service_manager: "0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512".parse().unwrap(),
    };
    let path = data.join("avs/price-oracle/guard.redb");
    let guard = Guard::open(&Env::real(), &path, owner, service, false).unwrap();

    // The audit trail says what was signed.
    let files = data.join("audit").read_dir().unwrap();
    let audit: String = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
    let lines = audit.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let signatures: Vec<Value> = lines.filter(|line| line["event"] == "signature").collect();
    assert_eq!(signatures.len(), audited_signatures);
    for line in signatures {
        let index = TaskIndex::try_from(line["task"].as_u64().unwrap()).unwrap();
        let [block] = guard.event_blocks(index).unwrap()[..] else { panic!("task {index} has another block") };
        let task = GuardedTask { index, event_block: Some(block), trigger: None };
        let [signed] = &guard.signed(task).unwrap()[..] else {
            panic!("task {index} does not have exactly one response")
        };
        assert_eq!(line["digest"], signed.digest.to_string());
        guard.record(task, std::slice::from_ref(signed), &[]).unwrap();
        let other = SignedResponse { digest: B256::repeat_byte(1), ..signed.clone() };
        let refused = guard.record(task, &[other], &[]);
        assert!(matches!(refused, Err(GuardError::Equivocation { .. })), "{refused:?}");
    }
}
