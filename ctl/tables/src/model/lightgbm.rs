//! LightGBM's `save_model`: sections of `name=value` lines.

use std::collections::BTreeMap;
use std::str::FromStr;

use ringfleet_abi::model::CATEGORIES_MAX;

use super::forest::{self, Node, Test, Tree};
use super::{Activation, Header, ImportedModel, check_features};
use crate::error::{Error, Result, refuse};

/// LightGBM takes a feature of at most this magnitude for zero.
const ZERO: f32 = 1e-35;

/// The bits of `decision_type`.
const IS_CATEGORICAL: u8 = 1;
const DEFAULT_LEFT: u8 = 2;
const MISSING_SHIFT: u8 = 2;

#[derive(Default)]
struct Section<'a>(BTreeMap<&'a str, &'a str>);

impl Section<'_> {
    fn list<T: FromStr>(&self, name: &str, length: usize) -> Result<Vec<T>> {
        let words = self.0.get(name).copied().unwrap_or_default().split_ascii_whitespace();
        let list = words.map(|word| word.parse().ok()).collect::<Option<Vec<T>>>().filter(|list| list.len() == length);
        list.ok_or_else(|| Error::new(format_args!("`{name}` is missing or invalid")))
    }

    fn count(&self, name: &str) -> Result<usize> {
        Ok(self.list::<u32>(name, 1)?[0] as usize)
    }
}

pub(super) fn import(text: &str, features: usize) -> Result<ImportedModel> {
    let (head, sections) = split(text)?;
    if let classes @ 2.. = head.count("num_class")? {
        refuse!("multiclass models are not supported; it has {classes} classes");
    }
    let mut feature_names: Vec<String> =
        head.0.get("feature_names").into_iter().flat_map(|names| names.split(' ')).map(str::to_owned).collect();
    if feature_names.iter().enumerate().all(|(at, name)| *name == format!("Column_{at}")) {
        feature_names.clear();
    }
    check_features(head.count("max_feature_idx")? + 1, &feature_names, features)?;
    if let Some(listed) = head.0.get("tree_sizes").map(|sizes| sizes.split_ascii_whitespace().count())
        && listed != sections.len()
    {
        refuse!("it lists {listed} trees, but has {}", sections.len());
    }

    let objective = head.0.get("objective").copied().unwrap_or("custom");
    let (output, mut scale) = output_of(objective)?;
    let is_averaged = head.0.contains_key("average_output");
    if is_averaged {
        scale /= sections.len().max(1) as f64;
    }
    let (mut trees, mut set_words) = (Vec::new(), 0);
    for (at, tree) in sections.iter().enumerate() {
        let read = read_tree(tree, features, &mut set_words);
        trees.push(read.map_err(|error| error.at(format_args!("tree {at}")))?);
    }
    // Trees grow leaf by leaf and differ much in depth, and a group takes the steps of its deepest.
    trees.sort_by_key(|tree| std::cmp::Reverse(tree.depth));
    let name = objective.split(' ').next().unwrap_or_default();
    Ok(ImportedModel {
        words: forest::encode(&Header { features, output, base: 0.0, scale: scale as f32 }, &trees)?,
        description: format!(
            "LightGBM {name}, {}{}",
            forest::describe(&trees),
            if is_averaged { ", averaged" } else { "" }
        ),
        feature_names,
    })
}

/// The header and the trees.
fn split(text: &str) -> Result<(Section<'_>, Vec<Section<'_>>)> {
    let (mut head, mut trees) = (Section::default(), Vec::new());
    for line in text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty()) {
        match line.split_once('=').unwrap_or((line, "")) {
            ("end of trees", _) => return Ok((head, trees)),
            ("Tree", _) => trees.push(Section::default()),
            (name, value) => {
                if trees.last_mut().unwrap_or(&mut head).0.insert(name, value).is_some() {
                    refuse!("`{}` is repeated in one section", ringfleet_records::excerpt(name));
                }
            }
        }
    }
    refuse!("it is truncated: the line `end of trees` is missing")
}

/// The activation, and the factor of its argument.
fn output_of(objective: &str) -> Result<(Activation, f64)> {
    let (name, parameter) = objective.split_once(' ').unwrap_or((objective, ""));
    let sigmoid = parameter.strip_prefix("sigmoid:").and_then(|factor| factor.parse().ok());
    Ok(match (name, parameter, sigmoid) {
        ("regression" | "regression_l1" | "huber" | "fair" | "quantile" | "mape", "", _) => (Activation::Identity, 1.0),
        ("lambdarank" | "rank_xendcg" | "custom", "", _) => (Activation::Identity, 1.0),
        ("poisson" | "gamma" | "tweedie", "", _) => (Activation::Exp, 1.0),
        ("cross_entropy", "", _) => (Activation::Sigmoid, 1.0),
        ("binary", _, Some(factor)) => (Activation::Sigmoid, factor),
        _ => refuse!("LightGBM's objective `{}` is not supported", ringfleet_records::excerpt(objective)),
    })
}

/// The splits keep their numbers, and the leaves follow them.
fn read_tree(tree: &Section<'_>, features: usize, set_words: &mut usize) -> Result<Tree> {
    if tree.0.get("is_linear").is_some_and(|is_linear| *is_linear != "0") {
        refuse!("linear trees are not supported");
    }
    let leaves: Vec<f64> = tree.list("leaf_value", tree.count("num_leaves")?)?;
    let splits = leaves.len().saturating_sub(1);
    let (tested, kinds): (Vec<usize>, Vec<u8>) =
        (tree.list("split_feature", splits)?, tree.list("decision_type", splits)?);
    let (lefts, rights): (Vec<i32>, Vec<i32>) = (tree.list("left_child", splits)?, tree.list("right_child", splits)?);
    let thresholds: Vec<f64> = tree.list("threshold", splits)?;
    let (mut ends, mut all_sets) = (Vec::<usize>::new(), Vec::<u32>::new());
    if let sets @ 1.. = tree.count("num_cat")? {
        ends = tree.list("cat_boundaries", sets + 1)?;
        all_sets = tree.list("cat_threshold", ends[sets])?;
    }
    let child = |number: i32| match usize::try_from(number) {
        Ok(split) if split < splits => Ok(split),
        Err(_) if (!number as usize) < leaves.len() => Ok(splits + !number as usize),
        _ => Err(Error::new(format_args!("child {number} is missing"))),
    };

    let mut nodes = Vec::new();
    let mut below: Vec<Node> = leaves.iter().map(|value| Node::Leaf(*value as f32)).collect();
    for at in 0..splits {
        let split = Split { feature: tested[at], left: child(lefts[at])?, right: child(rights[at])? };
        let (kind, threshold) = (kinds[at], thresholds[at]);
        if threshold.is_nan() {
            refuse!("node {at} has the threshold NaN");
        }
        let default_right = kind & DEFAULT_LEFT == 0;
        nodes.push(match kind >> MISSING_SHIFT {
            _ if kind & IS_CATEGORICAL != 0 => {
                let range = ends.get(threshold as usize..).and_then(<[usize]>::first_chunk);
                match range.and_then(|&[start, end]| all_sets.get(start..end)) {
                    None => refuse!("the categories of node {at} are missing"),
                    Some(set) if set.len() > CATEGORIES_MAX as usize / 32 => {
                        refuse!("node {at} has a category that is not below {CATEGORIES_MAX}")
                    }
                    Some(set) => {
                        *set_words += set.len();
                        forest::check_set_words(*set_words)?;
                        split.among(set)
                    }
                }
            }
            // Nothing was missing in training, and NaN counts as zero.
            0 => split.above(threshold, threshold < 0.0),
            1 if default_right == (threshold < 0.0) => split.above(threshold, default_right),
            1 => split.around_zero(threshold, splits + below.len(), &mut below),
            2 => split.above(threshold, default_right),
            _ => refuse!("node {at} has the unknown decision type {kind}"),
        });
    }
    nodes.append(&mut below);
    Tree::new(nodes, features)
}

#[derive(Clone, Copy)]
struct Split {
    feature: usize,
    left: usize,
    right: usize,
}

impl Split {
    /// Categories in the set go left, and all else goes right.
    fn among(self, set: &[u32]) -> Node {
        let test = Test::Among(set.to_vec());
        Node::Split { feature: self.feature, test, nan_passes: false, no: self.right, yes: self.left }
    }

    /// Numbers above the threshold go right.
    fn above(self, threshold: f64, nan_goes_right: bool) -> Node {
        let Self { feature, left, right } = self;
        if threshold == f64::INFINITY {
            let test = Test::AtLeast(f32::NEG_INFINITY);
            return Node::Split { feature, test, nan_passes: !nan_goes_right, no: right, yes: left };
        }
        let nearest = threshold as f32;
        let bound = if threshold.abs() <= ZERO.into() {
            if threshold < 0.0 { -ZERO } else { ZERO.next_up() }
        } else if f64::from(nearest) > threshold {
            nearest
        } else {
            nearest.next_up()
        };
        Node::Split { feature, test: Test::AtLeast(bound), nan_passes: nan_goes_right, no: left, yes: right }
    }

    /// Zero and NaN go to the side where the threshold would not send zero. That makes four ranges, which two levels tell apart.
    /// The lower level is appended to `below`, where the next node has the number `next`.
    fn around_zero(self, threshold: f64, next: usize, below: &mut Vec<Node>) -> Node {
        let (just_below, just_above) = (-f64::from(ZERO), f64::from(ZERO));
        let zero_goes_right = threshold >= 0.0;
        let [low, middle, high] =
            if zero_goes_right { [just_below, just_above, threshold] } else { [threshold, just_below, just_above] };
        below.extend([self.above(low, zero_goes_right), self.above(high, zero_goes_right)]);
        Self { left: next, right: next + 1, ..self }.above(middle, false)
    }
}
