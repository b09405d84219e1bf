//! Maps a crash of a Rust plugin to its source line, using the module with line tables that `eigenshift plugin build` leaves
//! behind.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use addr2line::gimli::{Dwarf, EndianSlice, LittleEndian, SectionId};
use eigenshift_env::files::read_bounded;
use eigenshift_plugin::{Sources, files};
use wasmparser::{Parser, Payload};

use super::project::Project;

/// The path that a build substitutes for the project's folder in debug information.
pub const ROOT: &str = "/plugin";

const MAX_MODULE_BYTES: u64 = 512 * 1024 * 1024;

/// Finds source lines in the last build of a project.
#[derive(Debug)]
pub struct SourceLocator {
    component: PathBuf,
    module: PathBuf,
}

impl SourceLocator {
    /// Returns the project's source locator, or `None` unless it is a Rust project.
    pub fn of(project: &Project) -> Option<Arc<dyn Sources>> {
        let folder =
            project.component.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let module = super::build::module(folder).ok()?;
        Some(Arc::new(Self { component: project.component.clone(), module }))
    }
}

/// The contents of the code sections of a component, or of a module.
fn code(bytes: &[u8]) -> impl Iterator<Item = Range<usize>> {
    Parser::new(0).parse_all(bytes).filter_map(|payload| match payload {
        Ok(Payload::CodeSectionStart { range, .. }) => Some(range),
        _ => None,
    })
}

/// Returns a section of a module's debug information. A missing one is empty.
fn section(module: &[u8], id: SectionId) -> &[u8] {
    let found = Parser::new(0).parse_all(module).find_map(|payload| match payload {
        Ok(Payload::CustomSection(section)) if section.name() == id.name() => Some(section.data()),
        _ => None,
    });
    found.unwrap_or_default()
}

/// Returns file and line for each offset that is in the project's own code.
fn lines(component: &[u8], module: &[u8], offsets: &[usize]) -> Option<Vec<String>> {
    let built = module.get(code(module).next()?)?;
    // If no code section of the component matches, the module is from a different build.
    let own = code(component).find(|range| component.get(range.clone()) == Some(built))?;
    let load = |id| Ok::<_, addr2line::gimli::Error>(EndianSlice::new(section(module, id), LittleEndian));
    let context = addr2line::Context::from_dwarf(Dwarf::load(load).ok()?).ok()?;
    let line = |offset: &usize| {
        let location = context.find_location((offset - own.start) as u64).ok()??;
        Some(format!("{}:{}", location.file?, location.line?))
    };
    Some(offsets.iter().filter(|offset| own.contains(offset)).filter_map(line).collect())
}

impl Sources for SourceLocator {
    fn place(&self, offsets: &[usize]) -> Option<String> {
        let component = files::component(&self.component).ok()?;
        let module = read_bounded(&self.module, MAX_MODULE_BYTES).ok()?;
        let lines = lines(&component, &module, offsets)?;
        // The innermost frame often belongs to a library.
        let own = lines
            .iter()
            .find_map(|line| line.strip_prefix(ROOT)?.strip_prefix('/').filter(|line| line.starts_with("src/")));
        own.map(str::to_owned).or_else(|| lines.into_iter().next())
    }
}
