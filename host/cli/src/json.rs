//! Prints JSON that may contain the text of a plugin or a member.

use eigenshift_types::text::ascii_json;
use serde::Serialize;

pub(crate) fn pretty(value: &impl Serialize) -> String {
    ascii_json(&serde_json::to_string_pretty(value).unwrap_or_default())
}

pub(crate) fn print(value: &impl Serialize) {
    println!("{}", pretty(value));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_printable_ascii_and_keeps_its_value() {
        let value = "é\u{1b}\u{7f}\u{9b}\u{2028}\u{202e}\u{1f600}";
        let text = pretty(&value);
        assert!(text.chars().all(|letter| letter.is_ascii_graphic()), "{text}");
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), value);
    }
}
