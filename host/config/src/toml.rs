//! Read a TOML file into a type. An error reports the key and its line, and states the expected format.

use std::fmt;
use std::ops::Range;

use serde::de::value::StrDeserializer;
use serde::de::{
    self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, SeqAccess, Visitor,
};
use toml::Spanned;
use toml::de::{DeTable, DeValue, Error};
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use crate::lookalikes::{Lookalike, replace_with_ascii};

/// Far more than any of the project's files needs.
const MAX_DEPTH: usize = 128;

/// An error in a TOML file, with its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TomlError {
    /// The 1-based line number, or 0 if the location is not known yet.
    pub line: usize,
    /// The path of the key, as in `avs[0].rpc`.
    pub key: String,
    pub kind: TomlErrorKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TomlErrorKind {
    /// The text is not TOML.
    Syntax(String),
    /// The key is unknown. Holds the valid keys of its section.
    Unknown(&'static [&'static str]),
    Missing,
    /// The value is invalid. The text states the expected format.
    Value(String),
}

impl TomlError {
    pub fn new(kind: TomlErrorKind) -> Self {
        Self { line: 0, key: String::new(), kind }
    }

    /// Prepends the enclosing key or array index to the error's path.
    fn prepend_key(mut self, text: &str, span: &Range<usize>, name: &str) -> Self {
        let separator = if self.key.is_empty() || self.key.starts_with('[') { "" } else { "." };
        self.key = format!("{name}{separator}{}", self.key);
        self.at(text, span)
    }

    fn at(mut self, text: &str, span: &Range<usize>) -> Self {
        if self.line == 0 {
            self.line = line(text, span.start);
        }
        self
    }
}

/// Returns the 1-based number of the line that contains this byte offset.
pub fn line(text: &str, at: usize) -> usize {
    text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1
}

/// Returns the entry of `known` that is closest to the misspelt `name`, if one is close enough.
pub fn nearest<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let distance = |other: &&str| strsim::damerau_levenshtein(name, other);
    known.iter().copied().min_by_key(distance).filter(|other| distance(other) <= 1 + name.len() / 5)
}

/// Errors list the valid keys only if there are at most this many.
const MAX_LISTED_KEYS: usize = 12;

impl fmt::Display for TomlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { line, key, kind } = self;
        match kind {
            TomlErrorKind::Syntax(why) => write!(f, "line {line}: {why}"),
            TomlErrorKind::Missing => write!(f, "line {line}: `{key}` is missing: add it"),
            TomlErrorKind::Value(fix) => write!(f, "line {line} ({key}): {fix}"),
            TomlErrorKind::Unknown(known) => {
                write!(f, "line {line}: there is no key `{key}`")?;
                match nearest(key.rsplit('.').next().unwrap_or(key), known) {
                    Some(name) => write!(f, "; did you mean `{name}`?"),
                    None if known.len() <= MAX_LISTED_KEYS => write!(f, "; there are {}", known.join(", ")),
                    None => Ok(()),
                }
            }
        }
    }
}

impl std::error::Error for TomlError {}

impl de::Error for TomlError {
    fn custom<T: fmt::Display>(fix: T) -> Self {
        Self::new(TomlErrorKind::Value(fix.to_string()))
    }

    fn invalid_type(_: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        Self::custom(format_args!("write {expected}"))
    }

    fn unknown_variant(name: &str, known: &'static [&'static str]) -> Self {
        Self::custom(format_args!("{name:?} is not one of \"{}\"", known.join("\", \"")))
    }

    fn unknown_field(_: &str, known: &'static [&'static str]) -> Self {
        Self::new(TomlErrorKind::Unknown(known))
    }

    fn missing_field(name: &'static str) -> Self {
        Self { line: 0, key: name.to_owned(), kind: TomlErrorKind::Missing }
    }
}

/// Parses a TOML file leniently: numbers and booleans may be quoted, and a list may be one comma-separated string.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, TomlError> {
    parse(text, true)
}

/// Parses a TOML file strictly, for text that every release must interpret the same way.
pub fn from_str_strict<T: DeserializeOwned>(text: &str) -> Result<T, TomlError> {
    parse(text, false)
}

fn parse<T: DeserializeOwned>(text: &str, is_lenient: bool) -> Result<T, TomlError> {
    check_depth(text)?;
    let document = DeTable::parse(text).map_err(|error| syntax(text, &error))?;
    let root = Spanned::new(0..0, DeValue::Table(document.into_inner()));
    T::deserialize(Node { file: File { text, is_lenient }, value: &root })
}

/// Refuses a text whose tables could overflow the stack of whatever walks or drops them. The parser limits brackets and dotted keys, but
/// not their product.
fn check_depth(text: &str) -> Result<(), TomlError> {
    // For the top level and each open bracket: the token that ends it, and the depth of its current entry.
    let mut levels = vec![(TokenKind::Eof, 1)];
    for token in Source::new(text).lex() {
        match (token.kind(), levels.as_mut_slice()) {
            (TokenKind::LeftCurlyBracket, _) => levels.push((TokenKind::RightCurlyBracket, 1)),
            (TokenKind::LeftSquareBracket, _) => levels.push((TokenKind::RightSquareBracket, 1)),
            (TokenKind::Dot, [.., (_, depth)]) => *depth += 1,
            (TokenKind::Comma, [.., (_, depth)]) | (TokenKind::Newline, [(_, depth)]) => *depth = 1,
            (kind, [.., (end, _)]) if kind == *end => drop(levels.pop()),
            _ => continue,
        }
        if levels.iter().map(|(_, depth)| depth).sum::<usize>() > MAX_DEPTH {
            let why = format!("keys and brackets are nested more than {MAX_DEPTH} levels deep: remove some");
            return Err(TomlError::new(TomlErrorKind::Syntax(why)).at(text, &(token.span().start()..text.len())));
        }
    }
    Ok(())
}

/// Returns the line of a key, if the file has it.
#[must_use]
pub fn line_of(text: &str, path: &str) -> Option<usize> {
    let document = DeTable::parse(text).ok()?;
    let mut table = document.get_ref();
    let mut at = None;
    for name in path.split('.') {
        let value = table.get(name)?;
        at = Some(value.span().start);
        table = value.get_ref().as_table().unwrap_or(table);
    }
    at.map(|at| line(text, at))
}

/// Names the character in a line that causes its syntax error, if an editor does not show the difference.
fn hidden_cause(text: &str, number: usize, content: &str) -> Option<String> {
    if content.contains('\r') {
        return Some("a carriage return (CR) ends the line: save the file with LF or CRLF line endings".to_owned());
    }
    let (column, lookalike) = Lookalike::find(content)?;
    // Comments and strings may contain any character, so blame this one only if the line is valid without it.
    let repaired = text.replace(content, &replace_with_ascii(content));
    let next = DeTable::parse(&repaired).err().map(|error| line(&repaired, error.span().unwrap_or_default().start));
    (next != Some(number)).then(|| format!("column {column} has {lookalike}"))
}

fn syntax(text: &str, error: &Error) -> TomlError {
    let span = error.span().unwrap_or_default();
    let number = line(text, span.start);
    let content = text.lines().nth(number - 1).unwrap_or_default();
    if let Some(cause) = hidden_cause(text, number, content) {
        return TomlError::new(TomlErrorKind::Syntax(cause)).at(text, &span);
    }
    let value = content.split_once('=').map(|(_, value)| value.split(" #").next().unwrap_or_default().trim());
    let is_flag = |value: &str| ["true", "false", "yes", "no"].iter().any(|flag| value.eq_ignore_ascii_case(flag));
    // Keep only the first clause of the parser's message: the rest lists grammar tokens.
    let why = match (error.message().split([',', '\n']).next().unwrap_or_default(), value) {
        ("duplicate key", _) => "duplicate key or heading: delete one of the two",
        (_, Some(value)) if value.starts_with('"') && value.contains('\\') => {
            "write text with a backslash in single quotes"
        }
        (_, Some(value)) if value.starts_with(['"', '\'']) => "write text between two quotes, and nothing after them",
        (_, Some(value)) if value.starts_with('[') => "write a list like [\"one\", \"two\"], with text in quotes",
        (_, Some(value)) if is_flag(value) => "write true or false, in lower case",
        (_, Some(value)) if value.contains(',') && !value.starts_with('{') => "write a list between [ and ]",
        (_, Some(value)) if !value.starts_with('{') => "write text in quotes",
        (why, _) => why,
    };
    TomlError::new(TomlErrorKind::Syntax(why.to_owned())).at(text, &span)
}

/// Returns the keys of a section.
#[must_use]
pub fn keys<T: DeserializeOwned>() -> &'static [&'static str] {
    match T::deserialize(Keys) {
        Err(TomlError { kind: TomlErrorKind::Unknown(known), .. }) => known,
        _ => &[],
    }
}

/// A deserializer that always fails, with an error that lists the struct's fields.
struct Keys;

impl<'de> Deserializer<'de> for Keys {
    type Error = TomlError;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, TomlError> {
        Err(TomlError::new(TomlErrorKind::Missing))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        _: V,
    ) -> Result<V::Value, TomlError> {
        Err(TomlError::new(TomlErrorKind::Unknown(fields)))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}

#[derive(Clone, Copy)]
struct File<'a> {
    text: &'a str,
    /// Whether quotes and brackets may be added or omitted.
    is_lenient: bool,
}

/// A value in a file.
#[derive(Clone, Copy)]
struct Node<'a> {
    file: File<'a>,
    value: &'a Spanned<DeValue<'a>>,
}

impl Node<'_> {
    /// Whether the value is introduced by a table header like `[avs]`, rather than by `key =`.
    fn is_heading(self) -> bool {
        let before = self.file.text.get(..self.value.span().start).unwrap_or_default();
        !before.rsplit('\n').next().unwrap_or_default().contains('=')
    }

    fn number<'de, V: Visitor<'de>>(self, visitor: V, min: i128, max: i128) -> Result<V::Value, TomlError> {
        let number = match self.value.get_ref() {
            DeValue::Integer(digits) => i128::from_str_radix(digits.as_str(), digits.radix()).ok(),
            DeValue::String(text) if self.file.is_lenient => text.trim().parse().ok(),
            _ => None,
        };
        // Most keys have a narrower range than their type, so quoting the type's limits would mislead.
        match number {
            None => Err(de::Error::custom("write a whole number")),
            Some(number) if number < min => Err(de::Error::custom("write a non-negative number")),
            Some(number) if number > max => Err(de::Error::custom("write a smaller number")),
            Some(number) => match u64::try_from(number) {
                Ok(number) => visitor.visit_u64(number),
                Err(_) => visitor.visit_i64(i64::try_from(number).unwrap_or_default()),
            },
        }
    }
}

macro_rules! numbers {
    ($($read:ident $of:ty,)*) => {$(
        fn $read<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlError> {
            self.number(visitor, <$of>::MIN.into(), <$of>::MAX.into())
        }
    )*};
}

impl<'de> Deserializer<'de> for Node<'_> {
    type Error = TomlError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlError> {
        match self.value.get_ref() {
            DeValue::String(text) => visitor.visit_str(text),
            DeValue::Integer(digits) => match i64::from_str_radix(digits.as_str(), digits.radix()) {
                Ok(number) => visitor.visit_i64(number),
                // An address or a hash without quotes.
                Err(_) if self.file.is_lenient => visitor.visit_str(&digits.to_string()),
                Err(_) => Err(de::Error::custom("write a number that fits into 64 bits")),
            },
            DeValue::Float(number) => visitor.visit_f64(number.as_str().parse().unwrap_or(f64::NAN)),
            DeValue::Boolean(flag) => visitor.visit_bool(*flag),
            DeValue::Datetime(_) => Err(de::Error::custom("write text in quotes")),
            DeValue::Array(_) => self.deserialize_seq(visitor),
            DeValue::Table(_) => self.deserialize_map(visitor),
        }
    }

    numbers! {
        deserialize_i8 i8, deserialize_i16 i16, deserialize_i32 i32, deserialize_i64 i64,
        deserialize_u8 u8, deserialize_u16 u16, deserialize_u32 u32, deserialize_u64 u64,
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlError> {
        match self.value.get_ref() {
            DeValue::Boolean(flag) => visitor.visit_bool(*flag),
            DeValue::String(text) if self.file.is_lenient && text == "true" => visitor.visit_bool(true),
            DeValue::String(text) if self.file.is_lenient && text == "false" => visitor.visit_bool(false),
            _ => Err(de::Error::custom("write true or false")),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlError> {
        match self.value.get_ref() {
            DeValue::String(text) => visitor.visit_str(text),
            _ => Err(de::Error::custom("write text in quotes")),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, TomlError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, TomlError> {
        let DeValue::String(text) = self.value.get_ref() else { return Err(de::Error::custom("write text in quotes")) };
        let name: StrDeserializer<'_, TomlError> = text.as_ref().into_deserializer();
        visitor.visit_enum(name)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlError> {
        let Self { file, value } = self;
        match value.get_ref() {
            DeValue::Array(items) => visitor.visit_seq(Items { file, items: items.iter().enumerate() }),
            DeValue::String(list) if file.is_lenient => {
                let item = |item: &str| Spanned::new(value.span(), DeValue::String(item.trim().to_owned().into()));
                let items: Vec<_> = list.split(',').map(item).collect();
                visitor.visit_seq(Items { file, items: items.iter().enumerate() })
            }
            DeValue::Table(_) if self.is_heading() => {
                Err(de::Error::custom("there may be several such sections: write its heading between [[ and ]]"))
            }
            _ => Err(de::Error::custom("write a list between [ and ]")),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlError> {
        let Self { file, value } = self;
        let DeValue::Table(table) = value.get_ref() else {
            return Err(de::Error::custom(match value.get_ref() {
                DeValue::Array(_) if self.is_heading() => {
                    "there is only one such section: write its heading between [ and ]"
                }
                _ => "write a section with keys of its own",
            }));
        };
        // A missing key has no span, so report the span of its section.
        let read = visitor.visit_map(Entries { file, entries: table.iter(), next: None });
        read.map_err(|why| why.at(file.text, &value.span()))
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, TomlError> {
        self.deserialize_map(visitor)
    }

    serde::forward_to_deserialize_any! {
        i128 u128 f32 f64 char bytes byte_buf unit unit_struct tuple tuple_struct identifier ignored_any
    }
}

struct Items<'a, I: Iterator<Item = (usize, &'a Spanned<DeValue<'a>>)>> {
    file: File<'a>,
    items: I,
}

impl<'de, 'a, I: Iterator<Item = (usize, &'a Spanned<DeValue<'a>>)>> SeqAccess<'de> for Items<'a, I> {
    type Error = TomlError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, TomlError> {
        let Some((number, value)) = self.items.next() else { return Ok(None) };
        let read = seed.deserialize(Node { file: self.file, value });
        read.map(Some).map_err(|why| why.prepend_key(self.file.text, &value.span(), &format!("[{number}]")))
    }
}

type Entry<'a> = (&'a Spanned<std::borrow::Cow<'a, str>>, &'a Spanned<DeValue<'a>>);

struct Entries<'a, I: Iterator<Item = Entry<'a>>> {
    file: File<'a>,
    entries: I,
    /// The entry whose key was read last.
    next: Option<Entry<'a>>,
}

impl<'de, 'a, I: Iterator<Item = Entry<'a>>> MapAccess<'de> for Entries<'a, I> {
    type Error = TomlError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, TomlError> {
        self.next = self.entries.next();
        let Some((key, _)) = self.next else { return Ok(None) };
        let name: StrDeserializer<'_, TomlError> = key.get_ref().as_ref().into_deserializer();
        seed.deserialize(name).map(Some).map_err(|why| why.prepend_key(self.file.text, &key.span(), key.get_ref()))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, TomlError> {
        let (key, value) = self.next.ok_or_else(|| TomlError::new(TomlErrorKind::Missing))?;
        let read = seed.deserialize(Node { file: self.file, value });
        read.map_err(|why| why.prepend_key(self.file.text, &value.span(), key.get_ref()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_character_is_named_only_where_it_causes_the_error() {
        for (text, expected) in [
            ("a = 1\nformat =\u{a0} 1\n", "line 2: column 9 has a non-breaking space (U+00A0)"),
            ("format\u{a0}= 1\n", "line 1: column 7 has a non-breaking space (U+00A0)"),
            ("a = 1\rb = 2\r", "line 1: a carriage return (CR)"),
            ("a = 1\r\nb = word # \u{a0}\r\n", "line 2: write text in quotes"),
        ] {
            let error = from_str_strict::<de::IgnoredAny>(text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{text:?}: {error}");
        }
    }
}
