//! What an operator can fix never refuses a version for good, and a member follows its cluster whatever its `component` file holds.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_engine::status::{ChannelError, ChannelStatus};
use eigenshift_node::{Approval, AvsOptions, Logic, NodeError, PluginOptions, Provided, Source, identity};
use eigenshift_plugin::{Grants, Import, SecretValue, TenantLimits, TenantOptions};
use eigenshift_testing::cluster::rounds::{publisher, roll_back, wait_active};
use eigenshift_testing::cluster::versions::{keeper, version};
use eigenshift_testing::cluster::{AVS, Cluster, Plan, until, within};
use eigenshift_testing::sandbox::guest::manifest;
use eigenshift_types::{AvsId, B256, Bundle, Outcome};
use parking_lot::Mutex;
use serde_json::json;

use crate::http::{Answer, ask, text};
use crate::swap::{deploy, two_of_three};

const SECRET: &str = "s3cr3t-api-key";

/// A configuration that the test edits. `None` is an invalid one.
#[derive(Default)]
struct Configuration(Mutex<Option<Provided>>);

impl Configuration {
    fn set(&self, grants: &Grants, options: &TenantOptions) {
        let publishers = vec![publisher().address()];
        *self.0.lock() = Some(Provided {
            grants: grants.clone(),
            options: options.clone(),
            publishers,
            first_bundle: None,
            source_chains: Default::default(),
        });
    }
}

#[async_trait]
impl Source for Configuration {
    async fn check(&self, _: &AvsId) -> Result<(), NodeError> {
        Ok(())
    }

    async fn options(&self, _: &AvsId) -> Result<AvsOptions, NodeError> {
        panic!("an approval must not read the keys again")
    }

    async fn provided(&self, _: &AvsId) -> Result<Option<Provided>, NodeError> {
        self.0.lock().clone().map(Some).ok_or_else(|| NodeError::Configuration("line 3: invalid".to_owned()))
    }

    async fn plugin_limits(&self, _: &AvsId) -> Result<Option<TenantLimits>, NodeError> {
        Ok(Some(TenantLimits::default()))
    }

    fn found(&self, _: &AvsId) {}
}

/// Starts `operators` nodes with admin listeners. They share one configuration.
async fn start(operators: usize, bundle: &Bundle, grants: &Grants) -> (Cluster, Arc<Configuration>) {
    let plan = Plan { admin: true, failover: true, settings: two_of_three().settings, ..Plan::of(operators) };
    let mut cluster = Cluster::prepare(&plan).await;
    let configuration = Arc::new(Configuration::default());
    for number in 0..operators {
        cluster.run(number, Logic::plugin(bundle.clone(), grants.clone())).await;
        cluster.node(number).configured_by(configuration.clone());
    }
    cluster.wait_voters(operators).await;
    (cluster, configuration)
}

/// Approves a bundle as `eigenshift plugin approve` does.
async fn approve(cluster: &Cluster, number: usize, bundle: &Bundle) -> Answer {
    let admin = format!("http://{}", cluster.node(number).admin_addr().unwrap());
    let token = identity::admin_token(&cluster.env, &cluster.operators[number].directory).unwrap().to_string();
    let authorization = format!("Bearer {token}");
    let body = json!({ "digest": bundle.digest() }).to_string();
    let path = cluster.path("bundles/approve");
    ask(&cluster.env, &admin, "POST", &path, &[("authorization", authorization.as_str())], body.as_bytes()).await
}

async fn until_waiting(cluster: &Cluster, number: usize, bundle: &Bundle, words: &str) {
    let reason = || cluster.handle(number).status().bundles.waiting.remove(&bundle.digest());
    until(&format!("the version waits for {words}"), || reason().is_some_and(|why| why.contains(words))).await;
}

async fn until_loaded(cluster: &Cluster, number: usize, bundle: &Bundle) {
    until("the version is loaded", || cluster.handle(number).status().bundles.loaded.contains(&bundle.digest())).await;
}

/// Runs a task. Returns the version that computed it, and its result.
async fn run_task(cluster: &Cluster, request: &str) -> (B256, Vec<u8>) {
    cluster.leader().await;
    let (task, outcome) = cluster.ended(cluster.request(request, request.as_bytes().to_vec()).await).await;
    assert_eq!(outcome, Outcome::Done, "{request}");
    (task.spec.bundle_digest, task.certificates.values().next().unwrap().payload.to_vec())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_needs_a_new_secret_waits_takes_over_once_it_is_set_and_can_be_rolled_back() {
    let first = keeper(0);
    let top = "imports = [\"keyvalue\", \"config\", \"secrets\"]\nsecrets = [\"api-key\"]";
    let second = Bundle::new(first.component().clone(), manifest(top, "[config.region]\ntype = \"string\""));
    let mut grants = Grants::all();
    let (mut cluster, configuration) = start(2, &first, &grants).await;
    assert_eq!(run_task(&cluster, "first").await, (first.digest(), b"first".to_vec()));

    deploy(&cluster, 0, &second).await;
    for number in 0..2 {
        until_waiting(&cluster, number, &second, "`region`").await;
        let asks = || cluster.handle(number).status().bundles.asks.remove(&second.digest());
        let shows_secret = || asks().is_some_and(|asks| asks.new.iter().any(|ask| ask == "the secret api-key"));
        until("the operator sees what it asks for", shows_secret).await;
    }
    assert_eq!(approve(&cluster, 0, &second).await.refusal(), (422, "configuration".to_owned()));

    grants.config.insert("region".to_owned(), "north".to_owned());
    configuration.set(&grants, &TenantOptions::default());
    assert_eq!(approve(&cluster, 0, &second).await.status, 200);
    until_waiting(&cluster, 0, &second, "the secret `api-key`").await;
    let metrics = text(&cluster.env, &cluster.http_url(0), "/metrics").await;
    assert!(metrics.contains(&format!("eigenshift_plugin_waiting{{avs=\"{AVS}\"}} 1")), "{metrics}");
    assert_eq!(run_task(&cluster, "meanwhile").await.0, first.digest());

    let secret = SecretValue::new(SECRET.as_bytes().to_vec()).unwrap();
    let provided =
        TenantOptions { secrets: [("api-key".to_owned(), secret)].into_iter().collect(), ..Default::default() };
    configuration.set(&grants, &provided);
    for number in 0..2 {
        assert_eq!(approve(&cluster, number, &second).await.status, 200);
    }
    wait_active(&cluster, second.digest()).await;
    assert_eq!(run_task(&cluster, "second").await, (second.digest(), b"first".to_vec()), "both share the store");
    let status = text(&cluster.env, &cluster.http_url(0), &cluster.path("status")).await;
    assert!(!status.contains(SECRET) && !status.contains("north"), "{status}");

    // The first version declares neither the secret nor the value, and must still load.
    cluster.stop(1).await;
    let options = PluginOptions { bundle: first.clone(), grants, approval: Approval::Automatic, provided };
    cluster.run(1, Logic::Plugin(Box::new(options))).await;
    until_loaded(&cluster, 1, &second).await;
    assert_eq!(run_task(&cluster, "restarted").await.0, second.digest());
    roll_back(&cluster.service, cluster.handle(0), first.digest()).await;
    wait_active(&cluster, first.digest()).await;
    assert_eq!(run_task(&cluster, "back").await, (first.digest(), b"first".to_vec()));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_value_store_that_is_granted_later_opens_without_a_restart_and_persists() {
    let first = version(0, 0);
    let second = keeper(0);
    let (mut cluster, configuration) = start(1, &first, &[Import::Chain, Import::Log].into_iter().collect()).await;
    deploy(&cluster, 0, &second).await;
    until_waiting(&cluster, 0, &second, "`keyvalue` is not granted").await;
    configuration.set(&Grants::all(), &TenantOptions::default());
    assert_eq!(approve(&cluster, 0, &second).await.status, 200);
    wait_active(&cluster, second.digest()).await;
    assert_eq!(run_task(&cluster, "kept").await, (second.digest(), b"kept".to_vec()));
    cluster.stop(0).await;
    cluster.run(0, Logic::plugin(first, Grants::all())).await;
    until_loaded(&cluster, 0, &second).await;
    assert_eq!(run_task(&cluster, "restarted").await, (second.digest(), b"kept".to_vec()));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_runs_the_active_version_whatever_its_component_file_holds() {
    let first = version(0, 0);
    let truncated = Bundle::new(first.component().slice(..first.component().len() / 2), first.manifest());
    let (mut cluster, _) = start(1, &first, &Grants::all()).await;
    let bundles = cluster.operators[0].directory.join("avs").join(AVS).join("bundles");
    for (case, configured, is_approved) in [
        ("truncated", truncated, false),
        ("another build", version(1, 0), true),
        ("no file", PluginOptions::no_bundle(), false),
    ] {
        cluster.stop(0).await;
        cluster.run(0, Logic::plugin(configured.clone(), Grants::all())).await;
        until_loaded(&cluster, 0, &first).await;
        assert_eq!(run_task(&cluster, case).await.0, first.digest(), "{case}");
        assert_eq!(bundles.join(format!("{:x}.approved", configured.digest())).exists(), is_approved, "{case}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_component_file_does_not_make_the_version_of_a_removed_publisher_trusted() {
    let first = version(0, 0);
    let second = version(1, 0);
    let (mut cluster, _) = start(1, &first, &Grants::all()).await;
    deploy(&cluster, 0, &second).await;
    wait_active(&cluster, second.digest()).await;
    cluster.stop(0).await;
    // Only the signed version is left to start with.
    let bundles = cluster.operators[0].directory.join("avs").join(AVS).join("bundles");
    std::fs::remove_file(bundles.join(format!("{:x}.bundle", first.digest()))).unwrap();
    cluster.operators[0].trusting = false;
    // The second start shows that the first one left no trust behind.
    for configured in [PluginOptions::no_bundle(), first.clone()] {
        cluster.run(0, Logic::plugin(configured, Grants::all())).await;
        until_waiting(&cluster, 0, &second, "not among the publishers").await;
        let has_history = || cluster.handle(0).status().bundles.active_why.is_some();
        until("the node has caught up, and has written its history", has_history).await;
        assert!(!cluster.handle(0).status().bundles.loaded.contains(&second.digest()));
        cluster.stop(0).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_with_a_later_version_runs_the_first_one_only_if_its_operator_names_it() {
    let first = version(0, 0);
    let later = version(1, 0);
    let mut cluster = Cluster::prepare(&Plan { failover: true, ..two_of_three() }).await;
    for number in 0..2 {
        cluster.run(number, Logic::plugin(first.clone(), Grants::all())).await;
    }
    let refused = cluster.try_run(2, Logic::plugin(PluginOptions::no_bundle(), Grants::all())).await;
    assert!(matches!(refused, Err(NodeError::Plugin(_))), "only a member starts without a plugin");
    cluster.run(2, Logic::plugin(later.clone(), Grants::all())).await;
    until_waiting(&cluster, 2, &first, "first").await;
    assert!(!cluster.handle(2).status().bundles.loaded.contains(&first.digest()));

    cluster.stop(2).await;
    let digest = first.digest();
    cluster.operators[2].setup = Box::new(move |setup| setup.first_bundle = Some(digest));
    cluster.run(2, Logic::plugin(later, Grants::all())).await;
    until_loaded(&cluster, 2, &first).await;
    cluster.wait_voters(3).await;
    // Now the quorum needs the newcomer.
    cluster.stop(1).await;
    assert_eq!(run_task(&cluster, "with the newcomer").await.0, digest);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_becomes_active_while_one_of_four_nodes_is_down() {
    let plan = Plan {
        settings: |settings| {
            (two_of_three().settings)(settings);
            // Three of four have 75 %: enough to certify, but less than the threshold plus ten points.
            settings.quorums.thresholds = vec![67];
        },
        failover: true,
        ..Plan::of(4)
    };
    let mut cluster = Cluster::prepare(&plan).await;
    for number in 0..4 {
        cluster.run(number, Logic::plugin(version(0, 0), Grants::all())).await;
    }
    cluster.wait_voters(4).await;
    cluster.stop(3).await;
    cluster.leader().await;
    let second = version(1, 0);
    deploy(&cluster, 0, &second).await;
    wait_active(&cluster, second.digest()).await;
    assert_eq!(run_task(&cluster, "three of four").await.0, second.digest());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_channel_is_a_warning_and_a_metric_but_the_node_stays_ready() {
    let (cluster, _) = start(1, &version(0, 0), &Grants::all()).await;
    let url = cluster.http_url(0);
    let gauge = format!("eigenshift_plugin_channel_up{{avs=\"{AVS}\"}}");
    assert!(!text(&cluster.env, &url, "/metrics").await.contains(&gauge), "it has no channel");
    let source = "oci://registry.example.org/team/oracle:mainnet".to_owned();
    let working = ChannelStatus { source, checked_at_ms: Some(1), ..ChannelStatus::default() };
    cluster.handle(0).set_channel(Some(working.clone()));
    assert!(text(&cluster.env, &url, "/metrics").await.contains(&format!("{gauge} 1")));

    let error = ChannelError { code: "source-unavailable".to_owned(), message: "it timed out".to_owned() };
    cluster.handle(0).set_channel(Some(ChannelStatus { error: Some(error), ..working }));
    assert!(text(&cluster.env, &url, "/metrics").await.contains(&format!("{gauge} 0")));
    // The node caches its health for up to a second.
    let warned = async {
        loop {
            let ready = ask(&cluster.env, &url, "GET", "/readyz", &[], b"").await;
            if ready.status == 200 && ready.body["warnings"][AVS].to_string().contains("it timed out") {
                return;
            }
            cluster.env.clock.sleep(Duration::from_millis(100)).await;
        }
    };
    within("the node is ready, with a warning", warned).await;
    cluster.end().await;
}

fn slow_version() -> Bundle {
    Bundle::new(version(0, 0).component().clone(), manifest("", "time = \"3m\""))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_above_max_time_waits_until_the_operator_raises_it() {
    let mut cluster = Cluster::prepare(&Plan { admin: true, settings: two_of_three().settings, ..Plan::of(1) }).await;
    let mut limits = TenantLimits::default();
    limits.max_time = Duration::from_secs(60);
    cluster.operators[0].setup = Box::new(move |setup| setup.plugin_limits = Some(limits));
    cluster.run(0, Logic::plugin(version(0, 0), Grants::all())).await;
    cluster.wait_voters(1).await;
    let slow = slow_version();
    deploy(&cluster, 0, &slow).await;
    until_waiting(&cluster, 0, &slow, "max-time").await;

    let uncapped = Arc::new(Configuration::default());
    uncapped.set(&Grants::all(), &TenantOptions::default());
    cluster.node(0).configured_by(uncapped);
    assert_eq!(approve(&cluster, 0, &slow).await.status, 200);
    wait_active(&cluster, slow.digest()).await;
    cluster.end().await;
}
