//! Count the instances that a component creates, including those of nested components. The number grows exponentially
//! when each inner component instantiates the previous one twice.

use wasmparser::{ComponentInstance, ComponentInstanceSectionReader, Instance, InstanceSectionReader};

use super::malformed;
use super::tally::Tally;
use crate::error::LoadError;
use crate::limits::Limit;

/// How many instances a component creates each time it is instantiated, excluding its own.
#[derive(Clone, Copy, Default)]
struct Instances {
    components: u64,
    core_modules: u64,
}

impl Instances {
    fn and(self, other: Self) -> Self {
        Self {
            components: self.components.saturating_add(other.components),
            core_modules: self.core_modules.saturating_add(other.core_modules),
        }
    }
}

/// A module or component whose end the pass has not reached yet.
#[derive(Default)]
struct Scope {
    is_component: bool,
    created: Instances,
    /// For each component that this one can instantiate, the number of instances that it creates. Indexed by component index.
    components: Vec<Instances>,
}

/// The module or component at the pass's position, and its enclosing components, outermost first.
#[derive(Default)]
pub(super) struct Scopes(Vec<Scope>);

impl Scopes {
    /// Whether the outermost component has ended.
    pub(super) fn is_closed(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the position is directly in the outermost component.
    pub(super) fn is_outermost(&self) -> bool {
        self.0.len() == 1
    }

    pub(super) fn open(&mut self, is_component: bool, tally: &mut Tally) -> Result<(), LoadError> {
        self.0.push(Scope { is_component, ..Scope::default() });
        if is_component {
            tally.add(Limit::Components, 1)?;
            tally.raise_to(Limit::ComponentNesting, self.0.len() as u64)?;
        }
        Ok(())
    }

    pub(super) fn close(&mut self) {
        if let Some(closed) = self.0.pop()
            && closed.is_component
            && let Some(outer) = self.0.last_mut()
        {
            outer.components.push(closed.created);
        }
    }

    /// Looks up a component by its index in the scope that is `levels` above the current one.
    fn component(&self, levels: u32, index: u32) -> Result<Instances, LoadError> {
        let scope = self.0.iter().rev().nth(levels as usize);
        let component = scope.and_then(|scope| scope.components.get(index as usize)).copied();
        component.ok_or_else(|| LoadError::Malformed(format!("there is no component {index}")))
    }

    /// Gives a component another index in the current scope, as an alias or an export does.
    pub(super) fn add_component(&mut self, levels: u32, index: u32) -> Result<(), LoadError> {
        let component = self.component(levels, index)?;
        if let Some(scope) = self.0.last_mut() {
            scope.components.push(component);
        }
        Ok(())
    }

    fn add_instances(&mut self, created: Instances, tally: &mut Tally) -> Result<(), LoadError> {
        let Some(scope) = self.0.last_mut() else { return Ok(()) };
        scope.created = scope.created.and(created);
        // An inner component that creates too many instances is refused at once, even if nothing instantiates it.
        tally.raise_to(Limit::ComponentInstances, scope.created.components)?;
        tally.raise_to(Limit::CoreInstances, scope.created.core_modules)
    }

    pub(super) fn core_instances(
        &mut self,
        section: &InstanceSectionReader<'_>,
        tally: &mut Tally,
    ) -> Result<(), LoadError> {
        for instance in section.clone() {
            if let Instance::Instantiate { .. } = instance.map_err(malformed)? {
                self.add_instances(Instances { components: 0, core_modules: 1 }, tally)?;
            }
        }
        Ok(())
    }

    pub(super) fn instances(
        &mut self,
        section: &ComponentInstanceSectionReader<'_>,
        tally: &mut Tally,
    ) -> Result<(), LoadError> {
        for instance in section.clone() {
            if let ComponentInstance::Instantiate { component_index, .. } = instance.map_err(malformed)? {
                let inner = self.component(0, component_index)?;
                self.add_instances(inner.and(Instances { components: 1, core_modules: 0 }), tally)?;
            }
        }
        Ok(())
    }
}
