//! `eigenshift plugin inspect`: show what a component imports and may do.

use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_env::files::{FileError, file_error};
use eigenshift_plugin::base::MAX_AGREED_BYTES;
use eigenshift_plugin::conflicts::{Deployment, conflicts};
use eigenshift_plugin::inspect::{Report, inspect};
use eigenshift_plugin::{Grants, Import, Manifest, files};
use eigenshift_types::{Bundle, Bytes};

#[derive(Args, Debug)]
pub struct InspectOptions {
    /// The component's avs.toml. With it, the command also shows which imports are granted, which transactions the plugin
    /// may send from the operator's account, and which hosts, secrets and resources it may use. A release contains its own.
    #[arg(long, value_name = "FILE")]
    pub manifest: Option<PathBuf>,
    /// The imports that the operator would grant, separated by commas. [default: all]
    #[arg(long, value_name = "IMPORT", value_delimiter = ',', value_parser = parse_import)]
    grants: Option<Vec<Import>>,
}

/// A value of `--grants` or `--grant` that names no import.
#[derive(Debug, thiserror::Error)]
#[error("there is no import {name:?}; the imports are {}", import_names())]
pub struct UnknownImport {
    name: String,
}

fn import_names() -> String {
    Import::ALL.map(|import| import.as_str()).join(", ")
}

/// Parses the name of an import on the command line.
pub fn parse_import(text: &str) -> Result<Import, UnknownImport> {
    Import::ALL
        .into_iter()
        .find(|import| import.as_str() == text.trim())
        .ok_or_else(|| UnknownImport { name: text.to_owned() })
}

/// Prints the report on the component from `origin`. `own_manifest` is the `avs.toml` of a release. Blocks the thread.
pub fn show_component(
    origin: &Path,
    component: Bytes,
    own_manifest: Option<&str>,
    options: &InspectOptions,
) -> Result<(), FileError> {
    let report = inspect(&component).map_err(|error| file_error(origin, error))?;
    println!("{report}");
    let (path, text) = match (own_manifest, &options.manifest) {
        (Some(text), _) => (origin, text.to_owned()),
        (None, Some(path)) => (path.as_path(), files::manifest(path)?),
        (None, None) => return Ok(()),
    };
    let manifest = Manifest::parse(&text).map_err(|error| file_error(path, error.without_file()))?;
    // Only warn: a cluster may still run a manifest that would be rejected in a new bundle.
    if let Err(why) = Manifest::parse_new(&text) {
        eprintln!("warning: {}", file_error(path, why.without_file()));
    }
    println!("bundle {}: {} {}", Bundle::new(component, text).digest(), manifest.name, manifest.version);
    let grants = options.grants.as_ref().map_or_else(Grants::all, |grants| grants.iter().copied().collect());
    for (interface, verdict) in report.verdicts(&manifest, &grants) {
        println!("  {}: {verdict}", interface.name);
    }
    print_effects(&report, &manifest);
    println!("  it asks for");
    for ask in manifest.uses() {
        println!("    {ask}");
    }
    Ok(())
}

/// Prints whether the plugin observes, and which transactions it may send. Warns of limits that it cannot reach.
pub fn print_effects(report: &Report, manifest: &Manifest) {
    for conflict in conflicts(manifest, &Deployment::default()) {
        eprintln!("warning: {conflict}");
    }
    match (report.check_observer(manifest), manifest.observe) {
        (Err(error), _) => println!("  observations: the bundle is refused: {error}"),
        (Ok(()), Some(observe)) => println!(
            "  observations: at most {} bytes each; the leader waits {:?} for more",
            observe.max_bytes, observe.wait
        ),
        (Ok(()), None) if report.agrees(manifest) => {
            println!("  agreement: operators compare responses of at most {MAX_AGREED_BYTES} bytes before they sign")
        }
        (Ok(()), None) => {}
    }
    if let Err(error) = report.check_chain_events(manifest) {
        println!("  source chains: the bundle is refused: {error}");
    }
    if let Err(error) = report.check_fold(manifest) {
        println!("  shared state: the bundle is refused: {error}");
    }
    let submits = report.submits();
    match manifest.batch {
        Some(batch) if submits => println!(
            "  batches: at most {} answers in one call of submitBatch; an answer waits {}",
            batch.size,
            batch
                .wait
                .map_or_else(|| "only for those of its block".to_owned(), |wait| format!("up to {wait:?} for others"))
        ),
        Some(_) => {
            println!("  batches: none; [batch] has no effect, because the plugin does not export task-submission")
        }
        None => {}
    }
    if manifest.transactions.is_empty() || !(submits || report.has_export("eigenshift:avs/task-source")) {
        println!("  transactions: none");
        return;
    }
    for rule in &manifest.transactions {
        let needs = if rule.needs_consent() { "; the operator must allow it in `[[avs.transactions]]`" } else { "" };
        println!("  transactions: {rule}{needs}");
    }
    println!("  fees of transactions: up to the operator's `max-spending-per-day`");
}
