//! Writes the results of a test run to `tasks.toml`, preserving comments and all other content.

use eigenshift_chain::Header;
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TomlError, value};

use super::learned::number;
use super::tasks::{RecordedTask, Response, TaskResult, TextOrHex};

/// The data to record for one task.
pub struct TaskUpdate {
    /// The encoding of the task's request.
    request: String,
    pub result: TaskResult,
    /// The chain's newest block, if the file does not specify a block for the task.
    block: Option<Header>,
    /// Replies from a real chain and real HTTP servers, each with the name of its TOML table.
    captured: Vec<(&'static str, Table)>,
}

impl TaskUpdate {
    pub fn of(task: &RecordedTask, result: TaskResult) -> Self {
        let request = TextOrHex(task.task.request.clone()).to_text();
        Self { request, result, block: task.newest, captured: task.reads.captured.entries() }
    }
}

/// Why results cannot be written to a `tasks.toml`.
#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    #[error(transparent)]
    Toml(#[from] TomlError),
    #[error("write each task as a table of its own, with the header [[task]]")]
    InlineTasks,
    #[error("write each {name} with the header [[task.{name}]]")]
    InlineEntries { name: &'static str },
}

/// Applies `updates`, one for each task in file order, to the text of a `tasks.toml`.
pub fn record(text: &str, updates: &[TaskUpdate]) -> Result<String, RecordingError> {
    let mut file: DocumentMut = text.parse()?;
    let tasks = file.get_mut("task").and_then(Item::as_array_of_tables_mut);
    let tasks = tasks.ok_or(RecordingError::InlineTasks)?;
    for (task, TaskUpdate { request, result, block, captured }) in tasks.iter_mut().zip(updates) {
        let known = task.get("request").and_then(Item::as_str).and_then(|text| text.parse().ok());
        if known != request.parse::<TextOrHex>().ok() {
            task.insert("request", value(request));
        }
        if let Some(Header { block, timestamp, .. }) = block {
            task.insert("block", number(block.number));
            task.insert("block-hash", value(block.hash.to_string()));
            task.insert("time", number(*timestamp));
        }
        for (name, entry) in captured {
            let entries = task.entry(name).or_insert_with(|| Item::ArrayOfTables(ArrayOfTables::new()));
            let entries = entries.as_array_of_tables_mut();
            entries.ok_or(RecordingError::InlineEntries { name })?.push(entry.clone());
        }
        task.remove("response");
        match result {
            TaskResult::Refused(code) => drop(task.insert("refused", value(code))),
            TaskResult::Responses(responses) => {
                task.remove("refused");
                if !responses.is_empty() {
                    task.insert("response", Item::ArrayOfTables(responses.iter().map(table).collect()));
                }
            }
        }
    }
    Ok(file.to_string())
}

fn table(response: &Response) -> Table {
    Table::from_iter([
        ("key", value(response.key.to_text())),
        ("payload", value(response.payload.to_text())),
        ("digest", value(response.digest.to_string())),
    ])
}

#[cfg(test)]
mod tests {
    use eigenshift_types::B256;

    use super::*;

    fn update(request: &str, result: TaskResult) -> TaskUpdate {
        TaskUpdate { request: request.to_owned(), result, block: None, captured: Vec::new() }
    }

    fn responses(request: &str, payload: &'static [u8]) -> TaskUpdate {
        let data = |bytes: &'static [u8]| TextOrHex(bytes.into());
        let response = Response { key: data(b"0"), payload: data(payload), digest: B256::repeat_byte(7) };
        update(request, TaskResult::Responses(vec![response]))
    }

    const TEXT: &str = "# About the file.

[config]
a = 1

# About the first.
[[task]]
name = \"first\" # of all
refused = \"plugin-trap\"
request = \"x\"

[[task.header]]
block = 1
time = 2

# About the second.
[[task]]
name = \"second\"
request = \"y\"

[[task.response]]
key = \"0\"
payload = \"old\"
# Goes with it.
digest = \"0x0000000000000000000000000000000000000000000000000000000000000001\"

# About the third.
[[task]]
name = \"third\"
request = \"z\"
# The end.
";

    #[test]
    fn results_are_replaced_and_everything_else_stays() {
        let refused = || update("y", TaskResult::Refused("plugin-invalid-task".to_owned()));
        let new = record(TEXT, &[responses("x", b"one"), refused(), responses("0x0c", &[0xff])]).unwrap();
        for kept in
            ["# About the file.", "# About the first.\n[[task]]", "name = \"first\" # of all", "[[task.header]]"]
        {
            assert!(new.contains(kept), "{kept}: {new}");
        }
        for kept in ["# About the second.\n[[task]]", "# About the third.\n[[task]]", "# The end."] {
            assert!(new.contains(kept), "{kept}: {new}");
        }
        assert!(new.contains("request = \"0x0c\"") && !new.contains("request = \"z\""), "{new}");
        assert!(!new.contains("plugin-trap") && !new.contains("old"), "{new}");
        assert!(new.contains("payload = \"one\"") && new.contains("payload = \"0xff\""), "{new}");
        // Recording the same results again changes nothing.
        assert_eq!(record(&new, &[responses("x", b"one"), refused(), responses("0x0c", &[0xff])]).unwrap(), new);
    }

    #[test]
    fn other_forms_of_a_file_are_refused_or_kept_whole() {
        let inline = "task = [{ name = \"first\", request = \"x\" }]\n";
        assert!(record(inline, &[responses("x", b"one")]).is_err());
        let text = "[[task]]\nname = \"first\"\nrequest = \"\"\"\n[[task]]\n\"\"\"\n";
        assert!(record(text, &[responses("[[task]]\n", b"one")]).unwrap().starts_with(text));
    }
}
