//! The gas rules of the chain on which a project will launch, and whether an answer's limits have enough headroom under them.

use std::path::Path;

use eigenshift_chain::networks::{Network, OTHER};
use eigenshift_chain::{Fork, GasProfile};
use eigenshift_config::toml::from_str;
use eigenshift_env::files::{FileError, file_error, read_text};
use toml::Table;

use super::project::Project;

const MAX_LAUNCH_FILE_BYTES: u64 = 256 * 1024;

/// A limit must exceed the measured gas by this much: other inputs and other state cost more, and each call keeps 1/64.
const HEADROOM_PERCENT: u64 = 25;

/// What a launch file says about gas.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GasRules {
    /// The forks that are active or scheduled, oldest first.
    pub forks: &'static [Fork],
    /// `answer-gas` under `[fees]`.
    pub answer_gas: Option<u64>,
}

impl GasRules {
    /// Reads the project's `launch.toml`, if it has one. Blocks the thread.
    pub fn of(project: &Project) -> Self {
        let path = project.manifest.with_file_name("launch.toml");
        let file = if path.exists() { read(&path) } else { Ok(Table::new()) };
        // A draft of that file must not stop a test.
        let file = file.inspect_err(|error| eprintln!("warning: assuming the gas prices of Ethereum: {error}"));
        Self::from_launch_file(&file.unwrap_or_default())
    }

    pub fn from_launch_file(file: &Table) -> Self {
        let number = |value: Option<&toml::Value>| u64::try_from(value?.as_integer()?).ok();
        let forks: &'static [Fork] = match number(file.get("chain-id")) {
            // Sepolia and Hoodi.
            Some(11_155_111 | 560_048) => &[Fork::Amsterdam],
            Some(chain_id) if chain_id != 1 && Network::of(chain_id) != OTHER => &[Fork::Osaka],
            // Ethereum forks on 26 January 2027. An unknown chain may follow it.
            _ => &[Fork::Osaka, Fork::Amsterdam],
        };
        Self { forks, answer_gas: number(file.get("fees").and_then(|fees| fees.get("answer-gas"))) }
    }

    pub fn oldest(self) -> Fork {
        self.forks.first().copied().unwrap_or_default()
    }

    /// The fork under which a launch will spend most of its life.
    pub fn newest(self) -> Fork {
        self.forks.last().copied().unwrap_or_default()
    }
}

fn read(path: &Path) -> Result<Table, FileError> {
    from_str(&read_text(path, MAX_LAUNCH_FILE_BYTES)?).map_err(|why| file_error(path, why))
}

/// The limits that apply to one answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct GasLimits {
    /// The question's `callbackGas`, if its consumer has code.
    pub callback: Option<u64>,
    /// The most gas that `Fees` refunds besides the callback's.
    pub answer: Option<u64>,
}

impl GasLimits {
    pub fn describe(self, fork: Fork, profile: &GasProfile) -> String {
        let mut parts = vec![format!("under {fork:?}: answer {}", profile.total)];
        parts.extend(profile.after_event.map(|gas| format!("_onAnswer and _afterAnswer {gas}")));
        parts.extend(profile.callback.zip(self.callback).map(|(gas, limit)| format!("callback {gas} of {limit}")));
        parts.join(", ")
    }

    pub fn warnings(self, fork: Fork, profile: &GasProfile) -> Vec<String> {
        let callback = profile.callback.unwrap_or(0);
        let rest = profile.total.saturating_sub(callback);
        let checks = [
            ("the callback", callback, "`callbackGas`", self.callback, "nodes do not repeat a failed callback"),
            ("the answer", rest, "`answer-gas`", self.answer, "operators pay for the excess"),
        ];
        let mut warnings = Vec::new();
        for (what, used, name, limit, consequence) in checks {
            let wanted = used + used * HEADROOM_PERCENT / 100;
            if let Some(limit) = limit.filter(|limit| *limit < wanted) {
                warnings.push(format!(
                    "under {fork:?}, {what} needs {used} gas, and {name} is {limit}: raise it to at least {wanted}, \
                     because {consequence}"
                ));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_launch_file_chooses_the_forks_and_an_unknown_chain_gets_those_of_ethereum() {
        let both = [Fork::Osaka, Fork::Amsterdam];
        for (text, forks) in [
            ("", &both[..]),
            ("chain-id = 1", &both[..]),
            ("chain-id = 31337", &both[..]),
            ("chain-id = 'base'", &both[..]),
            ("chain-id = 11155111", &both[1..]),
            ("chain-id = 8453", &both[..1]),
        ] {
            assert_eq!(GasRules::from_launch_file(&text.parse::<Table>().unwrap()).forks, forks, "{text}");
        }
    }

    #[test]
    fn a_limit_needs_a_quarter_of_headroom() {
        let profile = GasProfile { total: 500_000, after_event: Some(1), callback: Some(100_000) };
        let warnings = |callback, answer| {
            GasLimits { callback: Some(callback), answer: Some(answer) }.warnings(Fork::Amsterdam, &profile).concat()
        };
        assert_eq!(warnings(125_000, 500_000), "");
        assert!(warnings(124_999, 500_000).contains("`callbackGas` is 124999: raise it to at least 125000"));
        assert!(warnings(125_000, 499_999).contains("`answer-gas` is 499999: raise it to at least 500000"));
    }
}
