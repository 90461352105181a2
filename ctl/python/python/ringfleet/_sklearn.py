"""Writes scikit-learn's trees as the JSON that `ctl/tables/src/model/sklearn.rs` reads."""

from __future__ import annotations

import json
from typing import Any

from ._convert import is_a
from ._errors import InvalidError

_LINKS = {"IdentityLink": "identity", "LogLink": "exp", "LogitLink": "sigmoid", "MultinomialLogit": "softmax"}


def as_json(model: Any) -> bytes:
    def is_one(module: str, *stems: str) -> bool:
        return any(is_a(model, module, stem + task) for stem in stems for task in ("Classifier", "Regressor"))

    if is_one("sklearn.ensemble", "RandomForest", "ExtraTrees") or is_one("sklearn.tree", "DecisionTree"):
        write = _forest
    elif is_one("sklearn.ensemble", "HistGradientBoosting"):
        write = _histogram
    elif is_one("sklearn.ensemble", "GradientBoosting"):
        write = _boosting
    else:
        raise InvalidError(
            f"scikit-learn's {type(model).__name__} is not supported, only its decision trees, random forests, extra "
            "trees and gradient boosting; of a pipeline or search, pass the final estimator and the features it gets"
        )
    if not hasattr(model, "n_features_in_"):
        raise InvalidError(f"the {type(model).__name__} has not been fitted")
    if len(getattr(model, "classes_", "..")) == 1:
        raise InvalidError("the classifier has seen only one class")
    names = getattr(model, "feature_names_in_", [""] * model.n_features_in_)
    features = [{"name": str(name), "categories": []} for name in names]
    document = {"scikit-learn": type(model).__name__, "features": features, "scale": 1, "compares_f64": False}
    return json.dumps(document | write(model, features)).encode()


def _tree(tree: Any, values: Any, output: int) -> dict[str, Any]:
    """`values` has a row for each node, and a column for each output from `output` on."""
    missing_left = getattr(tree, "missing_go_to_left", None)
    return {
        "left": tree.children_left.tolist(),
        "right": tree.children_right.tolist(),
        "feature": tree.feature.tolist(),
        "threshold": tree.threshold.tolist(),
        "missing_left": [False] * tree.node_count if missing_left is None else missing_left.astype(bool).tolist(),
        "values": values.T.tolist(),
        "output": output,
    }


def _forest(model: Any, features: list[dict[str, Any]]) -> dict[str, Any]:
    is_classifier = hasattr(model, "classes_")
    if is_classifier and model.n_outputs_ > 1:
        raise InvalidError("a classifier of several targets is not supported; fit one for each")

    def values(tree: Any) -> Any:
        if not is_classifier:
            return tree.value[:, :, 0]
        shares = tree.value[:, 0] / tree.value[:, 0].sum(axis=1, keepdims=True).clip(1e-300)
        return shares[:, 1:] if shares.shape[1] == 2 else shares

    trees = [_tree(it.tree_, values(it.tree_), 0) for it in getattr(model, "estimators_", [model])]
    return {"link": "identity", "bases": [0] * len(trees[0]["values"]), "scale": 1 / len(trees), "trees": trees}


def _link(model: Any) -> dict[str, Any]:
    name = type(model._loss.link).__name__
    if name == "HalfLogitLink":
        return {"link": "sigmoid", "scale": 2}
    if name not in _LINKS:
        raise InvalidError(f"the link {name} is not supported")
    return {"link": _LINKS[name]}


def _boosting(model: Any, features: list[dict[str, Any]]) -> dict[str, Any]:
    import numpy

    if model.init not in (None, "zero"):
        raise InvalidError("gradient boosting from an `init` estimator is not supported")
    bases = model._raw_predict_init(numpy.zeros((1, model.n_features_in_), numpy.float32))[0].tolist()
    trees = [
        _tree(it.tree_, it.tree_.value[:, :, 0] * model.learning_rate, output)
        for stage in model.estimators_
        for output, it in enumerate(stage)
    ]
    return _link(model) | {"bases": bases, "trees": trees}


def _histogram(model: Any, features: list[dict[str, Any]]) -> dict[str, Any]:
    import numpy

    categorical = [] if model.is_categorical_ is None else numpy.flatnonzero(model.is_categorical_).tolist()
    if categorical and getattr(model, "_preprocessor", None) is None:
        raise InvalidError("categorical features need scikit-learn 1.4 or later")
    # Its preprocessor encodes the categorical columns, and moves them to the front.
    order = categorical + [at for at in range(len(features)) if at not in categorical]
    if categorical:
        for at, known in zip(categorical, model._preprocessor.named_transformers_["encoder"].categories_, strict=True):
            features[at]["categories"] = [str(it) for it in known.tolist() if str(it) not in ("nan", "None", "<NA>")]

    def tree(predictor: Any, output: int) -> dict[str, Any]:
        nodes, sets = predictor.nodes, {}
        for at in numpy.flatnonzero(nodes["is_categorical"] & ~nodes["is_leaf"]).tolist():
            left = predictor.raw_left_cat_bitsets[nodes["bitset_idx"][at]].tolist()
            codes = range(len(features[order[nodes["feature_idx"][at]]]["categories"]))
            sets[at] = [code for code in codes if left[code // 32] >> code % 32 & 1 != nodes["missing_go_to_left"][at]]
        return {
            "left": numpy.where(nodes["is_leaf"], -1, nodes["left"].astype(int)).tolist(),
            "right": nodes["right"].tolist(),
            "feature": [order[at] for at in nodes["feature_idx"]],
            "threshold": nodes["num_threshold"].tolist(),
            "missing_left": nodes["missing_go_to_left"].tolist(),
            "values": [nodes["value"].tolist()],
            "output": output,
            "sets": sets,
        }

    trees = [tree(it, output) for stage in model._predictors for output, it in enumerate(stage)]
    return _link(model) | {
        "bases": numpy.ravel(model._baseline_prediction).tolist(),
        "trees": trees,
        "compares_f64": True,
    }
