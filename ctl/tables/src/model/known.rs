//! What the libraries write into their files. Anything else is refused, because it may change the predictions.

use serde_json::Value;

use super::trained::Doubt;
use crate::error::{Result, refuse};

/// The members of JSON objects, by the name of the object or of its array. The root has the empty name, and others may hold anything.
pub(super) type Members = [(&'static str, &'static str)];

/// The newest releases whose source these lists and the readers follow. LightGBM's files tell only the version of their format.
pub(super) const XGBOOST_NEWEST: [usize; 2] = [3, 5];
pub(super) const SKLEARN_NEWEST: [usize; 2] = [1, 10];

/// Since release 1.0.
pub(super) const XGBOOST: &Members = &[
    ("", "learner version"),
    ("learner", "attributes feature_names feature_types gradient_booster learner_model_param objective"),
    ("learner_model_param", "base_score boost_from_average num_class num_feature num_target"),
    ("gradient_booster", "gbtree model name weight_drop"),
    ("gbtree", "model name"),
    ("model", "cats gbtree_model_param iteration_indptr tree_info trees weight_drop"),
    ("gbtree_model_param", "num_parallel_tree num_trees size_leaf_vector"),
    ("cats", "enc feature_segments sorted_idx"),
    ("enc", "offsets type utf8_bytes values"),
    (
        "trees",
        "base_weights categories categories_nodes categories_segments categories_sizes default_left id leaf_child_counts \
         leaf_weights left_children loss_changes parents right_children split_conditions split_indices split_type \
         sum_hessian tree_param",
    ),
    ("tree_param", "num_deleted num_feature num_nodes size_leaf_vector"),
    // The misspelt name is that of release 1.6.
    (
        "objective",
        "aft_loss_param expectile_loss_param lambda_rank_param lambdarank_param name poisson_regression_param \
         pseduo_huber_param pseudo_huber_param quantile_loss_param reg_loss_param softmax_multiclass_param ti+ tj- \
         tweedie_regression_param",
    ),
    ("aft_loss_param", "aft_loss_distribution aft_loss_distribution_scale"),
    ("expectile_loss_param", "expectile_alpha"),
    ("poisson_regression_param", "max_delta_step"),
    ("pseudo_huber_param", "huber_slope"),
    ("quantile_loss_param", "quantile_alpha"),
    ("reg_loss_param", "scale_pos_weight"),
    ("softmax_multiclass_param", "num_class"),
    ("tweedie_regression_param", "tweedie_variance_power"),
];

/// As `sklearn_json.py` writes them.
pub(super) const SKLEARN: &Members = &[
    ("", "bases compares_f64 features link release scale scikit-learn trees"),
    ("features", "categories name"),
    ("trees", "feature left missing_left output right sets threshold values"),
];

pub(super) const LIGHTGBM_VERSIONS: &str = "v2 v3 v4";
pub(super) const LIGHTGBM_HEADER: &str = "average_output feature_infos feature_names label_index max_feature_idx \
    monotone_constraints num_class num_tree_per_iteration objective tree tree_sizes version";
pub(super) const LIGHTGBM_TREE: &str = "cat_boundaries cat_threshold decision_type internal_count internal_value \
    internal_weight is_linear leaf_count leaf_value leaf_weight left_child num_cat num_leaves right_child shrinkage \
    split_feature split_gain threshold";

/// Of the three tree operators, without the suffix `_as_tensor`.
pub(super) const ONNX_ATTRIBUTES: &str = "aggregate_function base_values class_ids class_nodeids class_treeids \
    class_weights classlabels_int64s classlabels_strings leaf_targetids leaf_weights membership_values n_targets \
    nodes_falseleafs nodes_falsenodeids nodes_featureids nodes_hitrates nodes_missing_value_tracks_true nodes_modes \
    nodes_nodeids nodes_splits nodes_treeids nodes_trueleafs nodes_truenodeids nodes_values post_transform target_ids \
    target_nodeids target_treeids target_weights tree_roots";

/// A later release may give the same members another meaning.
pub(super) fn doubt_of_release(library: &str, release: &[usize], newest: [usize; 2]) -> Option<(Doubt, String)> {
    let [major, minor] = release.first_chunk::<2>().filter(|it| **it > newest)?;
    let text = format!(
        "it is from {library} {major}.{minor}, which may predict differently from {}.{}, the newest known release; \
         check it on some rows with its predictions",
        newest[0], newest[1]
    );
    Some((Doubt::Release, text))
}

/// Refuses a name that is not among the words of `known`.
pub(super) fn check<'a>(what: &str, known: &str, names: impl IntoIterator<Item = &'a str>) -> Result<()> {
    match names.into_iter().find(|name| !known.split(' ').any(|it| it == *name)) {
        Some(name) => {
            refuse!("its {what} `{}` is unknown, and may change the predictions", ringfleet_records::excerpt(name))
        }
        None => Ok(()),
    }
}

pub(super) fn check_document(members: &Members, document: &Value) -> Result<()> {
    check_member(members, "", document)
}

fn check_member(members: &Members, name: &str, value: &Value) -> Result<()> {
    let Some((_, known)) = members.iter().find(|it| it.0 == name) else { return Ok(()) };
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    for object in values.iter().filter_map(Value::as_object) {
        check("member", known, object.keys().map(String::as_str))?;
        object.iter().try_for_each(|(name, value)| check_member(members, name, value))?;
    }
    Ok(())
}
