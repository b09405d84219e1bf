//! Golden bodies of the HTTP replies: a changed field name or shape breaks the programs that read them.

use std::path::Path;

use eigenshift_api::admin::Deployed;
use eigenshift_engine::avs::join::{Challenge, Joined};
use eigenshift_engine::evidence::Evidence;
use eigenshift_engine::status::{AvsStatus, TaskStatus};
use eigenshift_engine::{Ack, Triggered};
use eigenshift_types::{B256, Certificate};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

/// Checks that the type reads this JSON and writes the same JSON again. The test fails if a field is renamed, missing
/// or new.
fn pinned<T: Serialize + DeserializeOwned>(golden: Value) -> Value {
    let read: T = serde_json::from_value(golden.clone()).unwrap();
    assert_eq!(serde_json::to_value(read).unwrap(), golden);
    golden
}

fn hash() -> Value {
    json!(B256::repeat_byte(0x11))
}

fn address() -> Value {
    json!("0x2222222222222222222222222222222222222222")
}

fn service() -> Value {
    json!({ "avs": "price-oracle", "chain_id": 31337, "service_manager": address() })
}

fn block() -> Value {
    json!({ "number": 9, "hash": hash() })
}

fn certificate() -> Value {
    json!({ "task": 3, "key": "0x656362", "payload": "0x01", "digest": hash(), "signers": "0x07", "signature": "0x02" })
}

fn task(phase: &str, outcome: Value) -> Value {
    json!({
        "index": 3,
        "phase": phase,
        "aggregator": 4,
        "assignment_epoch": 1,
        "created_at": 17,
        "reference_block": block(),
        "quorums": { "numbers": [0], "thresholds": [67] },
        "keys_expected": 1,
        "certificates": [certificate()],
        "outcome": outcome,
        "disputed": false,
        "operators": 4,
        "signed": 3,
        "signers": [address()],
        "event_tx": null,
        "bundle": hash(),
        "times": { "age_ms": 9, "certified_ms": 3, "sent_ms": 5, "ended_ms": null },
    })
}

fn settings() -> Value {
    json!({
        "ledger_version": 2,
        "curve": "bn254",
        "quorums": { "numbers": [0], "thresholds": [67] },
        "allow_minority_thresholds": false,
        "window_ms": 0,
        "window_non_signers": 0,
        "expiry": { "ms": 60000 },
        "confirmations": 0,
        "reference_lag": 1,
        "reassign_grace": 5,
        "rotation": { "policy": "after-task", "mode": "leadership", "order": "round-robin" },
        "retention": 1024,
        "max_voters": 7,
        "max_open_tasks": 1,
        "max_request_bytes": 65536,
        "max_response_bytes": 16384,
        "keys_per_task": 16,
        "publishers": [address()],
        "trial": { "tasks": 128, "disagreements": 3 },
        "fuel_schedule": "wasmtime-48",
        "registry": address(),
    })
}

fn bundles() -> Value {
    let shadow = json!({ "tasks": 100, "differences": 1, "compared": 7, "different": 1, "example": "task 3" });
    let asks = json!({ "all": ["the import log"], "new": [], "before": hash() });
    let proposed = json!({
        "digest": hash(),
        "by": 1,
        "ready": [1, 3],
        "refused": { "4": "why" },
        "stakes": [{ "quorum": 0, "ready_percent": 33, "needed_percent": 77, "needed_if_all_up_percent": 67 }],
        "members": {
            "1": { "state": "ready" },
            "2": { "state": "waiting", "why": "why" },
            "3": { "state": "ready" },
            "4": { "state": "refused", "why": "why" },
            "5": { "state": "down" },
            "6": { "state": "unreported" },
        },
    });
    let channel = json!({
        "source": "oci://registry.example.org/team/oracle:mainnet",
        "checked_at_ms": 9,
        "error": { "code": "source-unavailable", "message": "why" },
        "seen": { "digest": hash(), "sequence": 1 },
    });
    json!({
        "active": hash(),
        "active_ms": 60_000,
        "active_why": null,
        "active_tasks": 0,
        "names": { B256::repeat_byte(0x11).to_string(): "price-oracle 1.2.0" },
        "schema": "(uint32 number) -> (uint64 doubled)",
        "reads_input": false,
        "activations": 1,
        "former": [hash()],
        "loaded": [hash()],
        "proposed": [proposed],
        "waiting": { B256::repeat_byte(0x11).to_string(): "why" },
        "rolled_back": [hash()],
        "channel": channel,
        "unapproved": [hash()],
        "asks": { B256::repeat_byte(0x11).to_string(): asks },
        "shadows": { B256::repeat_byte(0x11).to_string(): shadow },
        "no_answers": { "4": "plugin-trap" },
        "disagreements": { "4": 2 },
        "left_behind": { "4": { "state": "down" } },
    })
}

fn questions() -> Value {
    let diagnosis = json!({
        "cause": "locked-answer", "party": "this-operator", "title": "what", "detail": "why", "next_step": "how",
        "nodes": [1], "is_confirmed": true,
    });
    let question = json!({
        "id": "9:0", "tx": hash(), "task": 3, "age_seconds": 70, "attempts": 1, "is_running": false, "reason": "why",
        "abandoned_by": [1], "diagnosis": diagnosis,
    });
    json!({
        "open": 3, "waiting": 1, "backlog": 2, "oldest_age_seconds": 70, "reason": "why", "deadline_ms": 60_000,
        "unreadable_block": 9, "oldest": [question], "sweep": { "floor": 1, "next": 5, "cursor": 9 },
        "is_intake_paused": false, "has_pruned_logs": false, "ignored_events": 4, "declined": 1, "waiting_triggers": 2,
        "headline": { "progress": "degraded", "text": "what", "stuck": 1, "last_answer_seconds_ago": 3 },
        "groups": [{ "diagnosis": diagnosis, "count": 1, "oldest": "9:0", "oldest_age_seconds": 70 }],
        "needed_operators": [{ "operator": address(), "questions": 3, "indispensable": 1 }],
    })
}

#[test]
fn status_tasks_certificates_and_evidence_keep_their_fields() {
    pinned::<AvsStatus>(json!({
        "service": service(),
        "node": 1,
        "cluster_id": hash(),
        "epoch": 0,
        "term": 2,
        "leader": 1,
        "leads": true,
        "applied": 40,
        "members": [
            { "node": 1, "operator": address(), "http_url": "http://127.0.0.1:2", "voter": true, "down": false,
              "fit": true, "obstacles": {}, "stake_percent": 25, "trouble": null, "silent_ms": null, "release": "0.2.0" },
        ],
        "settings": settings(),
        "settings_revision": 0,
        "proposed_settings": [
            { "digest": hash(), "changes": ["thresholds: [67] -> [75]"], "approved_by": [1], "voters_missing": 2, "waits": null },
        ],
        "bundles": bundles(),
        "hand_over_due": null,
        "live_tasks": 1,
        "ended_tasks": 2,
        "questions": questions(),
        "tally": [{ "contract": address(), "block": 9, "asked": 10, "answered": 4, "open": 3, "expired": 2, "unchecked": 1,
                    "oldest_open_time": 930, "error": "why", "missed": [{ "cause": "no-event", "count": 2, "indexes": [[7, 8]] }] }],
        "chain_time": 1000,
        "counters": { "join-refused/stale-block": 1 },
        "halted": null,
        "source_chains": [{ "id": 8453, "lag_seconds": 60, "head": 7, "head_time": 1000, "waiting": "why" }],
        "spending": { "account": address(), "today": "0.1 ether", "most_per_day": "1 ether", "most_per_gas": "90 gwei",
                      "balance": "2 ether", "unpaid": "insufficient-funds: why", "unaffordable": "why", "margin": "why",
                      "pending": { "count": 2, "nonce": 7, "offered_fee": "2 gwei", "base_fee": "6 gwei" } },
        "head": block(),
        "head_age_ms": 7,
        "outvoted": "why",
        "endpoints": [{ "url": "https://rpc.example", "out": "why", "behind_seconds": 40, "refuses": { "eth_getLogs": "why" } }],
        "clock_error_ms": null,
    }));
    for (phase, outcome) in [
        ("open", json!(null)),
        ("finalized", json!({ "finalized": { "tx": hash(), "block": block() } })),
        ("done", json!("done")),
        ("expired", json!("expired")),
        ("failed", json!({ "failed": { "reason": "why" } })),
    ] {
        pinned::<TaskStatus>(task(phase, outcome));
    }
    pinned::<Certificate>(certificate());
    let response = json!({ "payload": "0x01", "digest": hash(), "extension": "0x", "signature": "0x02" });
    pinned::<Evidence>(json!({
        "task": 3,
        "key": "0x656362",
        "operator": hash(),
        "curve": "bn254",
        "public_key": "0x03",
        "first": response,
        "second": response,
    }));
}

#[test]
fn member_and_admin_replies_keep_their_fields() {
    pinned::<Challenge>(
        json!({ "service": service(), "cluster_id": hash(), "epoch": 0, "issuer": 1, "challenge": hash() }),
    );
    let join = json!({
        "service": service(),
        "cluster_id": hash(),
        "operator": address(),
        "raft_url": "https://127.0.0.1:1",
        "http_url": "http://127.0.0.1:2",
        "node_key": hash(),
        "block": block(),
        "issuer": 1,
        "challenge": hash(),
    });
    pinned::<Joined>(json!({ "node": 3, "members": [{ "node": 1, "join": { "join": join, "signature": "0x02" } }] }));
    pinned::<Ack>(json!({ "boot_id": hash(), "counted": true }));
    pinned::<Deployed>(json!({ "digest": hash() }));
    for triggered in [
        json!({ "outcome": "task", "index": 3 }),
        json!({ "outcome": "planned", "tx": hash() }),
        json!({ "outcome": "ignored", "reason": "why" }),
        json!({ "outcome": "used" }),
    ] {
        pinned::<Triggered>(triggered);
    }
}

#[tokio::test]
async fn listener_replies_keep_their_fields() {
    let right = format!("Bearer {TOKEN}");
    let headers = [(header::AUTHORIZATION.as_str(), right.as_str())];
    let logs = Logs::default();
    logs.open(&"paused".parse().unwrap());
    logs.write("paused", "a line".to_owned());
    let public = || public::router(Env::real(), not_running(), Path::new("."), Pool::inline());
    let admin = || admin_over(not_running(), logs.clone(), Arc::default());
    let failure = json!({ "code": "plugin-refused", "message": "why" });
    for (router, method, path, golden) in [
        (
            public(),
            "GET",
            "/readyz",
            json!({
                "ready": false,
                "node": [],
                "problems": { "failed": ["plugin-refused: why"], "starting": ["it is starting"] },
                "warnings": {},
            }),
        ),
        (
            public(),
            "GET",
            "/eigen/node",
            json!({ "node_name": "eigenshift", "spec_version": "v0.0.1", "node_version": env!("CARGO_PKG_VERSION") }),
        ),
        (
            public(),
            "GET",
            "/eigen/node/services",
            json!({ "services": [
                { "id": "failed", "name": "failed", "description": "plugin-refused: why", "status": "Down" },
                { "id": "paused", "name": "paused", "description": "", "status": "Down" },
                { "id": "starting", "name": "starting", "description": "it is starting", "status": "Initializing" },
                { "id": "stopping", "name": "stopping", "description": "", "status": "Down" },
            ] }),
        ),
        (public(), "GET", "/v1/avs", json!([])),
        (public(), "GET", "/nowhere", json!({ "code": "unknown-path", "message": "there is nothing at this path" })),
        (
            admin(),
            "GET",
            "/v1/avs",
            json!([
                { "avs": "failed", "phase": "failed", "failure": failure },
                { "avs": "paused", "phase": "paused", "failure": null },
                { "avs": "starting", "phase": "starting", "failure": null },
                { "avs": "stopping", "phase": "stopping", "failure": null },
            ]),
        ),
        (admin(), "GET", "/v1/avs/paused/logs", json!({ "lines": [{ "number": 1, "text": "a line" }], "lost": 0 })),
        (admin(), "POST", "/v1/avs/paused/resume", json!(null)),
    ] {
        let (_, body) = ask(router, method, path, &headers).await;
        assert_eq!(serde_json::from_slice::<Value>(&body).unwrap(), golden, "{method} {path}");
    }
}
