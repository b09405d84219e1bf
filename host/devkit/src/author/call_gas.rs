//! Gives a newly built plugin a gas limit for contract calls that every client grants.
//!
//! The limit is written into `avs.toml`, because it is part of the bundle: a stored bundle without the key keeps its 50 million, and
//! nodes of release 0.6 apply the same limit as newer ones.

use eigenshift_config::toml::line_of;
use eigenshift_plugin::Manifest;
use eigenshift_plugin::manifest::PORTABLE_CALL_GAS;

use super::error::AuthorError;
use super::project::{Project, replace};

/// Adds `call-gas` to the manifest of a plugin that reads a chain, unless it has the key. Blocks the thread.
pub(super) fn pin(project: &Project) -> Result<(), AuthorError> {
    let (manifest, mut text) = project.manifest()?;
    let is_missing = manifest.reads_chains() && line_of(&text, "call-gas").is_none();
    let Some(line) = line_of(&text, "imports").filter(|_| is_missing) else { return Ok(()) };
    let first = text.len() - text.trim_start_matches('\u{feff}').len();
    let start: usize = text.split_inclusive('\n').take(line - 1).map(str::len).sum();
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };
    text.insert_str(start.max(first), &format!("call-gas = {PORTABLE_CALL_GAS}{line_end}"));
    replace(&project.manifest, &text)?;
    eprintln!(
        "added `call-gas = {PORTABLE_CALL_GAS}` to {}: some clients grant a contract call no more. Raise it if your calls need more",
        project.manifest.display()
    );
    Ok(())
}

/// Says which operators cannot run the plugin's contract calls, if there are any.
#[must_use]
pub fn warning(manifest: &Manifest) -> Option<String> {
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
    use super::*;

    const REST: &str = "name = \"a\"\nversion = \"1\"\nworld = \"0.1\"\n[limits]\nfuel = 1000\n";

    fn pinned(text: &str) -> (Manifest, String) {
        let folder = tempfile::tempdir().unwrap();
        let project = Project::at(folder.path());
        std::fs::write(&project.manifest, text).unwrap();
        pin(&project).unwrap();
        project.manifest().unwrap()
    }

    #[test]
    fn a_build_adds_the_limit_and_keeps_the_rest_of_the_file() {
        let plain = format!("imports = [\n  \"chain\",\n]\n{REST}");
        for text in [format!("# A comment.\n{plain}"), plain.replace('\n', "\r\n"), format!("\u{feff}{plain}"), plain] {
            assert!(warning(&Manifest::parse(&text).unwrap()).is_some_and(|text| text.contains("have 50000000 gas")));
            let (manifest, now) = pinned(&text);
            assert_eq!((manifest.call_gas, warning(&manifest)), (16_000_000, None));
            let line = if text.contains('\r') { "call-gas = 16000000\r\n" } else { "call-gas = 16000000\n" };
            assert_eq!(now.replace(line, ""), text);
        }
    }

    #[test]
    fn a_chosen_limit_stays_and_a_plugin_without_a_chain_gets_none() {
        for (top, is_warned) in [("imports = [\"chain\"]\ncall-gas = 30_000_000", true), ("imports = [\"log\"]", false)]
        {
            let text = format!("{top}\n{REST}");
            let (manifest, now) = pinned(&text);
            assert_eq!((warning(&manifest).is_some(), now), (is_warned, text));
        }
    }
}
