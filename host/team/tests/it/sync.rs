//! `team sync`, with web servers in the place of members. The rules for senders are tested in `src/sync/senders.rs`.

use alloy_primitives::{Address, B256};
use eigenshift_bls::Curve;
use eigenshift_chain::Wallet;
use eigenshift_engine::status::{BundlesStatus, SenderStatement};
use eigenshift_release::descriptor::MAX_DESCRIPTOR_BYTES;
use eigenshift_release::{Client, Descriptor, Release, Source};
use eigenshift_service::config::ClusterConfig;
use eigenshift_team::sync::{SyncError, SyncOptions, Synced, apply, plan};
use eigenshift_team::{Delivered, Delivery, Team, launch};
use eigenshift_testing::registry::Server;
use eigenshift_types::{
    BlockRef, Bundle, ClusterId, Join, NodeId, NodeKey, Registry, RegistryKind, Service, SignedJoin,
};
use serde_json::{Value, json};

use crate::world::{World, wallet};

const CLUSTER: ClusterId = ClusterId(B256::repeat_byte(0xc1));
const SENDER: Address = Address::repeat_byte(0x51);
const OTHER_SENDER: Address = Address::repeat_byte(0x52);

/// A launch that admits the operators 0 and 1. The operator 2 is a member too.
struct Stage {
    world: World,
    team: Team,
    service: Service,
    nodes: [Server; 3],
    channel: Source,
    _registry: Server,
}

fn account(index: usize) -> Wallet {
    wallet(&format!("operator {index}"))
}

impl Stage {
    async fn start() -> Self {
        let world = World::start().await;
        let mut team = world.launched(RegistryKind::OperatorRegistry, 2).await;
        let lock = team.lock().unwrap();
        let service_manager = lock.service_manager.unwrap();
        let service = Service { avs: team.file.id.clone(), chain_id: team.file.chain_id, service_manager };
        let registry = Server::registry();
        let channel: Source = registry.oci("team/squares:stable").parse().unwrap();
        team.file.channel = Some(channel.clone());
        let bundle = Bundle::new(b"\0asm\x0d\0\x01\0".to_vec(), "version = \"0\"\n".to_owned());
        let release = Release::sign(bundle, service.clone(), 0, None, |hash| wallet("publisher").sign_hash(hash));
        let client = Client::for_command(&world.env, &channel, None).unwrap();
        let plugin = client.push(&release.unwrap(), &channel).await.unwrap();
        // The publisher is wrong, as `avs describe` would copy it from a malicious member.
        let descriptor = format!(
            "format = 1\nid = \"squares\"\nchain-id = 31337\nservice-manager = \"{service_manager}\"\nregistry = \"{}\"\n\
             publishers = [\"{OTHER_SENDER}\"]\nplugin = \"{plugin}\"\n",
            lock.checker.unwrap()
        );
        std::fs::write(launch::descriptor_path(&team), descriptor).unwrap();
        let nodes = [Server::registry(), Server::registry(), Server::registry()];
        Self { world, team, service, nodes, channel, _registry: registry }
    }

    /// Returns a statement in the name of the operator `index`, whose node key `signer` has authorized.
    fn statement(&self, index: usize, signer: &Wallet, sender: Address, time: u64) -> SenderStatement {
        let key = NodeKey::from_seed(&[7; 32]);
        let join = Join {
            service: self.service.clone(),
            cluster_id: CLUSTER,
            operator: account(index).address(),
            raft_url: String::new(),
            http_url: self.nodes[index].url(""),
            node_key: key.public(),
            block: BlockRef::default(),
            issuer: NodeId(0),
            challenge: B256::ZERO,
        };
        let signature = signer.sign_hash(join.signing_hash()).unwrap();
        SenderStatement::sign(SignedJoin { join, signature }, sender, time, &key)
    }

    fn serve(&self, index: usize, cluster: ClusterId, statement: Option<SenderStatement>) {
        let member = |(index, node): (usize, &Server)| {
            json!({
                "node": index, "operator": account(index).address(), "http_url": node.url(""),
                "voter": true, "down": false, "fit": true, "obstacles": {},
            })
        };
        let members: Vec<Value> = self.nodes.iter().enumerate().map(member).collect();
        let registry = Registry::OperatorRegistry(self.team.lock().unwrap().checker.unwrap());
        let settings = ClusterConfig::default().settings(registry, Curve::default()).unwrap();
        let status = json!({
            "service": self.service, "node": index, "cluster_id": cluster, "epoch": 0, "term": 1, "leads": false,
            "applied": 1, "members": members, "settings": settings, "bundles": BundlesStatus::default(),
            "live_tasks": 0, "ended_tasks": 0, "counters": {}, "sender_statement": statement,
        });
        self.nodes[index].put("/v1/avs/squares/status", status.to_string());
    }

    fn options(&self) -> SyncOptions {
        SyncOptions { members: vec![self.nodes[0].url("")], ..SyncOptions::default() }
    }

    async fn sync(&self, delivery: &Delivery) -> Result<Synced, SyncError> {
        apply(&self.team, plan(&self.team, &self.options(), delivery).await?, delivery).await
    }

    fn senders(&self) -> Vec<(Address, Address)> {
        self.team.lock().unwrap().senders.into_iter().collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_sender_that_its_admitted_operator_has_signed_is_refunded_and_only_once() {
    let stage = Stage::start().await;
    let key = Delivery::Key(stage.world.owner.clone());
    let now = stage.world.now().await;
    let before = stage.world.mined().await;
    let error = stage.sync(&key).await.unwrap_err();
    assert_eq!(error.code(), "sync-no-member");
    assert!(error.to_string().contains("may still be compiling"), "{error}");

    // The first member speaks for the second. The third is not admitted.
    stage.serve(1, CLUSTER, None);
    stage.serve(2, CLUSTER, Some(stage.statement(2, &account(2), OTHER_SENDER, now)));
    let honest = stage.statement(1, &account(1), SENDER, now);
    for false_statement in [
        stage.statement(1, &account(0), OTHER_SENDER, now),
        stage.statement(1, &account(1), OTHER_SENDER, now - 86_400),
        stage.statement(2, &account(2), OTHER_SENDER, now),
        stage.statement(0, &account(0), stage.service.service_manager, now),
        SenderStatement { sender: OTHER_SENDER, ..honest.clone() },
    ] {
        stage.serve(0, CLUSTER, Some(false_statement));
        stage.sync(&key).await.unwrap();
        assert_eq!((stage.senders(), stage.world.mined().await), (Vec::new(), before));
    }

    stage.serve(1, CLUSTER, Some(honest.clone()));
    stage.sync(&Delivery::DryRun).await.unwrap();
    assert!(stage.senders().is_empty());
    let safe = Delivery::Safe(stage.world.folder.path().join("batch.json"));
    assert_eq!(stage.sync(&safe).await.unwrap().delivered, Delivered::HandedOver);
    // While the Safe waits, the operator signs for a second sender.
    stage.serve(1, CLUSTER, Some(stage.statement(1, &account(1), OTHER_SENDER, now)));
    stage.sync(&key).await.unwrap();
    assert_eq!((stage.senders(), stage.world.mined().await), (vec![(account(1).address(), SENDER)], before));

    stage.serve(1, CLUSTER, Some(honest));
    let published = stage.sync(&key).await.unwrap().published.unwrap();
    assert_eq!(stage.world.mined().await, before + 1);
    assert!(!plan(&stage.team, &stage.options(), &key).await.unwrap().has_changes());

    let client = Client::for_command(&stage.world.env, &published, None).unwrap();
    let descriptor =
        Descriptor::parse(&client.download(&published, MAX_DESCRIPTOR_BYTES).await.unwrap().bytes).unwrap();
    assert_eq!((descriptor.cluster_id, descriptor.join.len()), (Some(CLUSTER), 2));
    assert_eq!(descriptor.publishers, stage.team.file.publishers);
    let release = client.pull(&stage.channel).await.unwrap();
    assert_eq!((descriptor.plugin, descriptor.first_bundle), (release.pinned, Some(release.release.bundle.digest())));

    let successor = ClusterId(B256::repeat_byte(0xc2));
    stage.serve(0, successor, None);
    assert_eq!(stage.sync(&key).await.unwrap_err().code(), "sync-other-cluster");
    let accepted = SyncOptions { cluster_id: Some(successor), ..stage.options() };
    assert!(plan(&stage.team, &accepted, &key).await.unwrap().has_changes());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_url_that_only_a_member_reports_is_not_published() {
    let mut stage = Stage::start().await;
    let key = Delivery::Key(stage.world.owner.clone());
    let statement = stage.statement(1, &account(1), SENDER, stage.world.now().await);
    let signed = stage.nodes[1].url("");
    // The first member reports its proxy as the second one's node.
    let _real = std::mem::replace(&mut stage.nodes[1], Server::registry());
    stage.serve(0, CLUSTER, None);
    let named = stage.nodes[0].url("");
    for (relayed, expected) in [(None, vec![named.clone()]), (Some(statement), vec![signed, named])] {
        stage.serve(1, CLUSTER, relayed);
        stage.sync(&key).await.unwrap();
        let written = std::fs::read(launch::descriptor_path(&stage.team)).unwrap();
        assert_eq!(Descriptor::parse(&written).unwrap().join, expected);
    }
}
