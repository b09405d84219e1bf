use std::fs;
use std::path::Path;

use alloy_primitives::keccak256;
use serde_json::{Value, json};

use super::model::Model;
use super::{ANSWER, Artifact, BindingsError, CONTRACT_FILE, ContractFile, Emitter, NOTICE, generate, starter, sync};
use crate::author::template::Language;

/// With the name of each language's folder.
const LANGUAGES: [(Language, &str); 4] =
    [(Language::Rust, "rust"), (Language::Go, "go"), (Language::Js, "typescript"), (Language::Python, "python")];

const FLIGHTS: &str = "flights/rust/contracts/out/FlightDelay.json";
const WITHOUT_BASE: &str = "onchain-squares/contracts/out/Squares.json";

fn shipped(path: &str) -> Artifact {
    Artifact::read(&eigenshift_testing::root().join("plugins").join(path)).unwrap()
}

pub fn flights(emitter: &Emitter) -> Model {
    Model::new(&shipped(FLIGHTS), &emitter.naming).unwrap()
}

pub fn without_base(emitter: &Emitter) -> Model {
    Model::new(&shipped(WITHOUT_BASE), &emitter.naming).unwrap()
}

pub fn write(folder: &Path, name: &str, text: impl AsRef<[u8]>) {
    let path = folder.join(name);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn field(ty: &str, name: &str) -> Value {
    json!({ "type": ty, "name": name })
}

fn tuple(name: &str, fields: Vec<Value>) -> Value {
    json!({ "type": "tuple", "name": "item", "internalType": format!("struct {name}"), "components": fields })
}

fn event(name: &str, inputs: Vec<Value>) -> Value {
    json!({ "type": "event", "name": name, "anonymous": false, "inputs": inputs })
}

/// Returns an ABI with the base, and with these items in place of `Schema`.
fn base_with(items: Vec<Value>) -> Value {
    let mut abi = shipped(FLIGHTS).abi;
    abi.events.remove("Schema");
    let mut abi = serde_json::to_value(abi).unwrap();
    abi.as_array_mut().unwrap().extend(items);
    abi
}

/// Returns an ABI whose request and response are one struct with these fields.
fn abi_with(fields: Vec<Value>) -> Value {
    base_with(vec![event("Schema", vec![tuple("C.Request", fields); 2])])
}

fn parse(json: &Value) -> Result<Artifact, BindingsError> {
    Ok(Artifact::parse(Path::new("C.json"), &json.to_string())?)
}

fn model(json: &Value) -> Result<Model, BindingsError> {
    Model::new(&parse(json)?, &Emitter::of(Language::Rust).naming)
}

#[test]
fn checked_in_bindings_are_those_that_the_generator_writes() {
    let should_update = std::env::var("EIGENSHIFT_UPDATE_BINDINGS").is_ok_and(|value| value == "1");
    for (plugin, rust_folder, languages) in [
        ("templates/squares", "rust", &LANGUAGES[..]),
        ("templates/weather", "rust", &LANGUAGES[..]),
        ("templates/scores", "rust", &LANGUAGES[..]),
        ("points", "", &[(Language::Rust, "")][..]),
        ("flights", "rust", &LANGUAGES[..]),
        ("classifier", "", &[(Language::Rust, "")][..]),
    ] {
        let plugin = eigenshift_testing::root().join("plugins").join(plugin);
        let contract = ContractFile::read(&plugin.join(rust_folder)).unwrap().unwrap();
        let artifact = Artifact::read(&contract.artifact).unwrap();
        for &(language, folder) in languages {
            let (name, text) = generate(&artifact, language).unwrap();
            assert!(text.lines().next().unwrap().contains(NOTICE), "{name}");
            if should_update {
                write(&plugin.join(folder), name, &text);
            }
            let path = plugin.join(folder).join(name);
            let checked_in = fs::read_to_string(&path).unwrap_or_default();
            assert_eq!(checked_in, text, "{}: run this test with EIGENSHIFT_UPDATE_BINDINGS=1", path.display());
        }
    }
}

#[test]
fn the_json_of_every_compiler_is_read() {
    let abi = abi_with(vec![field("bool", "flag")]);
    for json in [
        json!({ "abi": abi, "bytecode": "0x6001" }),
        json!({ "abi": abi, "bytecode": { "object": "0x6001", "linkReferences": {} } }),
        json!({ "contracts": { "C.sol:C": { "abi": abi, "bin": "6001" }, "C.sol:I": { "abi": [], "bin": "" } } }),
        json!({ "contracts": { "C.sol": { "C": { "abi": abi, "evm": { "bytecode": { "object": "6001" } } } } } }),
    ] {
        let artifact = Artifact::parse(Path::new("C.json"), &json.to_string()).unwrap();
        assert!(artifact.has_base());
        assert_eq!(artifact.bytecode().unwrap().to_string(), "0x6001");
    }
    let nested = "[".repeat(100_000);
    for text in ["", "contract C {}", "{}", "7", r#"{"abi":7}"#, r#"{"contracts":{}}"#, nested.as_str()] {
        assert_eq!(Artifact::parse(Path::new("C.json"), text).unwrap_err().code(), "artifact-invalid");
    }
}

#[test]
fn unusable_bytecode_fails_only_the_deployment() {
    for (bytecode, code) in [
        (None, "artifact-no-bytecode"),
        (Some("0x"), "artifact-no-bytecode"),
        (Some("0x73__$53aea86b7d70b31448b230b20ae141a537$__"), "artifact-unlinked"),
        (Some("0x6"), "artifact-invalid"),
    ] {
        let artifact = parse(&json!({ "abi": [], "bytecode": bytecode })).unwrap();
        generate(&artifact, Language::Rust).unwrap();
        assert_eq!(artifact.bytecode().unwrap_err().code(), code);
    }
}

#[test]
fn the_base_needs_one_schema_of_two_structs() {
    let item = tuple("Item", vec![field("bool", "flag")]);
    for items in [
        vec![],
        vec![event("Schema", vec![item.clone()])],
        vec![event("Schema", vec![item.clone(), field("uint256", "response")])],
        vec![event("Schema", vec![item; 2]); 2],
    ] {
        assert_eq!(model(&base_with(items)).unwrap_err().code(), "contract-schema");
    }
}

#[test]
fn a_contract_without_the_base_gets_its_types_and_marked_gaps() {
    let artifact = shipped(WITHOUT_BASE);
    for (language, _) in LANGUAGES {
        assert!(generate(&artifact, language).unwrap().1.contains("Response"));
        for observe in [false, true] {
            let files = starter(&artifact, language, "mine", observe).unwrap();
            let text: String = files.into_iter().map(|(_, text)| text).collect();
            assert!(text.contains("TODO") && text.contains("ask(uint256)"), "{text}");
        }
    }
    assert!(artifact.permissions().contains("#     \"ask(uint256)\""));
}

#[test]
fn schema_errors_and_permissions_come_from_the_abi() {
    let schema = flights(&Emitter::of(Language::Go)).avs.unwrap().schema();
    assert!(schema.ends_with("(address,string,(string,uint64)[]) request) -> (uint32[] delays, string note)"));
    let artifact = shipped(FLIGHTS);
    assert!(artifact.errors().lines().any(|line| line == "WrongLegCount(uint256 expected,uint256 given)"));
    assert!(artifact.permissions().ends_with(&format!("functions = [\"{ANSWER}\"]\n")));

    let error = |number: u32| json!({ "type": "error", "name": format!("E{number:0200}"), "inputs": [] });
    let section = parse(&Value::Array((0..400).map(error).collect())).unwrap().errors();
    assert!(section.len() <= 64 * 1024 && section.ends_with("()\n"));
}

#[test]
fn structs_of_one_name_stay_distinct_and_each_is_declared_once() {
    let parts = [("A.Leg", "bool"), ("B.Leg", "bool"), ("A.Leg", "bool"), ("Leg", "int8"), ("A.Request", "bool")];
    let abi = abi_with(parts.map(|(name, ty)| tuple(name, vec![field(ty, "value")])).to_vec());
    let names: Vec<String> = model(&abi).unwrap().structs.iter().map(|item| item.name.clone()).collect();
    assert_eq!(names, ["Leg", "BLeg", "Leg2", "ARequest", "Request"]);
}

#[test]
fn an_unsupported_type_is_refused_with_its_cause() {
    let small = |number: u32| tuple(&format!("S{number}"), vec![tuple("Inner", vec![field("bool", "flag")]); 5]);
    for (fields, cause) in [
        (vec![field("function", "hook")], "`hook` of `Request`"),
        (vec![field("fixed128x18", "rate")], "`fixed128x18`"),
        (vec![field("uint7", "odd")], "`uint7`"),
        (vec![tuple("Empty", vec![])], "`tuple`"),
        (vec![field("bool", "flag"); 25], "24 fields"),
        (vec![field("string[][][][][][][]", "deep")], "7 levels"),
        (vec![field("bool[4294967296][4294967296]", "huge")], "1024 values"),
        ((0..24).map(small).collect(), "127 structs"),
    ] {
        let error = model(&abi_with(fields)).unwrap_err();
        assert_eq!(error.code(), "contract-type-unsupported", "{error}");
        assert!(error.to_string().contains(cause), "{error}");
    }
    model(&abi_with(vec![field("string[][][][][][]", "deep"); 24])).unwrap();
}

#[test]
fn text_from_an_artifact_never_becomes_code() {
    const TEXT: &str = "x\"'`*/\nplanted();";
    let suffix = json!({ "type": format!("tuple{TEXT}"), "name": "item", "components": [field("bool", "flag")] });
    for item in [
        event(TEXT, vec![]),
        event("E", vec![field("bool", TEXT)]),
        event("E", vec![field(TEXT, "flag")]),
        json!({ "type": "error", "name": "E", "inputs": [suffix] }),
    ] {
        assert_eq!(parse(&json!([item])).unwrap_err().code(), "artifact-invalid");
    }
    let abi = abi_with(vec![tuple(TEXT, vec![field("bool", "flag")])]);
    let artifact = parse(&json!({ "abi": abi, "contractName": TEXT, "sourceName": TEXT })).unwrap();
    for (language, _) in LANGUAGES {
        let (_, text) = generate(&artifact, language).unwrap();
        assert!(text.contains("XPlanted") && !text.contains("planted"), "{text}");
    }
}

#[test]
fn a_changed_source_or_import_is_found_by_its_content() {
    const SOURCE: &str = "contract C {\n}\n";
    const ARTIFACT: &str = "out/src/C.sol/C.json";
    let hash = json!({ "keccak256": keccak256(SOURCE) });
    let metadata = json!({
        "settings": { "compilationTarget": { "src/C.sol": "C" } },
        "sources": { "src/C.sol": hash, "src/Import.sol": hash, "@absent/Library.sol": hash },
    });
    let build_info = |folder: &str| {
        let mut info = Value::Null;
        for (name, import) in [("C", "Import"), ("Import", "C"), ("Unrelated", "C")] {
            let name = format!("{folder}/{name}.sol");
            let nodes = json!([{ "absolutePath": format!("{folder}/{import}.sol") }, {}]);
            info["input"]["sources"][&name]["content"] = json!(SOURCE);
            info["output"]["sources"][&name]["ast"]["nodes"] = nodes;
        }
        info
    };
    let hardhat2 = json!({ "abi": [], "contractName": "C", "sourceName": "src/C.sol" });
    let mut hardhat3 = hardhat2.clone();
    hardhat3["inputSourceName"] = json!("project/src/C.sol");
    hardhat3["buildInfoId"] = json!("id");
    for files in [
        vec![(ARTIFACT, json!({ "abi": [], "metadata": metadata }))],
        vec![(ARTIFACT, json!({ "abi": [], "rawMetadata": metadata.to_string() }))],
        vec![
            (ARTIFACT, hardhat2),
            ("out/src/C.sol/C.dbg.json", json!({ "buildInfo": "../../build-info/id.json" })),
            ("out/build-info/id.json", build_info("src")),
        ],
        vec![
            (ARTIFACT, hardhat3),
            ("out/build-info/id.json", json!({ "input": build_info("project/src")["input"] })),
            ("out/build-info/id.output.json", json!({ "output": build_info("project/src")["output"] })),
        ],
    ] {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        for (name, json) in files {
            write(folder, name, json.to_string());
        }
        write(folder, "src/Unrelated.sol", "contract Changed {}");
        let read = || Artifact::read(&folder.join(ARTIFACT));
        read().unwrap();
        for source in ["src/C.sol", "src/Import.sol"] {
            write(folder, source, "contract Changed {}");
            let error = read().unwrap_err();
            assert!(
                matches!(&error, super::ArtifactError::Stale { changed, .. } if changed.ends_with(source)),
                "{error}"
            );
            write(folder, source, SOURCE.replace('\n', "\r\n"));
            read().unwrap();
        }
    }
}

#[test]
fn sync_follows_the_artifact_and_never_overwrites_the_authors_code() {
    for (language, _) in LANGUAGES {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path();
        let name = Emitter::of(language).path;
        assert!(sync(folder, language).unwrap().is_none());
        write(folder, CONTRACT_FILE, "artifact = \"C.json\"");
        assert_eq!(sync(folder, language).unwrap_err().code(), "artifact-missing");
        for (ty, rewritten) in [("bool", Some(name)), ("bool", None), ("int24", Some(name))] {
            write(folder, "C.json", abi_with(vec![field(ty, "value")]).to_string());
            assert_eq!(sync(folder, language).unwrap().unwrap().rewritten, rewritten);
        }
        write(folder, name, "mine");
        assert_eq!(sync(folder, language).unwrap_err().code(), "bindings-not-generated");
        assert_eq!(fs::read_to_string(folder.join(name)).unwrap(), "mine");
    }
}

#[test]
fn contract_toml_keeps_any_path_and_names_a_misspelt_key() {
    const PATH: &str = "my \"out\"\\C.json";
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let inputs = [field("address", "checker"), field("uint8", "fee")];
    let abi = json!([{ "type": "constructor", "stateMutability": "nonpayable", "inputs": inputs }]);
    let text = ContractFile::text(PATH, &parse(&abi).unwrap());
    assert!(text.contains("# (address checker, uint8 fee)"));
    write(folder, CONTRACT_FILE, format!("\u{feff}{text}constructor = [\"$checker\", 1, {{ a = [true] }}]"));
    let file = ContractFile::read(folder).unwrap().unwrap();
    assert_eq!(file.artifact, folder.join(PATH));
    assert_eq!(file.constructor.unwrap().len(), 3);

    write(folder, CONTRACT_FILE, "artefact = \"C.json\"");
    assert!(ContractFile::read(folder).unwrap_err().to_string().contains("did you mean `artifact`?"));
}
