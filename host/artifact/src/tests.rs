use super::*;

const SQUARES: &str = include_str!("../../../plugins/templates/squares/rust/contracts/out/Squares.json");
const FLIGHTS: &str = include_str!("../../../plugins/flights/rust/contracts/out/FlightDelay.json");

/// Reads the first of these files.
fn read(files: &[(&str, &str)]) -> Result<Artifact, ArtifactError> {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    Artifact::read(&folder.path().join(files[0].0))
}

#[test]
fn every_change_of_a_field_changes_the_hash_and_the_text() {
    let schema = read(&[("C.json", FLIGHTS)]).unwrap().schema().unwrap();
    assert_eq!(schema.names(), "(insurer, policy, legs(flight, departure)) -> (delays, note)");
    assert!(schema.fields().ends_with("(string flight, uint64 departure)[] legs) -> (uint32[] delays, string note)"));
    let changes: [fn(&mut Vec<Param>); 5] = [
        |fields| fields.push(fields[0].clone()),
        |fields| fields.truncate(1),
        |fields| fields[1].ty = "uint32".to_owned(),
        |fields| fields[1].name = "arrival".to_owned(),
        |fields| (fields[0].name, fields[1].name) = ("departure".to_owned(), "flight".to_owned()),
    ];
    for change in changes {
        let mut artifact = read(&[("C.json", FLIGHTS)]).unwrap();
        change(&mut artifact.abi.events.get_mut("Schema").unwrap()[0].inputs[0].components[2].components);
        let changed = artifact.schema().unwrap();
        assert!(changed.hash() != schema.hash() && changed.fields() != schema.fields(), "{}", changed.fields());
    }
}

#[test]
fn a_stale_hash_is_refused_and_a_missing_one_is_a_warning() {
    for text in [SQUARES, &SQUARES.replace("\"pure\"", "\"view\"")] {
        let artifact = read(&[("C.json", text)]).unwrap();
        assert!(artifact.schema_hash().is_some() && artifact.warnings().is_empty());
    }
    let error = read(&[("C.json", &SQUARES.replace("\"square\"", "\"cube\""))]).unwrap_err();
    assert!(error.code() == "schema-hash-stale" && error.to_string().contains("(number) -> (cube)"), "{error}");
    let without = read(&[("C.json", FLIGHTS)]).unwrap();
    assert!(without.schema_hash().is_none() && without.warnings().concat().contains("avsSchemaHash"));
}

#[test]
fn only_an_artifact_that_is_known_to_be_unoptimized_gets_a_warning() {
    for (settings, expected) in [
        (json!({ "optimizer": { "enabled": false, "runs": 200 } }), [1, 1]),
        (json!({ "optimizer": { "enabled": true, "runs": 200 } }), [0, 0]),
        (json!({}), [0, 1]),
    ] {
        let build = json!({ "sources": {}, "settings": settings });
        let foundry = read(&[("C.json", &json!({ "abi": [], "metadata": build }).to_string())]);
        let hardhat = read(&[
            ("C.json", r#"{ "abi": [], "contractName": "C", "sourceName": "C.sol" }"#),
            ("C.dbg.json", r#"{ "buildInfo": "info.json" }"#),
            ("info.json", &json!({ "input": build }).to_string()),
        ]);
        assert_eq!([foundry, hardhat].map(|artifact| artifact.unwrap().warnings().len()), expected, "{settings}");
    }
}

#[test]
fn a_schema_is_restored_from_its_text_and_from_nothing_else() {
    for artifact in [SQUARES, FLIGHTS] {
        let schema = read(&[("C.json", artifact)]).unwrap().schema().unwrap();
        assert_eq!(Schema::parse(&schema.fields()).unwrap().hash(), schema.hash());
    }
    let deep = format!("{}bool a{} -> (bool b)", "(".repeat(2000), ")".repeat(2000));
    for text in ["", "() -> ()", "bool a -> (bool b)", "(bool a) -> (bool b) c", "(bool a\n) -> (bool b)", &deep] {
        assert!(Schema::parse(text).is_none(), "{text}");
    }
}
