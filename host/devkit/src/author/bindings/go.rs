//! Prints bindings in Go, exactly as gofmt formats them.

use super::model::{Avs, Field, Model, Struct, Type};
use super::names::{Case, Naming};
use super::{Emitter, NOTICE, SourceFile};

/// Go's keywords, built-ins and package names start in lower case, so exported names cannot collide with them.
pub const EMITTER: Emitter = Emitter {
    path: "bindings/bindings.go",
    naming: Naming { fields: Case::Pascal, reserved_types: &["Plugin"], reserved_fields: &[] },
    bindings,
    starter,
};

/// Wider integers are a `*big.Int`.
const MAX_NATIVE_BITS: usize = 64;

fn go_type(ty: &Type) -> String {
    match ty {
        Type::Bool => "bool".to_owned(),
        Type::Address => "avs.Address".to_owned(),
        Type::Uint(bits) | Type::Int(bits) if *bits > MAX_NATIVE_BITS => "*big.Int".to_owned(),
        Type::Uint(bits) => format!("uint{}", bits.next_power_of_two()),
        Type::Int(bits) => format!("int{}", bits.next_power_of_two()),
        Type::FixedBytes(length) => format!("[{length}]byte"),
        Type::Bytes => "[]byte".to_owned(),
        Type::String => "string".to_owned(),
        Type::Array(element) => format!("[]{}", go_type(element)),
        Type::FixedArray(element, length) => format!("[{length}]{}", go_type(element)),
        Type::Struct(inner) => inner.name.clone(),
    }
}

/// Returns the innermost element's Solidity type, if the SDK would infer another one from the Go type.
fn tag(ty: &Type) -> Option<String> {
    match ty {
        Type::Array(element) | Type::FixedArray(element, _) => match **element {
            // In Go, this is the same type as `byte`.
            Type::Uint(8) => Some(element.canonical()),
            _ => tag(element),
        },
        Type::Uint(8 | 16 | 32 | 64 | 256) | Type::Int(8 | 16 | 32 | 64) => None,
        Type::Uint(_) | Type::Int(_) | Type::FixedBytes(20) => Some(ty.canonical()),
        _ => None,
    }
}

fn declaration(declared: &Struct) -> String {
    let name = &declared.name;
    let mut text = format!("// {name} is a struct of the contract.\ntype {name} struct {{\n");
    let name_width = declared.fields.iter().map(|field| field.name.len()).max().unwrap_or(0);
    // gofmt aligns the tags of adjacent fields.
    for adjacent in declared.fields.chunk_by(|a, b| tag(&a.ty).is_some() && tag(&b.ty).is_some()) {
        let type_width = adjacent.iter().map(|field| go_type(&field.ty).len()).max().unwrap_or(0);
        for Field { name, ty, .. } in adjacent {
            let suffix = tag(ty).map(|tag| format!(" `sol:\"{tag}\"`")).unwrap_or_default();
            text += &format!("\t{name:name_width$} {:type_width$}{suffix}\n", go_type(ty));
        }
    }
    text + "}\n"
}

/// Returns the import declaration, if there are paths. Each group must be sorted.
fn imports(groups: &[Vec<&str>]) -> Option<String> {
    let groups: Vec<String> = groups
        .iter()
        .filter(|paths| !paths.is_empty())
        .map(|paths| format!("\t\"{}\"\n", paths.join("\"\n\t\"")))
        .collect();
    (!groups.is_empty()).then(|| format!("import (\n{})\n", groups.join("\n")))
}

/// Returns the paths whose package `code` refers to. Go refuses an unused import.
fn used<'a>(code: &str, paths: &[&'a str]) -> Vec<&'a str> {
    let is_used = |path: &&str| code.contains(&format!("{}.", path.rsplit('/').next().unwrap_or_default()));
    paths.iter().copied().filter(is_used).collect()
}

/// A placeholder is enclosed in `%`, which no string of a model contains.
fn with_types(template: &str, avs: &Avs) -> String {
    template.replace("%REQUEST%", &avs.request.name).replace("%RESPONSE%", &avs.response.name)
}

fn bindings(model: &Model) -> String {
    let mut parts: Vec<String> = model.structs.iter().map(|declared| declaration(declared)).collect();
    parts.extend(model.avs.as_ref().map(|avs| with_types(PLUGIN, avs).replace("%SCHEMA%", &avs.schema())));
    let code = parts.concat();
    let header = format!("// {NOTICE}\n\n// Package bindings has the types of the contract.\npackage bindings\n");
    let mut file = vec![header];
    file.extend(imports(&[used(&code, &["math/big"]), used(&code, &["eigenshift/avs", "eigenshift/onchain"])]));
    file.extend(parts);
    file.join("\n")
}

fn starter(model: &Model, project: &str, observe: bool) -> Vec<SourceFile> {
    let (registration, logic) = match (&model.avs, observe) {
        (Some(avs), false) => (REGISTER.to_owned(), with_types(RESPOND, avs)),
        (Some(avs), true) => (REGISTER_OBSERVING.to_owned(), with_types(OBSERVE, avs)),
        (None, false) => (REGISTER_MANUAL.to_owned(), MANUAL.replace("%WORK%", MANUAL_RESPOND)),
        (None, true) => (
            format!("{REGISTER_MANUAL}\tobserve.Register(logic.Plugin{{}})\n"),
            MANUAL.replace("%WORK%", MANUAL_OBSERVE),
        ),
    };
    let list = |signatures: &[String]| match signatures {
        [] => "none".to_owned(),
        _ => signatures.join("\n//   - "),
    };
    let file = |header: &str, code: &str| {
        let own = used(code, &["example.com/%PROJECT%/bindings", "example.com/%PROJECT%/logic"]);
        let imported = imports(&[used(code, &["errors"]), used(code, &SDK_PACKAGES), own]).unwrap_or_default();
        format!("{header}\n{imported}\n{code}")
            .replace("%PROJECT%", project)
            .replace("%EVENTS%", &list(&model.events))
            .replace("%FUNCTIONS%", &list(&model.functions))
    };
    vec![
        ("main.go", file(MAIN_HEADER, &MAIN.replace("%REGISTRATION%", &registration))),
        ("logic/logic.go", file(LOGIC_HEADER, &logic)),
    ]
}

const SDK_PACKAGES: [&str; 6] = [
    "eigenshift/avs",
    "eigenshift/observe",
    "eigenshift/onchain",
    "eigenshift/onchain/observing",
    "eigenshift/source",
    "eigenshift/submit",
];

const PLUGIN: &str = r#"const schema = "%SCHEMA%"

// Plugin describes a plugin for the contract. Operators see its name and version.
func Plugin(name, version string) onchain.Plugin[%REQUEST%, %RESPONSE%] {
	return onchain.Plugin[%REQUEST%, %RESPONSE%]{Name: name, Version: version, Schema: schema}
}
"#;

const MAIN_HEADER: &str = "// The plugin's entry point: it registers the logic with the SDK.\npackage main\n";

const MAIN: &str = "func init() {
%REGISTRATION%}

// main never runs: the host calls the functions that init has registered.
func main() {}
";

const REGISTER: &str = "\tonchain.Register(bindings.Plugin(\"%PROJECT%\", \"0.1.0\"), logic.Respond)\n";

const REGISTER_OBSERVING: &str =
    "\tobserving.Register(bindings.Plugin(\"%PROJECT%\", \"0.1.0\"), logic.Observe, logic.Combine)\n";

const REGISTER_MANUAL: &str =
    "\tavs.Register(logic.Plugin{})\n\tsource.Register(logic.Plugin{})\n\tsubmit.Register(logic.Plugin{})\n";

const LOGIC_HEADER: &str = "// Package logic answers the questions of the contract.\npackage logic\n";

const RESPOND: &str = r#"// Respond does the AVS's work. All operators must get the same response.
func Respond(request bindings.%REQUEST%, _ onchain.Context) (bindings.%RESPONSE%, error) {
	// TODO: compute the response.
	return bindings.%RESPONSE%{}, errors.New("not implemented: write Respond")
}
"#;

const OBSERVE: &str = r#"// Value is what one operator sees. It may be any type that the SDK can encode.
type Value = bindings.%RESPONSE%

// Observe returns this operator's value.
func Observe(request bindings.%REQUEST%, _ onchain.Context) (Value, error) {
	// TODO: query your service.
	return Value{}, errors.New("not implemented: write Observe")
}

// Combine returns the response. It must be deterministic, and a malicious operator can report any value.
func Combine(_ bindings.%REQUEST%, seen []observe.Observation[Value], _ onchain.Context) (bindings.%RESPONSE%, error) {
	// TODO: combine the values, for example with observe.Map and observe.Median.
	return bindings.%RESPONSE%{}, errors.New("not implemented: write Combine")
}
"#;

/// For a contract without the base.
const MANUAL: &str = r#"// TODO: choose these types. Package bindings has the structs of the contract.
type (
	Request  = avs.Raw
	Response = avs.Raw
)

// Plugin implements every callback itself, because the contract does not inherit AvsBase.
type Plugin struct {
	avs.Defaults[Request, Response]
}

// Describe returns what operators see of the plugin.
func (Plugin) Describe() avs.Descriptor {
	// TODO: write the Solidity types of the request and the response.
	return avs.Descriptor{Name: "%PROJECT%", Version: "0.1.0", Schema: "bytes -> bytes"}
}

// EventFilters selects the events that reach OnTrigger. The contract has these:
//   - %EVENTS%
func (Plugin) EventFilters(service avs.Service) []source.Filter {
	// TODO: return a filter with service.ServiceManager, and abi.Topic of the event that asks.
	return nil
}

// OnTrigger turns an event into a task.
func (Plugin) OnTrigger(_ avs.Service, _ avs.BlockID, trigger source.Trigger) (source.Plan[Request], error) {
	// TODO: decode a source.Event with abi.Decode, and return source.CreateAt.
	return source.Plan[Request]{}, errors.New("not implemented: write OnTrigger")
}

%WORK%
// Digest returns what operators sign. It must cover chain id, contract, task index, request and response.
func (Plugin) Digest(task avs.Task[Request], response Response) avs.Hash {
	// TODO: compute the same digest as the contract, with abi.MustEncode and avs.Keccak256.
	panic("not implemented: write Digest")
}

// Submit returns the transaction with the certified response. The contract has these functions:
//   - %FUNCTIONS%
func (Plugin) Submit(
	task avs.Task[Request], certificates []submit.Certificate[Response], _ bool, _ avs.BlockID,
) (avs.Transaction, error) {
	if len(certificates) == 0 {
		return avs.Transaction{}, submit.ErrNotYet
	}
	// TODO: encode the call with abi.EncodeCall, and allow its function in avs.toml.
	return avs.Transaction{}, errors.New("not implemented: write Submit")
}

// IsAnswered reports whether the contract has an answer.
func (Plugin) IsAnswered(task avs.Task[Request], _ avs.BlockID) (bool, error) {
	// TODO: ask the contract with chain.Call.
	return false, errors.New("not implemented: write IsAnswered")
}
"#;

const MANUAL_RESPOND: &str = r#"// Respond does the AVS's work. All operators must get the same response.
func (Plugin) Respond(task avs.Task[Request]) ([]Response, error) {
	// TODO: compute the response.
	return nil, errors.New("not implemented: write Respond")
}
"#;

const MANUAL_OBSERVE: &str = r#"// Observe returns this operator's value. It may be any type that the SDK can encode.
func (Plugin) Observe(question observe.Question[Request]) (Response, error) {
	// TODO: query your service.
	var value Response
	return value, errors.New("not implemented: write Observe")
}

// Combine returns the responses. It must be deterministic, and a malicious operator can report any value.
func (Plugin) Combine(task avs.Task[Request], seen []observe.Observation[Response]) ([]Response, error) {
	// TODO: combine the values, for example with observe.Map and observe.Median.
	return nil, errors.New("not implemented: write Combine")
}
"#;

#[cfg(test)]
mod tests {
    use super::super::tests::{flights, without_base};
    use super::*;

    #[test]
    fn a_field_has_a_tag_where_its_go_type_is_ambiguous() {
        let list = |element| Type::Array(Box::new(element));
        for (ty, expected, expected_tag) in [
            (Type::Uint(8), "uint8", None),
            (Type::Uint(24), "uint32", Some("uint24")),
            (Type::Uint(256), "*big.Int", None),
            (Type::Int(256), "*big.Int", Some("int256")),
            (list(Type::Bytes), "[][]byte", None),
            (list(Type::FixedBytes(20)), "[][20]byte", Some("bytes20")),
            (Type::FixedArray(Box::new(list(Type::Uint(8))), 3), "[3][]uint8", Some("uint8")),
        ] {
            assert_eq!((go_type(&ty).as_str(), tag(&ty).as_deref()), (expected, expected_tag));
        }
    }

    #[test]
    fn a_starter_has_no_placeholder_and_imports_observe_only_if_it_observes() {
        for model in [flights(&EMITTER), without_base(&EMITTER)] {
            for observe in [false, true] {
                let text: String = starter(&model, "my-avs", observe).into_iter().map(|(_, text)| text).collect();
                assert!(!text.contains('%') && text.contains("\"example.com/my-avs/logic\""), "{text}");
                assert_eq!(text.contains("\"eigenshift/observe\""), observe, "{text}");
            }
        }
    }
}
