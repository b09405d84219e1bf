//! Plugins and plugin hosts for tests.

pub mod asking;
pub mod attacks;
pub mod fixtures;
pub mod greedy;
pub mod guest;
pub mod stage;

use eigenshift_types::Bundle;

/// A Rust plugin from the folder `plugins`.
pub fn shipped(name: &str) -> Bundle {
    let read = |extension: &str| {
        let path = crate::components().join(format!("{name}.{extension}"));
        std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    };
    Bundle::new(read("wasm"), String::from_utf8(read("avs.toml")).unwrap())
}
