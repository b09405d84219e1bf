//! Writes the results of a test run to `tasks.toml`, preserving comments and all other content.

use eigenshift_chain::Header;
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TableLike, TomlError, value};

use super::event::Submission;
use super::learned::number;
use super::secrets::placeholder;
use super::tasks::{RecordedTask, Response, TaskResult, TextOrHex};

/// The result to record for one task.
pub(super) struct TaskUpdate {
    pub name: String,
    /// Whether the task's request was encoded from field values.
    pub is_typed: bool,
    pub result: TaskResult,
    pub submission: Option<Submission>,
}

/// Why results cannot be written to a `tasks.toml`.
#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    #[error(transparent)]
    Toml(#[from] TomlError),
    #[error("write each task as a table of its own, with the header [[task]] or [[question]]")]
    InlineTasks,
    #[error("write each {name} with the header [[task.{name}]] or [[question.{name}]]")]
    InlineEntries { name: &'static str },
}

/// Returns the table of the task with this name.
fn task_table<'a>(file: &'a mut DocumentMut, name: &str) -> Result<&'a mut Table, RecordingError> {
    // The only arrays of tables are [[task]] and [[question]].
    let arrays = file.iter_mut().filter_map(|(_, item)| item.as_array_of_tables_mut());
    let has_name = |task: &&mut Table| task.get("name").and_then(Item::as_str) == Some(name);
    arrays.flat_map(|array| array.iter_mut()).find(has_name).ok_or(RecordingError::InlineTasks)
}

/// Sets a value. An existing key keeps its place and its comments.
fn set(table: &mut dyn TableLike, key: &str, mut new: Item) {
    let Some(old) = table.get_mut(key) else {
        table.insert(key, new);
        return;
    };
    if let (Some(old), Some(new)) = (old.as_value(), new.as_value_mut()) {
        *new.decor_mut() = old.decor().clone();
    }
    *old = new;
}

/// Sets a string of bytes, unless the file has the same bytes in any notation.
fn set_bytes(table: &mut dyn TableLike, key: &str, new: Item) {
    let bytes = |item: &Item| item.as_str()?.parse::<TextOrHex>().ok();
    if table.get(key).and_then(bytes) != bytes(&new) {
        set(table, key, new);
    }
}

/// Appends a `[[task]]` after everything else, including trailing comments.
pub(super) fn append_task(text: &str, task: Table) -> String {
    let mut new = DocumentMut::new();
    new.insert("task", Item::ArrayOfTables(std::iter::once(task).collect()));
    let separator = match text {
        "" => "",
        _ if text.ends_with('\n') => "\n",
        _ => "\n\n",
    };
    format!("{text}{separator}{new}")
}

/// Gives each of these secrets its placeholder as a test value, unless it has one. The tasks then run without the real secrets.
pub(super) fn record_test_secrets<'a>(
    text: &str,
    names: impl Iterator<Item = &'a str>,
) -> Result<String, RecordingError> {
    let mut file: DocumentMut = text.parse()?;
    for name in names {
        let secrets = file.entry("secrets").or_insert_with(toml_edit::table).as_table_like_mut();
        if let Some(secrets) = secrets.filter(|secrets| !secrets.contains_key(name)) {
            secrets.insert(name, value(placeholder(name)));
        }
    }
    Ok(file.to_string())
}

/// Adds what the tasks have read from a real chain and from real HTTP servers. A new HTTP reply replaces the former one.
pub(super) fn record_reads(text: &str, tasks: &[RecordedTask]) -> Result<String, RecordingError> {
    let mut file: DocumentMut = text.parse()?;
    for recorded in tasks {
        let task = task_table(&mut file, &recorded.name)?;
        if let Some(Header { block, timestamp, .. }) = recorded.newest {
            set(task, "block", number(block.number));
            set(task, "block-hash", value(block.hash.to_string()));
            set(task, "time", number(timestamp));
        }
        let mut renewable: Vec<_> =
            recorded.reads.exchanges.iter().enumerate().filter(|(_, old)| !old.is_staged).collect();
        for (name, entry) in recorded.reads.captured.entries() {
            let name = if name == "call" && recorded.question.is_some() { "read" } else { name };
            let entries = task.entry(name).or_insert_with(|| Item::ArrayOfTables(ArrayOfTables::new()));
            let entries = entries.as_array_of_tables_mut().ok_or(RecordingError::InlineEntries { name })?;
            let stale = renewable.iter().position(|(_, old)| name == "http" && old.is_renewed_by(&entry));
            let position = stale.map_or(entries.len(), |at| renewable.remove(at).0);
            match entries.get_mut(position) {
                Some(old) => renew(old, &entry),
                None => entries.push(entry),
            }
        }
    }
    Ok(file.to_string())
}

/// Updates an HTTP entry in place, so that its comments stay.
fn renew(old: &mut Table, new: &Table) {
    for key in ["body", "status", "headers", "gzip", "returns"] {
        match new.get(key) {
            Some(item) => set(old, key, item.clone()),
            None => drop(old.remove(key)),
        }
    }
}

/// Writes the tasks' results.
pub(super) fn record_results(text: &str, updates: &[TaskUpdate]) -> Result<String, RecordingError> {
    let mut file: DocumentMut = text.parse()?;
    for TaskUpdate { name, is_typed, result, submission } in updates {
        let task = task_table(&mut file, name)?;
        if *is_typed {
            set(task, "typed", value(true));
        }
        match result {
            TaskResult::Refused(code) => {
                set(task, "refused", value(code));
                set_responses(task, &[]);
            }
            TaskResult::Responses(responses) => {
                task.remove("refused");
                set_responses(task, responses);
            }
        }
        if let Some(Submission { to, data }) = submission {
            if let Some(table) = task.entry("submission").or_insert_with(toml_edit::table).as_table_like_mut() {
                set_bytes(table, "to", value(to.to_string()));
                set_bytes(table, "data", value(data.0.to_string()));
            }
        } else {
            task.remove("submission");
        }
    }
    Ok(file.to_string())
}

/// Updates the existing tables in place, so that their comments stay.
fn set_responses(task: &mut Table, responses: &[Response]) {
    if responses.is_empty() {
        task.remove("response");
        return;
    }
    let old = task.get("response").and_then(Item::as_array_of_tables);
    let update = |(position, response): (usize, &Response)| {
        let mut table = old.and_then(|old| old.get(position)).cloned().unwrap_or_default();
        set_bytes(&mut table, "key", response.key.to_item());
        set_bytes(&mut table, "payload", response.payload.to_item());
        set_bytes(&mut table, "digest", value(response.digest.to_string()));
        table
    };
    let new: ArrayOfTables = responses.iter().enumerate().map(update).collect();
    if old.is_none() {
        // The key of an inline array has spaces that do not belong into a header.
        task.remove("response");
    }
    set(task, "response", Item::ArrayOfTables(new));
}

#[cfg(test)]
mod tests {
    use eigenshift_types::B256;

    use super::super::schema::Schema;
    use super::super::tasks::parse;
    use super::*;

    fn update(name: &str, result: TaskResult) -> TaskUpdate {
        TaskUpdate { name: name.to_owned(), is_typed: false, result, submission: None }
    }

    fn responses(name: &str, payload: &'static [u8]) -> TaskUpdate {
        let data = |bytes: &'static [u8]| TextOrHex(bytes.into());
        let response = Response { key: data(b"0"), payload: data(payload), digest: B256::repeat_byte(7) };
        update(name, TaskResult::Responses(vec![response]))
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
        let refused = update("second", TaskResult::Refused("plugin-invalid-task".to_owned()));
        let updates = [responses("first", b"one"), refused, responses("third", &[0xff])];
        let new = record_results(TEXT, &updates).unwrap();
        for kept in
            ["# About the file.", "# About the first.\n[[task]]", "name = \"first\" # of all", "[[task.header]]"]
        {
            assert!(new.contains(kept), "{kept}: {new}");
        }
        for kept in ["# About the second.\n[[task]]", "# About the third.\n[[task]]", "# The end."] {
            assert!(new.contains(kept), "{kept}: {new}");
        }
        assert!(!new.contains("plugin-trap") && !new.contains("old"), "{new}");
        assert!(new.contains("payload = \"one\"") && new.contains("payload = \"0xff\""), "{new}");
        // Recording the same results again changes nothing.
        assert_eq!(record_results(&new, &updates).unwrap(), new);
    }

    #[test]
    fn a_changed_response_keeps_its_comments_and_layout() {
        let before = TEXT.replace("payload = \"old\"", "payload   = \"old\" # as text");
        let after = before.replace("\"old\"", "\"new\"").replace(&format!("{:064x}", 1), &"07".repeat(32));
        assert_eq!(record_results(&before, &[responses("second", b"new")]).unwrap(), after);
    }

    #[test]
    fn a_typed_request_stays_as_written_and_is_encoded_again() {
        let text = "[[task]]\nname = \"a\"\nrequest = \"12\" # a dozen\n";
        let refused = TaskUpdate { is_typed: true, ..update("a", TaskResult::Refused("plugin-error".to_owned())) };
        let new = record_results(text, &[refused]).unwrap();
        assert!(new.starts_with(text), "{new}");
        let request_bytes = |text: &str| {
            let mut task = parse(text).unwrap().tasks.remove(0);
            task.encode(&Schema::of("(uint256 number) -> ()"));
            task.task.request.len()
        };
        assert_eq!(request_bytes(&new), 32);
        // Earlier releases recorded text without the mark only if the plugin got it as it is.
        assert_eq!(request_bytes(&new.replace("typed = true", "")), 2);
    }

    #[test]
    fn only_a_secret_without_a_test_value_gets_one() {
        let text = format!("[secrets]\nold = \"a test value\"\n{TEXT}");
        let new = record_test_secrets(&text, ["old", "new"].into_iter()).unwrap();
        assert_eq!(new.replace("new = \"__secret_new__\"\n", ""), text);
        let new = record_test_secrets(TEXT, ["new"].into_iter()).unwrap();
        assert_eq!(format!("{:?}", parse(&new).unwrap().secrets), r#"{"new"}"#);
    }

    #[test]
    fn other_forms_of_a_file_are_refused_or_kept_whole() {
        let inline = "task = [{ name = \"first\", request = \"x\" }]\n";
        assert!(record_results(inline, &[responses("first", b"one")]).is_err());
        let text = "[[task]]\nname = \"first\"\nrequest = \"\"\"\n[[task]]\n\"\"\"\n";
        assert!(record_results(text, &[responses("first", b"one")]).unwrap().starts_with(text));
    }
}
