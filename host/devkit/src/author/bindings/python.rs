//! Bindings in Python: annotated dataclasses, from which the SDK derives the encoding.

use super::model::{Avs, Model, Struct, Type};
use super::names::{Case, Naming};
use super::{Emitter, NOTICE, SourceFile};

pub const EMITTER: Emitter = Emitter {
    path: "src/bindings.py",
    naming: Naming {
        fields: Case::Snake,
        // The starters qualify each struct with `bindings.`, so their own names need no entry.
        reserved_types: &["Annotated", "Contract", "False", "None", "ObservingContract", "True"],
        reserved_fields: RESERVED_FIELDS,
    },
    bindings,
    starter,
};

/// Keywords, the types in annotations, and names that mean something to a dataclass.
const RESERVED_FIELDS: &[&str] = &[
    "and", "as", "assert", "async", "await", "bool", "break", "bytes", "class", "continue", "def", "del", "elif",
    "else", "except", "finally", "for", "from", "global", "if", "import", "in", "int", "is", "lambda", "list", "mro",
    "nonlocal", "not", "or", "pass", "raise", "return", "self", "str", "try", "while", "with", "yield",
];

fn bindings(model: &Model) -> String {
    let structs: String = model.structs.iter().map(|item| dataclass(item)).collect();
    let contract = model.avs.as_ref().map(contract).unwrap_or_default();
    let import = |is_used: bool, line: &'static str| if is_used { line } else { "" };
    let imports = [
        import(!structs.is_empty(), "\nfrom dataclasses import dataclass\n"),
        import(structs.contains("Annotated["), "from typing import Annotated\n"),
        import(model.avs.is_some(), "\nfrom eigenshift import avs, onchain\n"),
    ]
    .concat();
    format!("# {NOTICE}\n# ruff: noqa: E501, E741, E742\n{imports}{structs}{contract}")
}

fn dataclass(item: &Struct) -> String {
    let fields: Vec<String> =
        item.fields.iter().map(|field| format!("    {}: {}\n", field.name, annotation(&field.ty))).collect();
    format!("\n\n@dataclass\nclass {}:\n{}", item.name, fields.concat())
}

fn annotation(ty: &Type) -> String {
    match ty {
        Type::Bool => "bool".to_owned(),
        Type::Bytes => "bytes".to_owned(),
        Type::String => "str".to_owned(),
        Type::Uint(_) | Type::Int(_) => format!("Annotated[int, \"{}\"]", ty.canonical()),
        Type::Address | Type::FixedBytes(_) => format!("Annotated[bytes, \"{}\"]", ty.canonical()),
        Type::Array(item) => format!("list[{}]", annotation(item)),
        Type::FixedArray(item, length) => format!("Annotated[list[{}], {length}]", annotation(item)),
        Type::Struct(item) => item.name.clone(),
    }
}

fn contract(avs: &Avs) -> String {
    let request = &avs.request.name;
    let response = &avs.response.name;
    let schema = avs.schema();
    format!(
        r#"

class Contract(onchain.Responder[{request}, {response}]):
    """Inherit from this, and write `respond`."""

    schema = onchain.Schema(
        {request},
        {response},
        "{schema}",
    )


class ObservingContract(onchain.Combiner[{request}, {response}, avs.ObservationT]):
    """Inherit from this, and write `observe` and `combine`."""

    schema = Contract.schema
"#
    )
}

fn starter(model: &Model, project: &str, observe: bool) -> Vec<SourceFile> {
    let text = match &model.avs {
        Some(avs) if observe => observing(&avs.request.name, &avs.response.name, project),
        Some(avs) => responding(&avs.request.name, &avs.response.name, project),
        None => without_base(model, project, observe),
    };
    vec![("src/plugin.py", text)]
}

fn responding(request: &str, response: &str, project: &str) -> String {
    format!(
        r#"import bindings
from eigenshift import Failure
from eigenshift.onchain import Context


class Plugin(bindings.Contract):
    name = "{project}"

    def respond(self, request: bindings.{request}, context: Context) -> bindings.{response}:
        # TODO: compute the response. It must be equal on every operator.
        raise Failure("not implemented")
"#
    )
}

fn observing(request: &str, response: &str, project: &str) -> String {
    format!(
        r#"import bindings
from eigenshift import Failure, Observed, abi
from eigenshift.onchain import Context

Observation = bindings.{response}


class Plugin(bindings.ObservingContract[Observation]):
    name = "{project}"
    observation = abi.codec(Observation)

    def observe(self, request: bindings.{request}, context: Context) -> Observation:
        # TODO: return what this operator sees.
        raise Failure("not implemented")

    def combine(
        self,
        request: bindings.{request},
        seen: list[Observed[Observation]],
        context: Context,
    ) -> bindings.{response}:
        # TODO: combine the observations, for example with `eigenshift.median` of each field.
        raise Failure("not implemented")
"#
    )
}

const RESPOND: &str = r#"
    def on_task_request(self, task: es.Task[Request]) -> list[Response]:
        # TODO: compute the response. It must be equal on every operator.
        raise es.Failure("not implemented")
"#;

const OBSERVE: &str = r#"    observation = abi.codec(Response)

    def observe(self, question: es.Question[Request]) -> Response:
        # TODO: return what this operator sees.
        raise es.Failure("not implemented")

    def combine(self, task: es.Task[Request], seen: list[es.Observed[Response]]) -> list[Response]:
        # TODO: combine the observations, for example with `es.median` of each field.
        raise es.Failure("not implemented")
"#;

fn without_base(model: &Model, project: &str, observe: bool) -> String {
    let comments = |signatures: &[String]| -> String {
        signatures.iter().flat_map(|signature| ["\n        #   ", signature.as_str()]).collect()
    };
    let events = comments(&model.events);
    let functions = comments(&model.functions);
    let observer = if observe { "\n    es.Observer[Request, Response, Response]," } else { "" };
    let logic = if observe { OBSERVE } else { RESPOND };
    format!(
        r#""""The contract does not inherit `AvsBase`, so each TODO must be filled in to match it."""

import eigenshift as es
from eigenshift import abi

# TODO: choose the types, and describe them in `schema`. bindings.py has the contract's structs.
Request = bytes
Response = bytes


class Plugin({observer}
    es.TaskSource[Request, Response],
    es.TaskSubmission[Request, Response],
):
    name = "{project}"
    schema = "(bytes request) -> (bytes response)"
    request = abi.codec(Request)
    response = abi.codec(Response)
{logic}
    def event_filters(self, service: es.Service) -> list[es.EventFilter]:
        # TODO: select the event that asks. Its topic is `es.keccak256` of its signature.{events}
        return []

    def on_trigger(self, service: es.Service, block: es.BlockId, trigger: es.Trigger) -> es.Plan[Request]:
        # TODO: decode an `es.EventLog` with `abi.parameters`, and return `es.Create`.
        raise es.Failure("not implemented")

    def digest(self, task: es.Task[Request], response: Response) -> bytes:
        # TODO: compute the contract's digest. It must cover chain id, contract, task index, request and response.
        raise es.Failure("not implemented")

    def submit(
        self, task: es.Task[Request], certificates: list[es.Certificate[Response]], final: bool, block: es.BlockId
    ) -> es.Decision:
        # TODO: return an `es.Transaction` that calls the `abi.Function` which takes the answer.{functions}
        raise es.Failure("not implemented")

    def is_answered(self, task: es.Task[Request], block: es.BlockId) -> bool:
        # TODO: ask the contract with `chain.read`, after `from eigenshift import chain`.
        raise es.Failure("not implemented")
"#
    )
}

#[cfg(test)]
mod tests {
    use super::{Type, annotation};

    #[test]
    fn an_annotation_keeps_the_width_and_the_order_of_dimensions() {
        let pairs = Type::Array(Box::new(Type::FixedArray(Box::new(Type::Int(24)), 2)));
        assert_eq!(annotation(&pairs), r#"list[Annotated[list[Annotated[int, "int24"]], 2]]"#);
    }
}
