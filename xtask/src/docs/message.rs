//! Turns the error format strings in the sources into readable text: `{size} bytes` becomes `*size* bytes`.

use std::collections::BTreeMap;

use proc_macro2::{TokenStream, TokenTree};
use syn::{BinOp, Expr, Item, Lit};

use super::rust::{Source, kebab, string};

/// Stands for a value without a known name.
const ELLIPSIS: &str = "…";

/// A field of an error's variant.
#[derive(Clone, Debug)]
pub struct Field {
    /// None for a tuple's field.
    pub name: Option<String>,
    /// The last path segment of the field's type, for example `NodeId`.
    pub of: String,
}

impl Field {
    /// Returns the word that stands for the field's value in a message.
    fn label(&self) -> String {
        match (&self.name, self.of.as_str()) {
            (Some(name), _) => name.replace('_', " "),
            (None, "String" | "str" | "Error") => ELLIPSIS.to_owned(),
            (None, "PathBuf") => "path".to_owned(),
            (None, "SocketAddr") => "address".to_owned(),
            (None, "Duration") => "time".to_owned(),
            (None, "usize" | "u64" | "u32" | "u16" | "u8") => "number".to_owned(),
            (None, of) if of.ends_with("Error") || of.ends_with("Failure") => "cause".to_owned(),
            (None, of) => kebab(of).trim_end_matches("-id").trim_end_matches("-ref").replace('-', " "),
        }
    }
}

/// The constants that error texts use: values by name.
pub type Constants = BTreeMap<String, String>;

/// Collects the constants of a file whose value is a string, a number or a duration.
pub fn constants(source: &Source, known: &mut Constants) {
    for item in &source.items {
        if let Item::Const(item) = item
            && let Some(value) =
                string(&item.expr).or_else(|| number(&item.expr).map(grouped)).or_else(|| seconds(&item.expr))
        {
            known.insert(item.ident.to_string(), value);
        }
    }
}

fn number(expression: &Expr) -> Option<u64> {
    match expression {
        Expr::Lit(literal) => match &literal.lit {
            Lit::Int(number) => number.base10_parse().ok(),
            _ => None,
        },
        Expr::Binary(both) => {
            let left = number(&both.left)?;
            let right = number(&both.right)?;
            match both.op {
                BinOp::Mul(_) => left.checked_mul(right),
                BinOp::Shl(_) => left.checked_shl(u32::try_from(right).ok()?),
                _ => None,
            }
        }
        _ => None,
    }
}

/// `Duration::from_secs(30)` as `30s`.
fn seconds(expression: &Expr) -> Option<String> {
    let Expr::Call(call) = expression else { return None };
    let Expr::Path(function) = &*call.func else { return None };
    let is_seconds = function.path.segments.last().is_some_and(|name| name.ident == "from_secs");
    is_seconds.then(|| Some(format!("{}s", number(call.args.first()?)?))).flatten()
}

/// `65536` as `65,536`.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Returns the readable text of `#[error(...)]`. The first argument is the format string, and the others are the values of its `{}`.
/// Returns `None` if the first argument is not a literal, or has no letters outside its placeholders.
pub fn readable(arguments: TokenStream, fields: &[Field], constants: &Constants) -> Option<String> {
    let mut arguments = split(arguments, ',').into_iter();
    let format = literal(arguments.next()?.first()?)?;
    let fixed = format.split('{').map(|part| part.split_once('}').map_or(part, |(_, after)| after));
    if !fixed.flat_map(str::chars).any(char::is_alphabetic) {
        return None;
    }
    // A named argument, such as `path = path.display()`, fills no `{}`. Others, such as `.0.display()`, fill the next
    // one.
    let mut unnamed = arguments.filter(|argument| !argument.iter().any(|token| is_punct(token, '='))).map(|argument| {
        let word = argument.iter().map(ToString::to_string).find(|word| word != ".").unwrap_or_default();
        label(word.split('.').next().unwrap_or_default(), fields, constants)
    });
    let mut text = String::new();
    let mut rest = format.as_str();
    while let Some((before, after)) = rest.split_once('{') {
        text.push_str(&escape_markdown(before));
        if let Some(after) = after.strip_prefix('{') {
            text.push('{');
            rest = after;
            continue;
        }
        let (name, after) = after.split_once('}')?;
        let name = name.split(':').next().unwrap_or_default();
        let label = if name.is_empty() { unnamed.next()? } else { label(name, fields, constants) };
        // A code span would show the `*` of italics.
        let is_code = text.matches('`').count() % 2 == 1;
        text.push_str(&if is_code { label.replace('*', "") } else { label });
        rest = after;
    }
    text.push_str(&escape_markdown(rest));
    Some(text.replace("}}", "}").split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Returns the text for a placeholder: a constant's value, or a word in italics.
fn label(name: &str, fields: &[Field], constants: &Constants) -> String {
    if let Some(value) = constants.get(name) {
        return value.clone();
    }
    let field = name.parse::<usize>().ok().and_then(|index| fields.get(index));
    let label = field.map_or_else(|| name.to_lowercase().replace('_', " "), Field::label);
    if label == ELLIPSIS { label } else { format!("*{label}*") }
}

/// Escapes the characters that Markdown would read as markup outside of code spans.
fn escape_markdown(text: &str) -> String {
    text.replace('<', "\\<").replace('*', "\\*")
}

/// The value of a string literal.
fn literal(token: &TokenTree) -> Option<String> {
    match token {
        TokenTree::Literal(literal) => match Lit::new(literal.clone()) {
            Lit::Str(text) => Some(text.value()),
            _ => None,
        },
        _ => None,
    }
}

fn is_punct(token: &TokenTree, letter: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == letter)
}

/// The tokens between separators.
fn split(tokens: TokenStream, separator: char) -> Vec<Vec<TokenTree>> {
    let mut parts = vec![Vec::new()];
    for token in tokens {
        if is_punct(&token, separator) {
            parts.push(Vec::new());
        } else if let Some(part) = parts.last_mut() {
            part.push(token);
        }
    }
    parts.retain(|part| !part.is_empty());
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(arguments: &str, fields: &[Field]) -> Option<String> {
        let constants = Constants::from([("MAX_BYTES".to_owned(), grouped(65_536))]);
        readable(arguments.parse().unwrap_or_default(), fields, &constants)
    }

    #[test]
    fn a_text_in_a_code_span_has_no_italics() {
        let field = Field { name: Some("key".to_owned()), of: "String".to_owned() };
        assert_eq!(shown(r#""the value `{key}` is {0}""#, &[field]).as_deref(), Some("the value `key` is *key*"));
        let text = Field { name: None, of: "String".to_owned() };
        assert_eq!(shown(r#""the chain: {0}""#, &[text]).as_deref(), Some("the chain: …"));
    }

    #[test]
    fn placeholders_become_words_in_italics_and_constants_their_value() {
        let field = |of: &str| Field { name: None, of: of.to_owned() };
        let text = shown(
            r#""node {0}: {reason:?} of {MAX_BYTES}, {} too", path = path.display(), .1.display()"#,
            &[field("NodeId"), field("PathBuf")],
        );
        assert_eq!(text.as_deref(), Some("node *node*: *reason* of 65,536, *path* too"));
        assert_eq!(shown("transparent", &[]), None);
        assert_eq!(shown(r#""{}", wrong(*.sealed)"#, &[]), None);
        assert_eq!(shown(r#""write {{a}} or *.b""#, &[]).as_deref(), Some("write {a} or \\*.b"));
    }
}
