use alloy_dyn_abi::{DynSolType, DynSolValue};
use eigenshift_guest::alloy_primitives::{Address, I256};
use eigenshift_guest::alloy_sol_types::SolValue;
use eigenshift_guest::{B256, U256, sol};
use http_bridge::abi::{JsonError, decode, from_json, parse, to_json};
use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::value::RawValue;

sol! {
    struct Part { address who; bytes data; }
    struct Whole { uint32 taskIndex; Part[] parts; int8[2] pair; string text; bytes4 mark; bool flag; }
}

const WHOLE: &str =
    "(uint32 taskIndex, (address who, bytes data)[] parts, int8[2] pair, string text, bytes4 mark, bool flag)";

fn raw(json: &str) -> Box<RawValue> {
    RawValue::from_string(json.to_owned()).unwrap()
}

/// Reads JSON as a struct with one field, `x`.
fn read(ty: &str, json: &str) -> Result<DynSolValue, JsonError> {
    from_json(&parse(&format!("({ty} x)")).unwrap(), &raw(&format!("{{\"x\":{json}}}")))
}

/// A type as text, with one of its values.
fn typed() -> impl Strategy<Value = (String, DynSolValue)> {
    let simple = prop_oneof![
        any::<bool>().prop_map(|flag| ("bool".to_owned(), DynSolValue::Bool(flag))),
        (1..=32_usize, any::<[u8; 32]>()).prop_map(|(bytes, word)| {
            let number = U256::from_be_bytes(word) >> (256 - 8 * bytes);
            (format!("uint{}", 8 * bytes), DynSolValue::Uint(number, 8 * bytes))
        }),
        (1..=32_usize, any::<[u8; 32]>()).prop_map(|(bytes, word)| {
            let number = I256::from_raw(U256::from_be_bytes(word)).asr(256 - 8 * bytes);
            (format!("int{}", 8 * bytes), DynSolValue::Int(number, 8 * bytes))
        }),
        (1..=32_usize, any::<[u8; 32]>()).prop_map(|(length, word)| {
            let word = B256::right_padding_from(&word[..length]);
            (format!("bytes{length}"), DynSolValue::FixedBytes(word, length))
        }),
        any::<[u8; 20]>().prop_map(|bytes| ("address".to_owned(), DynSolValue::Address(Address::new(bytes)))),
        vec(any::<u8>(), 0..40).prop_map(|bytes| ("bytes".to_owned(), DynSolValue::Bytes(bytes))),
        any::<String>().prop_map(|text| ("string".to_owned(), DynSolValue::String(text))),
    ];
    simple.prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            (inner.clone(), 0..4_usize).prop_map(|((ty, value), count)| {
                (format!("{ty}[]"), DynSolValue::Array(std::iter::repeat_n(value, count).collect()))
            }),
            (inner.clone(), 1..4_usize).prop_map(|((ty, value), count)| {
                (format!("{ty}[{count}]"), DynSolValue::FixedArray(std::iter::repeat_n(value, count).collect()))
            }),
            vec(inner, 1..4).prop_map(structure),
        ]
    })
}

fn structure(fields: Vec<(String, DynSolValue)>) -> (String, DynSolValue) {
    let (types, tuple): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
    let prop_names: Vec<String> = (0..types.len()).map(|number| format!("field_{number}")).collect();
    let named: Vec<String> = types.iter().zip(&prop_names).map(|(ty, name)| format!("{ty} {name}")).collect();
    let value = DynSolValue::CustomStruct { name: String::new(), prop_names, tuple };
    (format!("({})", named.join(", ")), value)
}

proptest! {
    #[test]
    fn a_value_survives_its_bytes_and_its_json((text, value) in typed()) {
        let ty = parse(&text).unwrap();
        prop_assert_eq!(decode(&ty, &value.abi_encode()), Ok(value.clone()));
        prop_assert_eq!(from_json(&ty, &raw(&to_json(&value).to_string())), Ok(value));
    }

    #[test]
    fn changed_bytes_are_refused_or_another_value(
        (text, value) in typed(), at in any::<prop::sample::Index>(), flip in 1..=u8::MAX, extra in vec(any::<u8>(), 0..40)
    ) {
        let ty = parse(&text).unwrap();
        let mut bytes = value.abi_encode();
        let at = at.index(bytes.len());
        bytes[at] ^= flip;
        bytes.extend(extra);
        // alloy's decoder takes more, and never understands the same bytes differently.
        if let Ok(other) = decode(&ty, &bytes) {
            prop_assert_eq!(ty.abi_decode(&bytes), Ok(other.clone()));
            prop_assert_ne!(&other, &value);
            prop_assert_eq!(other.abi_encode(), bytes);
        }
    }

    #[test]
    fn no_text_makes_the_parser_panic(text in "[()\\[\\], a-z0-9]{0,40}") {
        let _ = parse(&text);
    }
}

#[test]
fn the_bytes_are_those_of_a_contract() {
    let whole = Whole {
        taskIndex: 7,
        parts: vec![Part { who: Address::repeat_byte(1), data: vec![2; 33].into() }],
        pair: [-128, 127],
        text: "é\"\n".to_owned(),
        mark: [1, 2, 3, 4].into(),
        flag: true,
    };
    let ty = parse(WHOLE).unwrap();
    let value = decode(&ty, &whole.abi_encode()).unwrap();
    let json = serde_json::json!({
        "taskIndex": "7",
        "parts": [{ "who": Address::repeat_byte(1).to_string(), "data": format!("0x{}", "02".repeat(33)) }],
        "pair": ["-128", "127"],
        "text": "é\"\n",
        "mark": "0x01020304",
        "flag": true,
    });
    assert_eq!(to_json(&value), json);
    assert_eq!(from_json(&ty, &raw(&json.to_string())).unwrap().abi_encode(), whole.abi_encode());
}

#[test]
fn numbers_are_read_as_languages_write_them_and_those_that_one_may_round_must_be_text() {
    let number = |json: &str| read("uint256", json).map(|value| U256::from_be_slice(&value.abi_encode()));
    for json in ["144", "\"144\"", "144.0", "\"0x90\""] {
        assert_eq!(number(json), Ok(U256::from(144)), "{json}");
    }
    assert_eq!(number(&format!("\"{}\"", U256::MAX)), Ok(U256::MAX));
    assert_eq!(number("9007199254740991"), Ok(U256::from(9_007_199_254_740_991_u64)));
    for json in ["9007199254740992", "9007199254740992.0"] {
        assert!(number(json).unwrap_err().to_string().contains("above 2^53 as text"), "{json}");
    }
    assert!(read("int64", "-9007199254740992").is_err());
    assert!(read("int8", "-128").is_ok());
}

#[test]
fn fields_may_have_their_names_as_go_and_python_write_them() {
    let ty = parse("(uint32 taskIndex)").unwrap();
    for name in ["taskIndex", "TaskIndex", "task_index"] {
        assert!(from_json(&ty, &raw(&format!("{{\"{name}\": 7}}"))).is_ok(), "{name}");
    }
    // The exact name counts.
    let both = from_json(&ty, &raw("{\"TaskIndex\": 1, \"taskIndex\": 7}")).unwrap();
    assert_eq!(both.abi_encode().last(), Some(&7));
}

#[test]
fn values_that_do_not_fit_their_type_are_refused() {
    for (ty, json) in [
        ("uint8", "256"),
        ("uint8", "\"0x\""),
        ("uint8", "-1"),
        ("uint8", "1.5"),
        ("uint8", "1e2"),
        ("uint8", "\"\""),
        ("uint8", "\"1_0\""),
        ("uint8", "null"),
        ("int8", "\"-\""),
        ("int8", "128"),
        ("bool", "1"),
        ("string", "null"),
        ("string", "7"),
        ("bytes", "\"AABB\""),
        ("bytes", "\"0xabc\""),
        ("bytes2", "\"0x01\""),
        ("address", "\"0x01\""),
        ("uint8[2]", "[1]"),
        ("uint8[]", "{}"),
        ("(uint8 y)", "{\"z\":1}"),
        ("(uint8 y)", "[1]"),
    ] {
        let error = read(ty, json).unwrap_err().to_string();
        assert!(error.starts_with("x: "), "{ty} {json}: {error}");
    }
}

#[test]
fn words_with_bits_outside_their_type_are_refused() {
    for ty in ["uint32", "int32", "bytes4", "bool", "address"] {
        let ty = parse(&format!("({ty} x)")).unwrap();
        assert!(decode(&ty, &[0x7f; 32]).is_err(), "{ty}");
        assert!(decode(&ty, &[0; 32]).is_ok(), "{ty}");
        assert!(decode(&ty, &[0; 64]).is_err(), "{ty}: one word too many");
    }
}

/// Without a limit, such bytes would take gigabytes of memory.
#[test]
fn lists_that_share_their_items_are_refused() {
    let ty = parse("(uint256[][][][] x)").unwrap();
    let words = |numbers: &[u64]| numbers.iter().flat_map(|number| U256::from(*number).to_be_bytes::<32>()).collect();
    let mut bytes: Vec<u8> = words(&[32, 32]);
    // Each list has 120 items, which all are the next list.
    for _ in 0..3 {
        bytes.extend::<Vec<u8>>(words(&[120]));
        bytes.extend::<Vec<u8>>(words(&[120 * 32; 120]));
    }
    bytes.extend::<Vec<u8>>(words(&[120; 121]));
    assert!(bytes.len() <= 16 * 1024);
    assert!(decode(&ty, &bytes).is_err());
}

#[test]
fn a_type_is_refused_when_a_name_is_missing_or_a_part_is_unknown() {
    for text in [
        "",
        "()",
        "(uint256)",
        "(uint256 a,)",
        "(uint256 a, b)",
        "(uint257 a)",
        "(uint256[0] a)",
        "(uint256[x] a)",
        "(uint256 a",
        "((uint8 a) b) (uint8 c)",
        "(function a)",
        "(uint256 a-b)",
    ] {
        assert!(parse(text).is_err(), "{text}");
    }
    assert_eq!(parse("uint"), Ok(DynSolType::Uint(256)));
}
