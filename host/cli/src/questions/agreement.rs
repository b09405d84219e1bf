//! Compares what several members say about questions. Any of them may lag or be malicious. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_engine::status::{Diagnosis, Explanation, Party, QuestionPage, QuestionState, Questions};
use eigenshift_service::diagnosis::excerpt;
use eigenshift_service::replies::most_common;
use serde::Serialize;
use serde_json::{Value, json};

/// What a member says about questions.
pub(super) trait Reply: Serialize {
    /// The part on which honest, up-to-date members agree. It includes all that a replay command is built from.
    fn facts(&self) -> Value;

    fn diagnoses(&mut self) -> Vec<&mut Diagnosis>;
}

impl Reply for Questions {
    fn facts(&self) -> Value {
        let diagnoses = self.summary.groups.iter().map(|group| &group.diagnosis);
        json!(diagnoses.filter_map(incident).collect::<BTreeSet<_>>())
    }

    fn diagnoses(&mut self) -> Vec<&mut Diagnosis> {
        let groups = self.summary.groups.iter_mut().map(|group| &mut group.diagnosis);
        let questions = self.open.iter_mut().chain(&mut self.summary.oldest).filter_map(|it| it.diagnosis.as_mut());
        let triggers = self.triggers.iter_mut().filter_map(|it| it.diagnosis.as_mut());
        groups.chain(questions).chain(triggers).collect()
    }
}

impl Reply for QuestionPage {
    fn facts(&self) -> Value {
        self.rows.iter().map(|row| json!([row.id, row.state, row.diagnosis.as_ref().and_then(incident)])).collect()
    }

    fn diagnoses(&mut self) -> Vec<&mut Diagnosis> {
        self.rows.iter_mut().filter_map(|row| row.diagnosis.as_mut()).collect()
    }
}

impl Reply for Explanation {
    fn facts(&self) -> Value {
        let Some(story) = &self.story else { return Value::Null };
        let row = &story.question;
        let cause = row.diagnosis.as_ref().and_then(incident);
        let answer = row.answer_tx.filter(|_| row.state == QuestionState::Answered);
        json!([
            row.id,
            row.kind,
            row.tx,
            row.task,
            row.state,
            cause,
            answer,
            story.reference_block,
            story.reference_time,
            story.request
        ])
    }

    fn diagnoses(&mut self) -> Vec<&mut Diagnosis> {
        let rows = self.story.iter_mut().map(|story| &mut story.question).chain(&mut self.others);
        rows.filter_map(|row| row.diagnosis.as_mut()).collect()
    }
}

/// The names of the cause and the party. Harmless causes change too fast to compare.
fn incident(diagnosis: &Diagnosis) -> Option<(&'static str, &'static str)> {
    diagnosis.cause.is_incident().then_some((diagnosis.cause.name(), diagnosis.party.name()))
}

/// Replaces a member's advice with this program's, and its point of view with that of somebody without a node.
fn distrust(diagnosis: &mut Diagnosis) {
    diagnosis.title = diagnosis.cause.title().to_owned();
    diagnosis.next_step = diagnosis.cause.next_step().to_owned();
    if diagnosis.party == Party::ThisOperator {
        diagnosis.party = Party::OtherOperators;
    }
}

/// How many members stand behind a reply.
#[derive(Debug, Serialize)]
pub(super) struct Agreement {
    /// The URL of the member whose reply is shown.
    member: String,
    /// Number of members in the descriptor.
    listed: usize,
    /// Number of members with the same facts, including `member`.
    agreeing: usize,
    /// The URLs of the members with other facts.
    differing: Vec<String>,
    /// Why other members do not count.
    failures: Vec<String>,
}

impl Agreement {
    pub(super) fn summary(&self) -> String {
        let Self { listed, agreeing, differing, .. } = self;
        let replied = agreeing + differing.len();
        let verdict = match (replied, differing.len()) {
            (1, _) => "so no other member confirms this".to_owned(),
            (_, 0) => "and they agree".to_owned(),
            _ => format!("and THEY DISAGREE: this is the view of {agreeing}"),
        };
        format!("{replied} of {listed} members replied, {verdict}")
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("{}; the details are from {}", self.summary(), excerpt(&self.member))];
        lines.extend(self.differing.iter().map(|url| format!("  {} reports something else", excerpt(url))));
        lines.extend(self.failures.iter().map(|failure| format!("  {failure}")));
        lines
    }
}

/// Returns the position of the reply that differs least from the others. Honest replies differ in ages and counts, so
/// equality would not tell them from one that has the right facts and a forged error.
fn most_typical<T: Serialize>(replies: &[(String, T)]) -> Option<usize> {
    let texts: Vec<String> =
        replies.iter().map(|(_, reply)| serde_json::to_string(reply).unwrap_or_default()).collect();
    let fields: Vec<BTreeSet<&str>> = texts.iter().map(|text| text.split(',').collect()).collect();
    // For each field: the replies that have it, minus those that lack it.
    let mut votes: BTreeMap<&str, i64> = BTreeMap::new();
    let total = i64::try_from(replies.len()).ok()?;
    for field in fields.iter().flatten().copied() {
        *votes.entry(field).or_insert(-total) += 2;
    }
    let scores = fields.iter().map(|own| own.iter().filter_map(|field| votes.get(field)).sum::<i64>());
    scores.enumerate().max_by_key(|(_, score)| *score).map(|(position, _)| position)
}

/// Returns a typical reply among those with the most common facts. None if there is no reply.
pub(super) fn choose<T: Reply>(
    mut replies: Vec<(String, T)>,
    listed: usize,
    failures: Vec<String>,
) -> Option<(T, Agreement)> {
    for (_, reply) in &mut replies {
        reply.diagnoses().into_iter().for_each(distrust);
    }
    let mut facts: Vec<Value> = replies.iter().map(|(_, reply)| reply.facts()).collect();
    // In a tie, a member that knows the question beats one that may lag.
    facts.sort_by_key(|fact| !fact.is_null());
    let shared = most_common(&facts)?;
    let (mut same, others): (Vec<_>, Vec<_>) = replies.into_iter().partition(|(_, reply)| reply.facts() == *shared);
    let agreeing = same.len();
    let position = most_typical(&same)?;
    let (member, reply) = same.swap_remove(position);
    let differing = others.into_iter().map(|(url, _)| url).collect();
    Some((reply, Agreement { member, listed, agreeing, differing, failures }))
}

#[cfg(test)]
mod tests {
    use eigenshift_engine::status::Cause;

    use super::super::tests::story;
    use super::*;

    fn explanation(cause: Cause, party: Party, detail: &str, age_seconds: u64) -> Explanation {
        let mut story = story(detail);
        story.question.age_seconds = Some(age_seconds);
        let diagnosis = story.question.diagnosis.as_mut().unwrap();
        diagnosis.cause = cause;
        diagnosis.party = party;
        Explanation { story: Some(story), others: Vec::new() }
    }

    fn chosen(replies: Vec<Explanation>) -> (Option<Diagnosis>, Agreement) {
        let urls = (0..4).map(|number| format!("http://{number}"));
        let (reply, agreement) = choose(urls.zip(replies).collect(), 4, Vec::new()).unwrap();
        (reply.story.and_then(|story| story.question.diagnosis), agreement)
    }

    #[test]
    fn one_malicious_member_decides_neither_the_cause_nor_the_error() {
        for (forged, agreeing) in [
            (explanation(Cause::NoFunds, Party::OtherOperators, "pay me", 1), 3),
            (Explanation { story: None, others: Vec::new() }, 3),
            (explanation(Cause::Panic, Party::Team, "pay me", 1), 4),
        ] {
            for position in 0..4 {
                let mut replies = Vec::from([1, 2, 3].map(|age| explanation(Cause::Panic, Party::Team, "boom", age)));
                replies.insert(position, forged.clone());
                let (diagnosis, agreement) = chosen(replies);
                let diagnosis = diagnosis.unwrap();
                assert_eq!((diagnosis.cause, diagnosis.detail.as_str()), (Cause::Panic, "boom"));
                assert_eq!(agreement.agreeing, agreeing);
                assert_eq!(agreement.summary().contains("DISAGREE"), agreeing < 4);
            }
        }
    }

    #[test]
    fn members_agree_on_a_party_that_each_names_from_its_own_side_and_their_advice_is_replaced() {
        let parties = [Party::ThisOperator, Party::OtherOperators];
        let (diagnosis, agreement) =
            chosen(parties.map(|party| explanation(Cause::NoFunds, party, "pay me", 1)).into());
        let diagnosis = diagnosis.unwrap();
        assert_eq!(agreement.summary(), "2 of 4 members replied, and they agree");
        assert_eq!(diagnosis.party, Party::OtherOperators);
        assert_eq!(diagnosis.title, Cause::NoFunds.title());
        assert_eq!(diagnosis.next_step, Cause::NoFunds.next_step());
    }

    #[test]
    fn in_a_tie_the_member_that_knows_the_question_is_shown() {
        let unknown = Explanation { story: None, others: Vec::new() };
        assert!(chosen(vec![explanation(Cause::Panic, Party::Team, "", 1), unknown]).0.is_some());
    }
}
