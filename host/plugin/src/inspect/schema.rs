//! The contract's structs, as `plugin build` records them in a component.

/// The custom section from which tools learn a plugin's schema without compiling it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmbeddedSchema {
    /// All types and field names, such as `(uint256 number) -> (uint256 square)`.
    pub fields: String,
    /// What `describe` returns. It lacks the names of nested fields, but plugins of release 0.4 have nothing else.
    pub described: String,
}

impl EmbeddedSchema {
    pub const SECTION: &str = "eigenshift:schema";

    pub(crate) fn decode(text: &str) -> Option<Self> {
        let mut lines =
            text.lines().filter(|line| !line.contains(eigenshift_types::text::is_unsafe)).map(str::to_owned);
        Some(Self { fields: lines.next()?, described: lines.next()? })
    }

    #[must_use]
    pub fn encode(&self) -> String {
        format!("{}\n{}\n", self.fields, self.described)
    }
}
