//! For each language, a program that builds the values from the generated types, checks that each survives a round
//! trip, and prints its encoding.

use std::fs;
use std::path::Path;
use std::process::Command;

use alloy_primitives::Bytes;
use eigenshift_testing::setup::workspace::{Workspace, run_quietly};
use eigenshift_testing::setup::{packages, sources};

use super::cases::Value;
use crate::author::bindings::model::{Field, Model, Type};
use crate::author::bindings::tests::{flights, without_base, write};
use crate::author::bindings::{Artifact, Emitter};
use crate::author::template::Language;

const RUST: &str = r#"pub mod bindings;
use eigenshift_guest::{Payload, alloy_primitives::hex};

fn check<T: Payload + PartialEq + std::fmt::Debug>(value: T) {
    assert_eq!(T::decode_canonical(&value.encode()).unwrap(), value);
    println!("encoded 0x{}", hex::encode(value.encode()));
}
"#;

const GO: &str = r#"package main

import ("bytes"; "fmt"; "math/big"; "eigenshift/abi"; "eigenshift/avs"; "property/bindings")

func integer(decimal string) *big.Int {
    value, _ := new(big.Int).SetString(decimal, 10)
    return value
}

func check[T any](value T) {
    data, err := abi.Encode(value)
    if err != nil { panic(err) }
    var decoded T
    if err := abi.Decode(data, &decoded); err != nil { panic(err) }
    if again, _ := abi.Encode(decoded); !bytes.Equal(again, data) { panic(fmt.Sprint(decoded, " is not ", value)) }
    fmt.Printf("encoded 0x%x\n", data)
}
"#;

const TYPESCRIPT: &str = "import { deepStrictEqual } from 'node:assert';
import * as bindings from './bindings.js';

function check(codec, value) {
  const data = codec.encode(value);
  deepStrictEqual(codec.decode(data), value);
  console.log('encoded 0x' + Buffer.from(data).toString('hex'));
}
";

const PYTHON: &str = "import bindings
from eigenshift import abi

def check(value):
    codec = abi.codec(type(value))
    data = codec.encode(value)
    assert codec.decode(data) == value, value
    print('encoded 0x' + data.hex())
";

/// Returns a language's encodings of the values, which are the fields of the artifact's request.
pub fn encode(workspace: &Workspace, language: Language, artifact: &Artifact, values: &[Value]) -> Vec<Bytes> {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let emitter = Emitter::of(language);
    let model = Model::new(artifact, &emitter.naming).unwrap();
    write(folder, emitter.path, (emitter.bindings)(&model));
    let mut checks = String::new();
    for (field, value) in model.avs.as_ref().unwrap().request.fields.iter().zip(values) {
        let codec = match &field.ty {
            Type::Struct(item) if language == Language::Js => format!("bindings.{}, ", item.name),
            _ => String::new(),
        };
        checks += &format!("check({codec}{});\n", literal(language, &field.ty, value));
    }
    let mut program = match language {
        Language::Rust => rust(workspace, folder, &checks),
        Language::Go => go(workspace, folder, &checks),
        Language::Js => typescript(workspace, folder, &checks),
        Language::Python => python(workspace, folder, &checks),
    };
    let output = run_quietly(&mut program, &format!("the bindings in {language:?}")).unwrap();
    output.lines().filter_map(|line| line.strip_prefix("encoded ")).map(|hex| hex.parse().unwrap()).collect()
}

fn rust(workspace: &Workspace, folder: &Path, checks: &str) -> Command {
    let mut main = format!("{RUST}\nfn main() {{\n{checks}}}\n");
    // The same compilation checks all four starters.
    let emitter = Emitter::of(Language::Rust);
    for (name, model) in [("base", flights(&emitter)), ("bare", without_base(&emitter))] {
        for observe in [false, true] {
            let module = folder.join(format!("src/{name}_{observe}"));
            write(&module, "bindings.rs", (emitter.bindings)(&model));
            write(&module, "mod.rs", (emitter.starter)(&model, name, observe).remove(0).1);
            main += &format!("pub mod {name}_{observe};\n");
        }
    }
    write(folder, "src/main.rs", main);
    let plugins = workspace.plugins();
    let manifest = format!(
        "[package]\nname = 'bindings-property'\nedition = '2024'\n[workspace]\n\
         [dependencies]\neigenshift-guest.path = '{}'\n",
        plugins.join("sdk").display()
    );
    write(folder, "Cargo.toml", manifest);
    // With the plugins' versions and target folder, cargo reuses the libraries that their tests have compiled.
    fs::copy(plugins.join("Cargo.lock"), folder.join("Cargo.lock")).unwrap();
    let mut cargo = workspace.cargo(&plugins);
    cargo.args(["run", "--quiet", "--manifest-path"]).arg(folder.join("Cargo.toml"));
    cargo.arg("--target-dir").arg(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    cargo
}

fn go(workspace: &Workspace, folder: &Path, checks: &str) -> Command {
    write(folder, "main.go", format!("{GO}\nfunc main() {{\n{checks}}}\n"));
    let module = format!(
        "module property\ngo 1.25\nrequire eigenshift v0.0.0\nreplace eigenshift => \"{}\"\n",
        workspace.root.join("sdk-guest/go").display()
    );
    write(folder, "go.mod", module);
    let mut go = workspace.child("go", folder);
    go.args(["run", "-trimpath", "."]).env("CGO_ENABLED", "0");
    go
}

fn typescript(workspace: &Workspace, folder: &Path, checks: &str) -> Command {
    const SDK: &str = "sdk-guest/typescript";
    write(folder, "src/main.ts", format!("{TYPESCRIPT}\n{checks}"));
    for file in sources::list(&workspace.root, &[SDK]).unwrap() {
        write(folder, &file.replacen(SDK, "eigenshift", 1), fs::read(workspace.root.join(&file)).unwrap());
    }
    let template = workspace.plugin("incredible-squaring-js");
    for file in ["package.json", "tsconfig.json"] {
        fs::copy(template.join(file), folder.join(file)).unwrap();
    }
    let installed = packages::npm(workspace, &template, "javascript", "the TypeScript SDK's packages").unwrap();
    std::os::unix::fs::symlink(installed.join("node_modules"), folder.join("node_modules")).unwrap();
    let mut node = workspace.child("node", folder);
    node.args(["eigenshift/tool.js", "run", "src/main.ts"]);
    node
}

fn python(workspace: &Workspace, folder: &Path, checks: &str) -> Command {
    write(folder, "src/main.py", format!("{PYTHON}\n{checks}"));
    let template = workspace.plugin("incredible-squaring-py");
    let installed = packages::python(workspace, &template, "python", "the Python SDK's packages").unwrap();
    let mut python = workspace.child(installed.join("bin/python3"), folder);
    python.args(["-B", "src/main.py"]).env("PYTHONPATH", workspace.root.join("sdk-guest/python"));
    python
}

/// Returns the expression that an author would write for a value.
fn literal(language: Language, ty: &Type, value: &Value) -> String {
    use Language::{Go, Js, Python, Rust};
    match (ty, value) {
        (_, Value::Bool(true)) if language == Python => "True".to_owned(),
        (_, Value::Bool(false)) if language == Python => "False".to_owned(),
        (_, Value::Bool(flag)) => flag.to_string(),
        (Type::Uint(bits) | Type::Int(bits), Value::Integer(decimal)) => match language {
            Rust => format!("\"{decimal}\".parse().unwrap()"),
            Go if *bits > 64 => format!("integer(\"{decimal}\")"),
            Js if *bits > 48 => format!("{decimal}n"),
            _ => decimal.clone(),
        },
        (_, Value::Bytes(bytes)) => match language {
            Rust => format!("\"0x{}\".parse().unwrap()", hex::encode(bytes)),
            Go => format!("{}{{{}}}", go_type(ty), join(bytes.iter().map(u8::to_string))),
            Js => format!("'0x{}'", hex::encode(bytes)),
            Python => format!("bytes.fromhex('{}')", hex::encode(bytes)),
        },
        (_, Value::Text(text)) if language == Rust => format!("{text:?}.to_owned()"),
        // Go refuses a byte order mark inside a source file.
        (_, Value::Text(text)) => serde_json::to_string(text).unwrap().replace('\u{feff}', "\\ufeff"),
        (Type::Array(element) | Type::FixedArray(element, _), Value::List(values)) => {
            let elements = join(values.iter().map(|value| literal(language, element, value)));
            match (language, ty) {
                (Rust, Type::Array(_)) => format!("vec![{elements}]"),
                (Go, _) => format!("{}{{{elements}}}", go_type(ty)),
                _ => format!("[{elements}]"),
            }
        }
        (Type::Struct(item), Value::List(values)) => {
            let separator = if language == Python { "=" } else { ": " };
            let assignment = |(field, value): (&Field, &Value)| {
                format!("{}{separator}{}", field.name, literal(language, &field.ty, value))
            };
            let fields = join(item.fields.iter().zip(values).map(assignment));
            match language {
                Rust => format!("bindings::{} {{ {fields} }}", item.name),
                Go => format!("bindings.{}{{{fields}}}", item.name),
                Js => format!("{{ {fields} }}"),
                Python => format!("bindings.{}({fields})", item.name),
            }
        }
        _ => panic!("the model has the type {ty:?} for {value:?}"),
    }
}

fn go_type(ty: &Type) -> String {
    match ty {
        Type::Bool | Type::String => ty.canonical(),
        Type::Address => "avs.Address".to_owned(),
        Type::Uint(bits) | Type::Int(bits) if *bits > 64 => "*big.Int".to_owned(),
        Type::Uint(bits) => format!("uint{}", bits.next_power_of_two()),
        Type::Int(bits) => format!("int{}", bits.next_power_of_two()),
        Type::FixedBytes(length) => format!("[{length}]byte"),
        Type::Bytes => "[]byte".to_owned(),
        Type::Array(element) => format!("[]{}", go_type(element)),
        Type::FixedArray(element, length) => format!("[{length}]{}", go_type(element)),
        Type::Struct(item) => format!("bindings.{}", item.name),
    }
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
