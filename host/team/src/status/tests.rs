use eigenshift_ledger::settings::Expiry;
use eigenshift_service::authority::Authority;
use eigenshift_service::block_time::BlockTime;
use eigenshift_service::steps::Steps;
use eigenshift_types::{Address, B256, NodeId, Quorums, RegistryKind, Stake};

use super::Verdict::{CheckYourself, Failure, Warning};
use super::cluster::{copies, majority};
use super::*;
use crate::operators::{Gap, Lag};

const DAY: u64 = 86_400;
const SAFE: OwnerKind = OwnerKind::Safe { threshold: 2, signers: 3 };

fn account(number: u8) -> Address {
    Address::with_last_byte(number)
}

fn operator(number: u8) -> OperatorFacts {
    OperatorFacts {
        address: account(number),
        is_listed: true,
        is_ejected: false,
        is_allowed: true,
        is_registered: true,
        has_key: true,
        weights: vec![Stake::from(10_u128)],
        is_in_table: Some(true),
        sender: Some(account(100 + number)),
        is_refunded: Some(true),
    }
}

fn member(number: u8) -> Member {
    Member { node: NodeId(number.into()), operator: account(number), is_down: false }
}

fn structs(hash: u8, fields: &str) -> Structs {
    Structs { hash: [hash; 32].into(), fields: (!fields.is_empty()).then(|| fields.to_owned()) }
}

fn without_hash(facts: &mut Facts, fields: [&str; 3]) {
    let [deployed, artifact, plugin] = fields.map(|fields| structs(0, fields));
    facts.schema = SchemaFacts { deployed, artifact: Some(artifact), artifact_error: None, plugin: Some(plugin) };
}

/// Four equal operators, and a fifth whose ejection is finished.
fn ready() -> Facts {
    let publishers = Publishers { accounts: [50, 51, 52].map(account).into(), threshold: 2 };
    let former = OperatorFacts {
        is_ejected: true,
        is_allowed: false,
        is_registered: false,
        weights: Vec::new(),
        is_in_table: Some(false),
        is_refunded: Some(false),
        ..operator(4)
    };
    Facts {
        registry_kind: RegistryKind::OperatorSet,
        block_time_ms: None,
        is_development_chain: false,
        confirmation_delay_ms: Some(36_000),
        unfinished: Vec::new(),
        owner: Owner { address: account(60), chains: vec![(8453, SAFE), (1, SAFE)] },
        registrar: Some(account(61)),
        authority: Authority { admins: [account(64)].into(), ..Authority::default() },
        timelocks: [(account(64), 2 * DAY)].into(),
        margin: String::new(),
        margin_gaps: Vec::new(),
        checker: account(62),
        contract: ContractFacts {
            address: account(63),
            checker: Some(account(62)),
            owner: Some(account(60)),
            owner_delay_seconds: None,
            quorums: Some(vec![0]),
            threshold_percent: Some(67),
            response_window_seconds: Some(DAY),
            max_request_bytes: Some(1024),
            has_base: true,
            checks_block_hash: true,
            has_fees: true,
            logs_certificates: false,
        },
        questions: QuestionFacts::default(),
        schema: SchemaFacts {
            deployed: structs(1, "a"),
            artifact: Some(structs(1, "a")),
            artifact_error: None,
            plugin: Some(structs(1, "a")),
        },
        state: None,
        stake: None,
        mirrors: Vec::new(),
        slashing: Vec::new(),
        table: Some(TableFacts {
            time: 1,
            age_seconds: 7 * DAY,
            staleness_seconds: 9 * DAY,
            is_disabled: false,
            is_noted: true,
        }),
        operators: (0..4).map(operator).chain([former]).collect(),
        events_only: true,
        publishers: publishers.clone(),
        descriptor: DescriptorFacts { path: "avs.toml".to_owned(), error: None, differences: Vec::new() },
        settings: Some(ClusterSettings {
            quorums: Quorums { numbers: vec![0], thresholds: vec![67] },
            confirmations: Some(3),
            deadline_ms: Some(DAY * 1000),
            expiry: Expiry::Ms(60_000),
            reassign_grace: 5,
            max_task_bytes: 64 * 1024,
        }),
        cluster: Some(Cluster { publishers, members: (0..4).map(member).collect() }),
        member_problems: Vec::new(),
        rollback: None,
    }
}

fn table(facts: &mut Facts) -> &mut TableFacts {
    facts.table.as_mut().unwrap()
}

fn settings(facts: &mut Facts) -> &mut ClusterSettings {
    facts.settings.as_mut().unwrap()
}

fn mirror(facts: &mut Facts, lag: Option<Lag>, days_left: u64) -> &mut Gap {
    let gap = Gap { lag, seconds_left: Some(days_left * DAY), ..Gap::default() };
    facts.mirrors.push(MirrorFacts { chain_id: "10".to_owned(), checker: account(70), gap });
    &mut facts.mirrors[0].gap
}

fn running(facts: &mut Facts) -> &mut Cluster {
    facts.cluster.as_mut().unwrap()
}

#[test]
fn each_risk_to_the_shared_map_has_its_item() {
    fn state(facts: &mut Facts) -> &mut StateFacts {
        facts.state.as_mut().unwrap()
    }
    let cases: &[Case] = &[
        (|_| {}, &[]),
        (|f| f.operators[0].weights = vec![Stake::from(100_u128)], &[("state-signers", Warning)]),
        (|f| f.operators.truncate(1), &[("state-signers", Warning)]),
        (|f| f.operators.clear(), &[("state-signers", Warning)]),
        (|f| state(f).steps.lag_seconds = Some(3 * DAY), &[("state-lag", Warning)]),
        (|f| state(f).steps.lag_seconds = None, &[("state-lag", CheckYourself)]),
        (|f| state(f).steps = Steps { lag_seconds: Some(3 * DAY), interval_seconds: None, ..state(f).steps }, &[]),
        (|f| state(f).copies = Some(2), &[("state-copies", Warning)]),
        (|f| state(f).copies = None, &[("state-copies", CheckYourself)]),
    ];
    let steps =
        Steps { root: B256::repeat_byte(1), next_block: 9, lag_seconds: Some(60), interval_seconds: Some(3600) };
    for (position, (change, expected)) in cases.iter().enumerate() {
        let mut facts = Facts { state: Some(StateFacts { steps, copies: Some(3) }), ..ready() };
        change(&mut facts);
        let mut found: Vec<_> = judge(&facts).iter().map(|finding| (finding.name, finding.verdict)).collect();
        assert!(found.contains(&("margin", CheckYourself)));
        found.retain(|(name, verdict)| name.starts_with("state-") && *verdict != Verdict::Ok);
        assert_eq!(found, expected.to_vec(), "case {position}");
    }
}

#[test]
fn neither_one_member_nor_an_old_root_raises_the_number_of_copies() {
    let root = B256::repeat_byte(1);
    assert_eq!(copies(&[(root, 9), (root, 2), (B256::ZERO, 9)], root), Some(2));
    assert_eq!(copies(&[(B256::ZERO, 9)], root), None);
}

/// A change to [`ready`], and all items that are no longer ok.
type Case = (fn(&mut Facts), &'static [(&'static str, Verdict)]);

const CASES: &[Case] = &[
    (|_| {}, &[]),
    (|f| f.contract.logs_certificates = true, &[("mirrors", CheckYourself)]),
    (|f| _ = mirror(f, None, 3), &[]),
    (|f| _ = mirror(f, None, 2), &[("mirrors", Warning)]),
    (|f| _ = mirror(f, None, 0), &[("mirrors", Failure)]),
    (|f| mirror(f, None, 9).is_former_copy = true, &[("mirrors", Warning)]),
    (|f| _ = mirror(f, Some(Lag::NoEndpoint), 9), &[("mirrors", Warning), ("ejected", Warning)]),
    (|f| _ = mirror(f, Some(Lag::Outdated), 9), &[("mirrors", Failure), ("ejected", Warning)]),
    (|f| f.rollback = Some("it panics".to_owned()), &[("rollback", Warning)]),
    (|f| f.unfinished.push("allow an operator".to_owned()), &[("launch", Failure)]),
    (|f| f.owner.chains[0].1 = OwnerKind::Key, &[("owner", Warning)]),
    (|f| f.owner.chains[1].1 = OwnerKind::Safe { threshold: 1, signers: 3 }, &[("owner", Warning)]),
    (|f| f.owner.chains[1].1 = OwnerKind::OtherContract, &[("owner", CheckYourself)]),
    (|f| f.contract.checker = Some(account(9)), &[("checker", Failure)]),
    (|f| f.contract.checker = None, &[("checker", CheckYourself)]),
    (|f| f.contract.owner = "0x4e59b44847b379578588920ca78fbf26c0b4956c".parse().ok(), &[("contract-owner", Failure)]),
    (|f| f.contract.owner = Some(account(9)), &[("contract-owner", Warning)]),
    (|f| f.contract.owner = None, &[("contract-owner", CheckYourself)]),
    (|f| f.contract.has_base = false, &[("answers", CheckYourself)]),
    (|f| f.questions.error = Some("no reply".to_owned()), &[("questions", CheckYourself)]),
    (|f| f.questions.missed.push("3-5".to_owned()), &[("questions", Warning)]),
    (|f| f.schema.deployed = structs(2, ""), &[("schema", Failure)]),
    (|f| f.schema.plugin = Some(structs(0, "a")), &[("schema", Failure)]),
    (|f| f.schema.artifact = Some(structs(2, "b")), &[("schema", Failure)]),
    (|f| f.schema.artifact_error = Some("stale".to_owned()), &[("schema", Failure)]),
    (|f| f.schema.plugin = None, &[("schema", CheckYourself)]),
    (|f| without_hash(f, ["a", "a", ""]), &[("schema", Warning)]),
    (|f| without_hash(f, ["a", "b", "b"]), &[("schema", Failure)]),
    (|f| without_hash(f, ["", "b", "a"]), &[("schema", Failure)]),
    (|f| f.authority.admins.extend([account(9)]), &[("admins", Warning), ("timelock", Warning)]),
    (|f| f.authority.admins.extend([account(60)]), &[("timelock", Warning)]),
    (|f| f.timelocks = [(account(64), 0)].into(), &[("admins", Warning), ("timelock", Warning)]),
    (
        |f| {
            f.contract.owner = Some(account(64));
            f.contract.owner_delay_seconds = Some(DAY);
        },
        &[],
    ),
    (|f| f.authority.calculator = Some(account(9)), &[("admins", CheckYourself)]),
    (|f| f.margin_gaps.push("a gap".to_owned()), &[("margin", Warning)]),
    (|f| f.contract.threshold_percent = Some(66), &[("thresholds", Warning)]),
    (|f| f.contract.has_fees = false, &[("fees", Warning)]),
    (|f| f.operators[0].is_refunded = Some(false), &[("refunds", Failure)]),
    (|f| f.operators[0].sender = None, &[("refunds", Warning)]),
    (|f| f.operators[0].weights = vec![Stake::from(15_u128)], &[("operators", Warning)]),
    (|f| f.operators.iter_mut().for_each(|operator| operator.weights.clear()), &[("operators", Failure)]),
    (|f| f.table = None, &[("table", Failure)]),
    (
        |f| {
            f.table = None;
            f.registry_kind = RegistryKind::OperatorRegistry;
        },
        &[],
    ),
    (|f| table(f).is_disabled = true, &[("table", Failure)]),
    (|f| table(f).staleness_seconds = 0, &[("table", Warning)]),
    (|f| table(f).age_seconds = 8 * DAY, &[("table", Warning)]),
    (|f| table(f).age_seconds = 9 * DAY, &[("table", Warning)]),
    (|f| table(f).age_seconds = 9 * DAY + 1, &[("table", Failure)]),
    (|f| f.operators[4].is_allowed = true, &[("ejected", Failure)]),
    (|f| f.operators[0].is_ejected = true, &[("ejected", Failure)]),
    (|f| f.operators[4].is_in_table = Some(true), &[("ejected", Warning)]),
    (|f| f.operators[4].is_in_table = None, &[("ejected", CheckYourself)]),
    (|f| table(f).is_noted = false, &[]),
    (
        |f| {
            table(f).is_noted = false;
            f.contract.has_base = false;
        },
        &[("answers", CheckYourself), ("ejected", Warning)],
    ),
    (|f| f.descriptor.error = Some("no such file".to_owned()), &[("descriptor", Failure)]),
    (|f| f.descriptor.differences.push("verifier"), &[("descriptor", Failure)]),
    (|f| f.descriptor.differences.push("publisher-threshold"), &[("descriptor", Failure), ("publishers", Failure)]),
    (|f| f.descriptor.differences.push("events-only"), &[("descriptor", Failure), ("events-only", Failure)]),
    (|f| running(f).publishers.threshold = 1, &[("publishers", Failure)]),
    (|f| running(f).publishers.accounts.extend([account(9)]), &[("publishers", Failure)]),
    (
        |f| {
            running(f).publishers.threshold = 1;
            f.publishers.threshold = 1;
        },
        &[("publishers", Warning)],
    ),
    (|f| f.events_only = false, &[("events-only", Warning)]),
    (|f| f.cluster = None, &[("members", Warning)]),
    (|f| running(f).members[0].is_down = true, &[("members", Warning)]),
    (|f| running(f).members.truncate(2), &[("members", Failure)]),
    (|f| running(f).members.push(member(4)), &[("members", Warning)]),
    (|f| f.member_problems.push("no reply".to_owned()), &[("members", Warning)]),
    (
        |f| {
            f.cluster = None;
            f.settings = None;
            f.member_problems.push("no reply".to_owned());
        },
        &[
            ("operators", CheckYourself),
            ("members", Failure),
            ("quorums", CheckYourself),
            ("thresholds", CheckYourself),
            ("deadline", CheckYourself),
            ("confirmations", CheckYourself),
            ("request-size", CheckYourself),
        ],
    ),
    (|f| f.contract.quorums = Some(vec![0, 1]), &[("quorums", Failure)]),
    (|f| f.contract.quorums = None, &[("quorums", CheckYourself)]),
    (|f| f.contract.threshold_percent = Some(68), &[("thresholds", Failure)]),
    (|f| f.contract.threshold_percent = None, &[("thresholds", CheckYourself)]),
    (|f| settings(f).deadline_ms = None, &[("deadline", Warning)]),
    (|f| f.contract.response_window_seconds = Some(u64::MAX), &[("deadline", Warning)]),
    (|f| f.contract.response_window_seconds = None, &[("deadline", CheckYourself)]),
    (|f| settings(f).confirmations = Some(0), &[]),
    (|f| f.contract.checks_block_hash = false, &[("confirmations", Warning)]),
    (|f| (f.contract.checks_block_hash, f.is_development_chain) = (false, true), &[]),
    (|f| settings(f).confirmations = None, &[]),
    (|f| f.confirmation_delay_ms = Some(DAY * 1000), &[("confirmations", Failure)]),
    (|f| f.block_time_ms = BlockTime::from_ms(12_000), &[("history", CheckYourself)]),
    (|f| f.block_time_ms = BlockTime::from_ms(200), &[("block-counts", Warning), ("history", CheckYourself)]),
    (
        |f| {
            f.block_time_ms = BlockTime::from_ms(200);
            settings(f).reassign_grace = 50;
            settings(f).confirmations = None;
        },
        &[("history", CheckYourself)],
    ),
    (
        |f| {
            f.block_time_ms = BlockTime::from_ms(12_000);
            f.contract.response_window_seconds = Some(600);
            settings(f).deadline_ms = Some(600_000);
        },
        &[],
    ),
    (|f| f.contract.max_request_bytes = None, &[]),
    (|f| f.contract.max_request_bytes = Some(60 * 1024), &[("request-size", CheckYourself)]),
    (|f| f.contract.max_request_bytes = Some(64 * 1024), &[("request-size", Warning)]),
    (|f| settings(f).max_task_bytes = 1024, &[("request-size", Warning)]),
];

#[test]
fn each_defect_changes_only_its_own_items_and_has_a_fix() {
    for (position, (change, expected)) in CASES.iter().enumerate() {
        let mut facts = ready();
        change(&mut facts);
        let findings = judge(&facts);
        assert!(findings.iter().all(|finding| finding.fix.is_none() == (finding.verdict == Verdict::Ok)));
        let found: Vec<_> = findings.iter().map(|finding| (finding.name, finding.verdict)).collect();
        let found: Vec<_> = found.into_iter().filter(|(_, verdict)| *verdict != Verdict::Ok).collect();
        let mut expected = expected.to_vec();
        expected.extend([("manifest", CheckYourself), ("nodes", CheckYourself)]);
        assert_eq!(found, expected, "case {position}");
    }
}

#[test]
fn the_operators_share_what_the_largest_request_leaves_of_a_task() {
    for (count, expected) in [(4, "leaves 853 bytes"), (10, "leaves 286 bytes"), (50, "leaves 0 bytes")] {
        let mut facts = ready();
        facts.contract.max_request_bytes = Some(60 * 1024);
        facts.operators = (0..count).map(operator).collect();
        let finding = judge(&facts).into_iter().find(|finding| finding.name == "request-size").unwrap();
        assert!(finding.text.contains(expected), "{finding:?}");
    }
}

#[test]
fn a_member_that_contradicts_the_majority_is_reported_and_not_believed() {
    let facts = ready();
    let honest = (facts.settings.unwrap(), facts.cluster.unwrap());
    let mut forged = honest.clone();
    forged.1.publishers.threshold = 3;
    for position in 0..3 {
        let mut views = vec![("a", honest.clone()), ("b", honest.clone())];
        views.insert(position, ("c\u{1b}", forged.clone()));
        let replies = majority(&views, Vec::new());
        assert_eq!(replies.view.as_ref(), Some(&honest));
        assert_eq!(replies.problems, ["c\\u{1b} reports other settings or members than the rest"]);
    }
}
