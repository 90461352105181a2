//! The account that an application gives of a user's file before it computes.

use std::fmt::Display;

use ringfleet_commands::out::escape_controls;

/// What was decided about one file, and what may be wrong with it.
#[derive(Debug)]
pub(crate) struct Reading {
    pub name: String,
    /// Each with its topic.
    pub notes: Vec<(&'static str, String)>,
    warnings: Vec<String>,
}

impl Reading {
    pub(crate) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), notes: Vec::new(), warnings: Vec::new() }
    }

    pub(crate) fn note(&mut self, topic: &'static str, text: impl Display) {
        self.notes.push((topic, text.to_string()));
    }

    pub(crate) fn warn(&mut self, text: impl Display) {
        self.warnings.push(text.to_string());
    }

    /// Prints it under a line that says what the file is.
    pub(crate) fn print(self, what: impl Display) {
        say(&format!("read {}: {what}", self.name));
        self.notes.iter().for_each(|(topic, text)| say(&format!("  {topic:10} {text}")));
        self.warnings.iter().for_each(|warning| say(&format!("warning: {}: {warning}", self.name)));
    }
}

#[cfg(not(test))]
pub(crate) fn say(line: &str) {
    ringfleet_commands::out::say(escape_controls(line));
}

#[cfg(test)]
thread_local!(static SAID: std::cell::RefCell<String> = const { std::cell::RefCell::new(String::new()) });

#[cfg(test)]
pub(crate) fn say(line: &str) {
    SAID.with_borrow_mut(|said| *said += &(escape_controls(line) + "\n"));
}

/// Checks that this thread has printed these texts since the last call, and so many warnings.
#[cfg(test)]
#[track_caller]
pub(crate) fn assert_said(texts: &[&str], warnings: usize) {
    let said = SAID.take();
    assert_eq!(texts.iter().find(|text| !said.contains(**text)), None, "{said}");
    assert_eq!(said.matches("\nwarning: ").count(), warnings, "{said}");
}

/// Drops what this thread has printed.
#[cfg(test)]
pub(crate) fn forget() {
    SAID.take();
}
