//! Shows requests and responses in the types that their plugin declares, such as `matchId "away-4", legs [(delay 3)]`.
//!
//! Schema and payload are both untrusted. A general ABI decoder builds all values first, and overlapping offsets can multiply
//! them. This one writes text as it reads, and every value adds some, so the text's limit bounds time and memory.

use eigenshift_types::{Bytes, Printable, U256};

const WORD: usize = 32;
const MAX_SCHEMA_BYTES: usize = 16 * 1024;
/// Maximum nesting of structs, and maximum dimensions of an array.
const MAX_DEPTH: usize = 8;
/// The number of words that `AvsBase` puts before the contract's own request.
const QUESTION_WORDS: usize = 6;
const ELLIPSIS: &str = "...";

/// The length of a text that is searched or remembered.
pub const SEARCHED_BYTES: usize = 1024;
/// The length at which a decoded key or value of a shared map is cut.
const STATE_TEXT_BYTES: usize = 4096;

enum Kind {
    Bool,
    Address,
    /// These three have a width in bytes.
    Uint(usize),
    Int(usize),
    FixedBytes(usize),
    Bytes,
    String,
    Array(Box<Type>, Option<usize>),
    Struct(Vec<(String, Type)>),
}

struct Type {
    kind: Kind,
    /// The size of the encoding. None for a dynamic type.
    size: Option<usize>,
}

fn take_word<'a>(rest: &mut &'a str) -> &'a str {
    let text = rest.trim_start();
    let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '_' | '$'));
    let (word, after) = text.split_at(end.unwrap_or(text.len()));
    *rest = after;
    word
}

fn take_sign(rest: &mut &str, sign: char) -> Option<()> {
    *rest = rest.trim_start().strip_prefix(sign)?;
    Some(())
}

impl Type {
    fn of_struct(mut text: &str) -> Option<Self> {
        Self::parse(&mut text, 0).filter(|parsed| matches!(parsed.kind, Kind::Struct(_)) && text.trim().is_empty())
    }

    fn parse(rest: &mut &str, depth: usize) -> Option<Self> {
        let name = take_word(rest);
        let mut parsed = if matches!(name, "" | "tuple") { Self::fields(rest, depth)? } else { Self::named(name)? };
        for _ in 0..MAX_DEPTH {
            let Some(()) = take_sign(rest, '[') else { break };
            let length: Option<usize> = match take_word(rest) {
                "" => None,
                digits => Some(digits.parse().ok()?),
            };
            take_sign(rest, ']')?;
            let size = parsed.size.zip(length).map(|(size, length)| size.saturating_mul(length));
            parsed = Self { kind: Kind::Array(Box::new(parsed), length), size };
        }
        Some(parsed)
    }

    fn fields(rest: &mut &str, depth: usize) -> Option<Self> {
        take_sign(rest, '(').filter(|()| depth < MAX_DEPTH)?;
        let mut fields = Vec::new();
        while fields.is_empty() || take_sign(rest, ',').is_some() {
            let field = Self::parse(rest, depth + 1)?;
            fields.push((take_word(rest).to_owned(), field));
        }
        take_sign(rest, ')')?;
        let size = fields.iter().try_fold(0_usize, |sum, (_, field)| Some(sum.saturating_add(field.size?)));
        Some(Self { kind: Kind::Struct(fields), size })
    }

    fn named(name: &str) -> Option<Self> {
        let (letters, digits) = name.split_at(name.find(|letter: char| letter.is_ascii_digit()).unwrap_or(name.len()));
        let number: Option<usize> = if digits.is_empty() { None } else { Some(digits.parse().ok()?) };
        let kind = match (letters, number) {
            ("bool", None) => Kind::Bool,
            ("address", None) => Kind::Address,
            ("string", None) => Kind::String,
            ("bytes", None) => Kind::Bytes,
            ("bytes", Some(width @ 1..=WORD)) => Kind::FixedBytes(width),
            ("uint", None | Some(8..=256)) => Kind::Uint(number.map_or(WORD, |bits| bits / 8)),
            ("int", None | Some(8..=256)) => Kind::Int(number.map_or(WORD, |bits| bits / 8)),
            _ => return None,
        };
        Some(Self { size: (!matches!(kind, Kind::Bytes | Kind::String)).then_some(WORD), kind })
    }

    fn into_last_field(self) -> Option<Self> {
        let Kind::Struct(mut fields) = self.kind else { return None };
        Some(fields.pop()?.1)
    }
}

/// Why the rest of a payload is not shown.
enum Stop {
    TextFull,
    PayloadEnded,
    Mismatch,
}

fn word(data: &[u8], at: usize) -> Result<&[u8; WORD], Stop> {
    data.get(at..).and_then(<[u8]>::first_chunk).ok_or(Stop::PayloadEnded)
}

/// Reads an offset or a length, and returns what follows it.
fn number(data: &[u8], at: usize) -> Result<(usize, &[u8]), Stop> {
    let number = usize::try_from(U256::from_be_bytes(*word(data, at)?)).map_err(|_| Stop::Mismatch)?;
    Ok((number, data.get(at + WORD..).unwrap_or_default()))
}

/// The encoding of the value whose head is at `at`.
fn locate<'a>(of: &Type, data: &'a [u8], at: usize) -> Result<&'a [u8], Stop> {
    let start = if of.size.is_some() { at } else { number(data, at)?.0 };
    data.get(start..).ok_or(Stop::PayloadEnded)
}

/// The last `width` bytes of a word, whose others must all be `padding`.
fn unpadded(word: &[u8; WORD], width: usize, padding: u8) -> Result<&[u8], Stop> {
    let (start, value) = word.split_at(WORD - width);
    start.iter().all(|byte| *byte == padding).then_some(value).ok_or(Stop::Mismatch)
}

fn hex(bytes: &[u8]) -> String {
    Bytes::copy_from_slice(bytes).to_string()
}

/// Escapes quotes, control characters, and those that are invisible or reorder text.
fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", String::from_utf8_lossy(bytes).escape_debug()).replace("\\'", "'")
}

/// Cuts a text after `limit` bytes, and marks the cut.
pub fn shortened(text: &str, limit: usize) -> String {
    let (start, rest) = text.split_at(text.floor_char_boundary(limit));
    [start, if rest.is_empty() { "" } else { ELLIPSIS }].concat()
}

struct Writer {
    text: String,
    limit: usize,
}

impl Writer {
    fn push(&mut self, text: &str) -> Result<(), Stop> {
        let (start, rest) = text.split_at(text.floor_char_boundary(self.limit - self.text.len()));
        self.text.push_str(start);
        rest.is_empty().then_some(()).ok_or(Stop::TextFull)
    }

    fn list<'a>(&mut self, items: impl Iterator<Item = (&'a str, &'a Type)>, data: &[u8]) -> Result<(), Stop> {
        let mut at = 0_usize;
        for (position, (name, item)) in items.enumerate() {
            self.push(if position == 0 { "" } else { ", " })?;
            self.push(name)?;
            self.push(if name.is_empty() { "" } else { " " })?;
            self.value(item, locate(item, data, at)?)?;
            at = at.saturating_add(item.size.unwrap_or(WORD));
        }
        Ok(())
    }

    fn fields(&mut self, of: &Type, data: &[u8]) -> Result<(), Stop> {
        let Kind::Struct(fields) = &of.kind else { return Err(Stop::Mismatch) };
        self.list(fields.iter().map(|(name, field)| (name.as_str(), field)), data)
    }

    /// Shows at most `max` bytes, so that one long field leaves space for the others.
    fn bytes(&mut self, data: &[u8], max: usize, format: fn(&[u8]) -> String) -> Result<(), Stop> {
        let (length, content) = number(data, 0)?;
        self.push(&format(content.get(..length.min(max)).unwrap_or(content)))?;
        if content.len() < length {
            return Err(Stop::PayloadEnded);
        }
        self.push(if length > max { ELLIPSIS } else { "" })
    }

    fn value(&mut self, of: &Type, data: &[u8]) -> Result<(), Stop> {
        let head = word(data, 0)?;
        match &of.kind {
            Kind::Bool => match unpadded(head, 1, 0)? {
                [0] => self.push("false"),
                [1] => self.push("true"),
                _ => Err(Stop::Mismatch),
            },
            Kind::Address => self.push(&hex(unpadded(head, 20, 0)?)),
            Kind::Int(width) if head.get(WORD - width).is_some_and(|first| *first >= 0x80) => {
                unpadded(head, *width, 0xff)?;
                self.push(&format!("-{}", U256::from_be_bytes(*head).wrapping_neg()))
            }
            Kind::Int(width) | Kind::Uint(width) => {
                self.push(&U256::from_be_slice(unpadded(head, *width, 0)?).to_string())
            }
            Kind::FixedBytes(width) => {
                // Contracts often keep a short name in a `bytes32`, padded with zeros.
                let (name, rest) = head.split_at(head.iter().take_while(|byte| matches!(**byte, b' '..=b'~')).count());
                let is_name = *width == WORD && !name.is_empty() && rest.iter().all(|byte| *byte == 0);
                self.push(&if is_name { quoted(name) } else { hex(head.split_at(*width).0) })
            }
            Kind::Bytes => self.bytes(data, self.limit / 4, hex),
            Kind::String => self.bytes(data, self.limit / 2, quoted),
            Kind::Array(item, length) => {
                let (length, items) = length.map_or_else(|| number(data, 0), |length| Ok((length, data)))?;
                self.push("[")?;
                self.list(std::iter::repeat_n(("", &**item), length), items)?;
                self.push("]")
            }
            Kind::Struct(_) => {
                self.push("(")?;
                self.fields(of, data)?;
                self.push(")")
            }
        }
    }
}

/// A payload without declared types is shown if it is text, such as JSON.
fn plain(payload: &[u8], size: usize, limit: usize) -> Option<String> {
    let start = payload.get(..limit).unwrap_or(payload);
    let text = start.utf8_chunks().next()?.valid().replace(['\n', '\r', '\t'], " ");
    // A cut may fall within a character.
    let is_utf8 = start.len() - text.len() <= if start.len() < size { 3 } else { 0 };
    let is_visible = Printable::Revealed.of(&text) == text;
    (is_utf8 && is_visible).then(|| [text.as_str(), if text.len() < size { ELLIPSIS } else { "" }].concat())
}

/// `skipped` bytes of an enclosing struct precede the value.
fn decode(of: Option<&Type>, skipped: usize, payload: &[u8], size: usize, limit: usize) -> Option<String> {
    let Some(of) = of else { return plain(payload, size, limit) };
    let fits =
        of.size.map_or_else(|| matches!(number(payload, 0), Ok((WORD, _))), |own| own.saturating_add(skipped) == size);
    let outer = locate(of, payload, 0).ok().filter(|_| fits)?;
    let data = if skipped == 0 { outer } else { locate(of, outer, skipped).ok()? };
    let mut writer = Writer { text: String::new(), limit };
    match writer.fields(of, data) {
        Ok(()) => Some(writer.text),
        Err(Stop::Mismatch) => None,
        Err(Stop::PayloadEnded) if payload.len() >= size => None,
        Err(Stop::TextFull | Stop::PayloadEnded) => Some(writer.text + ELLIPSIS),
    }
}

fn state_type(declared: &str) -> Option<Type> {
    let fields = (declared.len() <= MAX_SCHEMA_BYTES).then(|| format!("({declared})"))?;
    Type::of_struct(&fields)
}

/// Whether [`decode_state`] understands the Solidity type `declared`.
#[must_use]
pub fn is_state_type(declared: &str) -> bool {
    state_type(declared).is_some()
}

/// Shows a key or a value of a shared map, which is the `abi.encode` of the Solidity type `declared`, as one printable line. None if
/// the type is invalid, or the bytes do not match it.
#[must_use]
pub fn decode_state(declared: &str, encoded: &[u8]) -> Option<String> {
    let of = state_type(declared)?;
    if of.size.is_some_and(|size| size != encoded.len()) {
        return None;
    }
    let mut writer = Writer { text: String::new(), limit: STATE_TEXT_BYTES };
    match writer.fields(&of, encoded) {
        Ok(()) => Some(writer.text),
        Err(Stop::TextFull) => Some(writer.text + ELLIPSIS),
        Err(Stop::Mismatch | Stop::PayloadEnded) => None,
    }
}

/// The types of one version's payloads. Its texts are one printable line, cut after `limit` bytes. A payload that does not
/// match its type has none.
#[derive(Default)]
pub struct PayloadTypes {
    request: Option<Type>,
    response: Option<Type>,
    /// The bytes of a task's request that precede `request`.
    skipped: usize,
}

impl PayloadTypes {
    /// `schema` has the form `(uint32 station) -> (int16 tenths)`, or declares no types.
    pub fn of(schema: &str) -> Self {
        let (request, response) =
            schema.split_once("->").filter(|_| schema.len() <= MAX_SCHEMA_BYTES).unwrap_or_default();
        Self { request: Type::of_struct(request), response: Type::of_struct(response), skipped: 0 }
    }

    /// For a plugin of `AvsBase`, shows only the contract's own request. Only `fields` has the names within it.
    pub fn of_base(schema: &str, fields: Option<&str>) -> Self {
        let named = Self::of(fields.unwrap_or_default());
        let Self { request, response, .. } = Self::of(schema);
        Self {
            request: named.request.or_else(|| request?.into_last_field()),
            response: named.response.or(response),
            skipped: QUESTION_WORDS * WORD,
        }
    }

    pub fn request(&self, payload: &[u8], limit: usize) -> Option<String> {
        decode(self.request.as_ref(), self.skipped, payload, payload.len(), limit)
    }

    /// `start` is the known part of a payload of `size` bytes.
    pub fn response(&self, start: &[u8], size: usize, limit: usize) -> Option<String> {
        decode(self.response.as_ref(), 0, start, size, limit)
    }
}

/// Whether a decoded payload contains `wanted`, which is in lower case. A number must be a whole word, or it would match most.
pub fn mentions(decoded: &str, wanted: &str) -> bool {
    if wanted.bytes().all(|byte| byte.is_ascii_digit()) {
        return decoded.split(|letter: char| !letter.is_alphanumeric()).any(|word| word == wanted);
    }
    decoded.to_lowercase().contains(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(numbers: &[u64]) -> Vec<u8> {
        numbers.iter().flat_map(|number| U256::from(*number).to_be_bytes::<WORD>()).collect()
    }

    fn padded(text: &str) -> Vec<u8> {
        [text.as_bytes(), &vec![0; text.len().next_multiple_of(WORD) - text.len()]].concat()
    }

    fn one_string(text: &str) -> Vec<u8> {
        [words(&[32, 32, text.len() as u64]), padded(text)].concat()
    }

    fn shown(types: &str, payload: &[u8]) -> Option<String> {
        PayloadTypes::of(&format!("{types} -> ()")).request(payload, 128)
    }

    #[test]
    fn a_question_shows_the_contracts_own_request_with_nested_names() {
        let schema = "(address, uint32, uint32, uint64, address, uint32, (string,(uint8,bool)[]) request) -> (int8 x)";
        let fields = "(string matchId, (uint8 goals, bool home)[] halves) -> (int8 x)";
        let request = [words(&[32, 9, 9, 9, 9, 9, 9, 224, 64, 128, 6]), padded("away-4"), words(&[1, 3, 1])].concat();
        let of = |fields, request: &[u8]| PayloadTypes::of_base(schema, fields).request(request, 128).unwrap();
        assert_eq!(of(Some(fields), &request), r#"matchId "away-4", halves [(goals 3, home true)]"#);
        assert_eq!(of(None, &request), r#""away-4", [(3, true)]"#);
        assert_eq!(of(Some("(uint8[2] pair) -> ()"), &words(&[9, 9, 9, 9, 9, 9, 1, 2])), "pair [1, 2]");
        let payload = [vec![0xff; WORD], padded("ecb"), padded("ab")].concat();
        assert_eq!(shown("(int8 a, bytes32 b, bytes2)", &payload).unwrap(), r#"a -1, b "ecb", 0x6162"#);
        assert_eq!(shown("JSON", b"{\"a\":\n1}").unwrap(), "{\"a\": 1}");
    }

    #[test]
    fn a_key_or_value_of_a_map_is_decoded_only_if_it_matches_its_type() {
        assert_eq!(decode_state("address", &words(&[1])).unwrap(), format!("0x{:040}", 1));
        assert_eq!(decode_state("(uint256 a, bool b)", &words(&[7, 1])).unwrap(), "(a 7, b true)");
        assert_eq!(decode_state("(string name)", &one_string("a\n")).unwrap(), r#"(name "a\n")"#);
        assert_eq!(decode_state("string", &[words(&[32, 2]), padded("ab")].concat()).unwrap(), r#""ab""#);
        for (declared, encoded) in [("uint8", &[256][..]), ("uint8", &[1, 2]), ("string", &[32, 9]), ("adress", &[1])] {
            assert_eq!(decode_state(declared, &words(encoded)), None, "{declared}");
        }
    }

    #[test]
    fn a_payload_that_does_not_match_its_schema_has_no_text() {
        for (types, payload) in [
            ("(uint8)", &[256][..]),
            ("(int8)", &[128]),
            ("(bool)", &[2]),
            ("(uint8)", &[1, 2]),
            ("(uint8)", &[]),
            ("(string)", &[0, 0, 0]),
            ("(string)", &[32, u64::MAX]),
            ("(string)", &[32, 32, u64::MAX]),
            ("(uint8[])", &[32, 32, u64::MAX, 1]),
        ] {
            assert_eq!(shown(types, &words(payload)), None, "{types} {payload:?}");
        }
    }

    #[test]
    fn hostile_schemas_and_overlapping_offsets_give_bounded_text() {
        let payload = words(&[32; 512]);
        let deep = format!("{}bool{}", "(".repeat(8000), ")".repeat(8000));
        let wide = format!("(bool{})", "[]".repeat(8000));
        for types in [&deep, &wide, "(uint8[18446744073709551615][9])", "(uint0)", "(bytes33)", "(()[])", "(bool <b>)"]
        {
            assert_eq!(shown(types, &payload), None);
        }
        let long_name = format!("(string {})", "n".repeat(9000));
        for types in ["(bytes[][][][][][][][])", "(bool[0][4000000000][])", &long_name] {
            assert_eq!(shown(types, &payload).unwrap().len(), 128 + ELLIPSIS.len());
        }
    }

    #[test]
    fn a_field_can_neither_forge_another_nor_control_a_terminal() {
        let text = "<b>Zürich's\", x 1\n\u{1b}[2J\u{202e}";
        assert_eq!(shown("(string a)", &one_string(text)).unwrap(), r#"a "<b>Zürich's\", x 1\n\u{1b}[2J\u{202e}""#);
        assert_eq!(shown("JSON", "a\u{202e}".as_bytes()), None);
    }

    #[test]
    fn the_start_of_a_truncated_response_is_shown() {
        let payload = one_string("Arsenal");
        let text = PayloadTypes::of("() -> (string winner)").response(&payload[..99], payload.len(), 128);
        assert_eq!(text.unwrap(), r#"winner "Ars"..."#);
    }

    #[test]
    fn a_search_finds_a_part_of_a_text_but_only_a_whole_number() {
        let found = ["way-4", "day 20817", "20817", "208"].map(|wanted| mentions(r#"id "AWAY-4", day 20817"#, wanted));
        assert_eq!(found, [true, true, true, false]);
    }
}
