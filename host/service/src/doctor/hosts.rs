//! Checks whether the node would let a plugin reach the hosts that its manifest lists. Resolves their names, and connects to none.

use std::net::IpAddr;

use eigenshift_env::Env;
use eigenshift_plugin::HttpPolicy;
use eigenshift_plugin::egress::{Denied, Host, Pattern, Policy, Rule, Scheme, Target, filter};
use futures::future::join_all;
use http::Uri;

use super::REPLY_TIMEOUT;
use super::finding::Finding::{self, Failed, Note, Passed, Warning};

/// Returns one finding for each of the manifest's rules. A plugin may list several sources and need only some, so a blocked host is a
/// failure only if all are blocked.
pub(super) async fn check_hosts(env: &Env, rules: &[Rule], policy: &HttpPolicy) -> Vec<Finding> {
    let own_hosts = join_all(policy.own_hosts.iter().map(|host| resolve(env, host, 0))).await.concat();
    let findings = join_all(rules.iter().map(|rule| check_host(env, rule, policy, &own_hosts))).await;
    if findings.iter().all(|finding| matches!(finding, Failed(_))) {
        return findings;
    }
    let soften = |finding| match finding {
        Failed(why) => Warning(why),
        other => other,
    };
    findings.into_iter().map(soften).collect()
}

/// Returns no addresses if the lookup fails.
async fn resolve(env: &Env, host: &Host, port: u16) -> Vec<IpAddr> {
    match host {
        Host::Address(address) => vec![*address],
        Host::Name(name) => {
            let found = env.timeout(REPLY_TIMEOUT, env.net.resolve(name, port)).await.and_then(Result::ok);
            found.into_iter().flatten().map(|address| address.ip().to_canonical()).collect()
        }
    }
}

/// Whether some server matches both rules.
fn overlap(a: &Rule, b: &Rule) -> bool {
    let share_hosts = match (&a.pattern, &b.pattern) {
        (Pattern::Exact(host), other) | (other, Pattern::Exact(host)) => other.matches(host),
        (Pattern::Below(x), Pattern::Below(y)) => {
            x == y || a.pattern.matches(&Host::Name(y.clone())) || b.pattern.matches(&Host::Name(x.clone()))
        }
    };
    a.scheme == b.scheme && a.port == b.port && share_hosts
}

async fn check_host(env: &Env, rule: &Rule, policy: &HttpPolicy, own_hosts: &[IpAddr]) -> Finding {
    if policy.allow.as_ref().is_some_and(|granted| !granted.iter().any(|granted| overlap(granted, rule))) {
        return Failed(Denied::NotGranted(rule.to_string()).to_string());
    }
    if rule.scheme == Scheme::Https && policy.roots.is_none() {
        return Failed(format!("{rule} needs root certificates, and this machine has none: install `ca-certificates`"));
    }
    let Pattern::Exact(host) = &rule.pattern else {
        return Note(format!("{rule} is allowed; the node checks the addresses of each name when the plugin uses it"));
    };
    let target = Target { scheme: rule.scheme, host: host.clone(), port: rule.port };
    let resolved = resolve(env, host, rule.port).await;
    let mut own = own_hosts.to_vec();
    own.extend(resolved.iter().filter(|address| env.net.is_own(**address)));
    if let Err(denied) = filter(&target, &resolved, &Policy { own, ..policy.addresses.clone() }) {
        return Failed(denied.to_string());
    }
    let url = Uri::try_from(target.url("/")).ok();
    match url.and_then(|url| policy.proxies.of(&url)) {
        Some(proxy) => Passed(format!("{target} is allowed, through the proxy {proxy}")),
        None => Passed(format!("{target} is allowed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only addresses and wildcards are used, so nothing is resolved.
    async fn check(listed: &[&str], policy: HttpPolicy) -> Vec<Finding> {
        let rules: Vec<Rule> = listed.iter().map(|rule| rule.parse().unwrap()).collect();
        check_hosts(&Env::real(), &rules, &policy).await
    }

    fn granting(rule: &str) -> HttpPolicy {
        HttpPolicy {
            allow: Some(vec![rule.parse().unwrap()]),
            addresses: Policy::this_machine(),
            ..HttpPolicy::default()
        }
    }

    #[tokio::test]
    async fn a_blocked_host_names_the_key_that_unblocks_it_and_fails_only_if_no_other_is_left() {
        let first = "http://127.0.0.1:1";
        let second = "http://127.0.0.1:2";
        let found = check(&[first], HttpPolicy::default()).await;
        assert!(matches!(found.as_slice(), [Failed(why)] if why.contains("`http-addresses`")), "{found:?}");
        let found = check(&[first], granting(second)).await;
        assert!(matches!(found.as_slice(), [Failed(why)] if why.contains("`http-allow`")), "{found:?}");
        let found = check(&[first, second], granting(second)).await;
        assert!(matches!(found.as_slice(), [Warning(_), Passed(_)]), "{found:?}");
        let found = check(&["https://127.0.0.1:1"], granting("https://127.0.0.1:1")).await;
        assert!(matches!(found.as_slice(), [Failed(why)] if why.contains("root certificates")), "{found:?}");
    }

    #[tokio::test]
    async fn a_wildcard_is_blocked_only_if_the_operator_allows_none_of_its_names() {
        for (granted, is_allowed) in [
            ("http://a.api.example.org", true),
            ("http://*.api.example.org", true),
            ("http://*.example.org", true),
            ("http://*.eu.api.example.org", true),
            ("http://api.example.org", false),
            ("http://*.api.example.org:81", false),
        ] {
            let found = check(&["http://*.api.example.org"], granting(granted)).await;
            assert_eq!(matches!(found.as_slice(), [Note(_)]), is_allowed, "{granted}: {found:?}");
        }
    }
}
