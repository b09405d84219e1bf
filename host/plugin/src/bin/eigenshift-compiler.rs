//! Compiles one component. A plugin host starts this program when `Compiler::Child` names it. An application that embeds the host needs it
//! only if its own executable does not call `compile::child`.

use std::process::ExitCode;

fn main() -> ExitCode {
    eigenshift_plugin::compile::child(std::env::args_os().skip(1))
}
