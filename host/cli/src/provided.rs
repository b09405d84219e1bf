//! The flags `--secret` and `--set`.

use std::path::PathBuf;

use clap::Args;
use eigenshift_service::config::edit::PluginInputs;

/// What an operator gives a plugin on the command line.
#[derive(Args, Debug, Default)]
pub struct ProvidedArgs {
    /// Give the plugin the secret NAME, which is in FILE. The node's user must be able to read the file. May be repeated.
    #[arg(long = "secret", value_name = "NAME=FILE", value_parser = secret)]
    pub secrets: Vec<(String, PathBuf)>,
    /// Set a configuration value of the plugin. May be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE", value_parser = pair)]
    pub values: Vec<(String, String)>,
}

impl ProvidedArgs {
    pub fn inputs(&self) -> PluginInputs {
        PluginInputs { secrets: self.secrets.clone(), values: self.values.clone() }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("write a name from the plugin's avs.toml, = and its value")]
struct InvalidPair;

fn pair(text: &str) -> Result<(String, String), InvalidPair> {
    let is_name = |name: &str| (1..=64).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic());
    let (name, value) = text.split_once('=').filter(|(name, _)| is_name(name)).ok_or(InvalidPair)?;
    Ok((name.to_owned(), value.to_owned()))
}

fn secret(text: &str) -> Result<(String, PathBuf), InvalidPair> {
    pair(text).map(|(name, file)| (name, file.into()))
}
