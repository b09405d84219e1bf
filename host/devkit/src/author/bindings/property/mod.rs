//! Compares the bindings of every language with Solidity, for random struct types and values.
//!
//! `cases` writes the types and values in Solidity. `solidity` compiles and runs them. `languages` builds the same
//! values from the generated types, in one native program for each language. Set `EIGENSHIFT_TEST_SEED` to try other
//! cases.

mod cases;
mod languages;
mod solidity;

use eigenshift_testing::setup::workspace::Workspace;

use crate::author::template::Language;

#[test]
#[ignore = "needs Go and Python"]
fn go_rust_typescript_and_python_encode_random_structs_as_solidity_does() {
    let seed: u64 = std::env::var("EIGENSHIFT_TEST_SEED").map_or(1, |text| text.parse().unwrap());
    println!("EIGENSHIFT_TEST_SEED={seed}");
    let workspace = Workspace::find().unwrap();
    let (source, values) = cases::generate(seed);
    let (artifact, expected) = solidity::encode(&workspace, &source);
    assert_eq!(expected.len(), values.len());
    for language in [Language::Python, Language::Js, Language::Go, Language::Rust] {
        let encoded = languages::encode(&workspace, language, &artifact, &values);
        assert_eq!(encoded.len(), expected.len(), "{language:?}");
        for ((actual, expected), value) in encoded.iter().zip(&expected).zip(&values) {
            assert_eq!(actual, expected, "{language:?} differs from Solidity for {value:?}");
        }
    }
}
