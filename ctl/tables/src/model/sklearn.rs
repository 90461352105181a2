//! scikit-learn's trees. The library has no format but pickles, so `sklearn_json.py` of the Python package writes them as JSON.

use serde_json::Value;

use super::forest::{self, Node, Test, Tree};
use super::json::{double, flag, float, index, items, list, member, text};
use super::trained::{Feature, Link, Sum, Trained};
use super::{Activation, known};
use crate::error::{Result, refuse};

/// The member that marks the format, and names the estimator.
pub(super) const MARK: &str = "scikit-learn";

pub(super) fn read(document: &Value) -> Result<Trained> {
    known::check_document(known::SKLEARN, document)?;
    let feature = |it: &Value| {
        let (name, categories) = (text(&it["name"])?, items(&it["categories"], text)?);
        Some(Feature { name, categories, takes_values: true, ..Feature::default() })
    };
    let features = list(document, "features", feature)?;
    let link = Link::from(member(document, "link", Value::as_str)?.parse::<Activation>()?);
    let mut sums = list(document, "bases", |base| Some(Sum { base: float(base)?, trees: Vec::new() }))?;
    let (mut set_words, mut nodes) = (0, 0);
    for (at, tree) in member(document, "trees", Value::as_array)?.iter().enumerate() {
        let added = add_tree(tree, features.len(), &mut sums, [&mut set_words, &mut nodes]);
        added.map_err(|error| error.at(format_args!("tree {at}")))?;
    }
    sums.iter_mut().for_each(|sum| forest::sort_by_depth(&mut sum.trees));
    let library = format!("{MARK} {}", member(document, MARK, Value::as_str)?);
    let (scale, compares_f64) = (member(document, "scale", double)?, member(document, "compares_f64", flag)?);
    let mut model = Trained { scale, compares_f64, ..Trained::of_trees(&library, features, sums, link)? };
    let release = items(&document["release"], index).unwrap_or_default();
    model.doubts.extend(known::doubt_of_release(MARK, &release, known::SKLEARN_NEWEST));
    Ok(model)
}

/// A tree has values for one or more outputs, from `output` on. `sets` has the categories that do not go where a missing value goes.
fn add_tree(tree: &Value, features: usize, sums: &mut [Sum], [set_words, nodes]: [&mut usize; 2]) -> Result<()> {
    let (left, right) = (list(tree, "left", Value::as_i64)?, list(tree, "right", Value::as_i64)?);
    let (tested, thresholds) = (list(tree, "feature", Value::as_i64)?, list(tree, "threshold", double)?);
    let (missing_left, outputs) = (list(tree, "missing_left", flag)?, list(tree, "values", |it| items(it, float))?);
    let lengths = [right.len(), tested.len(), thresholds.len(), missing_left.len()];
    if lengths.into_iter().chain(outputs.iter().map(Vec::len)).any(|length| length != left.len()) {
        refuse!("its lists differ in length");
    }
    let Some(sums) = sums.get_mut(member(tree, "output", index)?..).and_then(|it| it.get_mut(..outputs.len())) else {
        refuse!("it has values for an output that the model lacks")
    };
    for (sum, values) in sums.iter_mut().zip(outputs) {
        forest::count_nodes(nodes, left.len())?;
        let node = |at: usize| {
            let [Ok(left), Ok(right), Ok(feature)] = [left[at], right[at], tested[at]].map(usize::try_from) else {
                return Ok(Node::Leaf(values[at]));
            };
            let Some(categories) = items(&tree["sets"][at.to_string()], index) else {
                return Ok(Node::above(feature, thresholds[at], !missing_left[at], [left, right]));
            };
            let [no, yes] = if missing_left[at] { [left, right] } else { [right, left] };
            let test = Test::Among(forest::checked_set(&categories, set_words)?);
            Ok(Node::Split { feature, test, nan_passes: false, no, yes })
        };
        sum.trees.push(Tree::new((0..left.len()).map(node).collect::<Result<_>>()?, features)?);
    }
    Ok(())
}
