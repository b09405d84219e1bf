//! Searches the questions that the ledger retains, and tells the story of one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use eigenshift_engine_diagnosis::Event;
use eigenshift_engine_diagnosis::answers::Answer;
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::findings::{EndedAttempt, Report, one_line, printable};
use eigenshift_engine_diagnosis::rules::{Seat, SharedDiagnosis};
use eigenshift_engine_logic::payloads::{SEARCHED_BYTES, mentions, shortened};
use eigenshift_ledger::queue::Closing;
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use eigenshift_types::{B256, CollectTree, NodeId, Outcome, TaskIndex};
use futures::future::{OptionFuture, join};

use super::AvsHandle;
use super::examiner::{Examiner, Open};
use super::questions::{Lookup, QuestionName};
use super::view::VERIFY_TIMEOUT;
use crate::status::{
    AttemptRecord, Explanation, History, OperatorOutcome, OperatorState, QuestionKind, QuestionPage, QuestionRow,
    QuestionSearch, QuestionState, Range, Signers, Story,
};

const MAX_ROWS: usize = 100;
const MAX_SEARCH_BYTES: usize = 128;
/// The responses in one story, over all operators. With their payloads, they stay well below a client's reply limit.
const MAX_RESPONSES: usize = 2048;
/// The length of a decoded payload in a list, and in a story.
const LISTED_BYTES: usize = 200;
const STORY_BYTES: usize = 8192;
/// Anybody may search, so one search decodes only this many payloads, the newest first.
const MAX_SEARCHED_PAYLOADS: usize = 8192;

/// A question in any state.
struct Entry<'a> {
    /// Its time is 0 if the ledger has forgotten it.
    question: Open<'a>,
    state: QuestionState,
    closing: Option<Closing>,
    /// The plugin's or the aggregator's words about its end.
    reason: Option<&'a str>,
}

impl<'a> Entry<'a> {
    /// All questions that the ledger retains, newest first.
    fn all(state: &'a State, chain_id: u64) -> Vec<Self> {
        let open = Open::all(state, chain_id).into_iter();
        let mut all: Vec<Self> =
            open.map(|question| Self { question, state: QuestionState::Open, closing: None, reason: None }).collect();
        let open_tasks: BTreeSet<TaskIndex> = all.iter().filter_map(|entry| entry.question.index()).collect_tree();
        let mut ended: BTreeMap<TriggerId, Self> = BTreeMap::new();
        for task in state.tasks.values().filter(|task| !open_tasks.contains(&task.spec.index)) {
            ended.insert(task.trigger.clone(), Self::of_ended(task));
        }
        let mut close = |trigger: TriggerId, id, why: Closing, time, reason| {
            let question = Open { trigger: trigger.clone(), id, task: None, waiting: None, time };
            let entry = Self { question, state: QuestionState::Closed, closing: None, reason: None };
            let entry = ended.entry(trigger).or_insert(entry);
            // A question that was closed may have been reopened and answered.
            if entry.state != QuestionState::Answered || entry.closing.is_some() {
                entry.state = if why == Closing::Answered { QuestionState::Answered } else { QuestionState::Closed };
                entry.closing = Some(why);
                entry.reason = reason;
                entry.question.time = entry.question.time.max(time);
            }
        };
        let queue = &state.queue;
        for closed in queue.closed.iter().filter(|closed| !queue.waiting.contains_key(&closed.id)) {
            close(closed.id.trigger(chain_id), Some(closed.id), closed.why, 0, None);
        }
        for (id, declined) in &queue.durable.declined {
            let reason = Some(declined.reason.as_str()).filter(|_| declined.why == Closing::Rejected);
            close(id.trigger(chain_id), Some(*id), declined.why, declined.time, reason);
        }
        let given_up = queue.durable.closed_retries.iter();
        for (trigger, _, why) in given_up.filter(|(_, task, _)| state.tasks.contains_key(task)) {
            close(trigger.clone(), None, *why, 0, None);
        }
        for entry in &all {
            ended.remove(&entry.question.trigger);
        }
        all.extend(ended.into_values().filter(|entry| entry.question.id.is_some() || entry.question.task.is_some()));
        all.sort_by_key(|entry| Reverse(entry.order()));
        all
    }

    fn of_ended(task: &'a Task) -> Self {
        let (state, closing, reason) = match &task.phase {
            Phase::Closed(Outcome::Finalized { .. } | Outcome::Done) => (QuestionState::Answered, None, None),
            Phase::Closed(outcome) if outcome.is_answered_elsewhere() => {
                (QuestionState::Answered, Some(Closing::Answered), None)
            }
            Phase::Closed(Outcome::Failed { reason }) => (QuestionState::Closed, None, Some(reason.as_str())),
            _ => (QuestionState::Closed, None, Some("its last attempt has expired")),
        };
        let id = task.question_id();
        let time = task.spec.reference_time;
        Self {
            question: Open { trigger: task.trigger.clone(), id, task: Some(task), waiting: None, time },
            state,
            closing,
            reason,
        }
    }

    /// The block, then the position in it.
    fn order(&self) -> (u64, u64) {
        let of_task = |task: &Task| (task.spec.reference_block.number, task.first_created_at);
        let of_event = self.question.id.map(|id| (id.position.block, u64::from(id.position.log_index)));
        of_event.or(self.question.task.map(of_task)).unwrap_or_default()
    }

    fn is(&self, lookup: Lookup) -> bool {
        let id = self.question.id;
        match lookup {
            Lookup::Transaction(tx) => id.is_some_and(|id| id.tx == tx) || self.answer_tx() == Some(tx),
            Lookup::Question(QuestionName::Task(index)) => self.question.index() == Some(index),
            Lookup::Question(QuestionName::Event(block, index)) => {
                id.is_some_and(|id| (id.position.block, id.position.log_index) == (block, index))
            }
        }
    }

    fn answer_tx(&self) -> Option<B256> {
        let task = self.question.task?;
        match &task.phase {
            Phase::Closed(Outcome::Finalized { tx, .. }) => Some(*tx),
            Phase::Submitting => task.intents.last().map(|intent| intent.tx),
            _ => None,
        }
    }

    fn ending(&self) -> Option<String> {
        let closing =
            self.closing.map(|why| if self.question.id.is_some() { why.to_string() } else { why.for_trigger() });
        let mut parts: Vec<&str> = closing.as_deref().into_iter().chain(self.reason).collect();
        parts.dedup();
        (!parts.is_empty()).then(|| printable(&parts.join(": ")))
    }

    /// `text` is in lower case.
    fn contains(&self, text: &str, verdict: Option<&SharedDiagnosis>, version: Option<&str>) -> bool {
        let hashes = || self.question.id.map(|id| id.tx).into_iter().chain(self.answer_tx());
        let has = |field: &str| field.to_lowercase().contains(text);
        if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b':') {
            let is_task = text.parse().is_ok_and(|index| self.question.index() == Some(index));
            return is_task || self.question.id.is_some_and(|id| id.to_string().starts_with(text));
        }
        (text.starts_with("0x") && hashes().any(|hash| hash.to_string().starts_with(text)))
            || verdict.is_some_and(|SharedDiagnosis { fault, .. }| {
                has(fault.cause.name()) || has(fault.cause.title()) || has(&fault.detail)
            })
            || version.is_some_and(has)
            || self.ending().is_some_and(|ending| has(&ending))
    }
}

/// What turns entries into rows.
struct Rows<'a> {
    avs: &'a AvsHandle,
    examiner: Examiner<'a>,
    versions: BTreeMap<B256, String>,
    /// The timestamp that a block would have now.
    now: u64,
}

impl<'a> Rows<'a> {
    fn verdict(&mut self, entry: &Entry<'a>) -> Option<SharedDiagnosis> {
        (entry.state == QuestionState::Open).then(|| self.examiner.verdict(&entry.question))
    }

    fn version(&self, entry: &Entry<'_>) -> Option<&str> {
        self.versions.get(&entry.question.task?.spec.bundle_digest).map(String::as_str)
    }

    /// Whether the request or a result contains `text`. Each payload takes one from `budget`.
    fn has_value(&self, entry: &Entry<'_>, text: &str, budget: &mut usize) -> bool {
        let Open { trigger, task, .. } = &entry.question;
        let request = std::iter::once_with(|| self.avs.decoded_request(trigger, *task, SEARCHED_BYTES));
        let mut payloads = request.chain(self.avs.decoded_results(*task, SEARCHED_BYTES)).take(*budget);
        payloads.any(|decoded| {
            *budget -= 1;
            decoded.is_some_and(|decoded| mentions(&decoded, text))
        })
    }

    fn row(&mut self, entry: &Entry<'a>) -> QuestionRow {
        let question = &entry.question;
        let past = self.avs.ctx.diagnosis.findings.past(&question.trigger);
        let is_answered = entry.state == QuestionState::Answered;
        let remembered = past.attempts.last().map_or(0, |last| last.number.saturating_sub(u32::from(is_answered)));
        QuestionRow {
            id: question.name(),
            kind: match &question.trigger {
                event @ TriggerId::Event { .. } if event.source_event().is_some() => QuestionKind::SourceEvent,
                TriggerId::Event { .. } => QuestionKind::Event,
                TriggerId::Timer { .. } => QuestionKind::Slot,
                TriggerId::Request { .. } => QuestionKind::Request,
            },
            tx: question.id.map(|id| id.tx),
            task: question.index(),
            state: entry.state,
            ending: entry.ending(),
            age_seconds: (question.time > 0).then(|| self.now.saturating_sub(question.time)),
            failed_attempts: question.attempts().max(remembered),
            bundle: question.task.map(|task| task.spec.bundle_digest),
            version: self.version(entry).map(str::to_owned),
            latency_ms: past.latency_ms,
            answer_tx: entry.answer_tx(),
            diagnosis: self.verdict(entry).map(|verdict| verdict.describe()),
            request: self.avs.listed_request(&question.trigger, question.task),
            result: self.avs.decoded_results(question.task, LISTED_BYTES).next().flatten(),
        }
    }

    fn attempt(&self, attempt: &EndedAttempt) -> AttemptRecord {
        let EndedAttempt { number, bundle, aggregator, ended_at_ms, outcome, is_certified, cause } = *attempt;
        let has_failed = matches!(outcome, "expired" | "failed");
        AttemptRecord {
            number,
            bundle,
            version: self.versions.get(&bundle).cloned(),
            aggregator,
            ended_at_ms,
            outcome: outcome.to_owned(),
            is_certified,
            is_delayed: outcome == "expired" && !is_certified && cause == Some(Cause::Delayed),
            detail: cause.filter(|_| has_failed).map(|cause| cause.title().to_owned()),
        }
    }
}

/// Combines what the ledger proves with what an operator's node says.
fn outcome(seat: &Seat<'_>, is_certified: bool, report: Option<&Report>, record: Option<Answer>) -> OperatorOutcome {
    let (state, text, responses) = match record {
        _ if seat.node.is_none() => (OperatorState::Unknown, Some("it is not a member".to_owned()), Vec::new()),
        Some(Answer::Signed { responses, refused }) => (OperatorState::Signed, refused, responses),
        Some(Answer::Missing { why }) => (OperatorState::Missing, Some(why), Vec::new()),
        Some(Answer::Unknown { why }) => (OperatorState::Unknown, Some(why), Vec::new()),
        None => (OperatorState::Unknown, None, Vec::new()),
    };
    let reported =
        report.and_then(|report| [&report.response, &report.submission, &report.creation].into_iter().flatten().next());
    let fault = reported.or(seat.outage.as_ref().filter(|_| !is_certified && state != OperatorState::Signed));
    // A report outlasts the record of a task.
    let state = match report {
        _ if is_certified => OperatorState::Certified,
        Some(report) if report.signed_ms.is_some() => OperatorState::Signed,
        Some(_) if state == OperatorState::Unknown => OperatorState::Missing,
        _ => state,
    };
    let text = text.filter(|_| !is_certified || !responses.is_empty()).map(|text| printable(&one_line(&text)));
    OperatorOutcome {
        node: seat.node,
        operator: seat.record.address,
        stake_percent: seat.stake_percent,
        state,
        cause: fault.map(|fault| fault.cause),
        detail: fault.map(|fault| fault.detail.to_string()).filter(|detail| !detail.is_empty()).or(text),
        responses,
        decoded_responses: Vec::new(),
    }
}

/// Events are on chain, but what an application or administrator asks is not public.
const fn is_public(trigger: &TriggerId) -> bool {
    !matches!(trigger, TriggerId::Request { .. })
}

/// The first open question with this name, or else the first one. The others follow.
fn find(state: &State, chain_id: u64, lookup: Lookup) -> Vec<Entry<'_>> {
    let mut found = Entry::all(state, chain_id);
    found.retain(|entry| entry.is(lookup));
    found.sort_by_key(|entry| (entry.state != QuestionState::Open, entry.order()));
    found.truncate(1 + MAX_ROWS);
    found
}

impl AvsHandle {
    /// A public request, in the types of the version that made it.
    fn decoded_request(&self, trigger: &TriggerId, task: Option<&Task>, limit: usize) -> Option<String> {
        match task {
            _ if !is_public(trigger) => None,
            Some(Task { spec, .. }) => {
                self.ctx.versions().types(spec.bundle_digest).request(&self.ctx.task(spec).request, limit)
            }
            None => self.ctx.diagnosis.findings.request(trigger).map(|text| shortened(&text, limit)),
        }
    }

    pub(super) fn listed_request(&self, trigger: &TriggerId, task: Option<&Task>) -> Option<String> {
        self.decoded_request(trigger, task, LISTED_BYTES)
    }

    /// One item for each certificate.
    fn decoded_results(&self, task: Option<&Task>, limit: usize) -> impl Iterator<Item = Option<String>> {
        task.into_iter().flat_map(move |task| {
            let types = self.ctx.versions().types(task.spec.bundle_digest);
            task.certificates.values().map(move |result| types.response(&result.payload, result.payload.len(), limit))
        })
    }

    fn rows<'a>(&'a self, examiner: Examiner<'a>, now: u64) -> Rows<'a> {
        Rows { avs: self, examiner, versions: self.ctx.versions().names(), now }
    }

    /// One page of the questions, slots and requests that the ledger retains.
    #[must_use]
    pub fn search_questions(&self, search: &QuestionSearch) -> QuestionPage {
        let text = search.text.as_deref().unwrap_or_default().trim();
        let text = text.get(..text.floor_char_boundary(MAX_SEARCH_BYTES)).unwrap_or_default().to_lowercase();
        let local = self.local_state(None);
        let now = self.chain_time();
        self.read(|state| {
            let mut rows = self.rows(Examiner::new(self, state, &local), now);
            let mut entries = Entry::all(state, self.ctx.service.chain_id);
            entries.retain(|entry| search.state.is_none_or(|wanted| wanted == entry.state));
            if search.cause.is_some() || !text.is_empty() {
                let mut budget = MAX_SEARCHED_PAYLOADS;
                entries.retain(|entry| {
                    let verdict = rows.verdict(entry);
                    search
                        .cause
                        .is_none_or(|cause| verdict.as_ref().is_some_and(|verdict| verdict.fault.cause == cause))
                        && (text.is_empty()
                            || entry.contains(&text, verdict.as_ref(), rows.version(entry))
                            || rows.has_value(entry, &text, &mut budget))
                });
            }
            let limit = search.limit.unwrap_or(MAX_ROWS).min(MAX_ROWS);
            let page = entries.iter().skip(search.offset.unwrap_or_default()).take(limit);
            QuestionPage { rows: page.map(|entry| rows.row(entry)).collect(), total: entries.len() }
        })
    }

    /// Tells a question's story. Asks all members, which takes up to two seconds.
    #[eigenshift_env::boxed]
    pub async fn explain(&self, lookup: Lookup) -> Explanation {
        let chain_id = self.ctx.service.chain_id;
        let asked = self.read(|state| {
            let entry = find(state, chain_id, lookup).into_iter().next()?;
            Some((entry.question.index(), (entry.state == QuestionState::Open).then(|| entry.question.subject())))
        });
        let (index, subject) = asked.unwrap_or_default();
        let records = OptionFuture::from(index.map(|index| self.answers(index)));
        let round = OptionFuture::from(subject.map(|subject| self.ask_members(vec![subject])));
        let (records, round) = join(records, round).await;
        let round = Arc::new(round.unwrap_or_default());
        let local = self.local_state(Some(Arc::clone(&round)));
        let now = self.chain_time();
        let mut explanation = self.read(|state| {
            let mut rows = self.rows(Examiner::new(self, state, &local), now);
            let found = find(state, chain_id, lookup);
            let story = found.first().map(|entry| {
                // The question may have got another task meanwhile.
                let records = records.filter(|_| entry.question.index() == index).unwrap_or_default();
                let mut reports = round.questions.get(&entry.question.trigger).cloned().unwrap_or_default();
                if entry.state == QuestionState::Open {
                    reports.insert(self.ctx.identity.node, rows.examiner.own_report(&entry.question));
                }
                self.story(state, &mut rows, entry, &reports, records)
            });
            Explanation { story, others: found.iter().skip(1).map(|entry| rows.row(entry)).collect() }
        });
        if let Some(story) = &mut explanation.story
            && let Some(index) = story.certificates.first().map(|certificate| certificate.task)
            && self.check_certificates(index, &story.certificates, self.ctx.now() + VERIFY_TIMEOUT).await.is_err()
        {
            story.certificates.clear();
            story.decoded_results.clear();
            story.question.result = None;
        }
        explanation
    }

    fn story<'a>(
        &self,
        state: &'a State,
        rows: &mut Rows<'a>,
        entry: &Entry<'a>,
        reports: &BTreeMap<NodeId, Report>,
        mut records: BTreeMap<NodeId, Answer>,
    ) -> Story {
        let Open { trigger, id, task, time, .. } = &entry.question;
        let signers: BTreeSet<_> =
            task.and_then(|task| Signers::of(state, task)).iter().flat_map(Signers::accounts).collect_tree();
        let has_operators = task.is_some() || entry.state == QuestionState::Open;
        let seats = rows.examiner.roster(*task).filter(|_| has_operators).map_or(&[][..], |roster| &roster.seats);
        let types = self.ctx.versions().types(task.map_or(state.bundle, |task| task.spec.bundle_digest));
        let operators = seats.iter().map(|seat| {
            let report = seat.node.and_then(|node| reports.get(&node));
            let record = seat.node.and_then(|node| records.remove(&node));
            let mut outcome = outcome(seat, signers.contains(&seat.record.address), report, record);
            outcome.responses.truncate((MAX_RESPONSES / seats.len()).max(1));
            let decoded =
                outcome.responses.iter().map(|signed| types.response(&signed.payload, signed.size, 2 * LISTED_BYTES));
            outcome.decoded_responses = decoded.map(Option::unwrap_or_default).collect();
            // Today's outage says nothing about a question that has ended.
            outcome.cause = outcome.cause.filter(|_| entry.state == QuestionState::Open);
            outcome
        });
        let operators = operators.collect();
        let request = task.filter(|_| is_public(trigger)).map(|task| self.ctx.task(&task.spec).request);
        let result_bytes = (STORY_BYTES / task.map_or(0, |task| task.certificates.len()).max(1)).max(LISTED_BYTES);
        Story {
            question: rows.row(entry),
            reference_block: id.map(|id| id.block()).or(task.map(|task| task.spec.reference_block)),
            reference_time: (*time > 0).then_some(*time),
            request,
            is_running: entry.question.is_running(),
            attempts: self
                .ctx
                .diagnosis
                .findings
                .past(trigger)
                .attempts
                .iter()
                .map(|attempt| rows.attempt(attempt))
                .collect(),
            operators,
            certificates: task.iter().flat_map(|task| task.certificates.values().cloned()).collect(),
            decoded_request: self.decoded_request(trigger, *task, STORY_BYTES),
            decoded_results: self.decoded_results(*task, result_bytes).map(Option::unwrap_or_default).collect(),
        }
    }

    /// Answers, latency and backlog since this node started, within `range`.
    #[must_use]
    pub fn history(&self, range: Range) -> History {
        // Without a leader, the backlog grows although the ledger does not change.
        self.ctx.report(Event::Counted { open: self.read(|state| self.backlog.open(state)), activated: None });
        let versions = self.ctx.versions().names();
        self.ctx.diagnosis.history.history(range, self.ctx.env.clock.unix_ms(), |bundle| versions.get(&bundle).cloned())
    }
}
