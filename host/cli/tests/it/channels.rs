//! Release channels: one of four node processes follows a tag in a registry.

use eigenshift_chain::Wallet;
use eigenshift_engine::status::ChannelStatus;
use eigenshift_plugin::files;
use eigenshift_release::{Client, Release, Source};
use eigenshift_testing::components;
use eigenshift_testing::process::alone;
use eigenshift_testing::registry::{Reply, Server};
use eigenshift_types::{Bundle, Service};

use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};

/// The operator whose node follows the channel.
const FOLLOWER: usize = 1;
const CREDENTIALS: &str = "registry.json";

/// The AVS's team, with its registry.
struct Team {
    key: Wallet,
    service: Service,
    /// The bundle that the operators have configured.
    first: Bundle,
    server: Server,
    tag: Source,
    client: Client,
}

impl Team {
    /// Makes all operators trust the team, and one of them follow its tag. That operator's credentials file does not exist yet.
    fn new(workspace: &Workspace) -> Self {
        let key = Wallet::from_bytes(&[0x51; 32]).unwrap();
        let publishers = vec![key.address().to_string()];
        (1..=OPERATORS).for_each(|number| workspace.set(number, "publishers", publishers.clone()));
        let mut service_manager = String::new();
        workspace.edit(1, |config| {
            let avs = &mut config["avs"][0];
            service_manager.push_str(avs["service-manager"].as_str().unwrap());
            avs["cluster"].as_table_mut().unwrap().insert("publishers".to_owned(), publishers.into());
        });
        let service_manager = service_manager.parse().unwrap();
        let service = Service { avs: "price-oracle".parse().unwrap(), chain_id: 31_337, service_manager };
        let folder = workspace.folder.path();
        let first = files::bundle(&components().join("price-oracle.wasm"), &folder.join("avs.toml")).unwrap();
        let server = Server::with_password("team", "secret");
        let tag: Source = server.oci("team/oracle:main").parse().unwrap();
        let credentials = folder.join("team.json");
        std::fs::write(&credentials, server.docker_config("team", "secret")).unwrap();
        let client = Client::for_command(&workspace.env, &tag, Some(credentials)).unwrap();
        workspace.set(FOLLOWER, "channel", tag.to_string());
        workspace.set(FOLLOWER, "channel-every", "1s");
        workspace.set(FOLLOWER, "channel-addresses", vec!["127.0.0.1=127.0.0.1"]);
        workspace.set(FOLLOWER, "channel-credentials", CREDENTIALS);
        Self { key, service, first, server, tag, client }
    }

    fn version(&self, version: &str) -> Bundle {
        let mut manifest: toml::Table = self.first.manifest().parse().unwrap();
        manifest["version"] = version.into();
        Bundle::new(self.first.component().to_vec(), manifest.to_string())
    }

    fn sign(&self, bundle: &Bundle, sequence: u64) -> Release {
        Release::sign(bundle.clone(), self.service.clone(), sequence, None, |hash| self.key.sign_hash(hash)).unwrap()
    }

    async fn push(&self, bundle: &Bundle, sequence: u64) {
        self.client.push(&self.sign(bundle, sequence), &self.tag).await.unwrap();
    }

    fn downloads(&self) -> usize {
        let requests = self.server.requests();
        requests.iter().filter(|request| request.method == "GET" && request.path.contains("/blobs/")).count()
    }
}

async fn until_channel(workspace: &Workspace, what: &str, holds: impl Fn(&ChannelStatus) -> bool) -> ChannelStatus {
    workspace.until(what, async || workspace.status(FOLLOWER).await?.bundles.channel.filter(&holds)).await
}

async fn until_error(workspace: &Workspace, code: &str) -> ChannelStatus {
    until_channel(workspace, code, |channel| channel.error.as_ref().is_some_and(|error| error.code == code)).await
}

async fn until_active(workspace: &Workspace, bundle: &Bundle) {
    for number in 1..=OPERATORS {
        let probe = async || workspace.status(number).await.filter(|status| status.bundles.active == bundle.digest());
        workspace.until(&format!("operator {number} runs {}", bundle.digest()), probe).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_channel_delivers_only_new_releases_and_its_failures_stop_nothing() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    let team = Team::new(&workspace);
    let folder = workspace.folder.path().to_owned();
    team.push(&team.first, 0).await;

    // The AVS starts without the credentials file, and reads it once it exists.
    let mut cluster = Cluster::start_at(workspace).await;
    let workspace = &cluster.workspace;
    let failed = until_error(workspace, "channel-credentials").await;
    assert!(!format!("{failed:?}").contains(folder.to_str().unwrap()), "the public status has a path: {failed:?}");
    std::fs::copy(folder.join("team.json"), folder.join(CREDENTIALS)).unwrap();
    until_channel(workspace, "the login works", |channel| channel.error.is_none() && channel.seen.is_some()).await;

    // A resumed AVS follows its channel again.
    workspace.command(FOLLOWER, &["avs", "pause", "price-oracle"]).success();
    workspace.command(FOLLOWER, &["avs", "resume", "price-oracle"]).success();
    let second = team.version("2.0.0-test");
    team.push(&second, 0).await;
    until_active(workspace, &second).await;

    // The tag is moved back. Its release is downloaded once, and changes nothing.
    team.push(&team.first, 0).await;
    let stale = until_error(workspace, "release-stale").await;
    let downloads = team.downloads();
    until_channel(workspace, "another poll", |channel| channel.checked_at_ms != stale.checked_at_ms).await;
    assert_eq!(team.downloads(), downloads);
    let bundles = workspace.status(FOLLOWER).await.unwrap().bundles;
    assert_eq!((bundles.active, bundles.activations, bundles.proposed.len()), (second.digest(), 1, 0));

    // A release for a later activation waits, and is proposed in its turn although the registry fails by then.
    let fourth = team.version("4.0.0-test");
    team.push(&fourth, 2).await;
    let is_seen = |channel: &ChannelStatus| channel.seen.as_ref().is_some_and(|seen| seen.sequence == 2);
    assert_eq!(until_channel(workspace, "the early release is seen", is_seen).await.error, None);
    team.server.intercept(|_| Some(Reply::status(503)));
    until_error(workspace, "source-unavailable").await;
    std::fs::write(folder.join("third.wasm"), team.sign(&team.version("3.0.0-test"), 1).encode()).unwrap();
    workspace.command(2, &["plugin", "deploy", "third.wasm"]).success();
    until_active(workspace, &fourth).await;

    // The node restarts with neither registry nor `component`. With operator 4 stopped, no task is certified without it.
    workspace.set(FOLLOWER, "component", "nowhere.wasm");
    assert_eq!(cluster.operators.remove(&FOLLOWER).unwrap().stop(), Some(0));
    cluster.restart(FOLLOWER).await;
    cluster.until_healthy(FOLLOWER).await;
    assert_eq!(cluster.operators.remove(&OPERATORS).unwrap().stop(), Some(0));
    cluster.ask().await;
    cluster.all_answered(FOLLOWER).await;
    assert!(cluster.workspace.written(FOLLOWER).contains("starting with the stored plugin"));
}
