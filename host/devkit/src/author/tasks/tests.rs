use super::*;

const WHOLE: &str = r#"
[config]
feed = "EUR/USD"
number = 7

[secrets]
api-key = "not-a-real-one"

[[task]]
name = "first"
request = "EUR"
index = 3
time = 12
block = 100

[[task.call]]
to = "0x2222222222222222222222222222222222222222"
data = "0x01"
returns = "0x02"

[[task.call]]
to = "0x2222222222222222222222222222222222222222"
data = "0x01"
block = 90
reverts = ""

[[task.log]]
address = "0x2222222222222222222222222222222222222222"
block = 95

[[task.http]]
method = "POST"
url = "https://api.example.org:443?q"
body = "b"
status = 404
headers = { x-own = "1" }
returns = "{}"

[[task.response]]
key = "0"
payload = "0xff"
digest = "0x0000000000000000000000000000000000000000000000000000000000000001"

[[task]]
name = "second"
request = "0x"
refused = "plugin-invalid-task"
"#;

#[test]
fn a_whole_file_is_read() {
    let tasks = parse(WHOLE).unwrap();
    assert_eq!(tasks.config["feed"], "EUR/USD");
    assert_eq!(tasks.config["number"], "7");
    let [first, second] = tasks.tasks.as_slice() else { unreachable!() };
    assert_eq!((&first.task.request[..], first.task.index, first.task.reference_block.number), (&b"EUR"[..], 3, 100));
    assert!(matches!(&first.expected, Some(TaskResult::Responses(responses)) if responses.len() == 1));
    assert_eq!(second.expected, Some(TaskResult::Refused("plugin-invalid-task".to_owned())));
}

#[test]
fn an_error_names_the_line() {
    for (from, to, expected) in [
        ("index = 3", "indx = 3", ["line 12", "indx"]),
        ("name = \"second\"", "name = \"first\"", ["two tasks", "first"]),
        ("name = \"second\"", "name = \"\"", ["line 44", "1 to 64"]),
        ("returns = \"0x02\"", "", ["line 9", "`returns` or `reverts`"]),
        ("request = \"EUR\"", "request = \"0x1\"", ["line 11", "two digits from 0 to f"]),
        ("key = \"0\"", "key = \"0\"\nother = 1", ["line 41", "other"]),
        ("request = \"EUR\"", "", ["line 9", "either `request` or [task.event]"]),
        ("time = 12", "anchor = [{ chain = 5, block = 1 }, { chain = 5, block = 2 }]", ["line 9", "two anchors"]),
        (
            "request = \"EUR\"",
            "event = { block = 1, address = \"0x2222222222222222222222222222222222222222\" }",
            ["line 9", "needs `chain`"],
        ),
        ("time = 12", "time = -1", ["line 13", "non-negative"]),
        ("time = 12", "refused = \"x\"", ["line 9", "keep one of them"]),
        ("feed = \"EUR/USD\"", "feed = [1]", ["line 3", "write text"]),
        ("not-a-real-one", "x", ["api-key", "bytes"]),
        ("https://api", "api", ["line 31", "no scheme"]),
        ("method = \"POST\"", "method = \"PO ST\"", ["line 31", "method"]),
        ("status = 404", "status = 4", ["line 31", "status"]),
        ("x-own = \"1\"", "\"x own\" = \"1\"", ["line 31", "header"]),
        ("returns = \"{}\"", "", ["line 31", "either `returns`"]),
        ("returns = \"{}\"", "fails = true", ["line 31", "no status"]),
    ] {
        let text = WHOLE.replacen(from, to, 1);
        assert_ne!(text, WHOLE, "{from}");
        let why = parse(&text).unwrap_err().to_string();
        assert!(expected.iter().all(|part| why.contains(part)), "{to}: {why}");
    }
    let many: String = (0..257).map(|number| format!("[[task]]\nname = \"{number}\"\nrequest = \"\"\n")).collect();
    assert!(parse(&many).unwrap_err().to_string().contains("at most 256"));
}

#[test]
fn the_tasks_template_documents_exactly_the_supported_keys() {
    let head = include_str!("../../../../../plugins/templates/incredible-squaring/rust/tasks.toml");
    let head: String =
        head.lines().filter_map(|line| line.strip_prefix("#   ")).map(|line| format!("{line}\n")).collect();
    // The example shows both a request and the event that can replace it.
    let tasks = parse(&head.replacen("request = ", "# request = ", 1)).unwrap();
    assert_eq!((tasks.config.len(), tasks.tasks.len()), (1, 1));
    use eigenshift_config::toml::keys;
    let sections = [
        keys::<TasksFile>(),
        keys::<TaskTable>(),
        keys::<Anchor>(),
        keys::<Call>(),
        keys::<Block>(),
        keys::<Log>(),
        keys::<crate::author::exchange::ExchangeTable>(),
        keys::<Response>(),
        keys::<Event>(),
        keys::<Submission>(),
    ];
    // This template has no contract to ask.
    for key in sections.into_iter().flatten().filter(|key| **key != "question") {
        let is_explained = [format!("{key} = "), format!("{key}]")];
        assert!(is_explained.iter().any(|text| head.contains(text)), "{key}");
    }
}
