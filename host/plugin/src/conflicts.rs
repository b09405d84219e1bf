//! Finds the limits of a manifest that another limit defeats: one of its own, of the operator, or of the cluster.
//!
//! They are warnings, because earlier releases accepted such manifests, and an operator may cap a plugin on purpose.

use std::time::Duration;

use eigenshift_types::duration::text_of;

use crate::manifest::{Import, Manifest};
use crate::{HostOptions, HttpPolicy, TenantLimits};

/// The limits outside the manifest, as far as the caller knows them. The default restricts nothing.
#[derive(Debug, Default)]
pub struct Deployment {
    pub http: HttpPolicy,
    pub limits: TenantLimits,
    /// The cluster's `deadline`. `None` if a question gets one attempt.
    pub deadline: Option<Duration>,
    /// Whether the cluster's `rotation-mode` is `leadership`.
    pub rotates_leadership: bool,
}

/// Returns one line for each conflict, with both keys and the fix.
#[must_use]
pub fn conflicts(manifest: &Manifest, deployment: &Deployment) -> Vec<String> {
    let mut found = call_conflicts(manifest, deployment);
    if manifest.imports.contains(&Import::Http) {
        found.extend(http_conflicts(manifest, deployment));
    }
    if manifest.is_slow() {
        found.extend(cluster_conflicts(manifest, deployment));
    }
    found
}

/// Describes a limit that exceeds a cap. Each is a key with its value.
fn above<T: Copy + Ord>((key, value): (&str, T), (cap, max): (&str, T), text: fn(T) -> String) -> Option<String> {
    (value > max).then(|| {
        format!("{key} = {} cannot be reached, because {cap} is {}: raise that, or lower {key}", text(value), text(max))
    })
}

fn call_conflicts(manifest: &Manifest, deployment: &Deployment) -> Vec<String> {
    let host = HostOptions::default();
    let max_fuel = manifest.scale_fuel(host.max_fuel);
    let time = ("limits.time", manifest.call_time());
    let found = [
        above(time, ("the operator's max-time", deployment.limits.max_time), text_of),
        manifest.observe.and_then(|observe| above(("observe.wait", observe.wait), time, text_of)),
        (manifest.limits.fuel > max_fuel)
            .then(|| format!("nodes refuse limits.fuel above {max_fuel}: lower it, or raise limits.time")),
        (manifest.limits.memory_bytes > host.max_memory_bytes)
            .then(|| format!("nodes refuse limits.memory-bytes above {}: lower it", host.max_memory_bytes)),
    ];
    found.into_iter().flatten().collect()
}

fn http_conflicts(manifest: &Manifest, deployment: &Deployment) -> Vec<String> {
    let http = &manifest.http;
    let caps = &deployment.http;
    let timeout = ("http.timeout", http.timeout);
    let mut found = Vec::new();
    found.extend(above(timeout, ("limits.time", manifest.call_time()), text_of));
    found.extend(above(timeout, ("the operator's http-timeout", caps.timeout), text_of));
    let per_call = u64::from(http.requests_per_call);
    let per_day = deployment.limits.max_http_requests_per_day.unwrap_or(u64::MAX);
    for (limit, cap) in [
        (("http.request-bytes", http.request_bytes), ("the operator's http-request-bytes", caps.request_bytes)),
        (("http.response-bytes", http.response_bytes), ("the operator's http-response-bytes", caps.response_bytes)),
        (("http.requests-per-call", per_call), ("the operator's max-http-requests-per-day", per_day)),
    ] {
        found.extend(above(limit, cap, |number: u64| number.to_string()));
    }
    if http.redirects >= http.requests_per_call {
        found.push(format!(
            "http.redirects = {0} cannot be reached, because each redirect counts as a request: raise \
             http.requests-per-call above {0}",
            http.redirects
        ));
    }
    found
}

fn cluster_conflicts(manifest: &Manifest, deployment: &Deployment) -> Vec<String> {
    let time = text_of(manifest.call_time());
    let mut found = Vec::new();
    let needed = manifest.call_time() + manifest.observe.map_or(Duration::ZERO, |observe| observe.wait);
    if let Some(deadline) = deployment.deadline.filter(|deadline| *deadline <= needed) {
        found.push(format!(
            "with limits.time = {time}, the cluster's deadline of {} can pass during a question's first call: raise \
             deadline to several times that limit",
            text_of(deadline)
        ));
    }
    if deployment.rotates_leadership {
        found.push(format!(
            "with limits.time = {time}, one task can delay all others by that long, because rotation-mode = \
             \"leadership\" allows one open task: set it to \"assignment\", and raise max-open-tasks"
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(keys: &str, deployment: &Deployment) -> Vec<String> {
        let text = format!("name = \"a\"\nversion = \"1\"\nworld = \"0.1\"\nimports = [\"http\"]\n[limits]\n{keys}");
        conflicts(&Manifest::parse_new(&text).unwrap(), deployment)
    }

    #[test]
    fn default_limits_permit_any_time_limit() {
        for keys in ["", "time = \"3m\"", "time = \"15m\"\nfuel = 9_000_000_000_000\n[observe]\nwait = \"15m\""] {
            assert_eq!(find(keys, &Deployment::default()), Vec::<String>::new(), "{keys}");
        }
    }

    #[test]
    fn a_manifest_that_contradicts_itself_parses_and_gets_a_warning() {
        for (keys, expected) in [
            ("[http]\ntimeout = \"60s\"", "http.timeout = 1m cannot be reached, because limits.time is 10s"),
            ("time = \"1m\"\n[observe]\nwait = \"2m\"", "observe.wait = 2m cannot be reached"),
            ("fuel = 100_000_000_001", "limits.fuel above 100000000000"),
            ("memory-bytes = 268_435_457", "limits.memory-bytes above 268435456"),
            ("[http]\nredirects = 8", "http.requests-per-call above 8"),
        ] {
            let found = find(keys, &Deployment::default());
            assert!(matches!(found.as_slice(), [line] if line.contains(expected)), "{found:?}");
        }
    }

    #[test]
    fn each_setting_that_defeats_a_slow_bundle_is_named() {
        let minute = Duration::from_secs(60);
        let deployment = Deployment {
            http: HttpPolicy { timeout: minute, ..HttpPolicy::default() },
            limits: TenantLimits { max_time: minute, ..TenantLimits::default() },
            deadline: Some(minute),
            rotates_leadership: true,
        };
        let found = find("time = \"3m\"", &deployment).join("\n");
        for key in ["max-time is 1m", "http-timeout is 1m", "deadline of 1m", "rotation-mode"] {
            assert!(found.contains(key), "{key}: {found}");
        }
        assert!(find("", &deployment).is_empty());
    }
}
