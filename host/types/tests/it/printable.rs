//! Text from outside, as terminals and logs get it.

use eigenshift_types::Printable;

/// Unicode's `Bidi_Control`, the line and paragraph separators, and some control characters.
const HOSTILE: &str = "\u{61c}\u{200e}\u{200f}\u{202a}\u{202b}\u{202c}\u{202d}\u{202e}\u{2066}\u{2067}\u{2068}\u{2069}\
                       \u{2028}\u{2029}\n\r\u{85}\u{1b}\u{9b}\u{7f}";

#[test]
fn no_form_passes_a_character_that_breaks_or_reorders_a_line() {
    for form in [Printable::Blanked, Printable::Escaped, Printable::Revealed, Printable::Ascii] {
        let text = form.of(HOSTILE);
        assert!(text.chars().all(|character| matches!(character, ' '..='~')), "{form:?}: {text:?}");
    }
}

#[test]
fn ordinary_text_stays_text() {
    let text = "Zürich → 東京, می\u{200c}خواهم, हिंदी \"🛫\"";
    assert_eq!([Printable::Blanked.of(text), Printable::Escaped.of(text)], [text, text]);
    assert_eq!(Printable::Revealed.of("é\u{200b}"), "é\\u{200b}");
    assert_eq!(Printable::Ascii.of("é"), "\\u{e9}");
    assert_eq!([2, 3].map(|max| Printable::Blanked.excerpt("ééé", max)), ["éé...", "ééé"]);
}
