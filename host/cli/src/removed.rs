//! Names the replacement of a command or flag that no longer exists.

use clap::error::{ContextKind, ErrorKind};

const REMOVED: [(&str, &str); 4] = [
    ("--found", "use --bootstrap"),
    ("develop", "use `eigenshift devnet`"),
    ("statement", "use `eigenshift operator authorize`"),
    ("--world", "omit it, because the SDK derives the world from the plugin"),
];

/// Returns the parser's error, unless that is about a removed name.
pub fn explain(error: clap::Error) -> clap::Error {
    let unknown = error.get(ContextKind::InvalidSubcommand).or_else(|| error.get(ContextKind::InvalidArg));
    let unknown = unknown.map(ToString::to_string).unwrap_or_default();
    match REMOVED.into_iter().find(|(name, _)| *name == unknown) {
        Some((name, fix)) => clap::Error::raw(ErrorKind::UnknownArgument, format!("{name} was removed: {fix}\n")),
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Cli;

    #[test]
    fn a_removed_command_or_flag_names_its_replacement() {
        for (line, replacement) in [
            ("run --found oracle", "use --bootstrap"),
            ("run --found=oracle", "use --bootstrap"),
            ("cluster recover --found", "use --bootstrap"),
            ("develop --row 2", "eigenshift devnet"),
            ("operator statement join.json", "operator authorize"),
            ("plugin build --world plugin", "omit it"),
            ("run --lost", "unexpected argument"),
        ] {
            let error = Cli::try_parse_from(["eigenshift"].into_iter().chain(line.split(' '))).unwrap_err();
            let said = explain(error).to_string();
            assert!(said.contains(replacement), "{line}: {said}");
        }
    }
}
