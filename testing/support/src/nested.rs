//! Replies that nest as deeply as their size allows. A parser without a limit overflows its stack on each of them.

/// Just below the limit of `serde_json` for one text.
const ARRAYS_PER_STRING: usize = 120;
const JSON_BYTES: usize = 500_000;

/// JSON of about 500 KB in two forms: arrays in arrays, and arrays in strings that `serde_json` parses again (RUSTSEC-2026-0650).
pub fn json() -> [String; 2] {
    let in_arrays = |inner: &str, depth: usize| ["[".repeat(depth), inner.to_owned(), "]".repeat(depth)].concat();
    let mut through_strings = "0".to_owned();
    while through_strings.len() < JSON_BYTES {
        // These escapes grow linearly with the depth. Backslashes would double at each level.
        let quoted = through_strings.replace('\\', r"\u005c").replace('"', r"\u0022");
        through_strings = in_arrays(&format!(r#"{{"$serde_json::private::RawValue":"{quoted}"}}"#), ARRAYS_PER_STRING);
    }
    [in_arrays("0", JSON_BYTES / 2), through_strings]
}

/// A TOML value that is over 6,000 tables deep. The parser limits inline tables and dotted keys to 80 each, but not their product.
pub fn toml() -> String {
    let key = ["a"; 79].join(".");
    (0..79).fold("0".to_owned(), |inner, _| format!("{{{key}={inner}}}"))
}
