//! Fold contract events into a map that all operators share, for a contract that inherits `SharedState`.
//!
//! Implement [`Fold`] for the type `Plugin` of the generated bindings, and call [`export_state!`](crate::export_state). The host
//! reads the events, stores the map, and responds with its Merkle root.
//!
//! ```
//! # mod bindings { pub struct Plugin; }
//! use eigenshift_guest::shared_state::{Fold, Map};
//! use eigenshift_guest::{Address, EventLog, TaskError, testing};
//!
//! impl Fold for bindings::Plugin {
//!     type Key = Address;
//!     type Value = u64;
//!
//!     fn step(events: &[EventLog], counts: &mut Map<Address, u64>) -> Result<(), TaskError> {
//!         for event in events {
//!             let count = counts.get(&event.address)?.unwrap_or(0);
//!             counts.set(&event.address, &(count + 1))?;
//!         }
//!         Ok(())
//!     }
//! }
//!
//! eigenshift_guest::sol! { event Ping(); }
//! let mut counts = testing::shared_map();
//! bindings::Plugin::step(&[testing::event(1, &Ping {}), testing::event(2, &Ping {})], &mut counts)?;
//! assert_eq!(counts.get(&Address::ZERO)?, Some(2));
//! # Ok::<(), TaskError>(())
//! ```

use std::marker::PhantomData;

use alloy_sol_types::{SolType, SolValue};

use crate::onchain::{Contract, Logic};
use crate::{Chain, ChainError, EventLog, Service, SourceError, TaskError, Transaction, Trigger};

#[cfg(target_arch = "wasm32")]
use crate::glue::shared_state::Store;
#[cfg(not(target_arch = "wasm32"))]
use crate::testing::MemoryStore as Store;

/// An encoded key and its value.
pub(crate) type Entry = (Vec<u8>, Vec<u8>);

alloy_sol_types::sol! {
    function isStepDue() external view returns (bool);
    function advance() external;
}

/// The part of a plugin with shared state that its author writes.
pub trait Fold {
    /// Stored as its `abi.encode`, in at most 256 bytes.
    type Key: Abi;
    /// Stored as its `abi.encode`, in at most 16 KiB.
    type Value: Abi;

    /// Applies the next events, which are in chain order. The host chooses how many a call gets, so the map must not depend on
    /// that. After an error, the changes are discarded, and a later call gets the same events.
    fn step(events: &[EventLog], state: &mut Map<Self::Key, Self::Value>) -> Result<(), TaskError>;
}

/// A type with a Solidity encoding, such as `Address`, `U256`, `String`, or a struct of [`sol!`](crate::sol).
pub trait Abi: SolValue + From<<Self::SolType as SolType>::RustType> {}

impl<T: SolValue + From<<T::SolType as SolType>::RustType>> Abi for T {}

/// Why an operation on the [`Map`] failed. Every operator gets the same error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateError {
    /// The map cannot grow, and has not changed.
    #[error("the shared map is full: raise `bytes` under [state] in avs.toml, or remove entries")]
    Full,
    /// A key or a value is too long.
    #[error("an encoded key must have 1 to 256 bytes, and a value at most 16,384")]
    Invalid,
    /// An earlier version of the plugin has stored another type.
    #[error("an entry of the shared map does not have the plugin's types: keep the former types, or reset the state")]
    Undecodable,
    /// The manifest does not list the import.
    #[error("the shared map is not available: add \"state\" to `imports` in avs.toml")]
    AccessDenied,
}

impl From<StateError> for TaskError {
    fn from(error: StateError) -> Self {
        Self::Other(error.to_string())
    }
}

fn decode<T: Abi>(bytes: &[u8]) -> Result<T, StateError> {
    T::abi_decode_validate(bytes).map_err(|_| StateError::Undecodable)
}

/// The shared map, during a step. Tests get an empty one from `testing::shared_map`.
pub struct Map<K, V> {
    pub(crate) store: Store,
    types: PhantomData<(K, V)>,
}

impl<K: Abi, V: Abi> Map<K, V> {
    pub(crate) fn new() -> Self {
        Self { store: Store::default(), types: PhantomData }
    }

    /// Returns the value of a key, or `None` if there is none.
    pub fn get(&self, key: &K) -> Result<Option<V>, StateError> {
        self.store.get(&key.abi_encode())?.map(|value| decode(&value)).transpose()
    }

    /// Sets the value of a key.
    pub fn set(&mut self, key: &K, value: &V) -> Result<(), StateError> {
        self.store.set(&key.abi_encode(), Some(&value.abi_encode()))
    }

    /// Removes a key. Succeeds if the key does not exist.
    pub fn remove(&mut self, key: &K) -> Result<(), StateError> {
        self.store.set(&key.abi_encode(), None)
    }

    /// Returns the timestamp of an event's block, in seconds since 1970. The event must be one of this call's, and `avs.toml` needs
    /// `timestamps = true` under `[state]`.
    pub fn timestamp(&self, event: &EventLog) -> Result<u64, ChainError> {
        self.store.timestamp(event.block.number)
    }

    /// Returns the entries in the order of their encoded keys. You may change the map meanwhile, and see changes to later keys.
    pub fn scan(&self) -> impl Iterator<Item = Result<(K, V), StateError>> + use<K, V> {
        let store = self.store.clone();
        let mut start = Some(Vec::new());
        std::iter::from_fn(move || {
            let entry = store.first_from(&start.take()?).transpose()?;
            start = entry.as_ref().ok().map(|(key, _)| [key.as_slice(), &[0]].concat());
            Some(entry.and_then(|(key, value)| Ok((decode(&key)?, decode(&value)?))))
        })
    }
}

/// The [`Logic`] of a plugin with shared state. It only asks for steps: the host answers them.
#[doc(hidden)]
pub struct Steps<P>(PhantomData<P>);

impl<P: Contract> Contract for Steps<P> {
    type Request = P::Request;
    type Response = P::Response;
    const NAME: &'static str = P::NAME;
    const VERSION: &'static str = P::VERSION;
    const SCHEMA: &'static str = P::SCHEMA;
}

impl<P: Contract> Logic for Steps<P> {
    fn ask(service: &Service, _: &Trigger, chain: &Chain) -> Result<Option<Transaction>, SourceError> {
        let is_due = chain.call(service.service_manager, &isStepDueCall {})?;
        Ok(is_due.then(|| Transaction::call(service.service_manager, &advanceCall {})))
    }
}

/// Exports a type with [`Fold`](crate::shared_state::Fold) as the plugin: `export_state!(Plugin)`. Optional interfaces follow
/// as in [`export!`](crate::export): `export_state!(Plugin; Rotation, OperatorDirectory)`.
#[macro_export]
macro_rules! export_state {
    ($plugin:ty $(; $($optional:ident),+ $(,)?)?) => {
        $crate::export_onchain!($crate::shared_state::Steps<$plugin>);
        $crate::__export_one!(@ shared_state, __EigenshiftFold, Fold, $plugin);
        $($($crate::__export_one!($optional, $plugin);)+)?
    };
}
