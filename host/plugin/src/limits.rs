//! The host's fixed limits. They are the same on every operator, so that all operators load the same components and abort the same calls.
//!
//! - [`MAX_HOST_CALLS`]: how many times one plugin call may call the host. A limit on a single import, such as chain reads or log lines, is
//!   a constant in that import's module in `capability`.
//! - [`Limit`]: how complex a component may be.
//!
//! A bundle's own limits, fuel and memory, are in its manifest ([`Limits`](crate::Limits)).

use std::fmt;

/// Maximum number of host calls per call, across the imports for chains, log, configuration, key-value store and secrets.
/// `capability::gate` bounds the time of all host calls.
///
/// The cluster setting `fuel-schedule` also covers this limit. If the limit changes, the schedule needs a new name
/// (`FUEL_SCHEDULE` in the ledger), so that operators with different limits do not run together.
pub(crate) const MAX_HOST_CALLS: u32 = 65_536;
/// Maximum memory that the host allocates for the arguments and results of one host call. A guest can reference the
/// same bytes many times, so a small amount of guest memory could otherwise cause a large allocation in the host.
pub(crate) const MAX_HOST_CALL_BYTES: usize = 8 * 1024 * 1024;

/// Maximum number of core instances in a component: the guest itself and what `wit-component` adds around it (shim, fixups, adapter). A
/// Python component has 38, because its native modules stay separate.
pub(crate) const MAX_CORE_INSTANCES: u32 = 64;
/// Maximum number of memories in a component, summed over its core instances.
pub(crate) const MAX_MEMORIES: u32 = 2;
/// Maximum number of tables in a component, summed over its core instances.
pub(crate) const MAX_TABLES: u32 = 4;

/// Declares [`Limit`] from one table: documentation, name in Rust, name in errors and reports, and maximum.
macro_rules! limits {
    ($($(#[$doc:meta])* $limit:ident = ($name:literal, $max:expr);)+) => {
        /// Something that is counted in a component before it is compiled.
        ///
        /// The maxima are not configurable, so that all operators accept the same components. The largest measured
        /// components stay far below them. StarlingMonkey for JavaScript (12 MB) has 12,681 functions of up to 172 KB, a function weight of
        /// 9 million, and 10,000 data segments. `CPython` (18 MB) has 38 modules and 13,492 functions of up to 427 KB, a function weight of
        /// 3.5 million, and 1,464 aliases.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Limit {
            $($(#[$doc])* $limit,)+
        }

        impl Limit {
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$limit),+];

            /// Returns the name in errors and reports.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$limit => $name),+ }
            }

            /// Returns the highest count that a component may have.
            #[must_use]
            pub const fn max(self) -> u64 {
                match self { $(Self::$limit => $max),+ }
            }
        }
    };
}

limits! {
    /// Levels of components within components.
    ComponentNesting = ("component-nesting", 4);
    /// Components on all levels.
    Components = ("components", 64);
    /// Component instances on all levels. A few components that each instantiate the previous one twice would need more
    /// memory than any compiler has.
    ComponentInstances = ("component-instances", 256);
    /// Components that are imported, or exported by an instance. The host cannot tell how many instances they would create.
    ForeignComponents = ("foreign-components", 0);
    CoreModules = ("core-modules", 64);
    /// Instances of core modules on all levels. A call slot in the pool holds this many.
    CoreInstances = ("core-instances", MAX_CORE_INSTANCES as u64);
    CoreTypes = ("core-types", 20_000);
    CoreFunctions = ("core-functions", 100_000);
    /// Size of the largest function.
    FunctionBytes = ("function-bytes", 1024 * 1024);
    /// Highest number of locals in one function.
    FunctionLocals = ("function-locals", 10_000);
    /// Highest product of bytes and locals of one function. The time of register allocation grows with it.
    FunctionWeight = ("function-weight", 100_000_000);
    Globals = ("globals", 20_000);
    Memories = ("memories", MAX_MEMORIES as u64);
    Tables = ("tables", MAX_TABLES as u64);
    DataSegments = ("data-segments", 50_000);
    ElementSegments = ("element-segments", 10_000);
    Imports = ("imports", 10_000);
    Exports = ("exports", 100_000);
    /// Component types, including those declared within other types.
    Types = ("types", 10_000);
    /// Levels of declarations within one component type.
    TypeNesting = ("type-nesting", 8);
    /// Levels of the deepest component type: a list of lists has two.
    TypeDepth = ("type-depth", 32);
    /// Parts of the largest component type when it is fully expanded.
    TypeParts = ("type-parts", 20_000);
    /// Functions that are lifted into the component model or lowered out of it.
    CanonicalFunctions = ("canonical-functions", 10_000);
    Aliases = ("aliases", 50_000);
    /// Bytes that describe interfaces, times the instances that could each get a copy of them during validation.
    InterfaceWeight = ("interface-weight", 16_000_000);
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
