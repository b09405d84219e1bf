//! Develop an AVS on one machine: see the demo, and create, run and test plugins.
//!
//! The `eigenshift` program has these commands. What an operator's node runs is in other crates.
//!
//! # Layout
//! - [`demo`]: `eigenshift demo` and `eigenshift devnet`.
//! - [`dev`]: `eigenshift dev` runs a plugin with three operators.
//! - [`author`]: `eigenshift plugin new`, `build`, and `test`, and the report of `inspect`.
//! - [`localnet`]: `eigenshift team localnet` launches an AVS with four node processes.
//! - [`rehearsal`]: `eigenshift team rehearse` plays EigenLayer on a local chain.
//! - [`cluster`]: operators in this process, with a chain.
//!
//! # Not here
//! Releasing a plugin and deploying it to a cluster: these need keys and the network (`host/cli`).

/// Prints a line with [`say`].
macro_rules! println {
    ($($text:tt)*) => { crate::say(&format!($($text)*)) };
}

pub mod author;
pub mod cluster;
pub mod demo;
pub mod dev;
mod download;
mod error;
pub mod localnet;
pub mod rehearsal;

pub use error::Error;

/// Prints a line. `println!` would panic when the reader of the output has closed it, as `head` does.
pub fn say(text: &str) {
    let _ = std::io::Write::write_fmt(&mut std::io::stdout(), format_args!("{text}\n"));
}

/// Prints a remark between the rows of `demo` and `dev`.
fn note(text: &str) {
    say(&format!("      -- {text}"));
}

/// Returns whether the user types yes. False without a terminal. Blocks.
#[must_use]
pub fn confirm(question: &str) -> bool {
    use std::io::{BufRead, IsTerminal, Read};
    const MAX_REPLY_BYTES: u64 = 64;
    let input = std::io::stdin();
    let mut reply = String::new();
    if input.is_terminal() {
        eprint!("{question} [yes/no] ");
        // A reply that cannot be read is no consent.
        let _ = input.lock().take(MAX_REPLY_BYTES).read_line(&mut reply);
    }
    matches!(reply.trim(), "yes" | "y")
}
