//! Mirrors whose owner posts the snapshots of an `operator-registry`.

use alloy_primitives::{Address, U256, keccak256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_chain::deploy::{FACTORY, init_code};
use eigenshift_testing::chain::safe::read;
use eigenshift_testing::process::free_port;
use eigenshift_types::Bytes;

use super::{DAY_SECONDS, Side, World, artifact, wallet};

const UPDATE: &str = "mirror --to $away --key owner.key --yes";

sol! {
    function deregister();
    function avsSchemaHash() returns (bytes32);
    function thresholdPercentage() returns (uint16);
    function snapshotAt(uint32 homeBlock) returns (uint32);
    function hasStake(uint32 snapshot, uint256[2][] keys) returns (bool[]);
}

impl World {
    async fn deregister(&self, position: usize) {
        let operator = self.home.by(&self.keys[position].wallet);
        operator.send(self.registry.address(), deregisterCall {}.abi_encode()).await.unwrap();
    }

    async fn counts_at_copy(&self, position: usize) -> bool {
        let snapshot = read(&self.away.setup(), self.checker(), &snapshotAtCall { homeBlock: u32::MAX }).await;
        let key = SolValue::abi_decode(&self.keys[position].bls.contract_key().encode()).unwrap();
        read(&self.away.setup(), self.checker(), &hasStakeCall { snapshot, keys: vec![key] }).await[0]
    }

    /// The last operator leaves and returns while answers arrive, and is then ejected.
    async fn change_operators(&mut self, mirror: Address) {
        self.away.fund(&wallet("one")).await;
        let _relay = self.relay("one", mirror);
        self.until_delivered(mirror, self.batch().await).await;

        // A departure needs no post.
        self.deregister(3).await;
        self.until_delivered(mirror, self.single().await).await;
        assert!(self.status("--mirror-rpc $away").contains("lacks a change"));
        assert_eq!(self.run(UPDATE).success().matches("# will post the 3 operators").count(), 1);

        // Its signature does. Two changes precede that post, with this answer in between.
        self.register(3).await;
        self.absent = 0;
        let parked = self.single().await;
        self.absent = 3;
        for _ in 0..3 {
            self.deregister(3).await;
            self.register(3).await;
        }
        self.deregister(3).await;
        self.until_delivered(mirror, self.single().await).await;
        self.until_status("one", "eigenshift team mirror").await;
        assert!(self.runs(mirror, parked).await.is_zero());
        self.run(UPDATE).success();
        self.until_delivered(mirror, parked).await;
        self.until_status("one", "6 delivered").await;

        self.register(3).await;
        self.run(UPDATE).success();
        let said = self.eject(3, "");
        assert!(said.contains("mirror on chain 31338 is unfinished") && !said.contains("is finished"), "{said}");
        assert!(self.status("").contains("--mirror-rpc") && self.counts_at_copy(3).await);
        assert!(self.status(&format!("--mirror-rpc http://127.0.0.1:{}", free_port())).contains("cannot be checked"));
        assert!(!self.run("status").out.contains("no ejected operator can sign"));
        assert!(self.eject(3, "--mirror-rpc $away").contains("the ejection is finished"));
        assert!(!self.counts_at_copy(3).await);
        self.until_delivered(mirror, self.single().await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_a_change_of_operators_loses_and_delays_no_answer_of_a_copy_which_expires_unless_renewed() {
    let mut world = World::launch(Side::start(31_337).await, "LoggedSquares", None).await;
    assert!(world.run(UPDATE).refused().contains("mirror-not-recorded"));
    let other = world.team_mirror(&artifact("CountingMirror-0.6"), &["--yes"]).refused();
    assert!(other.contains("mirror-other-release"), "{other}");
    let early = world.single().await;
    let mirror = world.deploy_mirror(&["--yes"]);
    world.change_operators(mirror).await;
    assert!(world.runs(mirror, early).await.is_zero(), "a new mirror starts at the contract's count");
    let sent = world.away.sent_by("owner").await;
    assert_eq!((world.deploy_mirror(&[]), world.away.sent_by("owner").await), (mirror, sent));

    for (days, expected) in [(12, "expires in"), (3, "has expired")] {
        for side in [&world.home, &world.away] {
            side.advance_clock(days * DAY_SECONDS).await;
        }
        assert!(world.status("--mirror-rpc $away").contains(expected));
    }
    let _relay = world.relay("one", mirror);
    let parked = world.single().await;
    world.until_status("one", "eigenshift team mirror").await;
    world.run(UPDATE).success();
    assert_eq!(world.away.sent_by("owner").await, sent + 1);
    world.until_delivered(mirror, parked).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_deployed_mirror_of_the_previous_release_keeps_getting_snapshots_and_answers() {
    let plain = World::launch(Side::start(31_337).await, "PaidSquares", None).await;
    assert!(plain.team_mirror(&artifact("CountingMirror"), &["--yes"]).refused().contains("mirror-no-certificates"));
    drop(plain);

    let mut world = World::launch(Side::start(31_337).await, "LoggedSquares-0.6", None).await;
    let former = artifact("CountingMirror-0.6");
    assert!(world.team_mirror(&former, &["--yes"]).refused().contains("is not deployed yet"));
    // As `team mirror` of 0.6 has deployed and recorded them.
    let salt = keccak256((U256::from(31_337), world.contract).abi_encode_params());
    let deploy = async |name: &str, arguments: Vec<u8>| {
        let code = [&init_code(&std::fs::read_to_string(artifact(name)).unwrap()).unwrap()[..], &arguments].concat();
        world.away.setup().send(FACTORY, [salt.as_slice(), &code].concat()).await.unwrap();
        FACTORY.create2_from_code(salt.0, code)
    };
    let copy = deploy("RegistryCopy-0.6", world.away.owner.address().abi_encode()).await;
    let schema = read(&world.home.setup(), world.contract, &avsSchemaHashCall {}).await;
    let threshold = read(&world.home.setup(), world.contract, &thresholdPercentageCall {}).await;
    let home = (U256::from(31_337), world.contract, schema, Bytes::from([0]), threshold, 0_u32, 7200_u32);
    let mirror = deploy("CountingMirror-0.6", (copy, home).abi_encode_params()).await;
    let mut lock = world.team.lock().unwrap();
    lock.registry_copies.insert("31338".to_owned(), copy);
    lock.write(&world.team.path).unwrap();

    assert!(world.team_mirror(&former, &["--yes"]).success().contains(&format!("mirror  {mirror}")));
    world.change_operators(mirror).await;
    assert!(world.status("--mirror-rpc $away").contains("copy of release 0.6"));
}
