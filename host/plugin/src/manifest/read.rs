//! Parse `avs.toml`, and check the rules that involve several keys.

use eigenshift_config::mistyped_addresses;
use eigenshift_config::toml::{TomlError, TomlErrorKind, from_str_strict, keys, line_of, nearest};
use eigenshift_types::logic::Numbering;

use super::transactions::gas_floors;
use super::{Http, Import, Keyvalue, Limits, MAX_MANIFEST_BYTES, Manifest, ManifestError, StateTable, Trigger};

const MAX_SCHEMA_BYTES: usize = 64 * 1024;

impl From<TomlError> for ManifestError {
    fn from(TomlError { line, key, kind }: TomlError) -> Self {
        match kind {
            TomlErrorKind::Syntax(message) => Self::Syntax { line, message },
            TomlErrorKind::Unknown(known) => Self::UnknownKey { line, key, known: known.join(", ") },
            TomlErrorKind::Missing => Self::MissingKey { line, key },
            TomlErrorKind::Value(fix) => Self::Value { line, key, fix },
        }
    }
}

/// Suggests a fix for an unknown key. `known` lists the valid keys of its section.
pub(super) fn hint(key: &str, known: &str) -> String {
    let name = key.rsplit('.').next().unwrap_or(key);
    let sections = [
        ("above the first heading", keys::<Manifest>()),
        ("under [limits]", keys::<Limits>()),
        ("under [http]", keys::<Http>()),
        ("under [keyvalue]", keys::<Keyvalue>()),
        ("under [state]", keys::<StateTable>()),
    ];
    if let Some((section, _)) = sections.iter().find(|(_, keys)| keys.contains(&name)) {
        return format!("`{name}` belongs {section}: move it there, or write one of {known}");
    }
    let nearest = nearest(name, &known.split(", ").collect::<Vec<_>>());
    nearest.map_or_else(|| format!("there are {known}"), |name| format!("did you mean `{name}`? There are {known}"))
}

impl Manifest {
    /// Parses a newly written `avs.toml`. Unlike [`Manifest::parse`], also reports the errors that release 0.1 did not detect.
    pub fn parse_new(text: &str) -> Result<Self, ManifestError> {
        let manifest = Self::parse(text)?;
        if let Some(error) = mistyped_addresses(text).into_iter().next() {
            return Err(error.into());
        }
        let mut functions = manifest.transactions.iter().flat_map(|rule| rule.functions.iter().flatten());
        if let Some((function, fix)) = functions.find_map(|function| Some((function, function.unknown_type()?))) {
            let line = text.lines().position(|line| line.contains(function.name())).map_or(1, |line| line + 1);
            return Err(ManifestError::Value { line, key: "transactions.functions".to_owned(), fix });
        }
        Ok(manifest)
    }

    /// Replaces each `config.NAME` in a plugin's schema with that key's default. `text` is the manifest's, for the error.
    pub fn expand_schema(&self, mut schema: String, text: &str) -> Result<String, ManifestError> {
        // A name comes before its prefixes. A default may refer to later keys, so each step can multiply the length.
        for (name, value) in self.config.iter().rev() {
            let key = format!("config.{name}");
            let value = value.default.as_deref().unwrap_or_default();
            if schema.len() + schema.matches(&key).count() * value.len() > MAX_SCHEMA_BYTES {
                let fix = format!("its default makes the plugin's schema exceed {MAX_SCHEMA_BYTES} bytes: shorten it");
                return Err(ManifestError::Value { line: line_of(text, &key).unwrap_or(1), key, fix });
            }
            schema = schema.replace(&key, value);
        }
        Ok(schema)
    }

    /// Parses and checks the text of an `avs.toml`.
    pub fn parse(text: &str) -> Result<Self, ManifestError> {
        if text.len() > MAX_MANIFEST_BYTES {
            return Err(ManifestError::TooLarge { len: text.len() });
        }
        let mut manifest: Self = from_str_strict(text)?;
        manifest.gas_floors = gas_floors(text)?;
        manifest.scale_defaults(text);
        let refuse = |key: &str, fix: String| {
            let line = line_of(text, key).unwrap_or(1);
            Err(ManifestError::Value { line, key: key.to_owned(), fix })
        };
        for (key, import) in [
            ("http", Import::Http),
            ("keyvalue", Import::Keyvalue),
            ("secrets", Import::Secrets),
            ("config", Import::Config),
            ("chain", Import::Chains),
            ("state", Import::State),
        ] {
            if !manifest.imports.contains(&import) && line_of(text, key).is_some() {
                return refuse(
                    key,
                    format!("it has no effect without \"{import}\" in `imports`: add it there, or remove {key}"),
                );
            }
        }
        if !manifest.reads_chains() && line_of(text, "call-gas").is_some() {
            let fix =
                "it has no effect without \"chain\" or \"chains\" in `imports`: add one there, or remove call-gas";
            return refuse("call-gas", fix.to_owned());
        }
        if let Some(key) = manifest.key_that_needs_time() {
            return refuse(key, "a call ends after 10s: raise `time` under [limits], or lower this value".to_owned());
        }
        let is_unlisted = |id: &u64| manifest.source_chain(*id).is_none();
        if let Some(id) = manifest.triggers.iter().filter_map(Trigger::source_chain).find(is_unlisted) {
            let fix = format!(
                "chain {id} is not listed: add [[chain]] with id = {id}; for the AVS's own chain, remove `chain`"
            );
            return refuse("trigger", fix);
        }
        for subscription in &manifest.subscriptions {
            let address = subscription.filter.address;
            if let Some(id) = subscription.chain_id
                && !manifest.chain_event_filters(id).iter().any(|filter| filter.address == address)
            {
                let fix = format!(
                    "no [[trigger]] selects events of {address} on chain {id}: add one; for the AVS's own chain, \
                     remove `chain`"
                );
                return refuse("subscription", fix);
            }
        }
        if manifest.first_index > 0 && manifest.numbering != Some(Numbering::Contract) {
            let fix = "it has no effect without numbering = \"contract\": add that, or remove first-index";
            return refuse("first-index", fix.to_owned());
        }
        if manifest.observe.is_some() && !manifest.golden.is_empty() {
            let fix = "a golden task has no observations: remove [[golden]], and record the task in tasks.toml";
            return refuse("observe", fix.to_owned());
        }
        if manifest.observe.is_some() && manifest.agree == Some(true) {
            return refuse("agree", "with [observe], `combine` decides: remove agree".to_owned());
        }
        if let Some(state) = &manifest.state {
            if state.events.is_empty() {
                return refuse("state", "no event would reach the map: add [[state.events]]".to_owned());
            }
            if let Some(fix) = state.open_filter_fix() {
                return refuse("state", fix);
            }
            if manifest.observe.is_some() || manifest.agree == Some(true) {
                return refuse("state", "`step` gives every response: remove [observe] and agree".to_owned());
            }
        }
        let value = manifest.keyvalue.value_bytes;
        let total_bytes = manifest.keyvalue.bytes;
        if value > total_bytes {
            let fix = format!("{value} is more than keyvalue.bytes, {total_bytes}");
            let key =
                if line_of(text, "keyvalue.value-bytes").is_some() { "keyvalue.value-bytes" } else { "keyvalue.bytes" };
            return refuse(key, fix);
        }
        Ok(manifest)
    }
}
