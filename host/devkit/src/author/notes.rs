//! A short list of notes for the user, without duplicates.

use std::sync::{Mutex, PoisonError};

/// Notes beyond this number are dropped, because a plugin can repeat an error a million times.
const MAX_NOTES: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Notes(Mutex<Vec<String>>);

impl Notes {
    pub fn add(&self, note: String) {
        let mut notes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if notes.len() < MAX_NOTES && !notes.contains(&note) {
            notes.push(note);
        }
    }

    /// Removes and returns the notes.
    pub fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_notes_are_kept_each_once() {
        let notes = Notes::default();
        for number in 0..4 * MAX_NOTES {
            notes.add((number / 2).to_string());
        }
        let first: Vec<String> = (0..MAX_NOTES).map(|number| number.to_string()).collect();
        assert_eq!(notes.take(), first);
        assert!(notes.take().is_empty());
    }
}
