//! A route that sends, with its message as the set handles it now.

use std::fmt::Display;

use ringfleet_records::{Encoder, Error, Layout};

use crate::failure::{Failure, Outcome};
use crate::manifest::{Route, Source};

pub(super) struct Target {
    /// Its number among the source's routes, if there are any.
    pub number: Option<usize>,
    pub route: Route,
    pub message: String,
    pub kind: u16,
    pub layout: Layout,
}

impl Target {
    /// In the order of the routes. `handled` gives the kind and the layout of a message.
    pub(super) fn all(spec: &Source, handled: impl Fn(&str) -> Outcome<(u16, Layout)>) -> Outcome<Vec<Self>> {
        let mut targets = Vec::new();
        for (at, route) in spec.all_routes().into_iter().enumerate() {
            if let Some(message) = route.message.clone() {
                let (kind, layout) = handled(&message)?;
                targets.push(Self { number: (!spec.routes.is_empty()).then_some(at), route, message, kind, layout });
            }
        }
        Ok(targets)
    }

    /// Whether its messages have no event time: the route says so, or has nothing in its records to read one from.
    pub(super) fn is_untimed(&self) -> bool {
        let reads_nothing = self.route.is_for_tombstones() || self.layout.bytes() == 0;
        self.route.untimed || (reads_nothing && self.route.time.is_none())
    }

    /// A mistake in one of its settings.
    pub(super) fn mistake(&self, setting: &str, cause: impl Display) -> Failure {
        let route = self.number.map(|at| format!("routes[{at}].")).unwrap_or_default();
        Failure::fatal(format_args!("spec.source.{route}{setting}"), cause)
    }

    /// The encoder with the route's columns, units and defaults.
    pub(super) fn mapped(&self, encoder: Result<Encoder, Error>) -> Outcome<Encoder> {
        let mut encoder = encoder.map_err(|error| Failure::fatal("reading the message's fields", error))?;
        for (field, column) in &self.route.columns {
            encoder.rename(field, column).map_err(|error| self.mistake("columns", error))?;
        }
        if let Some(outer) = &self.route.within {
            encoder.nest(outer);
        }
        encoder.set_units(&Vec::from_iter(self.route.units.clone())).map_err(|error| self.mistake("units", error))?;
        for (field, value) in &self.route.defaults {
            encoder.set_default(field, value).map_err(|error| self.mistake("defaults", error))?;
        }
        Ok(encoder)
    }
}
