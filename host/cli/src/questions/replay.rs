//! Builds the shell commands that replay a question with `eigenshift plugin test`.
//!
//! Users paste them, so they contain only numbers, hexadecimal values and the user's own options, never a member's text.
//! Endpoints are shell variables: a descriptor has none, and those of a configuration may contain access keys.

use eigenshift_engine::status::{QuestionKind, Story};
use eigenshift_state::Step;
use eigenshift_types::{B256, BlockRef, Service};

/// A plugin returns no longer request.
const MAX_REQUEST_BYTES: usize = 64 * 1024;

pub(super) struct Replay<'a> {
    pub service: &'a Service,
    pub source_chains: &'a [u64],
    /// If the AVS has shared state: the options with which `state export` finds its members.
    pub map_source: Option<String>,
}

impl Replay<'_> {
    /// Says what the commands need.
    pub(super) fn instructions(&self) -> String {
        let sources: Vec<String> =
            self.source_chains.iter().map(|id| format!(", RPC_URL_{id} to one of chain {id}")).collect();
        format!(
            "to replay it, set RPC_URL to an endpoint of chain {}{}, and run this in the plugin's project, with \
             --secret NAME=FILE for each secret:",
            self.service.chain_id,
            sources.concat()
        )
    }

    fn plugin_test(&self) -> String {
        let sources: Vec<String> =
            self.source_chains.iter().map(|id| format!(" --chain-rpc \"$RPC_URL_{id}\"")).collect();
        format!("eigenshift plugin test --rpc \"$RPC_URL\"{}", sources.concat())
    }

    /// Without `tx`, the command has a placeholder.
    pub(super) fn of_transaction(&self, tx: Option<B256>) -> String {
        let tx = tx.map_or("HASH".to_owned(), |tx| tx.to_string());
        format!("{} --service-manager {} --tx {tx}", self.plugin_test(), self.service.service_manager)
    }

    /// Exports the map first, unless the step starts from the empty one. An earlier export stays, because members delete
    /// old versions. Without the step's request, the current map is the best guess.
    fn of_step(&self, story: &Story, tx: B256) -> Option<String> {
        let source = self.map_source.as_ref()?;
        let step = story.request.as_ref().and_then(|request| Step::of_request(request, self.service.service_manager));
        let file = format!("replay-{:.10}.map", tx.to_string());
        let test = self.of_transaction(Some(tx));
        let root = match step.map(|step| step.start.root) {
            Some(root) if root.is_zero() => return None,
            Some(root) => format!(" --root {root}"),
            None => String::new(),
        };
        Some(format!("[ -f {file} ] || eigenshift state export {file}{root} {source}\n{test} --map {file}"))
    }

    /// `--tx` reads only the AVS's chain, so other questions are replayed from their task's request. None if that is
    /// unknown.
    pub(super) fn of_story(&self, story: &Story) -> Option<String> {
        let question = &story.question;
        if let Some(tx) = question.tx.filter(|_| question.kind == QuestionKind::Event) {
            return Some(self.of_step(story, tx).unwrap_or_else(|| self.of_transaction(Some(tx))));
        }
        let index = question.task?;
        let request = story.request.as_ref().filter(|request| request.len() <= MAX_REQUEST_BYTES)?;
        let BlockRef { number, hash } = story.reference_block?;
        let time = story.reference_time?;
        let Service { chain_id, service_manager, .. } = self.service;
        let plugin_test = self.plugin_test();
        Some(format!(
            r#"cat > replay-{index}.toml <<EOF
[[task]]
name = "task {index}"
index = {index}
request = "{request}"
refused = "unknown" # with a result, the request is not encoded again
block = {number}
block-hash = "{hash}"
time = {time}
chain-id = {chain_id}
service-manager = "{service_manager}"
EOF
{plugin_test} --tasks replay-{index}.toml --record --online"#
        ))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use eigenshift_types::Address;

    use super::super::tests::story;
    use super::*;

    fn commands(story: &Story) -> Option<String> {
        let service = serde_json::json!({ "avs": "oracle", "chain_id": 1, "service_manager": Address::ZERO });
        let service: Service = serde_json::from_str(&service.to_string()).unwrap();
        Replay { service: &service, source_chains: &[10], map_source: None }.of_story(story)
    }

    #[test]
    fn each_kind_of_question_gets_a_valid_command_without_a_members_text() {
        for kind in [QuestionKind::Event, QuestionKind::SourceEvent, QuestionKind::Slot, QuestionKind::Request] {
            let mut story = story("$(hostile)");
            story.question.id = "$(hostile)".to_owned();
            story.question.kind = kind;
            let commands = commands(&story).unwrap();
            assert!(!commands.contains("hostile"), "{commands}");
            assert_eq!(commands.contains("--tx 0x0101"), kind == QuestionKind::Event, "{commands}");
            assert_eq!(commands.contains("request = \"0x2a\""), kind != QuestionKind::Event, "{commands}");
            let words = commands.lines().next_back().unwrap().split(' ');
            let words = words.map(|word| if word.starts_with("\"$RPC_URL") { "http://127.0.0.1:8545" } else { word });
            crate::Cli::try_parse_from(words).unwrap();
        }
    }

    #[test]
    fn an_event_of_a_source_chain_has_no_command_until_it_has_a_task() {
        let mut story = story("");
        story.question.kind = QuestionKind::SourceEvent;
        story.request = None;
        assert_eq!(commands(&story), None);
    }
}
