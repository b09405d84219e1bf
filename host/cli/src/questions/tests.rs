//! A sample for the tests of this folder.

use eigenshift_engine::status::{Cause, Diagnosis, Party, QuestionKind, QuestionRow, QuestionState, Story};
use eigenshift_types::{B256, BlockRef, Bytes};

/// The story of an event on which the plugin panics. All of its text but the id is `text`.
pub(super) fn story(text: &str) -> Story {
    let diagnosis = Diagnosis {
        cause: Cause::Panic,
        party: Party::Team,
        title: text.to_owned(),
        detail: text.to_owned(),
        next_step: text.to_owned(),
        nodes: Vec::new(),
        is_confirmed: true,
    };
    let question = QuestionRow {
        id: "120:3".to_owned(),
        kind: QuestionKind::Event,
        tx: Some(B256::repeat_byte(1)),
        task: Some(7),
        state: QuestionState::Open,
        ending: Some(text.to_owned()),
        age_seconds: Some(5),
        failed_attempts: 1,
        bundle: Some(B256::repeat_byte(2)),
        version: Some(text.to_owned()),
        latency_ms: None,
        answer_tx: None,
        diagnosis: Some(diagnosis),
        request: Some(text.to_owned()),
        result: Some(text.to_owned()),
    };
    Story {
        question,
        reference_block: Some(BlockRef { number: 120, hash: B256::repeat_byte(3) }),
        reference_time: Some(1_800_000_000),
        request: Some(Bytes::from_static(&[0x2a])),
        is_running: false,
        attempts: Vec::new(),
        operators: Vec::new(),
        certificates: Vec::new(),
        decoded_request: Some(text.to_owned()),
        decoded_results: Vec::new(),
    }
}
