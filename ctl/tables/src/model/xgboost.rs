//! XGBoost's `save_model`, after it has been parsed as JSON or UBJSON.

use std::collections::BTreeMap;

use ringfleet_abi::model::CATEGORIES_MAX;
use serde_json::Value;

use super::forest::{self, Node, Test, Tree};
use super::{Activation, Header, ImportedModel, check_features};
use crate::error::{Error, Result, refuse};

pub(super) fn import(document: &Value, features: usize) -> Result<ImportedModel> {
    let learner = &document["learner"];
    let (parameters, booster) = (&learner["learner_model_param"], &learner["gradient_booster"]);
    match booster["name"].as_str() {
        None if document["tree_info"].is_array() => {
            refuse!("it is from LightGBM's `dump_model`; write the model with `save_model`")
        }
        None => refuse!("it is JSON, but not a model from XGBoost's `save_model`"),
        Some("gbtree") if booster["weight_drop"].is_null() && booster["model"]["weight_drop"].is_null() => {}
        Some("gbtree") => refuse!("XGBoost's booster `dart` is not supported, only `gbtree`"),
        Some(other) => refuse!("XGBoost's booster `{other}` is not supported, only `gbtree`"),
    }
    if let Some(classes @ 2..) = index(&parameters["num_class"]) {
        refuse!("multiclass models are not supported; it has {classes} classes");
    }
    if let Some(outputs @ 2..) = index(&parameters["num_target"]) {
        refuse!("multi-output models are not supported; it has {outputs} outputs");
    }
    let names = learner["feature_names"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let feature_names: Vec<String> = names.map(str::to_owned).collect();
    check_features(member(parameters, "num_feature", index)?, &feature_names, features)?;

    let objective = member(&learner["objective"], "name", Value::as_str)?;
    let output = output_of(objective)?;
    // Since release 3.1 it is a list with a value for each output.
    let base_score = member(parameters, "base_score", |it| it.as_str()?.trim_matches(['[', ']']).parse::<f32>().ok())?;
    let base = match output {
        Activation::Sigmoid => -(1.0 / base_score - 1.0).ln(),
        Activation::Exp => base_score.ln(),
        _ => base_score,
    };

    let (used, note) = used_trees(learner)?;
    let (mut trees, mut set_words) = (Vec::new(), 0);
    for (at, tree) in used.iter().enumerate() {
        let read = read_tree(tree, features, &mut set_words);
        trees.push(read.map_err(|error| error.at(format_args!("tree {at}")))?);
    }
    Ok(ImportedModel {
        words: forest::encode(&Header { features, output, base, scale: 1.0 }, &trees)?,
        description: format!("XGBoost {objective}, {}{note}", forest::describe(&trees)),
        feature_names,
    })
}

fn output_of(objective: &str) -> Result<Activation> {
    Ok(match objective {
        "reg:squarederror"
        | "reg:linear"
        | "reg:squaredlogerror"
        | "reg:pseudohubererror"
        | "reg:absoluteerror"
        | "reg:quantileerror"
        | "binary:logitraw"
        | "rank:pairwise"
        | "rank:ndcg"
        | "rank:map" => Activation::Identity,
        "binary:logistic" | "reg:logistic" => Activation::Sigmoid,
        "count:poisson" | "reg:gamma" | "reg:tweedie" | "survival:cox" | "survival:aft" => Activation::Exp,
        _ => refuse!("XGBoost's objective `{objective}` is not supported"),
    })
}

/// After early stopping, the scikit-learn wrappers predict with the trees up to the best round, and a `Booster` with all.
fn used_trees(learner: &Value) -> Result<(&[Value], &'static str)> {
    let (attributes, model) = (&learner["attributes"], &learner["gradient_booster"]["model"]);
    let trees = member(model, "trees", Value::as_array)?;
    let per_round = index(&model["gbtree_model_param"]["num_parallel_tree"]).unwrap_or(1).max(1);
    let best = index(&attributes["best_iteration"]).map(|round| round.saturating_add(1).saturating_mul(per_round));
    Ok(match best.filter(|best| *best < trees.len()) {
        None => (trees, ""),
        Some(_) if attributes["scikit_learn"].is_null() => (trees, ", including rounds after the best"),
        Some(best) => (&trees[..best], ", up to the best round"),
    })
}

fn read_tree(tree: &Value, features: usize, set_words: &mut usize) -> Result<Tree> {
    if index(&tree["tree_param"]["size_leaf_vector"]).is_some_and(|size| size > 1) {
        refuse!("multi-output trees are not supported");
    }
    let (left, right) = (list(tree, "left_children", Value::as_i64)?, list(tree, "right_children", Value::as_i64)?);
    let (tested, conditions) = (list(tree, "split_indices", index)?, list(tree, "split_conditions", float)?);
    let default_left = list(tree, "default_left", flag)?;
    let is_categorical =
        if tree["split_type"].is_null() { vec![false; left.len()] } else { list(tree, "split_type", flag)? };
    let lengths = [right.len(), tested.len(), conditions.len(), default_left.len(), is_categorical.len()];
    if lengths != [left.len(); 5] {
        refuse!("its lists differ in length");
    }
    let mut sets = if is_categorical.contains(&true) { read_sets(tree, set_words)? } else { BTreeMap::new() };
    let node = |at: usize| {
        let (Ok(no), Ok(yes)) = (usize::try_from(left[at]), usize::try_from(right[at])) else {
            return Node::Leaf(conditions[at]);
        };
        let test = if is_categorical[at] {
            Test::Among(sets.remove(&at).unwrap_or_default())
        } else {
            Test::AtLeast(conditions[at])
        };
        Node::Split { feature: tested[at], test, nan_passes: !default_left[at], no, yes }
    };
    Tree::new((0..left.len()).map(node).collect(), features)
}

/// The categories that go right, by node.
fn read_sets(tree: &Value, set_words: &mut usize) -> Result<BTreeMap<usize, Vec<u32>>> {
    let (nodes, all) = (list(tree, "categories_nodes", index)?, list(tree, "categories", index)?);
    let (starts, sizes) = (list(tree, "categories_segments", index)?, list(tree, "categories_sizes", index)?);
    let mut sets = BTreeMap::new();
    for (at, node) in nodes.into_iter().enumerate() {
        let segment = || all.get(*starts.get(at)?..)?.get(..*sizes.get(at)?);
        let Some(categories) = segment() else { refuse!("the categories of node {node} are missing") };
        let largest = categories.iter().copied().max().unwrap_or(0);
        if largest >= CATEGORIES_MAX as usize {
            refuse!("category {largest} is not below {CATEGORIES_MAX}");
        }
        *set_words += largest / 32 + 1;
        forest::check_set_words(*set_words)?;
        let mut set = vec![0; largest / 32 + 1];
        categories.iter().for_each(|category| set[category / 32] |= 1 << (category % 32));
        sets.insert(node, set);
    }
    Ok(sets)
}

fn member<'a, T>(object: &'a Value, name: &str, read: impl FnOnce(&'a Value) -> Option<T>) -> Result<T> {
    read(&object[name]).ok_or_else(|| Error::new(format_args!("`{name}` is missing or invalid")))
}

fn list<T>(object: &Value, name: &str, read: fn(&Value) -> Option<T>) -> Result<Vec<T>> {
    member(object, name, |items| items.as_array()?.iter().map(read).collect())
}

/// Parameters are strings.
fn index(value: &Value) -> Option<usize> {
    value.as_str().map_or_else(|| value.as_u64()?.try_into().ok(), |text| text.parse().ok())
}

/// From JSON it is still text, so that it is rounded only once.
fn float(value: &Value) -> Option<f32> {
    value.as_str().map_or_else(|| Some(value.as_f64()? as f32), |text| text.parse().ok())
}

fn flag(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| value.as_u64().filter(|number| *number <= 1).map(|number| number == 1))
}
