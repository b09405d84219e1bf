//! Says in one sentence whether an AVS answers its questions. Does no I/O.

use crate::causes::{Cause, DiagnosisGroup, Headline, Progress};
use crate::tally::{MissCause, MissedQuestions, TallyStatus};

/// For this many seconds, an answer or a loss describes the present.
const RECENT_SECONDS: u64 = 300;
/// Runs of missed indexes in a headline. Commands cut a long one off, and the cause comes last.
const MAX_RUNS: usize = 4;

#[derive(Default)]
pub struct Situation<'a> {
    /// Incidents first, largest first.
    pub groups: &'a [DiagnosisGroup],
    pub tally: &'a [TallyStatus],
    pub is_halted: bool,
    /// What would hold up any new question.
    pub outage: Option<Cause>,
    pub last_answer_seconds_ago: Option<u64>,
    /// When a question, slot or request last ended for good without an answer.
    pub last_loss_seconds_ago: Option<u64>,
}

pub fn headline(situation: &Situation<'_>) -> Headline {
    let Situation { groups, tally, is_halted, outage, last_answer_seconds_ago, last_loss_seconds_ago } = *situation;
    let incidents = || groups.iter().filter(|group| group.diagnosis.cause.is_incident());
    let stuck: usize = incidents().map(|group| group.count).sum();
    let recent = |seconds_ago: Option<u64>| seconds_ago.filter(|seconds| *seconds < RECENT_SECONDS);
    let answered = recent(last_answer_seconds_ago);
    let lost = recent(last_loss_seconds_ago);
    let gap = tally_gap(tally, answered.is_some());
    let (progress, text) = if is_halted {
        (Progress::Stalled, "This node has stopped, so its view is out of date.".to_owned())
    } else if let Some(main) = incidents().next() {
        let count = if stuck == 1 { "1 question is stuck".to_owned() } else { format!("{stuck} questions are stuck") };
        let reason = if main.count == stuck { ":" } else { "; the main cause:" };
        let title = &main.diagnosis.title;
        let oldest = incidents().map(|group| group.oldest_age_seconds).max();
        if outage.is_none() && answered.is_some() && answered < oldest {
            (Progress::Degraded, format!("Some questions are being answered, but {count}{reason} {title}."))
        } else {
            (Progress::Stalled, format!("Questions are not being answered. {count}{reason} {title}."))
        }
    } else if let Some(cause) = outage {
        (Progress::Stalled, format!("New questions cannot be answered: {}.", cause.title()))
    } else if lost.is_some() && answered.is_none() {
        (Progress::Stalled, "The latest questions were closed without an answer.".to_owned())
    } else if lost.is_some() {
        (Progress::Degraded, "Questions are being answered, but some were closed without an answer.".to_owned())
    } else if answered.is_some() {
        (Progress::Answering, "Questions are being answered.".to_owned())
    } else if groups.is_empty() {
        (Progress::Idle, "No question is open.".to_owned())
    } else {
        (Progress::Answering, "The operators are working on the open questions.".to_owned())
    };
    let (progress, text) = match gap {
        None => (progress, text),
        Some((least, gap)) if progress == Progress::Stalled || stuck > 0 => {
            (progress.max(least), format!("{text} {gap}"))
        }
        Some(gap) => gap,
    };
    Headline { progress, text, stuck, last_answer_seconds_ago }
}

/// Names the largest group of missed questions, or else a contract that cannot be counted.
fn tally_gap(tally: &[TallyStatus], is_answering: bool) -> Option<(Progress, String)> {
    let all = || tally.iter().flat_map(|status| status.missed.iter().map(move |missed| (status.contract, missed)));
    // A plugin may ignore questions on purpose, which must not hide another cause.
    let Some((contract, main)) = all().max_by_key(|(_, missed)| (missed.cause != MissCause::Ignored, missed.count))
    else {
        let contract = tally.iter().find(|status| status.error.is_some())?.contract;
        let text = format!(
            "This node cannot check for missed questions. It fails to count those of {contract}, so its operator must check `rpc`."
        );
        return Some((Progress::Degraded, text));
    };
    let total: u64 = all().map(|(_, missed)| u64::from(missed.count)).sum();
    let count = if total == 1 { "1 question".to_owned() } else { format!("{total} questions") };
    let party = match main.cause {
        MissCause::NoEvent | MissCause::Unknown => "this node's operator",
        MissCause::BeforeStart => "the users who asked",
        MissCause::Filtered | MissCause::Ignored | MissCause::CalledAnswered | MissCause::Forgotten => "the AVS's team",
    };
    let progress =
        if is_answering || main.cause == MissCause::Ignored { Progress::Degraded } else { Progress::Stalled };
    let shown = MissedQuestions { indexes: main.indexes.iter().copied().take(MAX_RUNS).collect(), ..*main };
    Some((
        progress,
        format!("The cluster has missed {count}. Contract {contract}, indexes {shown}. Who must act: {party}."),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::SharedDiagnosis;

    fn group(cause: Cause, count: usize) -> DiagnosisGroup {
        DiagnosisGroup {
            diagnosis: SharedDiagnosis::plain(cause, "<b>").describe(),
            count,
            oldest: None,
            oldest_age_seconds: 60,
        }
    }

    #[test]
    fn stuck_questions_decide_the_headline_and_only_a_later_answer_softens_it() {
        let groups = [group(Cause::Panic, 10), group(Cause::InProgress, 50)];
        let of = |last_answer_seconds_ago| {
            headline(&Situation { groups: &groups, last_answer_seconds_ago, ..Situation::default() })
        };
        assert_eq!(of(None).text, "Questions are not being answered. 10 questions are stuck: the plugin panics.");
        let progress = [None, Some(90), Some(5)].map(|answered| of(answered).progress);
        assert_eq!(progress, [Progress::Stalled, Progress::Stalled, Progress::Degraded]);
    }

    #[test]
    fn missed_questions_or_a_failed_count_rule_out_a_headline_that_all_is_well() {
        let of = |tally: &TallyStatus, groups: &[DiagnosisGroup], last_answer_seconds_ago| {
            let tally = std::slice::from_ref(tally);
            headline(&Situation { groups, tally, last_answer_seconds_ago, ..Situation::default() })
        };
        let missing = |causes: &[(MissCause, u32)]| {
            let missed =
                |&(cause, count): &(MissCause, u32)| MissedQuestions { cause, count, indexes: vec![[3, 2 + count]] };
            TallyStatus { missed: causes.iter().map(missed).collect(), ..TallyStatus::default() }
        };
        assert_eq!(of(&missing(&[]), &[], Some(1)).text, "Questions are being answered.");
        let failed = TallyStatus { error: Some("<b>".to_owned()), ..TallyStatus::default() };
        for tally in MissCause::ALL.iter().map(|cause| missing(&[(*cause, 2)])).chain([failed]) {
            let working = [group(Cause::InProgress, 1)];
            for found in [of(&tally, &[], None), of(&tally, &[], Some(1)), of(&tally, &working, None)] {
                assert!(found.progress >= Progress::Degraded, "{found:?}");
                assert!(!found.text.contains("being answered") && !found.text.contains("<b>"), "{found:?}");
            }
        }
        let mixed = missing(&[(MissCause::Filtered, 2), (MissCause::Ignored, 9)]);
        let text = of(&mixed, &[group(Cause::Panic, 1)], None).text;
        for part in [
            "the plugin panics",
            "missed 11 questions",
            "indexes 3-4: the plugin's event filters",
            "act: the AVS's team",
        ] {
            assert!(text.contains(part), "{text}");
        }
        let progress = [mixed, missing(&[(MissCause::Ignored, 9)])].map(|tally| of(&tally, &[], None).progress);
        assert_eq!(progress, [Progress::Stalled, Progress::Degraded]);
    }

    #[test]
    fn an_outage_or_a_recent_loss_shows_although_nothing_is_open() {
        let of = |outage, last_answer_seconds_ago, last_loss_seconds_ago| {
            headline(&Situation { outage, last_answer_seconds_ago, last_loss_seconds_ago, ..Situation::default() })
                .progress
        };
        assert_eq!(of(None, None, None), Progress::Idle);
        assert_eq!(of(None, Some(1), Some(RECENT_SECONDS)), Progress::Answering);
        assert_eq!(of(None, Some(1), Some(9)), Progress::Degraded);
        assert_eq!(of(None, None, Some(9)), Progress::Stalled);
        assert_eq!(of(Some(Cause::OperatorsDown), Some(1), None), Progress::Stalled);
    }
}
