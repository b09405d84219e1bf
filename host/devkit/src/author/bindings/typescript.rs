//! Emits TypeScript. Each struct is an interface, and a codec with the same name.

use super::model::{Model, Struct, Type};
use super::names::{Case, Naming};
use super::{Emitter, NOTICE, SourceFile};

pub(super) const EMITTER: Emitter = Emitter {
    path: "src/bindings.ts",
    // Keywords are in lower case, so no type is one, and they are valid as the names of properties.
    naming: Naming {
        fields: Case::Camel,
        reserved_types: &["Array", "Error", "Failure", "Infinity", "NaN", "Object", "Promise", "String"],
        reserved_fields: &[],
    },
    bindings,
    starter,
};

/// The widest integers that the SDK represents as `number`.
const MAX_NUMBER_BITS: usize = 48;

const BASE: &str = "\
import { Failure, onchain } from 'eigenshift';
import { contract } from './bindings.js';

export default onchain(contract, {
";

const BASE_RESPOND: &str = "  async respond(_request, _context) {
    // TODO: return the response. All operators must get the same result.
    throw new Failure('not implemented: write `respond` in src/plugin.ts');
  },
";

const BASE_OBSERVE: &str = "  observation: contract.response,

  async observe(_request, _context) {
    // TODO: return what this operator sees.
    throw new Failure('not implemented: write `observe` in src/plugin.ts');
  },

  combine(_request, _seen, _context) {
    // TODO: return the response. Any observation may be malicious: use `median`, `majority` or `within`.
    throw new Failure('not implemented: write `combine` in src/plugin.ts');
  },
";

const MANUAL: &str = "\
// The contract does not extend `AvsBase`, so the plugin defines its own trigger, digest and submission.

import { Failure, plugin, raw } from 'eigenshift';

const missing = (name: string) => new Failure(`not implemented: write ${name} in src/plugin.ts`);

export default plugin({
  // TODO: replace `raw` with structs from './bindings.js'.
  request: raw,
  response: raw,

";

const MANUAL_RESPOND: &str = "  async respond(_task) {
    // TODO: return the responses. All operators must get the same result.
    throw missing('respond');
  },
";

const MANUAL_OBSERVE: &str = "  observation: raw,

  async observe(_question) {
    // TODO: return what this operator sees.
    throw missing('observe');
  },

  combine(_task, _seen) {
    // TODO: return the responses. Any observation may be malicious: use `median`, `majority` or `within`.
    throw missing('combine');
  },
";

const MANUAL_SOURCE: &str = "
  digest(_task, _response) {
    // TODO: return the digest that the contract checks. It must cover chain id, contract, index, request and response.
    throw missing('digest');
  },

  source: {
    eventFilters(_service) {
      // TODO: return `[{ address: service.serviceManager, topics0: [abi.topic(SIGNATURE)] }]` for the event that asks:
";

const MANUAL_SUBMISSION: &str = "      return [];
    },

    onTrigger(_trigger) {
      // TODO: decode `trigger.event`, and return `{ create: request, index }`.
      throw missing('onTrigger');
    },
  },

  submission: {
    submit(_task, _certificates) {
      // TODO: return `{ submit: { to, data } }`. `abi.call` encodes the call of the function that answers:
";

const MANUAL_END: &str = "      throw missing('submit');
    },

    isAnswered(_task) {
      // TODO: ask the contract with `chain.call`.
      throw missing('isAnswered');
    },
  },
";

fn bindings(model: &Model) -> String {
    // The compiler refuses an unused import.
    let import = if model.structs.is_empty() { "export {};\n" } else { "import { abi } from 'eigenshift';\n" };
    let mut parts = vec![format!("// {NOTICE}\n"), import.to_owned()];
    for declared in &model.structs {
        parts.push(declaration(declared));
    }
    if let Some(avs) = &model.avs {
        let schema = avs.schema().replacen(" address consumer", " ' +\n    'address consumer", 1);
        parts.push(format!(
            "export const contract = {{\n  request: {},\n  response: {},\n  schema:\n    '{}',\n}};\n",
            avs.request.name,
            avs.response.name,
            schema.replacen(" -> ", " -> ' +\n    '", 1),
        ));
    }
    parts.join("\n")
}

fn declaration(declared: &Struct) -> String {
    let lines = |spell: fn(&Type) -> String, end: char| {
        let fields = declared.fields.iter().map(|field| format!("  {}: {}{end}", field.name, spell(&field.ty)));
        fields.collect::<Vec<_>>().join("\n")
    };
    let name = &declared.name;
    let types = lines(value_type, ';');
    let codecs = lines(codec, ',');
    format!("export interface {name} {{\n{types}\n}}\nexport const {name} = abi.struct<{name}>({{\n{codecs}\n}});\n")
}

fn value_type(ty: &Type) -> String {
    match ty {
        Type::Bool => "boolean".to_owned(),
        Type::Uint(bits) | Type::Int(bits) if *bits <= MAX_NUMBER_BITS => "number".to_owned(),
        Type::Uint(_) | Type::Int(_) => "bigint".to_owned(),
        Type::Address => "abi.Address".to_owned(),
        Type::FixedBytes(_) | Type::Bytes => "abi.Hex".to_owned(),
        Type::String => "string".to_owned(),
        Type::Array(item) | Type::FixedArray(item, _) => format!("{}[]", value_type(item)),
        Type::Struct(declared) => declared.name.clone(),
    }
}

fn codec(ty: &Type) -> String {
    match ty {
        Type::Bool | Type::Address | Type::Bytes | Type::String => format!("abi.{}", ty.canonical()),
        Type::Uint(bits) => format!("abi.uint({bits})"),
        Type::Int(bits) => format!("abi.int({bits})"),
        Type::FixedBytes(length) => format!("abi.fixedBytes({length})"),
        Type::Array(item) => format!("abi.array({})", codec(item)),
        Type::FixedArray(item, length) => format!("abi.array({}, {length})", codec(item)),
        Type::Struct(declared) => declared.name.clone(),
    }
}

fn starter(model: &Model, _project: &str, observe: bool) -> Vec<SourceFile> {
    let text = if model.avs.is_some() {
        let logic = if observe { BASE_OBSERVE } else { BASE_RESPOND };
        format!("{BASE}{logic}}});\n")
    } else {
        let logic = if observe { MANUAL_OBSERVE } else { MANUAL_RESPOND };
        let events = comments(&model.events);
        let functions = comments(&model.functions);
        format!("{MANUAL}{logic}{MANUAL_SOURCE}{events}{MANUAL_SUBMISSION}{functions}{MANUAL_END}}});\n")
    };
    vec![("src/plugin.ts", text)]
}

fn comments(signatures: &[String]) -> String {
    signatures.iter().flat_map(|signature| ["      //   ", signature.as_str(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_nest_from_the_inside_and_wide_integers_are_bigints() {
        let nested = Type::Array(Box::new(Type::FixedArray(Box::new(Type::Int(56)), 3)));
        assert_eq!(codec(&nested), "abi.array(abi.array(abi.int(56), 3))");
        assert_eq!(value_type(&nested), "bigint[][]");
        assert_eq!(value_type(&Type::Uint(48)), "number");
    }

    #[test]
    fn bindings_without_structs_are_a_module_without_imports() {
        let model = Model { structs: Vec::new(), avs: None, events: Vec::new(), functions: Vec::new() };
        assert_eq!(bindings(&model), format!("// {NOTICE}\n\nexport {{}};\n"));
    }
}
