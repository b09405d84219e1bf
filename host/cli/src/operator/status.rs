//! `eigenshift operator status`: show the operator's registration, and what its node still lacks.

use eigenshift_chain::Chain;
use eigenshift_chain::development::Key;
use eigenshift_chain::registry::snapshots::State;
use eigenshift_service::operator::{Operator, is_foreign_socket};
use eigenshift_service::{ServiceError, keys};
use eigenshift_types::{Amount, RegistryKind, TableRegistry};

use crate::{CliError, say};

fn yes_no(value: bool) -> &'static str {
    if value { "yes" } else { "no" }
}

async fn show_stake_registry(operator: &Operator) -> Result<(), CliError> {
    let status = operator.stake_status().await?;
    say(&format!("registered with the AVS  {}", yes_no(status.is_registered)));
    say(&format!("registered signing key  {}", status.key.map_or("none".to_owned(), |key| key.to_string())));
    say(&format!("weight  {} of {}, minimum {}", status.weight, status.total_weight, status.minimum_weight));
    say(&format!("threshold weight  {}", status.threshold_weight));
    if status.is_registered && status.weight != status.current_weight {
        say(&format!(
            "note: the operator's shares are worth {} now; that counts once somebody calls the registry's updateOperators",
            status.current_weight
        ));
    }
    Ok(())
}

/// Shows the operator's registration with an operator set, and the stake that counts.
async fn show_operator_set(operator: &Operator, set: TableRegistry) -> Result<(), CliError> {
    let contracts = operator.set_contracts(set).await?;
    let account = operator.wallet.address();
    let registration_status = contracts.core_status(account).await?;
    say(&format!("operator of EigenLayer  {}", yes_no(registration_status.is_operator)));
    let key = if operator.avs.registry_kind.is_ecdsa() { "signing key" } else { "BLS key" };
    say(&format!("{key} registered  {}", yes_no(registration_status.key.is_some())));
    for part in &registration_status.allocations {
        // A magnitude of 1e18 is 100%.
        let percent = |magnitude: i128| magnitude / 10_i128.pow(16);
        let pending = match part.pending {
            0 => String::new(),
            pending => format!(", {:+} % from block {}", percent(pending), part.effect_block),
        };
        say(&format!("allocated of {}  {} %{pending}", part.strategy, percent(part.magnitude.into())));
    }
    say(&format!("member of operator set {}  {}", set.id, yes_no(registration_status.is_member)));
    if operator.avs.registry_kind == RegistryKind::StakeRegistry {
        let standing = State::read(&operator.source, set.registry).await?.standing(&operator.source, account).await?;
        say(&format!("slashable shares  {}\ncounted shares  {}", standing.slashable, standing.counted));
        return Ok(());
    }
    let registration_status = contracts.registration_status(&operator.chain, account).await?;
    let weights: Vec<String> = registration_status.weights.iter().map(ToString::to_string).collect();
    say(&format!("weight in the next operator table  {}", weights.join(", ")));
    let Some(table) = &registration_status.table else {
        say(
            "note: the AVS's chain has no operator table yet; EigenLayer transports one after each registration, and on a schedule",
        );
        say("If yours is late, try `eigenshift operator update-table`.");
        return Ok(());
    };
    let now = operator.chain.head().await?.timestamp;
    let hours = now.saturating_sub(table.time.into()) / 3600;
    let state = match (table.is_disabled, table.is_stale(now)) {
        (true, _) => "disabled by EigenLayer",
        (false, true) => {
            "too old: no certificate counts until a new one arrives; try `eigenshift operator update-table`"
        }
        (false, false) => "valid",
    };
    say(&format!("newest operator table  {hours} hours old, {state}"));
    say(&format!(
        "operator in that table  {}",
        registration_status.is_in_table.map_or("unknown: the endpoint has pruned that state", yes_no)
    ));
    say(&format!("reference timestamp of that table  {}", table.time));
    Ok(())
}

pub(super) async fn run(operator: &Operator) -> Result<(), CliError> {
    let account = operator.wallet.address();
    say(&format!("operator  {account}"));
    if let Some(key) = operator.key.contract_key().address() {
        say(&format!("signing key  {key}"));
    }
    // Operators often register before they create the sender's key.
    let separate_sender = tokio::task::block_in_place(|| keys::open_sender(&operator.avs))
        .map(|sender| sender.map(|sender| sender.address()));
    let mut used_keys = vec![Key::Operator(account)];
    used_keys.extend(operator.key.role());
    if let Ok(separate_sender) = &separate_sender {
        used_keys.extend(separate_sender.map(Key::Sender));
        let sender = separate_sender.unwrap_or(account);
        say(&format!("sender  {sender}, balance {}", Amount(operator.chain.balance(sender).await?)));
    }
    for key in Operator::known_keys(&operator.avs, &used_keys) {
        eprintln!("warning: {key}");
    }
    if operator.avs.registry_kind == RegistryKind::Middleware {
        let registration_status = operator.coordinator().await?.registration_status(account, &operator.quorums).await?;
        say(&format!("operator of EigenLayer  {}", yes_no(registration_status.is_operator)));
        say(&format!("registered with the AVS  {}", yes_no(registration_status.is_registered)));
        say(&format!("published URL  {:?}", registration_status.socket));
        for quorum in &registration_status.quorums {
            say(&format!(
                "quorum {}  member: {}, stake {}, minimum {}",
                quorum.number,
                yes_no(quorum.is_member),
                quorum.stake,
                quorum.minimum_stake
            ));
        }
        if let Some(stake) = operator.missing_stake(&registration_status).filter(|_| registration_status.is_operator) {
            say(&format!("note: {stake}"));
        }
        if is_foreign_socket(&registration_status.socket) {
            say("note: another program published this socket; replace it with `eigenshift operator update-socket`");
        }
    }
    if operator.avs.registry_kind == RegistryKind::EcdsaStakeRegistry {
        show_stake_registry(operator).await?;
    }
    if let Some(set) = operator.avs.registry().operator_set() {
        show_operator_set(operator, set).await?;
    }
    let mut missing = Vec::new();
    match operator.next_step("").await {
        Ok(Some((what, _))) => missing.push(format!("to do: {what}, with `eigenshift operator register`")),
        Ok(None) => {}
        Err(ServiceError::NotYet(why)) => missing.push(format!("waiting: {why}")),
        Err(error) => return Err(error.into()),
    }
    let shortfalls = match separate_sender {
        Ok(sender) => operator.shortfalls(sender.unwrap_or(account)).await?,
        Err(error) => {
            missing.push(format!("missing: the sender's key: {error}"));
            Vec::from_iter(operator.stake_shortfall(&[]).await?)
        }
    };
    missing.extend(shortfalls.iter().map(|shortfall| format!("missing: {shortfall}")));
    if missing.is_empty() {
        say("nothing is missing");
    }
    missing.iter().for_each(|line| say(line));
    Ok(())
}
