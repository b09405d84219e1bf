//! Writes the safe value of each key that a manifest omits, before the manifest is built into a bundle or signed.
//!
//! The parser cannot supply these values. Nodes of every release must read a stored bundle alike, so there a missing key keeps its first
//! meaning. They go into the author's file, so that every command and every node derives the same digest from it.

use eigenshift_config::toml::line_of;
use eigenshift_plugin::inspect::inspect;
use eigenshift_plugin::manifest::{ManifestError, PORTABLE_CALL_GAS};
use eigenshift_plugin::{Manifest, files};
use toml_edit::{DocumentMut, Item, TableLike, Value};

use super::build::is_task_source;
use super::error::AuthorError;
use super::project::{Project, replace};

/// Adds the missing keys to a project's manifest, and names each. Returns whether there were any. Blocks the thread.
pub fn pin(project: &Project) -> Result<bool, AuthorError> {
    let report = inspect(&files::component(&project.component)?);
    let added = write(project, report.is_ok_and(|report| is_task_source(&report)))?;
    for line in &added {
        eprintln!("added to {}: {line}", project.manifest.display());
    }
    Ok(!added.is_empty())
}

/// Like [`pin`], without a component and without output. Returns a description of each added key.
pub(super) fn write(project: &Project, is_task_source: bool) -> Result<Vec<String>, AuthorError> {
    let (manifest, text) = project.manifest()?;
    let (text, added) = complete(&manifest, &text, is_task_source)
        .map_err(|error| AuthorError::Manifest { path: project.manifest.clone(), error })?;
    if !added.is_empty() {
        replace(&project.manifest, &text)?;
    }
    Ok(added)
}

fn complete(manifest: &Manifest, text: &str, is_task_source: bool) -> Result<(String, Vec<String>), ManifestError> {
    const WHOLE: &str = "whole-transactions";
    if let Some(line) = line_of(text, &format!("state.{WHOLE}"))
        && manifest.state.as_ref().is_some_and(|state| !state.whole_transactions)
    {
        let fix = "anybody could prove a value that existed only inside a transaction: remove the key".to_owned();
        return Err(ManifestError::Value { line, key: format!("state.{WHOLE}"), fix });
    }
    let body = text.trim_start_matches('\u{feff}');
    let mut document: DocumentMut = body.parse().map_err(|error: toml_edit::TomlError| ManifestError::Syntax {
        line: 1,
        message: error.message().to_owned(),
    })?;
    let mut added = Vec::new();
    let mut add = |table: &mut dyn TableLike, key: &str, value: Value, why: &str| {
        if !table.contains_key(key) {
            added.push(format!("`{key} = {value}`, {why}"));
            table.insert(key, Item::Value(value));
        }
    };
    let root = document.as_table_mut();
    let written: Vec<String> = root.iter().map(|(key, _)| key.to_owned()).collect();
    add(root, "rollback", false.into(), "so that only the publishers can bring an earlier version back");
    if is_task_source {
        add(root, "numbering", "contract".into(), "so that no other task can take the index of a contract's event");
    }
    if manifest.reads_chains() {
        add(root, "call-gas", PORTABLE_CALL_GAS.cast_signed().into(), "because some clients grant a call no more");
    }
    // Authors add tables right after `imports`, so new keys go before it.
    let place = |key: &str| written.iter().position(|known| known == key);
    let rank = |key: &str| (place(key).or(place("imports")).unwrap_or(usize::MAX), place(key).is_some());
    root.sort_values_by(|a, _, b, _| rank(a).cmp(&rank(b)));
    if let Some(state) = root.get_mut("state").and_then(Item::as_table_like_mut) {
        add(state, WHOLE, true.into(), "so that no root describes half a transaction");
    }
    for position in 0..manifest.chains.len() {
        if let Some(chain) = root.get_mut("chain").and_then(|chains| chains.get_mut(position)?.as_table_like_mut()) {
            add(chain, "finalized", true.into(), "so that no reorg of a source chain can undo what operators read");
        }
    }
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let edited = document.to_string().replace("\r\n", "\n").replace('\n', line_end);
    Ok((text.replacen(body, &edited, 1), added))
}

/// Says which operators cannot run the plugin's contract calls, if there are any.
#[must_use]
pub fn gas_warning(manifest: &Manifest) -> Option<String> {
    (manifest.reads_chains() && manifest.call_gas > PORTABLE_CALL_GAS).then(|| {
        format!(
            "the plugin's contract calls have {} gas. Under Ethereum's Amsterdam fork, operators on Besu and on some releases of reth and \
             Nethermind cannot run them: write `call-gas = {PORTABLE_CALL_GAS}` at the top of avs.toml, if that is enough",
            manifest.call_gas
        )
    })
}

#[cfg(test)]
mod tests {
    use eigenshift_types::logic::Numbering;

    use super::*;

    const TOP: &str = "name = \"a\"  # ours\nversion = \"1\"\nworld = \"0.1\"\n";
    const IMPORTS: &str = "imports = [\n  \"chains\",\n  \"state\",\n]\n";
    const TABLES: &str = "\n# Sources.\n[[chain]]\nid = 1\nlag = \"1m\"\n[[chain]]\nid = 2\nlag = \"1m\"\n\
                          [[state.events]]\naddress = \"service-manager\"\n";
    const INLINE: &str =
        "chain = [{ id = 1, lag = \"1m\" }]\nstate = { events = [{ address = \"service-manager\" }] }\n";
    const DOTTED: &str = "chain = [{ id = 1, lag = \"1m\" }]\nstate.events = [{ address = \"service-manager\" }]\n";

    fn completed(text: &str) -> Result<(String, Vec<String>), ManifestError> {
        complete(&Manifest::parse(text).unwrap(), text, true)
    }

    #[test]
    fn a_manifest_with_only_its_required_keys_gets_every_safe_value_once() {
        for rest in [TABLES, INLINE, DOTTED] {
            let (text, _) = completed(&format!("{TOP}{IMPORTS}{rest}")).unwrap();
            let manifest = Manifest::parse(&text).unwrap();
            assert_eq!((manifest.rollback, manifest.numbering), (false, Some(Numbering::Contract)), "{text}");
            assert_eq!((manifest.call_gas, gas_warning(&manifest)), (16_000_000, None), "{text}");
            assert!(manifest.chains.iter().all(|chain| chain.finalized), "{text}");
            assert!(manifest.state.unwrap().whole_transactions, "{text}");
            assert_eq!(completed(&text).unwrap(), (text.clone(), Vec::new()));
        }
    }

    #[test]
    fn the_rest_of_the_file_stays_as_it_was_saved() {
        let plain = format!("# A comment.\n{TOP}\n# Limits.\n[limits]\nfuel = 1_000\n");
        for text in [plain.replace('\n', "\r\n"), format!("\u{feff}{plain}"), plain] {
            let (now, added) = complete(&Manifest::parse(&text).unwrap(), &text, false).unwrap();
            let line = if text.contains('\r') { "rollback = false\r\n" } else { "rollback = false\n" };
            assert_eq!((now.replace(line, ""), added.len()), (text, 1));
        }
    }

    #[test]
    fn imports_stays_the_last_line_before_the_tables() {
        let (text, _) = completed(&format!("{TOP}imports = [\"log\"]\n[limits]\n")).unwrap();
        assert_eq!(text, format!("{TOP}rollback = false\nnumbering = \"contract\"\nimports = [\"log\"]\n[limits]\n"));
    }

    #[test]
    fn the_authors_choices_stay() {
        let text = format!(
            "{TOP}rollback = true\nnumbering = \"cluster\"\ncall-gas = 30_000_000\nimports = [\"chains\"]\n\
             chain = [{{ id = 1, lag = \"1m\", finalized = false }}]\n"
        );
        assert_eq!(completed(&text).unwrap(), (text.clone(), Vec::new()));
        assert!(gas_warning(&Manifest::parse(&text).unwrap()).is_some_and(|text| text.contains("have 30000000 gas")));
    }

    #[test]
    fn steps_that_may_split_a_transaction_are_refused() {
        let text = format!("{TOP}{IMPORTS}{DOTTED}state.whole-transactions = false\n");
        assert!(matches!(completed(&text), Err(ManifestError::Value { line: 10, .. })), "{:?}", completed(&text));
    }
}
