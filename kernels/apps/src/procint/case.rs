//! `procint.case` follows one case and checks it against the model. `procint.alert` keeps one alert.

use ringfleet_actor::Table;
use ringfleet_actor::prelude::*;

use super::prefix::{Extended, Prefix};
use super::step::{Step, Waited, bucket};
use super::{ACTIVITIES, OUTSIDE};
use crate::hash::hash;

/// A row for each activity, with the start of a case first. Nothing is checked while it is empty.
pub const MODEL: Table<Onward> = Table::new("procint.model");
/// Every alert.
pub const ALERTS: Topic<Deviation> = Topic::new("procint.alerts");

/// The limit of a step that the model does not have.
pub const FORBIDDEN: u64 = 0;
/// The limit of what may take any time.
pub const UNLIMITED: u64 = u64::MAX;

/// How a case may go on from one activity.
#[plain]
pub struct Onward {
    /// How long it may rest here.
    pub rest_ms: u64,
    /// How long the step to each activity may take.
    pub step_ms: [u64; ACTIVITIES],
}

/// The next event of a case.
#[message]
#[derive(Debug, PartialEq)]
pub struct CaseEvent {
    /// Unix time. An event that is earlier than its predecessor has waited 0 ms.
    pub time_ms: i64,
    /// What was done.
    pub activity: u16,
}

/// No later event will have an earlier time.
#[message]
pub struct TimePassed {
    /// Unix time.
    pub time_ms: i64,
}

/// How a case deviates from the model.
#[plain]
#[repr(u8)]
#[derive(Debug, Default, PartialOrd, Ord)]
pub enum Breach {
    /// The model does not have this step.
    #[default]
    Unexpected,
    /// The step took too long, although the case was not overdue.
    Late,
    /// No step can be in time any more.
    Overdue,
}

/// An alert.
#[message]
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deviation {
    /// The time of the step, or when the case became overdue.
    pub time_ms: i64,
    /// The case's key.
    pub case: u64,
    /// How long the case had waited by then.
    pub waited_ms: u64,
    /// The number of its latest event by then, from 1.
    pub event: u32,
    /// The activity that it left, or rests in.
    pub from: u16,
    /// The activity that it went to; [`OUTSIDE`] if it is overdue.
    pub to: u16,
    /// What is wrong.
    pub breach: Breach,
}

/// One case.
#[actor(name = "procint.case", max_sends = 6, init = zero)]
pub struct Case {
    /// The time of its first event.
    pub first_ms: i64,
    /// The time of its latest.
    pub last_ms: i64,
    /// The key of the [`Prefix`] with all its activities so far.
    pub prefix: u64,
    /// A bit for each activity that it has had, and for each that it has had twice.
    once: [u64; ACTIVITIES / 64],
    twice: [u64; ACTIVITIES / 64],
    /// Its events.
    pub events: u32,
    /// Those that repeat an activity.
    pub repeats: u32,
    /// Its latest activity.
    pub activity: u16,
    is_overdue: bool,
}

#[handlers]
impl Case {
    fn on_case_event(&mut self, m: &CaseEvent, ctx: &mut Ctx) {
        if m.activity == OUTSIDE {
            ctx.fail(1)
        }
        if self.events == 0 {
            self.first_ms = m.time_ms;
            self.last_ms = m.time_ms;
        }
        // Raised here too, so that the alerts do not depend on how often watermarks come.
        self.check_rest(m.time_ms, ctx);
        let waited_ms = (m.time_ms - self.last_ms).max(0) as u64;
        self.events += 1;
        self.check_step(m, waited_ms, ctx);

        let (word, bit) = (m.activity as usize / 64, 1_u64 << (m.activity % 64));
        let (is_repeat, was_repeated) = (self.once[word] & bit != 0, self.twice[word] & bit != 0);
        self.twice[word] |= self.once[word] & bit;
        self.once[word] |= bit;
        self.repeats += is_repeat as u32;
        let waited = Waited {
            total_ms: waited_ms,
            min_ms: waited_ms,
            max_ms: waited_ms,
            count: 1,
            bucket: bucket(waited_ms),
            is_repeat,
            is_first_repeat: is_repeat && !was_repeated,
        };
        ctx.tell(Step::at(((self.activity as u64) << 16) | m.activity as u64), &waited);

        let prefix = hash(self.prefix, m.activity as u64);
        ctx.tell(Prefix::at(prefix), &Extended { parent: self.prefix, cases: 1, activity: m.activity });
        self.prefix = prefix;
        self.activity = m.activity;
        self.last_ms = self.last_ms.max(m.time_ms);
        self.is_overdue = false;
    }

    fn on_time_passed(&mut self, m: &TimePassed, ctx: &mut Ctx) {
        self.check_rest(m.time_ms, ctx);
    }

    fn check_rest(&mut self, time_ms: i64, ctx: &mut Ctx) {
        let model = ctx.table(MODEL);
        let from = self.activity as usize;
        if self.is_overdue || time_ms <= self.last_ms || from >= model.len() {
            return;
        }
        let rest_ms = model[from].rest_ms;
        if (time_ms - self.last_ms) as u64 > rest_ms {
            self.is_overdue = true;
            self.raise(Breach::Overdue, self.last_ms + rest_ms as i64, rest_ms, OUTSIDE, ctx);
        }
    }

    fn check_step(&self, m: &CaseEvent, waited_ms: u64, ctx: &mut Ctx) {
        let model = ctx.table(MODEL);
        let from = self.activity as usize;
        if model.is_empty() {
            return;
        }
        let limit_ms = if from < model.len() { model[from].step_ms[m.activity as usize] } else { FORBIDDEN };
        if limit_ms == FORBIDDEN || (waited_ms > limit_ms && !self.is_overdue) {
            let breach = if limit_ms == FORBIDDEN { Breach::Unexpected } else { Breach::Late };
            self.raise(breach, m.time_ms, waited_ms, m.activity, ctx);
        }
    }

    fn raise(&self, breach: Breach, time_ms: i64, waited_ms: u64, to: u16, ctx: &mut Ctx) {
        let (case, event) = (ctx.key(), self.events);
        let deviation = Deviation { time_ms, case, waited_ms, event, from: self.activity, to, breach };
        ctx.tell(Alert::at(hash(case, ((event as u64) << 8) | breach as u64)), &deviation);
        ctx.publish(ALERTS, &deviation);
    }
}

/// One alert, for those who did not subscribe.
#[actor(name = "procint.alert", max_sends = 1)]
#[derive(Default)]
pub struct Alert {
    /// What the case reported.
    pub deviation: Deviation,
}

#[handlers]
impl Alert {
    fn on_deviation(&mut self, m: &Deviation, _ctx: &mut Ctx) {
        self.deviation = *m;
    }
}
