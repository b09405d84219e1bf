//! Prints JSON that contains members' text.

use serde_json::Value;

pub(super) fn print(value: &Value) {
    println!("{}", ascii(value));
}

/// JSON allows bidirectional overrides and C1 controls in strings, and a terminal would obey them.
fn ascii(value: &Value) -> String {
    let mut text = String::new();
    for letter in format!("{value:#}").chars() {
        if letter <= '~' {
            text.push(letter);
            continue;
        }
        let mut units = [0; 2];
        for unit in letter.encode_utf16(&mut units) {
            text += &format!("\\u{unit:04x}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_printable_ascii_and_keeps_its_value() {
        let value = Value::from("é\u{1b}\u{7f}\u{9b}\u{202e}\u{1f600}");
        let text = ascii(&value);
        assert!(text.chars().all(|letter| letter.is_ascii_graphic()), "{text}");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
    }
}
