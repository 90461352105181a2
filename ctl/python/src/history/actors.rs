//! Actors in this process that answer events, and keep their states from one call to the next.

use std::sync::{Arc, Mutex};

use pyo3::prelude::*;
use ringfleet_actor::loaded::{ActorType, Loaded};
use ringfleet_proto::control::TypeReport;
use ringfleet_proto::map::IdMap;

use super::replay::{self, Replay};
use super::replies::Answers;
use super::sorted::Order;
use super::workers::{Asking, Job, worker_count};
use super::{Counts, History, Meter, Options, handled, invalid, note_spelling, prepare};
use crate::connection::key_form;
use crate::error::Result;
use crate::keys::DeclaredKeys;
use crate::pending::{Output, Pending, env, lock};
use crate::reading::{Input, Reading};

/// Their handlers get no tables and no watermarks, and must not depend on arrival.
#[pyclass(frozen, module = "ringfleet._native")]
pub struct Actors(Arc<Inner>);

struct Inner {
    loaded: Arc<Loaded>,
    ty: TypeReport,
    keys: DeclaredKeys,
    /// One for each worker.
    replays: Mutex<Vec<Replay>>,
    /// The text keys of all calls, by their hashes.
    spellings: Mutex<IdMap<u64, String>>,
}

#[pymethods]
impl Actors {
    #[new]
    fn new(py: Python<'_>, package: Vec<u8>, keys: DeclaredKeys) -> PyResult<Self> {
        let loaded = py.detach(|| Loaded::new(&package, ringfleet_jit::compile)).map_err(invalid)?;
        let ty = ringfleet_describe::report_of(&ActorType::Loaded(loaded.clone()));
        let replays = Vec::from_iter((0..worker_count()).map(|_| Replay::new(loaded.clone(), Vec::new(), false)));
        Ok(Self(Arc::new(Inner { loaded, ty, keys, replays: Mutex::new(replays), spellings: Mutex::default() })))
    }

    /// Handles all rows, those of each key in the order of their times, and returns the replies to `events`.
    /// With `sees_ties`, the history's rows of a time come before the events of that time.
    fn answer(
        &self,
        history: Vec<(Reading, Bound<'_, PyAny>)>,
        events: (Reading, Bound<'_, PyAny>),
        options: Options,
        meter: &Meter,
        sees_ties: bool,
    ) -> PyResult<Pending> {
        let history = history.into_iter().map(Input::new).collect::<PyResult<Vec<_>>>()?;
        let (events, inner, counts) = (Input::new(events)?, self.0.clone(), meter.0.clone());
        let work = move || inner.answer(history, events, &options, &counts, sees_ties);
        Ok(Pending::new(async move { env().run_blocking(work).await.map(Output::of) }))
    }
}

impl Inner {
    fn answer(
        &self,
        mut inputs: Vec<Input>,
        asked: Input,
        options: &Options,
        counts: &Counts,
        sees_ties: bool,
    ) -> Result<Answers> {
        let ty = &self.ty;
        let reply = replay::first_reply(&self.loaded.package().program, handled(ty, &asked.reading.message)?.0);
        let keys = self.keys.keys(key_form(&options.key_form)?, &ty.name)?;
        inputs.push(asked);
        let mut events = prepare(ty, inputs, options, &keys)?;
        let labels = Vec::from_iter(events.pop());
        let read = |inputs| History::read(inputs, (Order::KeyAndTime, None), options, counts);
        let (events, labels) = (read(events)?, read(labels)?);
        let mut spellings = lock(&self.spellings);
        for (key, text) in [&events, &labels].into_iter().filter(|it| it.has_texts).flat_map(|it| &it.spellings) {
            note_spelling(&mut spellings, *key, text, true)?;
        }
        let asking = Asking { sees_ties, is_event: true, memory_bytes: options.memory_bytes };
        let (events, labels) = (&events, &labels);
        let job = Job { ty, keys: &keys, events, labels, watermarks: None, counts, asking, listed: None };
        let mut replays = lock(&self.replays);
        let (answers, ..) = job.answer(replays.as_mut_slice(), reply)?;
        Ok(answers)
    }
}
