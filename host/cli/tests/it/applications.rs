//! An application's whole path on EigenLayer's own contracts: a client that is generated from the node's OpenAPI document requests a task,
//! and the genuine verifier and `eigenshift task verify` accept the result's proof.

use std::path::{Path, PathBuf};
use std::process::Command;

use alloy_primitives::{B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::Error;
use eigenshift_engine::results::{ResultState, TaskResult};
use eigenshift_testing::process::{Finished, alone, finish, free_port};
use eigenshift_testing::setup::{packages, workspace};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{components, root};
use eigenshift_types::{SigningDomain, TableRegistry, sha256};
use serde_json::Value;

use crate::ecdsa::workspace::{Avs, TOKENS, Workspace};
use crate::machines::{Machine, wallet};
use crate::operators::write;
use crate::program::eigenshift;

const API_KEY: &str = "the-key-of-the-shop";

/// The account of the application, which is no operator.
const APPLICATION: u8 = 9;

sol! {
    // ECDSACertificateVerifier.
    struct SetId { address avs; uint32 id; }
    struct EcdsaCertificate { uint32 referenceTimestamp; bytes32 messageHash; bytes sig; }
    function verifyCertificate(SetId set, EcdsaCertificate certificate);
}

fn plugin_file(extension: &str) -> PathBuf {
    components().join(format!("incredible-squaring.{extension}"))
}

/// Starts a node whose operator has 80 % of the stake, and that serves applications on `port`. Its plugin submits nothing.
async fn start_node(workspace: &Workspace, port: u16) -> Machine {
    workspace.core.deposit(&workspace.fund(&wallet(1)).await, 3 * TOKENS).await.unwrap();
    let mut machine = workspace.register(1, &[]).await;
    workspace.register(3, &[]).await;
    workspace.transport_table().await;

    let manifest = std::fs::read_to_string(plugin_file("avs.toml")).unwrap();
    write(&machine.folder, "avs.toml", &format!("{manifest}\n[applications]\ntasks-per-minute = 60\n"));
    let with_plugin = |line: &str| match line.trim_start().split(' ').next() {
        Some("component") => format!("component = {:?}", plugin_file("wasm")),
        Some("manifest") => "manifest = \"avs.toml\"".to_owned(),
        _ => line.to_owned(),
    };
    let config: Vec<String> = machine.read("eigenshift.toml").lines().map(with_plugin).collect();
    let config = format!(
        r#"{config}
        [applications]
        listen = "127.0.0.1:{port}"

        [[applications.client]]
        name = "shop"
        key-sha256 = "{hash}"
        avs = ["{id}"]
        "#,
        config = config.join("\n"),
        hash = hex::encode(sha256(API_KEY.as_bytes())),
        id = workspace.testbed.id,
    );
    write(&machine.folder, "eigenshift.toml", &config);
    machine.start(&["--bootstrap", workspace.testbed.id]);
    workspace.testbed.voters(std::slice::from_ref(&machine)).await;
    machine
}

fn node(folder: &Path, arguments: &[&str]) -> Finished {
    finish(Command::new("node").args(arguments).current_dir(folder), STEP_TIMEOUT)
}

/// Generates the types of `testing/application-client` from an OpenAPI document. Then lints, type-checks and compiles the client.
fn generate_client(folder: &Path, document: &Value) {
    let source = root().join("testing/application-client");
    let tools = workspace::Workspace::find().unwrap();
    let installed = packages::npm(&tools, &source, "application-client", "a generator of OpenAPI clients").unwrap();
    std::os::unix::fs::symlink(installed.join("node_modules"), folder.join("node_modules")).unwrap();
    for file in ["client.ts", "package.json", "tsconfig.json"] {
        std::fs::copy(source.join(file), folder.join(file)).unwrap();
    }
    write(folder, "openapi.json", &document.to_string());
    node(folder, &["node_modules/openapi-typescript/bin/cli.js", "openapi.json", "--output", "api.d.ts"]).success();
    node(folder, &["node_modules/oxlint/bin/oxlint", "--deny-warnings", "client.ts"]).success();
    node(folder, &["node_modules/typescript/bin/tsc"]).success();
}

/// Runs `eigenshift task verify` in a folder that has no configuration.
fn verify(workspace: &Workspace, set: TableRegistry, file: &str, more: &[&str]) -> Finished {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "result.json", file);
    let line = format!(
        "task verify result.json --rpc {} --verifier {} --eigenlayer-avs {} --operator-set {}",
        workspace.testbed.chain_node.url(),
        set.verifier,
        set.avs,
        set.id
    );
    finish(eigenshift(folder.path(), line.split(' ')).args(more), STEP_TIMEOUT)
}

/// Changes one bit of the first signature.
fn with_forged_signature(proof: &Bytes) -> Bytes {
    let mut certificate = EcdsaCertificate::abi_decode_validate(proof).unwrap();
    let mut signatures = certificate.sig.to_vec();
    signatures[63] ^= 1;
    certificate.sig = signatures.into();
    certificate.abi_encode().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_generated_client_gets_a_proof_that_the_genuine_verifier_and_task_verify_accept() {
    let _alone = alone();
    let workspace = Workspace::with_operator_set().await;
    let Avs::OperatorSet { set, squares, .. } = workspace.avs else { panic!("expected an operator set") };
    let testbed = &workspace.testbed;
    let port = free_port();
    let mut machine = start_node(&workspace, port).await;
    let _mining = testbed.mine();

    let url = format!("http://127.0.0.1:{port}");
    let fetch = async || testbed.http.get::<Value>(&url, "/openapi.json", STEP_TIMEOUT).await.ok();
    let document = testbed.until("the node serves its OpenAPI document", fetch).await;
    let client = tempfile::tempdir().unwrap();
    generate_client(client.path(), &document);
    let request = Bytes::from(U256::from(12).abi_encode());
    let file = node(client.path(), &["client.js", &url, API_KEY, testbed.id, &request.to_string()]).success();
    let result: TaskResult = serde_json::from_str(&file).unwrap();
    assert_eq!((result.state, &result.request, result.certificates.len()), (ResultState::Certified, &request, 1));
    let certificate = &result.certificates[0];
    assert_eq!(certificate.payload.to_vec(), (result.index, U256::from(144)).abi_encode());
    // Nothing below needs a node.
    machine.stop();

    let account = wallet(APPLICATION);
    let application = workspace.fund(&account).await;
    let submit = async |proof: &Bytes| {
        let certificate = EcdsaCertificate::abi_decode_validate(proof).unwrap();
        let call = verifyCertificateCall { set: SetId { avs: set.avs, id: set.id }, certificate };
        application.send(set.verifier, call.abi_encode()).await
    };
    assert!(submit(&certificate.proof).await.unwrap().success);
    let forged_proof = with_forged_signature(&certificate.proof);
    assert!(matches!(submit(&forged_proof).await, Err(Error::Reverted(_))));

    let said = verify(&workspace, set, &format!("\u{feff}{file}"), &["--threshold", "80"]).success();
    assert!(said.contains("verified: the message") && said.contains(&request.to_string()), "{said}");
    let alterations: [fn(&mut TaskResult); 2] = [
        |result| result.certificates[0].payload = (result.index, U256::from(999)).abi_encode().into(),
        |result| result.request = U256::from(13).abi_encode().into(),
    ];
    for alter in alterations {
        let mut altered = result.clone();
        alter(&mut altered);
        let refused =
            verify(&workspace, set, &serde_json::to_string(&altered).unwrap(), &["--threshold", "80"]).refused();
        assert!(refused.contains("result-not-proven"), "{refused}");
    }
    let component = plugin_file("wasm");
    let manifest = plugin_file("avs.toml");
    let service = squares.to_string();
    let with_plugin = [
        ["--threshold", "80"],
        ["--service-manager", service.as_str()],
        ["--component", component.to_str().unwrap()],
        ["--manifest", manifest.to_str().unwrap()],
    ]
    .concat();
    let as_json = [with_plugin.as_slice(), &["--json"][..]].concat();
    let report: Value = serde_json::from_str(&verify(&workspace, set, &file, &as_json).success()).unwrap();
    assert_eq!(report["request"], request.to_string());

    let refused = verify(&workspace, set, &file, &["--threshold", "81"]).refused();
    assert!(refused.contains("result-below-threshold"), "{refused}");
    let refuses = |code: &str, tamper: &dyn Fn(&mut TaskResult)| {
        let mut tampered = result.clone();
        tamper(&mut tampered);
        let refused = verify(&workspace, set, &serde_json::to_string(&tampered).unwrap(), &with_plugin).refused();
        assert!(refused.contains(code), "{code}: {refused}");
    };
    refuses("result-proof-invalid", &|result: &mut TaskResult| result.certificates[0].proof = forged_proof.clone());
    refuses("result-proof-invalid", &|result: &mut TaskResult| result.certificates[0].message = B256::ZERO);
    // Only the signatures contradict this message.
    refuses("result-proof-invalid", &|result: &mut TaskResult| {
        let domain = SigningDomain::of(&result.registry, result.table_time);
        let certificate = &mut result.certificates[0];
        let mut proof = EcdsaCertificate::abi_decode_validate(&certificate.proof).unwrap();
        proof.messageHash = B256::ZERO;
        certificate.message = B256::ZERO;
        certificate.digest = domain.signed_digest(B256::ZERO);
        certificate.proof = proof.abi_encode().into();
    });
    refuses("result-payload-not-signed", &|result: &mut TaskResult| {
        result.certificates[0].payload = (result.index, U256::from(145)).abi_encode().into();
    });
    refuses("result-payload-not-signed", &|result: &mut TaskResult| {
        result.request = U256::from(13).abi_encode().into()
    });
    refuses("result-block-unknown", &|result: &mut TaskResult| result.reference_block.hash = B256::ZERO);
    refuses("result-mismatch", &|result: &mut TaskResult| result.chain_id += 1);
}
