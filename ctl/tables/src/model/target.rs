//! What a handler expects of a model, and how the model's features map to the handler's.

use ringfleet_control::tables::TableSchema;
use ringfleet_records::{excerpt, names};

use super::ModelOptions;
use super::trained::{Codes, Doubt, Trained, find, number};
use crate::error::{Result, refuse};

/// The table of the built-in actor type `scorer`, which also takes fewer features and outputs.
const PADDED_TABLE: &str = "scorer.model";

/// Categories that a message shows.
const SHOWN_MAX: usize = 12;

/// The model that a table takes.
#[derive(Clone, Debug)]
pub(crate) struct ModelTarget {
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

    pub(crate) fn of_table(schema: &TableSchema, features: usize) -> Result<Self> {
        if ![0, features].contains(&schema.features.len()) {
            refuse!("the table has {features} features, but names {}", schema.features.len());
        }
        let passed = |categories: &Option<Vec<String>>| match categories.as_deref() {
            None => Passed::Plain,
            Some([]) => Passed::Value,
            Some(listed) => Passed::Position(listed.to_vec()),
        };
        let declared = schema.features.iter().map(|it| (it.name.clone(), passed(&it.categories))).collect();
        let is_padded = ringfleet_control::tenants::local_name(&schema.name) == PADDED_TABLE;
        Ok(Self { features, outputs: schema.outputs.unwrap_or(1) as usize, declared, is_padded })
    }

    /// The words by which a node tells whether the model is for its handler's features. If the handler names none, they are the model's.
    pub(super) fn signature(&self, model: &Trained, inputs: &[Input]) -> Option<[u32; 3]> {
        let names = model.names();
        let features: Vec<(&str, &Passed)> = match &self.declared[..] {
            [] if self.is_padded || are_numbered(&names) => return None,
            [] => names.iter().zip(inputs).map(|(name, input)| (&**name, &input.passed)).collect(),
            declared => declared.iter().map(|(name, passed)| (&**name, passed)).collect(),
        };
        Some(ringfleet_abi::model::signature(features.into_iter().map(|(name, passed)| match passed {
            Passed::Plain => (name, None),
            Passed::Value => (name, Some(&[][..])),
            Passed::Position(listed) => (name, Some(&listed[..])),
        })))
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.declared.iter().map(|(name, _)| name.clone()).collect()
    }

    /// An input for each of the model's features.
    pub(super) fn bind(&self, model: &mut Trained, options: &ModelOptions) -> Result<Vec<Input>> {
        let outputs = model.outputs();
        if outputs > self.outputs || outputs < self.outputs && !self.is_padded {
            let hint = match (outputs, self.outputs) {
                (1, _) => "; two classes have one output, the probability of the second",
                (_, 1) => "; every node must declare it as a `MultiModel`, and have joined under cluster rules 4",
                _ => "",
            };
            refuse!("it has {outputs} classes or outputs, but the table takes {}{hint}", self.outputs);
        }
        if self.is_padded && outputs > 1 && !options.is_encoded {
            let text = format!("`Score` answers with the first of its {outputs} outputs; `ScoreAll` gives all");
            model.doubts.push((Doubt::Other, text));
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
        // `lag_-1` may not be `lag_1`.
        let plain = |name: &str| name.replace(' ', "_").to_lowercase();
        for (name, position) in own.iter().zip(&positions) {
            if plain(name) != plain(&declared[*position]) {
                model
                    .doubts
                    .push((Doubt::Other, format!("its `{name}` is taken for the handler's `{}`", declared[*position])));
            }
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
