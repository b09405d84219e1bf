//! Compares the Solidity library's interface with that of the previous release, and its storage with that of each release from 0.4 on.
//!
//! The interface is a set of lines: what callers use (the ABI), what heirs and importers use (paths, internal functions, structs), and
//! what a proxy keeps (the storage layout). A later release may add lines. It drops only those that the changelog lists,
//! and never one about storage.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::releases::V0_4;
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::setup::{chain_tools, sources};
use serde_json::{Value, json};

use super::removals::Removals;

/// A release's file with the lines.
pub const FILE: &str = "contracts.txt";

/// Nothing in these folders is deployed or imported by users.
const INTERNAL_FOLDERS: [&str; 2] = ["contracts/test/", "contracts/readers/"];

/// solc has no layout for namespaced storage (ERC-7201), so a contract in this generated file holds each such struct.
const PROBES: &str = "Probes.sol";

/// Changes that the check must find: a file, a text in it, its replacement, and a part of a line that is then lost.
const PLANTED_BREAKS: [[&str; 4]; 3] = [
    [
        "contracts/checkers/MiddlewareChecker.sol",
        "view returns (uint96[]",
        "returns (uint96[]",
        "MiddlewareChecker abi function",
    ],
    ["contracts/avs/AvsBase.sol", "uint32 count;", "bool first; uint32 count;", "AvsBase.AvsStorage storage"],
    [
        "contracts/checkers/TableHistory.sol",
        "private _notes;",
        "private _notes; bool _new;",
        "TableHistory storage ends",
    ],
];

/// The content of Solidity files, by path.
type Sources = BTreeMap<String, String>;

fn read(root: &Path) -> Result<Sources> {
    let is_public = |file: &String| file.ends_with(".sol") && !INTERNAL_FOLDERS.iter().any(|at| file.starts_with(at));
    let files = sources::list(root, &["contracts"])?.into_iter().filter(is_public);
    files.map(|file| Ok((file.clone(), std::fs::read_to_string(root.join(file))?))).collect()
}

/// Returns the text of [`FILE`] for the sources in `root`.
pub fn text(workspace: &Workspace, root: &Path) -> Result<String> {
    Ok(interface(workspace, read(root)?)?.into_iter().map(|line| line + "\n").collect())
}

pub fn check(workspace: &Workspace) -> Result<()> {
    let mut sources = read(&workspace.root)?;
    let now = interface(workspace, sources.clone())?;
    let removals = Removals::read(&workspace.root)?;
    // Earlier releases have no such file.
    for release in V0_4.and_later() {
        let path = release.frozen().join(FILE);
        let frozen = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let lost = frozen.lines().filter(|line| !now.contains(*line));
        let (moved, lost): (Vec<&str>, Vec<&str>) = lost.partition(|line| line.split(' ').nth(1) == Some("storage"));
        ensure!(moved.is_empty(), "proxies of release {} lose:\n  {}", release.version, moved.join("\n  "));
        // The changelog names a file as users import it.
        let lost = lost.iter().flat_map(|line| new_duties(line, &now).unwrap_or_else(|| vec![(*line).to_owned()]));
        let lost = Vec::from_iter(lost.map(|line| line.replacen("contracts/", "eigenshift/", 1)));
        removals.check("contracts", lost.iter().map(String::as_str))?;
        println!("api: the contracts are compatible with release {}", release.version);
    }
    for [file, text, replacement, _] in PLANTED_BREAKS {
        let source = sources.get_mut(file).filter(|source| source.contains(text));
        let source = source.with_context(|| format!("cannot plant a break in {file}: update {}", file!()))?;
        *source = source.replace(text, replacement);
    }
    let broken = interface(workspace, sources)?;
    for [file, _, _, lost] in PLANTED_BREAKS {
        ensure!(now.difference(&broken).any(|line| line.contains(lost)), "the check misses a planted break in {file}");
    }
    Ok(())
}

/// For a lost list of abstract functions, returns a line for each function that heirs must now implement too.
fn new_duties(lost: &str, now: &BTreeSet<String>) -> Option<Vec<String>> {
    let (owner, before) = lost.split_once(" whose heirs implement ")?;
    let list = now.iter().find_map(|line| line.strip_prefix(owner)?.strip_prefix(" whose heirs implement "))?;
    let added = list.split('"').skip(1).step_by(2).filter(|name| !before.contains(&format!("{name:?}")));
    Some(Vec::from_iter(added.map(|name| format!("{owner} whose heirs must now implement {name}"))))
        .filter(|lines| !lines.is_empty())
}

/// Returns solc's output, without generating code.
fn analyse(workspace: &Workspace, sources: &Sources) -> Result<Value> {
    let sources: Value = sources.iter().map(|(file, content)| (file.as_str(), json!({ "content": content }))).collect();
    let selection = json!({ "*": { "": ["ast"], "*": ["abi", "storageLayout"] } });
    let settings = json!({ "remappings": ["eigenshift/=contracts/"], "outputSelection": selection });
    let input = json!({ "language": "Solidity", "sources": sources, "settings": settings });
    let mut solc = workspace.child("node", &workspace.root);
    solc.args(["xtask/forge/solc.js", "--standard-json"]).env("NODE_PATH", chain_tools::install(workspace)?.modules);
    solc.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = solc.spawn().with_context(|| workspace::cannot_start(&solc, "solc"))?;
    // solc reads all its input before it writes.
    child.stdin.take().context("solc has no input")?.write_all(input.to_string().as_bytes())?;
    let output: Value = serde_json::from_slice(&child.wait_with_output()?.stdout).context("solc wrote no JSON")?;
    let errors = list(&output, "/errors").filter(|message| word(message, "/severity") == "error");
    let errors: String = errors.map(|error| word(error, "/formattedMessage")).collect();
    ensure!(errors.is_empty(), "the contracts do not compile:\n{errors}");
    Ok(output)
}

fn list<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    value.pointer(pointer).and_then(Value::as_array).into_iter().flatten()
}

fn entries<'a>(value: &'a Value, pointer: &str) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    value.pointer(pointer).and_then(Value::as_object).into_iter().flatten()
}

fn word<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn is_set(value: &Value, field: &str) -> bool {
    value.get(field).and_then(Value::as_bool).unwrap_or_default()
}

fn interface(workspace: &Workspace, mut sources: Sources) -> Result<BTreeSet<String>> {
    let mut lines = BTreeSet::new();
    let mut probes = String::new();
    let mut inherited = BTreeSet::new();
    for (file, source) in entries(&analyse(workspace, &sources)?, "/sources") {
        let is_definition = |node: &&Value| node.get("name").is_some();
        for node in list(source, "/ast/nodes").filter(is_definition) {
            let name = word(node, "/name");
            lines.insert(format!("{file} exports {name}"));
            declarations(name, node, &mut lines);
            if is_set(node, "abstract") {
                inherited.insert(name.to_owned());
            }
            let is_namespace =
                |member: &&Value| word(member, "/documentation/text").contains("@custom:storage-location");
            for namespace in list(node, "/nodes").filter(is_namespace).map(|member| word(member, "/name")) {
                let alias = format!("{name}_{namespace}");
                probes += &format!("import {{{name} as {alias}}} from '{file}';\n");
                probes += &format!("contract {name}${namespace} {{ {alias}.{namespace} $; }}\n");
            }
        }
    }
    sources.insert(PROBES.to_owned(), probes);
    for (_, contracts) in entries(&analyse(workspace, &sources)?, "/contracts") {
        for (name, contract) in entries(contracts, "") {
            let name = name.replace('$', ".");
            lines.extend(list(contract, "/abi").map(|item| format!("{name} abi {}", abi_item(item))));
            let types = contract.pointer("/storageLayout/types").unwrap_or(&Value::Null);
            for variable in list(contract, "/storageLayout/storage") {
                storage(&format!("{name} storage"), variable, types, &mut lines);
            }
            // A further variable would move those of the heirs.
            if inherited.contains(&name) {
                let last = list(contract, "/storageLayout/storage").last();
                lines.insert(format!(
                    "{name} storage ends with {}",
                    last.map_or("nothing", |last| word(last, "/label"))
                ));
            }
        }
    }
    Ok(lines)
}

/// Adds what the ABI omits of a definition and its members.
fn declarations(owner: &str, node: &Value, lines: &mut BTreeSet<String>) {
    let name = word(node, "/name");
    let types = |pointer: &str| {
        let typed =
            |item: &Value| format!("{} {}", word(item, "/typeDescriptions/typeString"), word(item, "/storageLocation"));
        list(node, pointer).map(typed).collect::<Vec<_>>().join(", ").replace(" default", "")
    };
    let visibility = word(node, "/visibility");
    match word(node, "/nodeType") {
        "ContractDefinition" => {
            list(node, "/nodes").for_each(|member| declarations(owner, member, lines));
            let is_required = |member: &&Value| member.get("implemented").is_some() && !is_set(member, "implemented");
            let required: BTreeSet<&str> =
                list(node, "/nodes").filter(is_required).map(|member| word(member, "/name")).collect();
            lines.insert(format!("{owner} is a {} whose heirs implement {required:?}", word(node, "/contractKind")));
        }
        "FunctionDefinition" | "ModifierDefinition" if visibility != "private" => {
            let kind = Some(word(node, "/kind")).filter(|kind| !kind.is_empty()).unwrap_or("modifier");
            let parameters = types("/parameters/parameters");
            let returned = types("/returnParameters/parameters");
            let mutability = word(node, "/stateMutability");
            if is_set(node, "virtual") {
                lines.insert(format!("{owner} virtual {kind} {name}({parameters}) {visibility}"));
            }
            lines.insert(format!("{owner} {kind} {name}({parameters}) {visibility} {mutability} -> ({returned})"));
        }
        // The layout covers a namespace, which may grow. Other structs are constructed with all their members.
        "StructDefinition" if !word(node, "/documentation/text").contains("@custom:storage-location") => {
            let members: Vec<&str> = list(node, "/members").map(|member| word(member, "/name")).collect();
            lines.insert(format!("{owner} struct {name}({}) named {}", types("/members"), members.join(", ")));
        }
        "EnumDefinition" => {
            let values = list(node, "/members").enumerate();
            lines
                .extend(values.map(|(number, value)| format!("{owner} enum {name} {number} {}", word(value, "/name"))));
        }
        // The position of a namespace is a private constant.
        "VariableDeclaration" if name.ends_with("_SLOT") => {
            lines.insert(format!("{owner} storage {name} = {}", word(node, "/value/value")));
        }
        "VariableDeclaration" if visibility == "internal" => {
            lines.insert(format!("{owner} variable {name} {}", word(node, "/typeDescriptions/typeString")));
        }
        _ => {}
    }
}

fn abi_item(item: &Value) -> String {
    let kind = word(item, "/type");
    let text = format!("{kind} {}({})", word(item, "/name"), abi_parameters(item, "/inputs"));
    match kind {
        "function" => format!("{text} {} -> ({})", word(item, "/stateMutability"), abi_parameters(item, "/outputs")),
        _ => format!("{text} {}", word(item, "/stateMutability")).trim_end().to_owned(),
    }
}

/// Names count too, because generated bindings use them.
fn abi_parameters(parent: &Value, pointer: &str) -> String {
    let parameter = |item: &Value| {
        let kind = word(item, "/type").replace("tuple", &format!("({})", abi_parameters(item, "/components")));
        let indexed = if is_set(item, "indexed") { " indexed" } else { "" };
        format!("{kind}{indexed} {}", word(item, "/name")).trim_end().to_owned()
    };
    list(parent, pointer).map(parameter).collect::<Vec<_>>().join(", ")
}

/// Adds the position and type of a variable, and those of all struct members that it holds.
fn storage(parent: &str, variable: &Value, types: &Value, lines: &mut BTreeSet<String>) {
    let offset = variable.get("offset").unwrap_or(&Value::Null);
    let path = format!("{parent} {}@{}+{offset}", word(variable, "/label"), word(variable, "/slot"));
    let described = |id: &str| types.get(id).unwrap_or(&Value::Null);
    let mut kind = described(word(variable, "/type"));
    lines.insert(format!("{path}: {}", word(kind, "/label")));
    while let Some(inner) = ["/value", "/base"].map(|field| word(kind, field)).into_iter().find(|id| !id.is_empty()) {
        // An array's elements move if they grow. A mapping's values do not.
        if kind.get("base").is_some() {
            lines.insert(format!("{path} has elements of {} bytes", word(described(inner), "/numberOfBytes")));
        }
        kind = described(inner);
    }
    list(kind, "/members").for_each(|member| storage(&path, member, types, lines));
}
