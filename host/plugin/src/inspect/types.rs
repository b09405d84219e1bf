//! Limit component types before any code recurses over them.
//!
//! `wasmparser` reads nested component types with unlimited recursion, and wasmtime uses `wasmparser`: 3 KB of nested
//! declarations overflow the stack and end the process. So [`Cursor`] first reads the same bytes in a loop and limits
//! the nesting. Then the validator gets the types one by one. Each type can contain the previous type twice, so sizes
//! can double from type to type. The pass stops at the first type that is too large.

use std::collections::HashMap;

use wasmparser::component_types::{
    ComponentAnyTypeId, ComponentDefinedType, ComponentDefinedTypeId, ComponentEntityType, ComponentValType,
};
use wasmparser::types::TypesRef;
use wasmparser::{
    BinaryReader, ComponentAlias, ComponentExternName, ComponentImport, ComponentType, ComponentTypeRef,
    ComponentTypeSectionReader, CoreType, Validator,
};

use super::malformed;
use super::tally::Tally;
use crate::error::LoadError;
use crate::limits::Limit;

/// The tag bytes of the two kinds of types that contain nested declarations: component types and instance types.
const COMPONENT: u8 = 0x41;
const INSTANCE: u8 = 0x42;

/// Reads types without recursion.
struct Cursor<'a> {
    bytes: &'a [u8],
    reader: BinaryReader<'a>,
}

impl<'a> Cursor<'a> {
    fn new(bytes: &'a [u8], offset: usize) -> Self {
        Self { bytes, reader: BinaryReader::new(bytes, offset) }
    }

    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.reader.current_position()).copied()
    }

    /// Reads one type with everything that is declared in it.
    fn read_type(&mut self, tally: &mut Tally) -> Result<(), LoadError> {
        // The number of unread declarations in each enclosing type, outermost first.
        let mut open: Vec<u32> = Vec::new();
        self.begin(&mut open, tally)?;
        while let Some(left) = open.last_mut() {
            let Some(remaining) = left.checked_sub(1) else {
                open.pop();
                continue;
            };
            *left = remaining;
            self.declaration(&mut open, tally)?;
        }
        Ok(())
    }

    /// Reads a type up to its first declaration, or all of it when it has none.
    fn begin(&mut self, open: &mut Vec<u32>, tally: &mut Tally) -> Result<(), LoadError> {
        tally.add(Limit::Types, 1)?;
        if matches!(self.peek(), Some(COMPONENT | INSTANCE)) {
            self.reader.read_u8().map_err(malformed)?;
            open.push(self.reader.read_var_u32().map_err(malformed)?);
            tally.raise_to(Limit::TypeNesting, open.len() as u64)
        } else {
            self.reader.read::<ComponentType<'_>>().map(drop).map_err(malformed)
        }
    }

    /// Reads one declaration in the type of a component or an instance. Its first byte is its kind, as the binary
    /// format of the component model defines it.
    fn declaration(&mut self, open: &mut Vec<u32>, tally: &mut Tally) -> Result<(), LoadError> {
        match self.reader.read_u8().map_err(malformed)? {
            0x00 => {
                tally.add(Limit::CoreTypes, 1)?;
                self.reader.read::<CoreType<'_>>().map(drop).map_err(malformed)
            }
            0x01 => self.begin(open, tally),
            0x02 => {
                tally.add(Limit::Aliases, 1)?;
                self.reader.read::<ComponentAlias<'_>>().map(drop).map_err(malformed)
            }
            0x03 => {
                tally.add(Limit::Imports, 1)?;
                count_instance(self.reader.read::<ComponentImport<'_>>().map_err(malformed)?.ty, tally)
            }
            0x04 => {
                tally.add(Limit::Exports, 1)?;
                self.reader.read::<ComponentExternName<'_>>().map_err(malformed)?;
                count_instance(self.reader.read().map_err(malformed)?, tally)
            }
            other => Err(LoadError::Malformed(format!("a declaration cannot begin with {other:#04x}"))),
        }
    }
}

fn count_instance(declared: ComponentTypeRef, tally: &mut Tally) -> Result<(), LoadError> {
    if matches!(declared, ComponentTypeRef::Instance(_)) { tally.add_nested_instance() } else { Ok(()) }
}

/// The nesting depth and the number of parts of a type when it is fully expanded.
#[derive(Clone, Copy, Default)]
struct Extent {
    /// Levels of nesting.
    depth: u64,
    parts: u64,
}

impl Extent {
    const LEAF: Self = Self { depth: 0, parts: 1 };

    fn with(self, part: Self) -> Self {
        Self { depth: self.depth.max(part.depth), parts: self.parts.saturating_add(part.parts) }
    }
}

/// Memoised extents of all types so far. A type's extent depends on those of the types that it contains.
#[derive(Default)]
pub(super) struct Extents(HashMap<ComponentAnyTypeId, Extent>);

impl Extents {
    fn any(&mut self, id: ComponentAnyTypeId, types: TypesRef<'_>) -> Extent {
        if let Some(known) = self.0.get(&id) {
            return *known;
        }
        // This recursion is safe: the validator has accepted the type, and it accepts at most a hundred levels.
        let inner = match id {
            ComponentAnyTypeId::Resource(_) => Extent::default(),
            ComponentAnyTypeId::Defined(id) => self.defined(id, types),
            ComponentAnyTypeId::Func(id) => types.get(id).map_or_else(Extent::default, |function| {
                let values = function.params.iter().map(|(_, value)| *value).chain(function.result);
                self.values(values, types)
            }),
            ComponentAnyTypeId::Instance(id) => types.get(id).map_or_else(Extent::default, |instance| {
                self.entities(instance.exports.values().map(|item| &item.ty), types)
            }),
            ComponentAnyTypeId::Component(id) => types.get(id).map_or_else(Extent::default, |component| {
                let items = component.imports.values().chain(component.exports.values());
                self.entities(items.map(|item| &item.ty), types)
            }),
        };
        let extent = Extent { depth: inner.depth + 1, parts: inner.parts.saturating_add(1) };
        self.0.insert(id, extent);
        extent
    }

    fn values(&mut self, values: impl Iterator<Item = ComponentValType>, types: TypesRef<'_>) -> Extent {
        values.fold(Extent::default(), |sum, value| {
            sum.with(match value {
                ComponentValType::Primitive(_) => Extent::LEAF,
                ComponentValType::Type(id) => self.any(id.into(), types),
            })
        })
    }

    fn entities<'a>(&mut self, entities: impl Iterator<Item = &'a ComponentEntityType>, types: TypesRef<'_>) -> Extent {
        entities.fold(Extent::default(), |sum, entity| {
            sum.with(match entity {
                ComponentEntityType::Module(_) => Extent::LEAF,
                ComponentEntityType::Func(id) => self.any((*id).into(), types),
                ComponentEntityType::Value(value) => self.values(std::iter::once(*value), types),
                ComponentEntityType::Type { referenced, .. } => self.any(*referenced, types),
                ComponentEntityType::Instance(id) => self.any((*id).into(), types),
                ComponentEntityType::Component(id) => self.any((*id).into(), types),
            })
        })
    }

    fn defined(&mut self, id: ComponentDefinedTypeId, types: TypesRef<'_>) -> Extent {
        let Some(defined) = types.get(id) else { return Extent::default() };
        match defined {
            ComponentDefinedType::Record(record) => self.values(record.fields.values().copied(), types),
            ComponentDefinedType::Variant(variant) => {
                let cases = Extent { depth: 0, parts: variant.cases.len() as u64 };
                cases.with(self.values(variant.cases.values().filter_map(|case| case.ty), types))
            }
            ComponentDefinedType::Tuple(tuple) => self.values(tuple.types.iter().copied(), types),
            ComponentDefinedType::Flags(names) => Extent { depth: 0, parts: names.len() as u64 },
            ComponentDefinedType::Enum(names) => Extent { depth: 0, parts: names.len() as u64 },
            ComponentDefinedType::List { element: value, .. } => self.values(std::iter::once(*value), types),
            ComponentDefinedType::Option { ty: value, .. } => self.values(std::iter::once(*value), types),
            ComponentDefinedType::Result { ok, err, .. } => self.values(ok.iter().chain(err).copied(), types),
            // Handles, primitive types, and types that `features` switches off.
            _ => Extent::LEAF,
        }
    }
}

/// Checks a section of component types against the limits and validates it.
pub(super) fn section(
    section: &ComponentTypeSectionReader<'_>,
    component_bytes: &[u8],
    validator: &mut Validator,
    extents: &mut Extents,
    tally: &mut Tally,
) -> Result<(), LoadError> {
    let start = section.original_position();
    let body = component_bytes.get(start..section.range().end).unwrap_or_default();
    tally.add_interfaces(body.len(), 0)?;
    let mut cursor = Cursor::new(body, start);
    for _ in 0..section.count() {
        let from = cursor.reader.current_position();
        cursor.read_type(tally)?;
        let item = body.get(from..cursor.reader.current_position()).unwrap_or_default();
        // Give the validator this type as a section of its own. A section begins with the number of its items, here 1.
        let single_type_section = [&[1], item].concat();
        let single_type_section =
            ComponentTypeSectionReader::new(BinaryReader::new(&single_type_section, start + from))
                .map_err(malformed)?;
        validator.component_type_section(&single_type_section).map_err(malformed)?;
        let Some(types) = validator.types(0) else { continue };
        let Some(newest) = types.component_type_count().checked_sub(1) else { continue };
        let extent = extents.any(types.component_any_type_at(newest), types);
        tally.raise_to(Limit::TypeDepth, extent.depth)?;
        tally.raise_to(Limit::TypeParts, extent.parts)?;
    }
    if cursor.peek().is_some() {
        return Err(LoadError::Malformed("a section has bytes after its last type".to_owned()));
    }
    Ok(())
}
