//! The list of codes for `docs/reference/errors.md`, from the errors of the host's crates.
//!
//! Every code is declared in an enum whose `fn code` returns string literals. A code's cause is the doc comment of its variant, its
//! message is in `#[error("...")]`, and its HTTP status in `fn status`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Result, ensure};
use syn::{Attribute, Expr, ImplItem, Item, ItemEnum, ItemImpl, Lit, Meta, Pat, Stmt, Type, Variant};

use super::message::{Constants, Field, constants, readable};
use super::rust::{Source, doc, host, string};

/// One meaning of a code. Different errors may share a code.
struct Meaning {
    /// The operation that fails, taken from the first sentence of the enum's doc comment.
    subject: String,
    status: Option<u16>,
    cause: String,
    /// There are several messages if the code covers all errors of an inner enum.
    messages: Vec<String>,
}

/// The meanings of each code.
type Codes = BTreeMap<String, Vec<Meaning>>;

/// A sanity check: finding fewer codes means that the parser no longer understands the sources.
const MIN_CODES: usize = 150;

/// Writes the index and the entries.
pub fn page(root: &Path) -> Result<String> {
    let codes = codes(&host(root)?)?;
    ensure!(codes.len() >= MIN_CODES, "only {} error codes were found: fix the search in xtask/src/docs", codes.len());
    Ok(format!("{}{}", index(&codes), entries(&codes)))
}

/// Lists the codes, grouped by the operation that fails.
fn index(codes: &Codes) -> String {
    let mut by_subject: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (code, meanings) in codes {
        for meaning in meanings {
            by_subject.entry(&meaning.subject).or_default().insert(code);
        }
    }
    let mut text = "\n| What fails | Codes |\n|---|---|\n".to_owned();
    for (subject, codes) in by_subject {
        let links: Vec<String> = codes.iter().map(|code| format!("[{code}](#{code})")).collect();
        text.push_str(&format!("| {subject} | {} |\n", links.join(", ")));
    }
    text
}

fn entries(codes: &Codes) -> String {
    let mut text = String::new();
    for (code, meanings) in codes {
        text.push_str(&format!("\n## {code}\n"));
        for Meaning { subject, status, cause, messages } in meanings {
            let status = status.map(|status| format!(" · HTTP {status}")).unwrap_or_default();
            text.push_str(&format!("\n*{subject}{status}*\n"));
            if !cause.is_empty() {
                text.push_str(&format!("\n{cause}\n"));
            }
            for message in messages {
                text.push_str(&format!("\n> {message}\n"));
            }
        }
    }
    text
}

/// All enums of the sources by name, and the constants that error texts use.
struct Declarations<'a> {
    enums: BTreeMap<String, &'a ItemEnum>,
    constants: Constants,
}

fn codes(sources: &[Source]) -> Result<Codes> {
    let mut declared = Declarations { enums: BTreeMap::new(), constants: Constants::new() };
    for source in sources {
        constants(source, &mut declared.constants);
        for item in &source.items {
            if let Item::Enum(item) = item {
                declared.enums.insert(item.ident.to_string(), item);
            }
        }
    }
    let mut codes = Codes::new();
    for source in sources {
        for item in &source.items {
            if let Item::Impl(item) = item {
                of_enum(source, item, &declared, &mut codes)?;
            }
        }
    }
    Ok(codes)
}

/// The first sentence, without its full stop.
fn subject(lines: &[String]) -> String {
    let text = lines.join(" ");
    text.split(". ").next().unwrap_or_default().trim_end_matches('.').to_owned()
}

/// The codes of an `impl` with a `fn code`.
fn of_enum(source: &Source, item: &ItemImpl, declared: &Declarations<'_>, codes: &mut Codes) -> Result<()> {
    let Type::Path(of) = &*item.self_ty else { return Ok(()) };
    let Some(name) = of.path.segments.last().map(|last| last.ident.to_string()) else { return Ok(()) };
    let Some(errors) = source.items.iter().find_map(|item| match item {
        Item::Enum(item) if item.ident == name => Some(item),
        _ => None,
    }) else {
        return Ok(());
    };
    let statuses: BTreeMap<String, u16> =
        arms(item, "status").filter_map(|(variant, value)| Some((variant.name, number(value)?))).collect();
    let subject = subject(&doc(&errors.attrs));
    for (named, value) in arms(item, "code") {
        // Arms without a string literal forward the code of the inner error.
        let Some(code) = string(value) else { continue };
        ensure!(!subject.is_empty(), "{}: the enum {name} needs a doc comment that says what fails", source.path);
        let inner = named.inner.as_ref().and_then(|(of, name)| variant(declared.enums.get(of)?, name));
        let Some(outer) = variant(errors, &named.name) else { continue };
        let cause = [inner, Some(outer)].into_iter().flatten().map(|variant| doc(&variant.attrs).join(" "));
        let cause = cause.into_iter().find(|cause| !cause.is_empty()).unwrap_or_default();
        let messages = messages(inner.unwrap_or(outer), declared);
        ensure!(
            !cause.is_empty() || !messages.is_empty(),
            "{}: {name}::{} needs a doc comment with its cause: it has no message of its own",
            source.path,
            outer.ident
        );
        let status = statuses.get(&named.name).copied();
        codes.entry(code).or_default().push(Meaning { subject: subject.clone(), status, cause, messages });
    }
    Ok(())
}

fn variant<'a>(errors: &'a ItemEnum, name: &str) -> Option<&'a Variant> {
    errors.variants.iter().find(|variant| variant.ident == name)
}

/// The error variant in the pattern of a `match` arm.
struct Named {
    name: String,
    /// For `Self::Engine(StartError::Guard(_))`: `StartError` and `Guard`.
    inner: Option<(String, String)>,
}

/// The arms of the `match` that is the body of a function: each variant with its value.
fn arms<'a>(item: &'a ItemImpl, function: &str) -> impl Iterator<Item = (Named, &'a Expr)> {
    let body = item.items.iter().find_map(|item| match item {
        ImplItem::Fn(item) if item.sig.ident == function => item.block.stmts.last(),
        _ => None,
    });
    let arms = match body {
        Some(Stmt::Expr(Expr::Match(body), None)) => body.arms.as_slice(),
        _ => &[],
    };
    arms.iter().flat_map(|arm| {
        let mut named = Vec::new();
        variants(&arm.pat, &mut named);
        named.into_iter().map(|name| (name, &*arm.body))
    })
}

fn variants(pattern: &Pat, named: &mut Vec<Named>) {
    let (path, inner) = match pattern {
        Pat::Or(either) => return either.cases.iter().for_each(|case| variants(case, named)),
        Pat::Path(pattern) => (&pattern.path, None),
        Pat::Struct(pattern) => (&pattern.path, None),
        Pat::TupleStruct(pattern) => (&pattern.path, pattern.elems.first()),
        _ => return,
    };
    let last_two = |path: &syn::Path| {
        let mut names = path.segments.iter().rev().map(|segment| segment.ident.to_string());
        names.next().map(|last| (names.next(), last))
    };
    let inner = match inner {
        Some(Pat::Path(inner)) => last_two(&inner.path),
        Some(Pat::Struct(inner)) => last_two(&inner.path),
        Some(Pat::TupleStruct(inner)) => last_two(&inner.path),
        _ => None,
    };
    if let Some((_, name)) = last_two(path) {
        named.push(Named { name, inner: inner.and_then(|(of, name)| Some((of?, name))) });
    }
}

fn number(value: &Expr) -> Option<u16> {
    match value {
        Expr::Lit(literal) => match &literal.lit {
            Lit::Int(number) => number.base10_parse().ok(),
            _ => None,
        },
        _ => None,
    }
}

/// Returns a variant's messages: that of its `#[error("...")]` or, if it is transparent, those of the inner error.
fn messages(variant: &Variant, declared: &Declarations<'_>) -> Vec<String> {
    let arguments = |attribute: &Attribute| match &attribute.meta {
        Meta::List(list) if list.path.is_ident("error") => Some(list.tokens.clone()),
        _ => None,
    };
    let fields: Vec<Field> = variant.fields.iter().map(field).collect();
    let Some(arguments) = variant.attrs.iter().find_map(arguments) else { return Vec::new() };
    if arguments.to_string() != "transparent" {
        return readable(arguments, &fields, &declared.constants).into_iter().collect();
    }
    let inner = fields.first().and_then(|field| declared.enums.get(&field.of));
    inner
        .map(|errors| errors.variants.iter().flat_map(|variant| messages(variant, declared)).collect())
        .unwrap_or_default()
}

fn field(field: &syn::Field) -> Field {
    let of = match &field.ty {
        Type::Path(path) => path.path.segments.last().map(|last| last.ident.to_string()),
        // `&'static str`
        _ => None,
    };
    Field { name: field.ident.as_ref().map(ToString::to_string), of: of.unwrap_or_else(|| "str".to_owned()) }
}
