//! Checks a run against the contract's events alone.

use std::ops::Range;

use anyhow::{Result, ensure};

/// An `Asked` or an `Answered` event.
#[derive(Clone, Copy)]
pub struct Event {
    pub index: u64,
    /// The number of a question, or the square in an answer.
    pub value: u64,
    /// The block's timestamp, in seconds.
    pub time: u64,
}

pub struct History {
    pub questions: Vec<Event>,
    pub answers: Vec<Event>,
}

impl History {
    /// Checks that the contract has `asked` questions, and exactly one correct answer to each.
    pub fn check(&self, asked: usize) -> Result<()> {
        ensure!(self.questions.len() == asked, "the contract has {} of {asked} questions", self.questions.len());
        for question in &self.questions {
            let Event { index, value, .. } = *question;
            let answers: Vec<u64> = self.answers_to(question).map(|answer| answer.value).collect();
            ensure!(!answers.is_empty(), "question {index} has no answer");
            ensure!(answers.len() == 1, "question {index} has {} answers", answers.len());
            ensure!(answers == [value * value], "question {index} has a wrong answer: {answers:?} for {value}");
        }
        ensure!(self.answers.len() == asked, "the contract has an answer without a question");
        Ok(())
    }

    /// Returns the seconds from `time` until the first answer to a question asked after `time`. Earlier questions are ignored, because
    /// answers that were already in flight would hide an outage.
    pub fn next_answer(&self, time: u64) -> Option<u64> {
        let later = self.questions.iter().filter(|question| question.time > time);
        later.flat_map(|question| self.answers_to(question)).map(|answer| answer.time.saturating_sub(time)).min()
    }

    /// The longest time in seconds from question to answer, among the questions of a period. `None` if one has no answer.
    pub fn slowest(&self, period: &Range<u64>) -> Option<u64> {
        self.questions.iter().filter(|question| period.contains(&question.time)).try_fold(0, |slowest, question| {
            Some(self.answers_to(question).next()?.time.saturating_sub(question.time).max(slowest))
        })
    }

    fn answers_to(&self, question: &Event) -> impl Iterator<Item = &Event> {
        self.answers.iter().filter(|answer| answer.index == question.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Questions for 3 at second 10 and for 4 at second 12, with these answers: index, value and time.
    fn history(answers: &[(u64, u64, u64)]) -> History {
        let events = |rows: &[_]| rows.iter().map(|&(index, value, time)| Event { index, value, time }).collect();
        History { questions: events(&[(0, 3, 10), (1, 4, 12)]), answers: events(answers) }
    }

    #[test]
    fn missing_doubled_wrong_and_unrequested_answers_are_refused() {
        let refusal = |answers| history(answers).check(2).unwrap_err().to_string();
        let complete = history(&[(1, 16, 13), (0, 9, 14)]);
        complete.check(2).unwrap();
        assert_eq!(complete.check(3).unwrap_err().to_string(), "the contract has 2 of 3 questions");
        assert_eq!(refusal(&[(0, 9, 13)]), "question 1 has no answer");
        assert_eq!(refusal(&[(0, 9, 13), (0, 9, 14), (1, 16, 14)]), "question 0 has 2 answers");
        assert_eq!(refusal(&[(0, 9, 13), (1, 15, 14)]), "question 1 has a wrong answer: [15] for 4");
        assert_eq!(refusal(&[(0, 9, 13), (1, 16, 14), (2, 1, 14)]), "the contract has an answer without a question");
    }

    #[test]
    fn an_answer_in_flight_does_not_hide_an_outage() {
        let outage = history(&[(0, 9, 12), (1, 16, 40)]);
        assert_eq!(outage.next_answer(11), Some(29));
        assert_eq!(outage.slowest(&(10..20)), Some(28));
        assert_eq!(history(&[(0, 9, 12)]).slowest(&(10..20)), None);
    }
}
