//! Checks an AVS's plugin: whether it loads, reaches its hosts, and gets new versions from its channel.

use std::error::Error;

use eigenshift_engine::status::AvsStatus;
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use eigenshift_node::plugins::stored_bundle;
use eigenshift_plugin::{Import, KeyValueStore, LoadError, Manifest, TenantOptions};

use super::finding::Finding::{self, Failed, Note, Passed, Warning};
use super::hosts::check_hosts;
use crate::channel;
use crate::check::{self, NewHost};
use crate::config::{AvsConfig, NodeConfig, provided};
use crate::run::{self, AvsFiles};

/// Limits of the empty key-value store that the plugin gets during the check.
const STORE_QUEUE_CAPACITY: usize = 64;
const STORE_CACHE_BYTES: usize = 1 << 20;

/// Loads the plugin as the node will.
async fn load(
    env: &Env,
    avs: &AvsConfig,
    files: &AvsFiles,
    node: &NodeConfig,
    new_host: NewHost,
) -> Result<String, Box<dyn Error>> {
    let host = new_host(env)?;
    host.set_compile_limits(node.compile_limits());
    host.set_budget(node.budget(host.budget()));
    let manifest = Manifest::parse(files.bundle.manifest()).map_err(LoadError::from)?;
    let folder = tempfile::tempdir().map_err(|error| file_error(&std::env::temp_dir(), error))?;
    let keyvalue = if manifest.imports.contains(&Import::Keyvalue) {
        let pool = env.threads.pool("keyvalue", 1, STORE_QUEUE_CAPACITY)?;
        let path = folder.path().join("store.redb");
        let opened = tokio::task::block_in_place(|| KeyValueStore::open(env, &path, pool, STORE_CACHE_BYTES));
        Some(opened.map_err(|error| file_error(&path, error))?)
    } else {
        None
    };
    let tenant = host.tenant_with(TenantOptions { keyvalue, ..files.provided() });
    tenant.set_limits(provided::limits(avs));
    let grants = provided::grants(avs).declared_by(&manifest);
    host.load_for(&tenant, files.bundle.clone(), &grants).await?;
    Ok(format!("{} {} loads", manifest.name, manifest.version))
}

/// Checks whether the configured plugin loads. It need not, if the node has stored another version.
pub(super) async fn check_load(
    env: &Env,
    avs: &AvsConfig,
    files: &AvsFiles,
    node: &NodeConfig,
    new_host: NewHost,
) -> Vec<Finding> {
    let errors = tokio::task::block_in_place(|| {
        check::can_fall_back(avs, node).then(|| check::plugin_errors(avs, Some(files), new_host))
    });
    let can_fall_back = errors.is_some();
    if let Some(errors) = errors.filter(|errors| !errors.is_empty()) {
        return errors.into_iter().map(check::fallback_warning).map(Warning).collect();
    }
    vec![match load(env, avs, files, node, new_host).await {
        Ok(loaded) => Passed(loaded),
        Err(error) if can_fall_back => Warning(check::fallback_warning(error)),
        Err(error) => Failed(error.to_string()),
    }]
}

/// Replaces the configured plugin in `files` with the version that the node runs, so that later checks apply to that version.
pub(super) fn select_active(env: &Env, node: &NodeConfig, status: &AvsStatus, files: &mut AvsFiles) -> Option<Finding> {
    let active = status.bundles.active;
    // The operator has not accepted the hosts of a version that the node refuses to load.
    if !status.bundles.loaded.contains(&active) || active == files.bundle.digest() {
        return None;
    }
    let directory = node.data_dir.join("avs").join(status.service.avs.as_str());
    let Some(bundle) = stored_bundle(env, &directory, active) else {
        return Some(Note(
            "the checks below apply to the configured version: `data-dir` has no readable copy of the active one"
                .to_owned(),
        ));
    };
    files.bundle = bundle;
    Some(Passed(format!("the checks below apply to the active version, {active}")))
}

/// Checks the hosts in the manifest.
pub(super) async fn check_manifest_hosts(env: &Env, files: &AvsFiles, node: &NodeConfig) -> Vec<Finding> {
    let manifest = Manifest::parse(files.bundle.manifest()).ok();
    let Some(manifest) = manifest.filter(|manifest| manifest.imports.contains(&Import::Http)) else {
        return Vec::new();
    };
    let urls = node.urls();
    let mut policy = files.provided().http;
    policy.own_hosts.extend(run::own_hosts(&urls.raft, &urls.http));
    check_hosts(env, &manifest.http.allow, &policy).await
}

/// Fetches the release in the AVS's channel, and checks it as the node will. A failure is only a note, because it never stops an AVS.
pub(super) async fn check_channel(env: &Env, avs: &AvsConfig) -> Option<Finding> {
    Some(match channel::probe(env, avs).await? {
        Ok(release) => Passed(format!("it has release {}, signed by a publisher", release.publication.sequence)),
        Err(error) => Note(format!(
            "{}: {error}. The AVS runs anyway, and gets new versions from other members; check `channel`, `channel-credentials`, \
             `channel-addresses` and `publishers`",
            error.code()
        )),
    })
}
