//! What a handler expects of a model, and how the model's features map to the handler's.

use ringfleet_records::{excerpt, names};

use super::ModelOptions;
use super::trained::{Codes, Doubt, Trained, find, number};
use crate::error::{Result, refuse};

/// The table of the built-in actor type `scorer`, which takes any model that is not wider.
const PADDED_TABLES: [&str; 1] = ["scorer.model"];

/// Categories that a message shows.
const SHOWN_MAX: usize = 12;

/// The model that a table takes.
#[derive(Clone, Debug)]
pub struct ModelTarget {
    pub(super) features: usize,
    pub(super) outputs: usize,
    /// Empty if the handler names no features.
    pub(super) declared: Vec<(String, Passed)>,
    pub(super) is_padded: bool,
}

/// What a handler passes for a feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Passed {
    /// A number, or a category's code in training.
    Plain,
    /// A category that is a number, as that number.
    Value,
    /// A category's position in this list.
    #[expect(dead_code, reason = "no handler declares one yet")]
    Position(Vec<String>),
}

/// Where and how the handler passes one of the model's features.
pub(super) struct Input {
    pub position: usize,
    pub passed: Passed,
}

impl ModelTarget {
    pub(super) fn plain(features: usize) -> Self {
        Self { features, outputs: 1, declared: Vec::new(), is_padded: false }
    }

    pub(crate) fn of_table(name: &str, features: usize) -> Self {
        Self { is_padded: PADDED_TABLES.contains(&name), ..Self::plain(features) }
    }

    /// One output of features with these names.
    #[must_use]
    pub fn named(names: &[&str]) -> Self {
        let declared = names.iter().map(|name| ((*name).to_owned(), Passed::Plain)).collect();
        Self { declared, ..Self::plain(names.len()) }
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.declared.iter().map(|(name, _)| name.clone()).collect()
    }

    /// An input for each of the model's features.
    pub(super) fn bind(&self, model: &mut Trained, options: &ModelOptions) -> Result<Vec<Input>> {
        let outputs = model.outputs();
        if outputs != self.outputs {
            refuse!("it has {outputs} classes or outputs, but the table takes {}", self.outputs);
        }
        let positions = self.positions(model)?;
        let mut inputs = Vec::new();
        for (at, position) in positions.into_iter().enumerate() {
            let feature = &model.features[at];
            let are_numbers =
                !feature.categories.is_empty() && feature.categories.iter().all(|it| number(it).is_some());
            let passed = match self.declared.get(position) {
                _ if options.is_encoded => Passed::Plain,
                Some((_, passed)) if *passed != Passed::Plain => passed.clone(),
                _ if are_numbers && (options.category_values || feature.takes_values) => Passed::Value,
                _ => Passed::Plain,
            };
            let doubt = if options.is_encoded { None } else { doubt_of_categories(model, at, &passed)? };
            model.doubts.extend(doubt.map(|text| (Doubt::Other, text)));
            inputs.push(Input { position, passed });
        }
        Ok(inputs)
    }

    fn positions(&self, model: &mut Trained) -> Result<Vec<usize>> {
        let (own, declared, count) = (model.names(), self.names(), model.features.len());
        let found: Vec<Option<usize>> = own.iter().map(|name| find(&declared, name)).collect();
        let is_unnamed = own.is_empty() || found.contains(&None) && are_numbered(&own);
        if declared.is_empty() || is_unnamed {
            if count > self.features || count < self.features && !self.is_padded {
                let names = if own.is_empty() { String::new() } else { format!(" ({})", names::list(&own)) };
                refuse!("it has {count} features{names}, but the table takes {}", self.features);
            }
            if !declared.is_empty() {
                let text = "it has no names of features, so they are taken to be";
                model.doubts.push((
                    Doubt::Other,
                    format!("{text} {}; the option `features` names them", names::list(&declared)),
                ));
            }
            return Ok((0..count).collect());
        }
        let unknown: Vec<&String> = own.iter().zip(&found).filter(|(_, at)| at.is_none()).map(|it| it.0).collect();
        if !unknown.is_empty() {
            refuse!(
                "it needs {}, but the handler passes {}; the option `features` renames the model's",
                names::list(&unknown),
                names::list(&declared)
            );
        }
        let positions: Vec<usize> = found.into_iter().flatten().collect();
        if let Some(second) = (0..count).find(|at| positions[..*at].contains(&positions[*at])) {
            refuse!("two of its features match the handler's `{}`", declared[positions[second]]);
        }
        Ok(positions)
    }
}

/// Whether the names are what a library makes up for the columns of an array: `0`, `f0`, `x0` or `Column_0`, and so on.
fn are_numbered(names: &[String]) -> bool {
    let has = |prefix: &&str| names.iter().enumerate().all(|(at, name)| *name == format!("{prefix}{at}"));
    ["", "f", "x", "Column_"].iter().any(has)
}

/// `0 = free, 1 = pro`
fn mapping(categories: &[String]) -> String {
    let shown = categories.iter().take(SHOWN_MAX).enumerate().map(|(code, it)| format!("{code} = `{}`", excerpt(it)));
    shown.collect::<Vec<_>>().join(", ") + if categories.len() > SHOWN_MAX { ", ..." } else { "" }
}

fn doubt_of_categories(model: &Trained, at: usize, passed: &Passed) -> Result<Option<String>> {
    let (feature, name) = (&model.features[at], model.label(at));
    let own = &feature.categories;
    let are_numbers = |list: &[String]| list.iter().all(|it| number(it).is_some());
    let lacking = format!("the file does not tell the categories of `{name}`");
    Ok(match passed {
        Passed::Plain if feature.garbled.is_some() => Some(format!(
            "{lacking}, so the handler must pass their codes in training; the option `categories` gives them"
        )),
        Passed::Plain if own.iter().zip(0_u32..).all(|(it, code)| number(it) == Some(code.into())) => None,
        Passed::Plain => {
            let hint = if are_numbers(own) { "; set the option `category-values` if it passes the values" } else { "" };
            Some(format!("the handler must pass `{name}` as a code: {}{hint}", mapping(own)))
        }
        _ if feature.garbled.is_some() => refuse!("{lacking}; give them with the option `categories`"),
        Passed::Position(listed) if own.is_empty() && !are_numbers(listed) => {
            refuse!("{lacking}; give them with the option `categories`")
        }
        Passed::Value if !are_numbers(own) => {
            refuse!("the handler passes `{name}` as a number, but its categories are {}", names::list(own))
        }
        Passed::Value => None,
        Passed::Position(_) if own.is_empty() => None,
        Passed::Position(listed) => {
            let codes = Codes::new(own);
            let unseen: Vec<&String> = listed.iter().filter(|it| codes.of(it).is_none()).collect();
            if unseen.len() == listed.len() {
                refuse!(
                    "its categories of `{name}` are {}, but the handler's are {}",
                    names::list(own),
                    names::list(listed)
                );
            }
            (!unseen.is_empty()).then(|| {
                format!("it was trained without {} of `{name}`, which will count as missing", names::list(&unseen))
            })
        }
    })
}
