//! `avs.toml`, and what a node derives from it before it runs any code.

use eigenshift_plugin::Manifest;
use eigenshift_plugin::conflicts::{Deployment, conflicts};

pub fn check(input: &[u8]) {
    let Ok(text) = std::str::from_utf8(input) else { return };
    let Ok(manifest) = Manifest::parse(text) else { return };
    assert!(Manifest::parse_new(text).ok().is_none_or(|strict| strict == manifest));
    assert!(manifest.asks_beyond(&manifest).is_empty(), "an approval does not cover its own manifest");
    assert!(conflicts(&manifest, &Deployment::default()).len() < 1000);
    let schema: String = manifest.config.keys().map(|key| format!("config.{key} ")).collect();
    assert!(manifest.expand_schema(schema, text).unwrap_or_default().len() <= 64 << 10);
}
