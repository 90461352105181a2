//! A model as its library trained it, whatever the format of its file.

use std::collections::HashMap;

use ringfleet_records::names;

use super::dense::Network;
use super::forest::{self, Node, Tree};
use super::{Activation, ModelOptions};
use crate::error::{Result, refuse};

pub(super) struct Trained {
    pub description: String,
    pub features: Vec<Feature>,
    pub body: Body,
    /// An output is `link(scale * (base + sum))`.
    pub link: Link,
    pub scale: f64,
    /// Whether the library compares features as `f64`. The others round them to `f32` first, as a handler does.
    pub compares_f64: bool,
    /// The value that counts as missing beside NaN.
    pub missing: Option<f32>,
    /// LightGBM's lists of categories, which do not name their features.
    pub category_lists: Vec<Vec<String>>,
    pub doubts: Vec<(Doubt, String)>,
}

pub(super) enum Body {
    /// One for each output.
    Trees(Vec<Sum>),
    Dense(Network),
}

#[derive(Default)]
pub(super) struct Sum {
    pub base: f32,
    pub trees: Vec<Tree>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Link {
    Each(Activation),
    Softmax,
}

impl From<Activation> for Link {
    fn from(activation: Activation) -> Self {
        if activation == Activation::Softmax { Self::Softmax } else { Self::Each(activation) }
    }
}

/// What a warning is about, as far as a check can settle it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    Release,
    Rounds,
    Sparse,
    Other,
}

#[derive(Clone, Default)]
pub(super) struct Feature {
    /// Empty if the file has no names.
    pub name: String,
    /// In the order of their codes. Empty for a number, and if the file lacks them.
    pub categories: Vec<String>,
    /// Whether the library takes a plain number for a category's value, and not for its code.
    pub takes_values: bool,
    /// Whether only NaN is missing in this feature, so that a code may equal the model's marker of missing values.
    pub ignores_marker: bool,
    /// How many categories there are, and how their joined names begin, if that is all the file tells for sure.
    pub garbled: Option<(usize, Vec<u8>)>,
    /// The distance between its extremes in training.
    pub span: Option<f64>,
}

impl Trained {
    pub(super) fn new(description: String, features: Vec<Feature>, body: Body, link: Link) -> Self {
        let (category_lists, doubts) = (Vec::new(), Vec::new());
        Self {
            description,
            features,
            body,
            link,
            scale: 1.0,
            compares_f64: false,
            missing: None,
            category_lists,
            doubts,
        }
    }

    /// Completes the description with the size. Two classes become one output, the probability of the second.
    pub(super) fn of_trees(library: &str, features: Vec<Feature>, mut sums: Vec<Sum>, mut link: Link) -> Result<Self> {
        if link == Link::Softmax && sums.len() == 2 {
            let first = sums.remove(0);
            sums[0].base -= first.base;
            for tree in first.trees {
                sums[0].trees.push(tree.rewritten(features.len(), |node, _| match node {
                    Node::Leaf(value) => Ok(Node::Leaf(-value)),
                    split => Ok(split),
                })?);
            }
            link = Link::Each(Activation::Sigmoid);
        }
        let size = forest::describe(sums.iter().flat_map(|sum| &sum.trees));
        let outputs = if sums.len() > 1 { format!("{} outputs, ", sums.len()) } else { String::new() };
        Ok(Self::new(format!("{library}, {outputs}{size}"), features, Body::Trees(sums), link))
    }

    pub(super) fn outputs(&self) -> usize {
        match &self.body {
            Body::Trees(sums) => sums.len(),
            Body::Dense(network) => network.outputs(),
        }
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Node> {
        let sums = if let Body::Trees(sums) = &self.body { &sums[..] } else { &[] };
        sums.iter().flat_map(|sum| &sum.trees).flat_map(Tree::nodes)
    }

    /// Empty if the file has none.
    pub(super) fn names(&self) -> Vec<String> {
        let is_named = self.features.iter().any(|feature| !feature.name.is_empty());
        self.features.iter().filter(|_| is_named).map(|feature| feature.name.clone()).collect()
    }

    /// A feature's name, or else its position.
    pub(super) fn label(&self, at: usize) -> String {
        Some(self.features[at].name.clone()).filter(|name| !name.is_empty()).unwrap_or_else(|| at.to_string())
    }

    /// The labels of some features, for a message.
    pub(super) fn labels(&self, features: impl IntoIterator<Item = usize>) -> String {
        names::list(&features.into_iter().map(|at| self.label(at)).collect::<Vec<_>>())
    }

    /// Adds the names and categories that the user gives.
    pub(super) fn complete(&mut self, options: &ModelOptions) -> Result<()> {
        if !options.features.is_empty() {
            if options.features.len() != self.features.len() {
                refuse!("it has {} features, but {} names are given", self.features.len(), options.features.len());
            }
            for (at, name) in options.features.iter().enumerate() {
                if let Some(other) = find(&self.names(), name).filter(|other| *other != at) {
                    refuse!("`{name}` is given as feature {at}, but is feature {other} in the file");
                }
            }
            self.features.iter_mut().zip(&options.features).for_each(|(feature, name)| feature.name.clone_from(name));
        }
        let labels: Vec<String> = (0..self.features.len()).map(|at| self.label(at)).collect();
        for (name, given) in &options.categories {
            let Some(at) = find(&labels, name) else {
                refuse!("categories are given for `{name}`, but its features are {}", names::list(&labels))
            };
            let feature = &mut self.features[at];
            let differs = match feature.garbled.take() {
                Some((count, start)) => count != given.len() || !given.concat().as_bytes().starts_with(&start),
                None if feature.categories.is_empty() => false,
                None => {
                    let codes = Codes::new(&feature.categories);
                    !given.iter().map(|it| codes.of(it)).eq((0..feature.categories.len()).map(Some))
                }
            };
            if differs {
                refuse!("the categories given for `{name}` are not those of training, in their order");
            }
            feature.categories.clone_from(given);
        }
        Ok(())
    }
}

/// The position of a name, or else of the only one that differs from it in case, spaces or punctuation. LightGBM and ONNX replace those.
pub(super) fn find(names: &[String], name: &str) -> Option<usize> {
    names.iter().position(|it| it == name).or_else(|| {
        let mut alike = (0..names.len()).filter(|at| names::alike(&names[*at], name));
        alike.next().filter(|_| alike.next().is_none())
    })
}

/// A category or a cell as a number.
pub(super) fn number(text: &str) -> Option<f64> {
    let text = text.trim();
    let truth = ["false", "true"].iter().position(|word| word.eq_ignore_ascii_case(text));
    truth.map(|it| it as f64).or_else(|| text.parse().ok()).filter(|value| !value.is_nan())
}

/// Finds a category by its text, or else by its number, so that `10.0` is `10`.
pub(super) struct Codes<'a> {
    by_text: HashMap<&'a str, usize>,
    by_number: HashMap<u64, usize>,
}

impl<'a> Codes<'a> {
    pub(super) fn new(categories: &'a [String]) -> Self {
        let all = || categories.iter().map(String::as_str).zip(0..);
        let by_number = all().filter_map(|(text, code)| Some((Self::key(text)?, code))).collect();
        Self { by_text: all().collect(), by_number }
    }

    pub(super) fn of(&self, text: &str) -> Option<usize> {
        self.by_text.get(text).or_else(|| self.by_number.get(&Self::key(text)?)).copied()
    }

    /// From 2^53, different whole numbers share an `f64`.
    fn key(text: &str) -> Option<u64> {
        number(text).filter(|value| value.abs() < 2_f64.powi(53)).map(|value| (value + 0.0).to_bits())
    }
}
