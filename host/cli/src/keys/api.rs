//! `eigenshift keys api`: generate an application's API key.

use clap::Args;
use eigenshift_env::Env;
use eigenshift_service::config::client_name;
use eigenshift_types::{AvsId, sha256};
use zeroize::Zeroizing;

use crate::say;

/// Tells a key from its hash, and lets secret scanners recognize it.
const KEY_PREFIX: &str = "esk_";

#[derive(Args, Debug)]
pub struct ApiKeyArgs {
    /// A name for the application.
    #[arg(value_parser = client_name)]
    name: String,
    /// An AVS that the application may use. May be repeated.
    #[arg(long, value_name = "ID", required = true)]
    avs: Vec<AvsId>,
}

pub(super) fn generate(args: &ApiKeyArgs, env: &Env) {
    let key = Zeroizing::new(format!("{KEY_PREFIX}{}", hex::encode(env.random_32())));
    say(&format!("API key  {}\n", key.as_str()));
    say("The key is stored nowhere. Add this below [applications] in the configuration, and send the node SIGHUP:\n");
    say(&section(args, &key));
}

fn section(ApiKeyArgs { name, avs }: &ApiKeyArgs, key: &str) -> String {
    let avs: Vec<String> = avs.iter().map(|id| format!("\"{id}\"")).collect();
    let hash = hex::encode(sha256(key.as_bytes()));
    format!("[[applications.client]]\nname = \"{name}\"\nkey-sha256 = \"{hash}\"\navs = [{}]", avs.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_printed_section_is_valid_and_holds_only_the_hash_of_the_key() {
        let args = ApiKeyArgs { name: "shop".to_owned(), avs: vec!["price-oracle".parse().unwrap()] };
        let section = section(&args, "esk_s3cr3t");
        assert!(!section.contains("s3cr3t"));
        let example = include_str!("../../../../examples/price-oracle/operator-1.toml");
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{example}\n[applications]\nlisten = \"127.0.0.1:0\"\n{section}")).unwrap();
        let config = eigenshift_service::config::read(file.path());
        assert_eq!(config.unwrap().applications.unwrap().clients[0].key_sha256, sha256(b"esk_s3cr3t"));
    }
}
