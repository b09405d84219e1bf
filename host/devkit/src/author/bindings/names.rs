//! Turns Solidity's names into identifiers of another language.
//!
//! Whatever the input, an identifier matches `[A-Za-z][A-Za-z0-9_]*`, is not reserved, and is unique in its scope.

use std::collections::BTreeSet;

use heck::{ToLowerCamelCase, ToSnakeCase, ToUpperCamelCase};

/// Longer names are truncated.
const MAX_NAME_CHARS: usize = 64;

#[derive(Clone, Copy, Debug)]
pub enum Case {
    Snake,
    Camel,
    Pascal,
}

/// The naming rules of a language. Types are always in Pascal case.
#[derive(Clone, Copy, Debug)]
pub struct Naming {
    pub fields: Case,
    /// Keywords, built-in types, and all that generated files declare or import, as spelled after case conversion.
    pub reserved_types: &'static [&'static str],
    pub reserved_fields: &'static [&'static str],
}

impl Naming {
    /// Returns an empty scope for the types of one file.
    pub fn type_scope(&self) -> Scope {
        Scope { case: Case::Pascal, reserved: self.reserved_types, prefix: "struct", taken: BTreeSet::new() }
    }

    /// Returns the identifiers for the fields of one struct, in the same order.
    pub fn field_names(&self, names: &[&str]) -> Vec<String> {
        let mut scope =
            Scope { case: self.fields, reserved: self.reserved_fields, prefix: "field", taken: BTreeSet::new() };
        // Plain names choose first, so that adding `_value` does not change which field `value` refers to.
        let mut ranked: Vec<(usize, &str)> = names.iter().copied().enumerate().collect();
        ranked.sort_by_key(|&(_, name)| (scope.convert(name) != name, name.contains(['_', '$'])));
        let mut claimed: Vec<(usize, Option<String>)> =
            ranked.into_iter().map(|(position, name)| (position, scope.try_claim(name))).collect();
        claimed.sort();
        claimed.into_iter().zip(names).map(|((_, free), name)| free.unwrap_or_else(|| scope.claim(name))).collect()
    }
}

/// Identifiers that must differ from each other.
pub struct Scope {
    case: Case,
    reserved: &'static [&'static str],
    /// The first word of an identifier that would be empty, or start with a digit.
    prefix: &'static str,
    taken: BTreeSet<String>,
}

impl Scope {
    /// Returns the identifier for `name`, unless it is taken.
    pub fn try_claim(&mut self, name: &str) -> Option<String> {
        self.insert(self.convert(name))
    }

    /// Returns the identifier for `name`, with a number if it is taken.
    pub fn claim(&mut self, name: &str) -> String {
        let stem = self.convert(name);
        let numbered = (2..=usize::MAX).map(|number| format!("{stem}{number}"));
        std::iter::once(stem.clone()).chain(numbered).find_map(|candidate| self.insert(candidate)).unwrap_or_default()
    }

    fn insert(&mut self, mut identifier: String) -> Option<String> {
        while self.reserved.contains(&identifier.as_str()) {
            identifier.push('_');
        }
        self.taken.insert(identifier.clone()).then_some(identifier)
    }

    fn convert(&self, name: &str) -> String {
        let ascii = |character: char| if character.is_ascii_alphanumeric() { character } else { ' ' };
        let mut words: String = name.chars().take(MAX_NAME_CHARS).map(ascii).collect();
        if !words.trim_start().starts_with(char::is_alphabetic) {
            words = format!("{} {words}", self.prefix);
        }
        match self.case {
            Case::Snake => words.to_snake_case(),
            Case::Camel => words.to_lower_camel_case(),
            Case::Pascal => words.to_upper_camel_case(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_valid_and_unique_and_plain_names_keep_their_meaning() {
        let names = ["_value", "value", "value2", "fooBar", "foo_bar", "type_", "$", "_1", "a$b", "", "__proto__"];
        for (fields, expected) in [
            (Case::Snake, "value3 value value2 foo_bar2 foo_bar type_ field2 field_1 a_b field proto"),
            (Case::Camel, "value3 value value2 fooBar fooBar2 type_ field2 field1 aB field proto"),
            (Case::Pascal, "Value3 Value Value2 FooBar FooBar2 Type Field2 Field1 AB Field Proto"),
        ] {
            let naming = Naming { fields, reserved_types: &[], reserved_fields: &["type"] };
            assert_eq!(naming.field_names(&names).join(" "), expected);
        }
    }

    #[test]
    fn types_avoid_reserved_names_also_when_numbered() {
        let naming = Naming { fields: Case::Snake, reserved_types: &["Vec", "Vec2"], reserved_fields: &[] };
        let mut scope = naming.type_scope();
        let names = ["vec", "Vec", "_Vec", "9", "a\"; é/*\nb"].map(|name| scope.claim(name));
        assert_eq!(names, ["Vec_", "Vec2_", "Vec3", "Struct9", "AB"]);
    }
}
