//! The launch file's `[fees]`, and the manual's table of their defaults.

use eigenshift_chain::networks::{NETWORKS, OTHER, Registries};
use eigenshift_team::status::collect;
use eigenshift_team::{Delivery, launch};
use eigenshift_types::{Amount, RegistryKind, U256};

use crate::world::World;

#[tokio::test(flavor = "multi_thread")]
async fn a_key_changes_the_terms_and_an_omitted_one_keeps_them() {
    let world = World::start().await;
    let text = world.launch_file(RegistryKind::OperatorRegistry, &[]);
    let launch = async |keys: &str| {
        let team = world.team(&format!("{text}[fees]\n{keys}")).await.unwrap();
        launch::run(&team, &Delivery::Key(world.owner.clone())).await.unwrap();
        collect(&team, None).await.unwrap().margin_gaps.join("; ")
    };
    assert_eq!(launch("").await, "");
    assert!(launch("max-tip = '0 wei'").await.contains("`max-tip`"));
    assert!(launch("").await.contains("`max-tip`"));
    assert_eq!(launch("max-tip = '30 gwei'").await, "");
}

#[test]
fn the_manual_lists_each_chain_with_its_defaults() {
    let rows = NETWORKS.into_iter().chain([OTHER]).map(|network| {
        let registries = match network.registries {
            Registries::All => "all",
            Registries::CoreOnly => "all but operator sets",
            Registries::VerifiersOnly => "`operator-registry`; with `source-rpc`, `stake-registry` and operator sets",
            Registries::Bridged => "`operator-registry`; with `source-rpc`, `stake-registry`",
            Registries::Own => "`operator-registry`",
            Registries::None => return format!("| {} | none | | | | | | |\n", network.name),
        };
        let amounts = [
            network.min_gas_price,
            network.max_tip,
            network.data_fee,
            network.data_fee_per_byte,
            network.max_fee_per_gas,
        ];
        let amounts =
            amounts.map(|wei| if wei == 0 { "0".to_owned() } else { Amount(U256::from(wei)).to_string() }).join(" | ");
        format!("| {} | {registries} | {amounts} | {} |\n", network.name, Amount(network.max_spending_per_day()))
    });
    let table: String = rows.collect();
    assert!(
        include_str!("../../../../docs/reference/endpoints.md").contains(&table),
        "the page must have these rows:\n{table}"
    );
}
