//! Find a component's exports and check that they have the host's version of the WIT package.

use wasmtime::component::{Component, InstancePre};

use crate::capability::bindings::exports::eigenshift::avs::{
    operator_directory as wit_directory, rotation as wit_rotation, task_lifecycle as wit_lifecycle,
    task_source as wit_source, task_submission as wit_submission,
};
use crate::capability::bindings::exports::eigenshift::chains::events as wit_chain_events;
use crate::capability::bindings::exports::eigenshift::observation::observer as wit_observer;
use crate::capability::bindings::exports::eigenshift::state::fold as wit_fold;
use crate::capability::{AVS_VERSION, CHAINS_VERSION, CallState, shared_state};
use crate::error::LoadError;
use crate::text::{MAX_TEXT_BYTES, clean, engine_error};

const PACKAGE: &str = "eigenshift:avs";

/// An interface and its functions.
type Interface = (&'static str, &'static [&'static str]);

const LIFECYCLE: Interface =
    ("task-lifecycle", &["describe", "on-task-request", "on-submit-task-to-leader", "on-leader-process-task-response"]);
const SOURCE: Interface = ("task-source", &["event-filters", "on-trigger"]);
const SUBMISSION: Interface = ("task-submission", &["submit", "is-answered"]);
const ROTATION: Interface = ("rotation", &["next"]);
const DIRECTORY: Interface = ("operator-directory", &["is-registered-operator", "fetch-operator-url"]);
const OBSERVER: Interface = ("observer", &["observe", "combine"]);
const CHAIN_EVENTS: Interface = ("events", &["on-chain-event"]);
const FOLD: Interface = ("fold", &["step"]);

/// A WIT package and its version.
type Package = (&'static str, &'static str);

const AVS: Package = (PACKAGE, AVS_VERSION);
const OBSERVATION: Package = ("eigenshift:observation", "0.1.0");
const CHAINS: Package = ("eigenshift:chains", CHAINS_VERSION);
const STATE: Package = ("eigenshift:state", shared_state::VERSION);

/// The interfaces that a component exports. Only `task-lifecycle` is required.
#[derive(Clone)]
pub(crate) struct Exports {
    pub lifecycle: Option<wit_lifecycle::GuestIndices>,
    pub source: Option<wit_source::GuestIndices>,
    pub submission: Option<wit_submission::GuestIndices>,
    pub rotation: Option<wit_rotation::GuestIndices>,
    pub directory: Option<wit_directory::GuestIndices>,
    pub observer: Option<wit_observer::GuestIndices>,
    pub chain_events: Option<wit_chain_events::GuestIndices>,
    pub fold: Option<wit_fold::GuestIndices>,
}

/// Returns whether a component exports an interface. Fails if the component exports another version of the interface, or lacks one
/// of its functions.
fn is_exported(
    component: &Component,
    (package, version): Package,
    (interface, functions): Interface,
) -> Result<bool, LoadError> {
    let name = format!("{package}/{interface}@{version}");
    let Some(index) = component.get_export_index(None, name.as_str()) else {
        let other = format!("{package}/{interface}@");
        return match component.component_type().exports(component.engine()).find(|(found, _)| found.starts_with(&other))
        {
            Some((found, _)) => Err(LoadError::OtherTrack { found: clean(found, MAX_TEXT_BYTES), expected: name }),
            None => Ok(false),
        };
    };
    for function in functions {
        if component.get_export_index(Some(&index), *function).is_none() {
            return Err(LoadError::MissingExport { name: format!("{name}#{function}") });
        }
    }
    Ok(true)
}

impl Exports {
    pub(crate) fn find(pre: &InstancePre<CallState>) -> Result<Self, LoadError> {
        let component = pre.component();
        let wrong_types = |error: wasmtime::Error| LoadError::WrongTypes(engine_error(&error));
        if !is_exported(component, AVS, LIFECYCLE)? {
            let (interface, _) = LIFECYCLE;
            return Err(LoadError::MissingExport { name: format!("{PACKAGE}/{interface}@{AVS_VERSION}") });
        }
        macro_rules! optional {
            ($package:expr, $interface:expr, $module:ident) => {
                if is_exported(component, $package, $interface)? {
                    Some($module::GuestIndices::new(pre).map_err(wrong_types)?)
                } else {
                    None
                }
            };
        }
        Ok(Self {
            lifecycle: optional!(AVS, LIFECYCLE, wit_lifecycle),
            source: optional!(AVS, SOURCE, wit_source),
            submission: optional!(AVS, SUBMISSION, wit_submission),
            rotation: optional!(AVS, ROTATION, wit_rotation),
            directory: optional!(AVS, DIRECTORY, wit_directory),
            observer: optional!(OBSERVATION, OBSERVER, wit_observer),
            chain_events: optional!(CHAINS, CHAIN_EVENTS, wit_chain_events),
            fold: optional!(STATE, FOLD, wit_fold),
        })
    }
}
