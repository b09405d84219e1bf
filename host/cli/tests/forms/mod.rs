//! Forms in which people write arguments: what the program understands, or what it says.

mod waiting;

use eigenshift_types::NodeId;

use crate::members::can_rotate;

/// Words of libraries that read values. They do not say what to write.
const JARGON: [&str; 9] = [
    "invalid digit",
    "cannot parse",
    "too large to fit",
    "is not in ",
    "relative URL",
    "empty host",
    "odd number",
    "invalid character",
    "invalid string length",
];

#[test]
fn invalid_arguments_never_show_a_raw_parser_error() {
    let mut commands = vec![<crate::Cli as clap::CommandFactory>::command()];
    let mut refusals = Vec::new();
    while let Some(command) = commands.pop() {
        commands.extend(command.get_subcommands().cloned());
        for argument in command.get_arguments().filter(|argument| argument.get_action().takes_values()) {
            let alone = clap::Arg::new("value").value_parser(argument.get_value_parser().clone());
            for value in ["", "x", "-1", "0", "1.5", "0x1", "99999999999999999999", "127.0.0.1:8545", "http://"] {
                let read = clap::Command::new("one").arg(&alone).try_get_matches_from(["one", "--", value]);
                refusals
                    .extend(read.err().map(|error| format!("{} {}: {error}", command.get_name(), argument.get_id())));
            }
        }
    }
    assert!(refusals.iter().any(|said| said.starts_with("dev operators") && said.contains("from 1 to 9")));
    refusals.retain(|said| JARGON.iter().any(|word| said.contains(word)));
    assert!(refusals.is_empty(), "{}", refusals.concat());
}

#[test]
fn no_help_text_shows_an_old_name() {
    let mut commands = vec![<crate::Cli as clap::CommandFactory>::command()];
    while let Some(mut command) = commands.pop() {
        commands.extend(command.get_subcommands().cloned());
        let help = command.render_long_help().to_string();
        let mut words = help.split(|letter: char| !letter.is_alphanumeric() && letter != '-');
        assert!(!words.any(|word| ["--found", "develop", "statement"].contains(&word)), "{help}");
    }
}

#[test]
fn an_unhealthy_leader_can_transfer_leadership_to_the_only_healthy_member() {
    let leader = NodeId(1);
    let other = NodeId(2);
    assert!(can_rotate(&[other], Some(leader), false));
    assert!(!can_rotate(&[leader], Some(leader), false));
    assert!(!can_rotate(&[other], Some(leader), true));
    assert!(can_rotate(&[leader, other], Some(leader), true));
}
