//! Reads who acts for an operator, and who can slash it, from EigenLayer's own contracts.

use alloy_primitives::{Address, FixedBytes};
use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::permissions::{Controller, Permission, join_signers, may_sign_joins};
use eigenshift_chain::registry::slashing::{Slashers, Slashing};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier};
use eigenshift_types::Registry;

use crate::tables::slashOperatorCall;
use crate::world::{Blocks, World, wallet};

sol! {
    function addPendingAdmin(address account, address admin);
    function acceptAdmin(address account);
}

const MANAGER: Address = Address::repeat_byte(0x77);
const APPOINTEE: Address = Address::repeat_byte(0xaa);
const STRANGER: Address = Address::repeat_byte(0xbb);

#[tokio::test]
async fn admins_and_current_appointees_sign_joins_and_slash() {
    let [operator, admin] = [10, 11].map(wallet);
    let world = World::embedded_with(Blocks::OnTimer, [operator.address(), admin.address()]).await;
    let chain = world.chain();
    let owner = world.setup();
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let source = Source::deploy(&deployer).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 0, vec![source.core.strategy], 0).await.unwrap();
    let registry = Registry::OperatorSet(set);
    let controller = Controller::find(chain, registry, world.head().await.hash).await.unwrap().unwrap();
    let by_operator = Setup { wallet: &operator, ..world.setup() };
    let by_admin = Setup { wallet: &admin, ..world.setup() };
    let account = operator.address();
    let may_sign = async |signer: Address| may_sign_joins(chain, registry, MANAGER, account, signer).await.unwrap();
    let permission = Permission::join(MANAGER);

    assert!(!may_sign(APPOINTEE).await);
    by_operator.run(&controller.appoint(account, APPOINTEE, permission)).await.unwrap();
    by_operator.run(&controller.appoint(account, STRANGER, Permission::join(STRANGER))).await.unwrap();
    assert!(may_sign(APPOINTEE).await);
    assert!(!may_sign(STRANGER).await, "an appointment is for one AVS");

    let adding = addPendingAdminCall { account, admin: admin.address() };
    by_operator.send(source.core.permissions, adding.abi_encode()).await.unwrap();
    assert!(!may_sign(admin.address()).await, "the admin is only pending");
    assert!(may_sign(account).await);
    by_admin.send(source.core.permissions, acceptAdminCall { account }.abi_encode()).await.unwrap();
    assert!(may_sign(admin.address()).await);
    assert!(!may_sign(account).await, "the first admin retires the operator's own key");
    assert_eq!(join_signers(chain, registry, MANAGER, account).await.unwrap(), [admin.address(), APPOINTEE]);

    by_admin.run(&controller.revoke(account, APPOINTEE, permission)).await.unwrap();
    assert!(!may_sign(APPOINTEE).await);
    let without_controller = Registry::OperatorRegistry(set.registry);
    assert_eq!(may_sign_joins(chain, without_controller, MANAGER, account, admin.address()).await, Ok(false));
    assert_eq!(may_sign_joins(chain, without_controller, MANAGER, account, account).await, Ok(true));

    let slashing = async || Slashing::read(chain, set, world.head().await.hash).await.unwrap();
    assert_eq!(slashing().await, Slashing { slashers: Slashers::Permitted(vec![set.avs]), recipient: None });
    let to_slash = Permission { target: source.core.allocations, selector: FixedBytes(slashOperatorCall::SELECTOR) };
    owner.run(&controller.appoint(set.avs, APPOINTEE, to_slash)).await.unwrap();
    assert_eq!(slashing().await.slashers, Slashers::Permitted(vec![set.avs, APPOINTEE]));
}
