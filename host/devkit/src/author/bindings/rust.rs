//! Bindings and starter files in Rust. alloy's `sol!` derives the types and their encoding.

use super::model::{Avs, Model, Struct, Type};
use super::names::{Case, Naming};
use super::{Emitter, NOTICE, SourceFile};

pub const EMITTER: Emitter = Emitter {
    path: "src/bindings.rs",
    naming: Naming { fields: Case::Snake, reserved_types: RESERVED_TYPES, reserved_fields: RESERVED_FIELDS },
    bindings,
    starter,
};

#[rustfmt::skip]
const RESERVED_TYPES: &[&str] = &[
    "Box", "Clone", "Default", "Err", "From", "Into", "None", "Ok", "Option", "Result", "Self", "Some", "String", "Vec",
    // Declared or imported by the bindings, the starter and `sol!`.
    "Context", "Logic", "Observed", "Observer", "Plugin", "TaskError", "UnderlyingRustTuple", "UnderlyingSolTuple",
];

#[rustfmt::skip]
const RESERVED_FIELDS: &[&str] = &[
    "abstract", "as", "async", "await", "become", "box", "break", "const", "continue", "crate", "do", "dyn", "else",
    "enum", "extern", "false", "final", "fn", "for", "gen", "if", "impl", "in", "let", "loop", "macro", "match", "mod",
    "move", "mut", "override", "priv", "pub", "ref", "return", "self", "static", "struct", "super", "trait", "true",
    "try", "type", "typeof", "unsafe", "unsized", "use", "virtual", "where", "while", "yield",
    // `sol!` would read these as part of the field's type.
    "calldata", "memory", "payable", "storage",
];

/// The schema's characters in one line of its literal.
const SCHEMA_WIDTH: usize = 108;

fn bindings(model: &Model) -> String {
    let mut text = format!("// {NOTICE}\n");
    if !model.structs.is_empty() {
        let structs: Vec<String> = model.structs.iter().map(|item| declaration(item)).collect();
        text += &format!("\neigenshift_guest::sol! {{\n{}}}\n\n", structs.join("\n"));
    }
    for item in &model.structs {
        text += &format!("eigenshift_guest::abi_payload!({});\n", item.name);
    }
    if let Some(avs) = &model.avs {
        text += &contract(avs);
    }
    text
}

fn declaration(item: &Struct) -> String {
    let mut text = format!("    #[derive(Debug, PartialEq, Eq)]\n    struct {} {{\n", item.name);
    for field in &item.fields {
        text += &format!("        {} {};\n", solidity_type(&field.ty), field.name);
    }
    text + "    }\n"
}

fn solidity_type(ty: &Type) -> String {
    match ty {
        Type::Array(element) => format!("{}[]", solidity_type(element)),
        Type::FixedArray(element, length) => format!("{}[{length}]", solidity_type(element)),
        Type::Struct(item) => item.name.clone(),
        elementary => elementary.canonical(),
    }
}

fn contract(avs: &Avs) -> String {
    let mut lines: Vec<String> = Vec::new();
    for field in avs.schema().split_inclusive(", ") {
        match lines.last_mut() {
            Some(line) if line.len() + field.len() <= SCHEMA_WIDTH => line.push_str(field),
            _ => lines.push(field.to_owned()),
        }
    }
    format!(
        r#"
/// The plugin that answers the contract's questions.
pub struct Plugin;

#[rustfmt::skip]
impl eigenshift_guest::onchain::Contract for Plugin {{
    type Request = {request};
    type Response = {response};
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str =
        "{schema}";
}}
"#,
        request = avs.request.name,
        response = avs.response.name,
        schema = lines.join("\\\n         "),
    )
}

fn starter(model: &Model, _project: &str, observe: bool) -> Vec<SourceFile> {
    let body = match &model.avs {
        Some(avs) => with_base(avs, observe),
        None => without_base(model, observe),
    };
    vec![("src/lib.rs", format!("//! Answer the contract's questions.\n\npub mod bindings;\n\n{body}"))]
}

fn with_base(avs: &Avs, observe: bool) -> String {
    let request = avs.request.name.as_str();
    let response = avs.response.name.as_str();
    let mut imports = vec!["Plugin", request, response];
    imports.sort_unstable();
    imports.dedup();
    let imports = imports.join(", ");
    if observe {
        return format!(
            r#"use bindings::{{{imports}}};
use eigenshift_guest::onchain::{{Context, Logic, Observer}};
use eigenshift_guest::{{Observed, TaskError}};

impl Logic for Plugin {{}}

impl Observer for Plugin {{
    type Observation = {response};

    fn observe(_request: &{request}, _context: &Context) -> Result<{response}, TaskError> {{
        // TODO: return what this operator sees. Operators may see different values.
        Err(TaskError::Other("`observe` is not implemented".to_owned()))
    }}

    fn combine(_request: &{request}, _seen: &[Observed<{response}>], _: &Context) -> Result<{response}, TaskError> {{
        // TODO: compute the response from the observations, for example with `eigenshift_guest::median`.
        Err(TaskError::Other("`combine` is not implemented".to_owned()))
    }}
}}

eigenshift_guest::export_onchain!(Plugin; Observe);
"#
        );
    }
    format!(
        r#"use bindings::{{{imports}}};
use eigenshift_guest::TaskError;
use eigenshift_guest::onchain::{{Context, Logic}};

impl Logic for Plugin {{
    fn respond(_request: &{request}, _context: &Context) -> Result<{response}, TaskError> {{
        // TODO: compute the response. All operators must get the same one.
        Err(TaskError::Other("`respond` is not implemented".to_owned()))
    }}
}}

eigenshift_guest::export_onchain!(Plugin);
"#
    )
}

const RESPOND: &str = r#"
    fn on_task_request(_task: &Task<Request>, _chain: &Chain) -> Result<Vec<Response>, TaskError> {
        // TODO: compute the response. All operators must get the same one.
        Err(TaskError::Other("`on_task_request` is not implemented".to_owned()))
    }
"#;

const OBSERVE: &str = r#"
impl eigenshift_guest::Observe for Plugin {
    type Observation = Response;

    fn observe(_question: &eigenshift_guest::Question<Request>, _chain: &Chain) -> Result<Response, TaskError> {
        // TODO: return what this operator sees. Operators may see different values.
        Err(TaskError::Other("`observe` is not implemented".to_owned()))
    }

    fn combine(_: &Task<Request>, _seen: &[eigenshift_guest::Observed<Response>]) -> Result<Vec<Response>, TaskError> {
        // TODO: compute the response from the observations, for example with `eigenshift_guest::median`.
        Err(TaskError::Other("`combine` is not implemented".to_owned()))
    }
}
"#;

fn without_base(model: &Model, observe: bool) -> String {
    let list = |signatures: &[String]| -> String {
        signatures.iter().flat_map(|signature| ["\n        // - ", signature.as_str()]).collect()
    };
    let events = list(&model.events);
    let functions = list(&model.functions);
    let (respond, observer, export) = if observe { ("", OBSERVE, ", Observe") } else { (RESPOND, "", "") };
    format!(
        r#"use eigenshift_guest::{{
    Avs, B256, BlockId, Certificate, Chain, Decision, EventFilter, Plan, Service, SourceError, SubmissionError,
    Task, TaskError, TaskSource, TaskSubmission, Trigger, task_digest,
}};

// TODO: choose both types from `bindings`, which has the contract's structs, and list their fields in `SCHEMA`.
pub type Request = Vec<u8>;
pub type Response = Vec<u8>;

pub struct Plugin;

impl Avs for Plugin {{
    type Request = Request;
    type Response = Response;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "bytes -> bytes";
{respond}
    fn digest(task: &Task<Request>, response: &Response) -> B256 {{
        // TODO: compute the same digest as the contract. It must also cover the chain id, the contract's address and
        // the request, or a signature can be replayed.
        task_digest(task, response)
    }}
}}
{observer}
impl TaskSource for Plugin {{
    fn event_filters(_service: &Service) -> Vec<EventFilter> {{
        // TODO: select the event that asks a question, by the `keccak256` of its signature.{events}
        Vec::new()
    }}

    fn on_trigger(_: &Service, _: &BlockId, _trigger: &Trigger, _: &Chain) -> Result<Plan<Request>, SourceError> {{
        // TODO: decode the request from `Trigger::Event`, and return `Plan::Create`.
        Err(SourceError::Other("`on_trigger` is not implemented".to_owned()))
    }}
}}

impl TaskSubmission for Plugin {{
    fn submit(
        _task: &Task<Request>,
        _certificates: &[Certificate<Response>],
        _last: bool,
        _block: &BlockId,
        _chain: &Chain,
    ) -> Result<Decision, SubmissionError> {{
        // TODO: return `Decision::Submit` with the call that delivers the answer, and allow it in avs.toml.{functions}
        Err(SubmissionError::Other("`submit` is not implemented".to_owned()))
    }}

    fn is_answered(_task: &Task<Request>, _block: &BlockId, _chain: &Chain) -> Result<bool, SubmissionError> {{
        // TODO: ask the contract whether it has the answer.
        Err(SubmissionError::Other("`is_answered` is not implemented".to_owned()))
    }}
}}

eigenshift_guest::export!(Plugin; TaskSource, TaskSubmission{export});
"#
    )
}
