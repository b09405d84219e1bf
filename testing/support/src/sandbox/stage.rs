//! A plugin host with two tenants (AVSs): an attacker and another one.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eigenshift_env::Env;
use eigenshift_plugin::{CompileLimits, Compiler, Grants, Host, HostOptions, LoadError, Plugin, Tenant, TenantOptions};
use eigenshift_state::{Draft, MAX_BYTES};
use eigenshift_types::Bytes;

use super::attacks::{Attack, FINE};
use super::fixtures::{chain, options, service, task};
use super::guest::Guest;

/// Delay before a refused bundle is loaded again. On a real host, operators must approve each load.
const RELOAD_DELAY: Duration = Duration::from_millis(20);

pub struct Stage {
    host: Host,
    attacker: Tenant,
    pub other: Plugin,
}

impl Stage {
    pub async fn new(directory: &Path, compiler: Compiler, call_deadline: Duration) -> Self {
        let options = HostOptions {
            cache_dir: Some(directory.join("compiled")),
            call_slots: 8,
            slots_per_tenant: 4,
            call_deadline,
            compiler,
            compile_limits: CompileLimits { cpu: Duration::from_secs(2), ..CompileLimits::default() },
            ..options()
        };
        let host = Host::new(options, &Env::real()).unwrap();
        let other = host.load(Guest::default().bundle(), &Grants::all()).await.unwrap();
        Self { attacker: host.tenant_with(TenantOptions::default()), host, other }
    }

    /// Returns the same stage with an attacker that has all its CPU credit, and no debt of reads.
    pub fn with_new_attacker(&self) -> Self {
        Self {
            attacker: self.host.tenant_with(TenantOptions::default()),
            host: self.host.clone(),
            other: self.other.clone(),
        }
    }

    pub async fn load(&self, attack: &Attack) -> Result<Plugin, String> {
        let loaded = self.host.load_for(&self.attacker, attack.bundle.clone(), &Grants::all()).await;
        loaded.map_err(|error| match &error {
            LoadError::Describe(why) => format!("{}/{}", error.code(), why.code()),
            _ => error.code().to_owned(),
        })
    }

    /// Runs the attack once. Loads the plugin first if `loaded` is `None`. Returns the error code, or [`FINE`].
    async fn attempt(&self, attack: &Attack, loaded: Option<&Plugin>) -> String {
        let plugin = match loaded {
            Some(plugin) => plugin.clone(),
            None => match self.load(attack).await {
                Ok(plugin) => plugin,
                Err(code) => return code,
            },
        };
        if let Some(map) = &attack.map {
            return match plugin.step(&service(), &[], Draft::new(Arc::clone(map), MAX_BYTES)).await {
                Err(error) => error.code().to_owned(),
                Ok(draft) if draft.scan(&[]).next().is_some() => "entries left".to_owned(),
                Ok(_) => FINE.to_owned(),
            };
        }
        match plugin.on_task_request(&task(), chain()).await {
            Err(error) => error.code().to_owned(),
            Ok(answers) => match attack.answers {
                Some(expected) if answers != [Bytes::from_static(expected)] => format!("answered {answers:?}"),
                _ => FINE.to_owned(),
            },
        }
    }

    /// Repeats the attack until `stop`, at least once. Returns what went wrong.
    pub async fn attack(&self, attack: &Attack, loaded: Option<&Plugin>, stop: &AtomicBool) -> Vec<String> {
        let mut wrong = Vec::new();
        loop {
            let start = Instant::now();
            let ended = self.attempt(attack, loaded).await;
            if ended != attack.ends {
                wrong.push(format!("{} ended with {ended}, not {}", attack.name, attack.ends));
            }
            if start.elapsed() > attack.within {
                wrong.push(format!("{} took {:?}", attack.name, start.elapsed()));
            }
            if stop.load(Ordering::Acquire) || !wrong.is_empty() {
                return wrong;
            }
            if loaded.is_none() {
                tokio::time::sleep(RELOAD_DELAY).await;
            }
        }
    }
}
