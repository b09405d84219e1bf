//! Maps a crash of a Rust plugin to its source line, using the module with line tables that `eigenshift plugin build` leaves
//! behind.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use addr2line::gimli::{Dwarf, EndianSlice, LittleEndian, SectionId};
use eigenshift_build::{PROJECT_ROOT, RustProject, Target};
use eigenshift_env::files::{read_bounded, read_text};
use eigenshift_plugin::{Sources, files};
use wasmparser::{Parser, Payload};

use super::build::MAX_LOCK_BYTES;
use super::project::Project;

const MAX_MODULE_BYTES: u64 = 512 * 1024 * 1024;

/// Maximum number of frames in a stack trace.
const MAX_FRAMES: usize = 32;

/// Finds source lines in the last build of a project.
#[derive(Debug)]
pub struct SourceLocator {
    component: PathBuf,
    folder: PathBuf,
}

impl SourceLocator {
    /// Returns the project's source locator, or `None` unless it is a Rust project.
    pub fn of(project: &Project) -> Option<Arc<dyn Sources>> {
        let folder =
            project.component.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let locator = Self { component: project.component.clone(), folder: folder.to_owned() };
        locator.project()?;
        Some(Arc::new(locator))
    }

    /// Reads `Cargo.toml` each time, because the target may change while `dev` runs.
    fn project(&self) -> Option<RustProject> {
        RustProject::parse(&self.folder, &read_text(&self.folder.join("Cargo.toml"), MAX_LOCK_BYTES).ok()?).ok()
    }

    /// Returns the module of the last build, and a crash's offsets in its code section.
    fn frames(&self, project: &RustProject, offsets: &[usize]) -> Option<(Vec<u8>, Vec<usize>)> {
        let component = files::component(&self.component).ok()?;
        let module = read_bounded(&project.module(), MAX_MODULE_BYTES).ok()?;
        let offsets = module_offsets(&component, &module, offsets)?;
        Some((module, offsets))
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

/// Converts offsets in the component to offsets in the module's code section. Drops those of other modules.
fn module_offsets(component: &[u8], module: &[u8], offsets: &[usize]) -> Option<Vec<usize>> {
    let built = module.get(code(module).next()?)?;
    // If no code section of the component matches, the module is from a different build.
    let own = code(component).find(|range| component.get(range.clone()) == Some(built))?;
    Some(offsets.iter().filter(|offset| own.contains(offset)).map(|offset| offset - own.start).collect())
}

/// Returns file and line for each offset that has them.
fn lines(module: &[u8], offsets: &[usize]) -> Option<Vec<String>> {
    let load = |id| Ok::<_, addr2line::gimli::Error>(EndianSlice::new(section(module, id), LittleEndian));
    let context = addr2line::Context::from_dwarf(Dwarf::load(load).ok()?).ok()?;
    let line = |offset: &usize| {
        let location = context.find_location(*offset as u64).ok()??;
        Some(format!("{}:{}", location.file?, location.line?))
    };
    Some(offsets.iter().filter_map(line).collect())
}

/// Returns the path within the project, if the place is in the author's own code.
fn own_place(place: &str) -> Option<&str> {
    place.strip_prefix(PROJECT_ROOT)?.strip_prefix('/').filter(|place| place.starts_with("src/"))
}

/// Returns the function and the place of each frame, innermost first, including inlined functions.
fn stack(module: &[u8], offsets: &[usize]) -> Option<Vec<(String, String)>> {
    let load = |id| Ok::<_, addr2line::gimli::Error>(EndianSlice::new(section(module, id), LittleEndian));
    let context = addr2line::Context::from_dwarf(Dwarf::load(load).ok()?).ok()?;
    let mut stack = Vec::new();
    for offset in offsets {
        let mut frames = context.find_frames(*offset as u64).skip_all_loads().ok()?;
        while let Ok(Some(frame)) = frames.next() {
            let function = frame.function.as_ref().and_then(|name| name.demangle().ok()).unwrap_or_default();
            if let Some(addr2line::Location { file: Some(file), line, .. }) = &frame.location {
                stack.push((function.into_owned(), format!("{file}:{}", line.unwrap_or(0))));
            }
        }
    }
    Some(stack)
}

/// Formats a stack from the author's innermost frame on. The frames before it are mostly the panic machinery.
fn format_stack(stack: &[(String, String)]) -> String {
    let first = stack.iter().position(|(_, place)| own_place(place).is_some()).unwrap_or(0);
    let line =
        |(function, place): &(String, String)| format!("    at {function:.80} ({})", own_place(place).unwrap_or(place));
    stack.iter().skip(first).take(MAX_FRAMES).map(line).collect::<Vec<_>>().join("\n")
}

impl Sources for SourceLocator {
    fn place(&self, offsets: &[usize]) -> Option<String> {
        let (module, offsets) = self.frames(&self.project()?, offsets)?;
        let lines = lines(&module, &offsets)?;
        // The innermost frame often belongs to a library.
        let own = lines.iter().find_map(|line| own_place(line));
        own.map(str::to_owned).or_else(|| lines.into_iter().next())
    }

    fn advice(&self, offsets: &[usize]) -> Option<String> {
        let project = self.project().filter(|project| project.target() == Target::Unknown)?;
        let (module, offsets) = self.frames(&project, offsets)?;
        project.explain_crash(&module, &offsets)
    }

    fn report_stack(&self, offsets: &[usize]) {
        let frames = self.project().and_then(|project| self.frames(&project, offsets));
        let frames = frames.and_then(|(module, offsets)| stack(&module, &offsets)).unwrap_or_default();
        if !frames.is_empty() {
            tracing::error!("the plugin trapped; stack trace:\n{}", format_stack(&frames));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stack_trace_begins_in_the_authors_code() {
        let own = format!("{PROJECT_ROOT}/src/lib.rs:7");
        let frames = [("panic", "core.rs:1"), ("respond", own.as_str()), ("export", "sdk.rs:2")];
        let frames = frames.map(|(function, place)| (function.to_owned(), place.to_owned()));
        assert_eq!(format_stack(&frames), "    at respond (src/lib.rs:7)\n    at export (sdk.rs:2)");
        assert_eq!(format_stack(&frames[..1]), "    at panic (core.rs:1)");
    }
}
