"""Models that each library trains with random options score as its `predict` does, or are refused by name.

run.sh runs this file on the newest releases too, so it needs neither conftest.py nor ONNX.
"""

import re
import warnings
from collections import Counter
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

import lightgbm
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
import sklearn
import xgboost
from model_cases import CASES, HELD, ROWS, Case, assert_scores, scoring_cluster
from ringfleet import Connection, InvalidError, Scorer
from scipy.sparse import csr_matrix
from sklearn import calibration, ensemble, pipeline, preprocessing, tree

XGBOOST, SKLEARN = (tuple(map(int, re.findall(r"\d+", it.__version__)[:2])) for it in (xgboost, sklearn))
EXACT: dict[str, Any] = {"n_estimators": 1, "learning_rate": 1, "n_jobs": 1}
EXACT_LIGHTGBM = EXACT | {"min_data_per_group": 1, "cat_smooth": 0, "cat_l2": 0, "verbose": -1}
EXACT_XGBOOST = EXACT | {"reg_lambda": 0, "enable_categorical": True}


@pytest.fixture(scope="module")
def local() -> Iterator[Connection]:
    with scoring_cluster() as connection:
        yield connection


def predictions(model: Any, rows: Any) -> Any:
    found = (getattr(model, "predict_proba", None) or model.predict)(rows)
    return found[:, 1] if len(getattr(model, "classes_", [])) == 2 and found.ndim == 2 else found


def assert_as_library(local: Connection, model: Any, held: Any) -> None:
    """Without a sample to learn from, and also in another form of table whose categories have other codes."""
    scorer, expected = Scorer(local, model), predictions(model, held)
    assert_scores(scorer, held, expected)
    if isinstance(held, pd.DataFrame):
        few = held[held.columns[::-1]][:4].copy()
        for name in few.select_dtypes("category"):
            few[name] = few[name].cat.remove_unused_categories()
        assert_scores(scorer, pa.table(few), expected[:4])
        assert_scores(scorer, few, expected[:4])


def refused(local: Connection, model: Any, words: str) -> str:
    with pytest.raises(InvalidError, match=words):
        Scorer(local, model)
    return "refused"


def with_surprises(case: Case, held: Any) -> Any:
    """Adds what training may have lacked: missing values, and a category."""
    if not isinstance(held, pd.DataFrame):
        return held
    held = held.copy()
    held.loc[case.numpy.random(HELD) < 0.2, "größe"] = np.nan
    if "plan" in held:
        held["plan"] = held["plan"].cat.add_categories("new")
        held.loc[case.numpy.random(HELD) < 0.2, "plan"] = case.pick("new", np.nan)
    return held


def squared_error(target: Any, predicted: Any) -> Any:
    return predicted - target, np.ones_like(predicted)


def xgboost_options(case: Case, method: str, has_categories: bool) -> dict[str, Any]:
    def named(*objectives: Any) -> list[dict[str, Any]]:
        return [{"objective": objective} for objective in objectives]

    levels = case.pick(0.3, 0.8, [0.4, 0.5, 0.6])
    regressions = named("reg:squarederror", "reg:absoluteerror", "reg:pseudohubererror", squared_error)
    regressions += [{"objective": "reg:quantileerror", "quantile_alpha": levels}] * 2
    regressions += [{"objective": "reg:expectileerror", "expectile_alpha": levels}] * 2 * (XGBOOST >= (3, 3))
    objectives = {
        "regression": regressions,
        "positive": named("count:poisson", "reg:gamma", "reg:tweedie", "reg:squaredlogerror", "survival:cox"),
        "binary": named("binary:logistic", "reg:logistic", "binary:logitraw", "binary:hinge", "rank:ndcg", "rank:map"),
        "classes": named("multi:softprob", "multi:softmax"),
        "targets": named("reg:squarederror", "reg:absoluteerror"),
    }
    options = case.pick(*objectives[case.task]) | {
        "max_depth": case.pick(1, 3, 6),
        "tree_method": method,
        "max_cat_to_onehot": case.pick(1, 6),
        "gamma": case.pick(0, 2),
        "early_stopping_rounds": case.pick(None, 1),
        "base_score": case.pick(None, None, 0.2, 1e-9 if case.task == "binary" else 3),
        "lambdarank_unbiased": case.pick(True, False),
        "grow_policy": case.pick("depthwise", "lossguide"),
    }
    dropouts = [{"booster": "dart", "rate_drop": 0.5}, {"rate_drop": 0.5, "normalize_type": "forest"}]
    options |= case.pick({}, {"num_parallel_tree": 2, "subsample": 0.7}, *dropouts)
    has_vectors = XGBOOST >= (3, 4) or (not has_categories and "booster" not in options and case.task == "classes")
    if method == "hist" and has_vectors and case.task in ("classes", "targets"):
        options["multi_strategy"] = case.pick("one_output_per_tree", "multi_output_tree", "multi_output_tree")
    return options


def xgboost_case(local: Connection, case: Case) -> str:
    form, method = case.pick("frame", "frame", "array", "sparse"), case.pick("hist", "hist", "approx", "exact")
    has_categories = form == "frame" and method != "exact"
    options = xgboost_options(case, method, has_categories)
    options["missing"] = case.pick(np.nan, np.nan, 0, 1) if form != "sparse" else np.nan
    print(form, options)
    frame = case.frame(categories=has_categories, nulls=case.pick(form != "sparse", False), unusual=XGBOOST >= (3, 4))
    rows = frame if form == "frame" else frame.to_numpy(float)
    rows = csr_matrix(rows) if form == "sparse" else rows
    target, objective = case.target(frame), str(options["objective"])
    kind = xgboost.XGBClassifier if objective.startswith(("binary", "multi")) else xgboost.XGBRegressor
    kind, groups = (
        (xgboost.XGBRanker, {"group": [ROWS - HELD], "eval_group": [[HELD]]}) if "rank:" in objective else (kind, {})
    )
    model = kind(n_estimators=6, learning_rate=0.9, enable_categorical=method != "exact", n_jobs=1, **options)
    model.fit(rows[HELD:], target[HELD:], eval_set=[(rows[:HELD], target[:HELD])], verbose=False, **groups)
    if objective == "binary:hinge":
        return refused(local, model, "objective `binary:hinge`")
    if isinstance(options.get("expectile_alpha"), list):
        return refused(local, model, "several expectiles")
    if isinstance(options.get("quantile_alpha"), list) and XGBOOST >= (3, 4):
        return refused(local, model, "several quantiles")
    assert_as_library(local, model, rows[:HELD])
    local.put_table("scorer.model", model, sample=rows[:HELD], category_values=case.pick(True, False))
    missing = None if form == "sparse" else options["missing"]
    local.put_table("scorer.model", model.get_booster(), sample=rows[:HELD], missing=missing)
    return "equal"


def lightgbm_case(local: Connection, case: Case) -> str:
    case.task = "regression" if case.task == "targets" else case.task
    form = case.pick("frame", "frame", "array", "sparse")
    frame = case.frame(categories=form == "frame", nulls=case.pick(True, False), ordered=case.pick(True, False))
    objectives = {
        "regression": ["regression", "regression_l1", "huber", "fair", "quantile", "mape", squared_error],
        "positive": ["poisson", "gamma", "tweedie"],
        "binary": ["binary", "binary", "cross_entropy", "cross_entropy_lambda", "lambdarank", "rank_xendcg"],
        "classes": ["multiclass", "multiclassova"],
    }
    objective = case.pick(*objectives[case.task])
    options = {"objective": objective, "num_leaves": case.pick(2, 8, 31), "sigmoid": case.pick(1, 0.6)}
    options |= case.pick({}, {"zero_as_missing": True}, {"use_missing": False})
    boosters = [{}, {"boosting_type": "dart"}, {"data_sample_strategy": "goss"}, {"early_stopping_round": 1}]
    boosters += [] if callable(objective) else [{"boosting_type": "rf", "subsample": 0.7, "subsample_freq": 1}]
    options |= case.pick(*boosters)
    harmless = [{}, {"extra_trees": True}, {"boost_from_average": False}, {"use_quantized_grad": True}]
    options |= case.pick(*harmless * 2, {"path_smooth": 9}, {"reg_sqrt": True}, {"pred_early_stop": True})
    if objective in ("regression", "poisson", "binary") and not options.get("zero_as_missing"):
        options["linear_tree"] = case.pick(False, False, True)
    print(form, options)
    rows = frame if form == "frame" else frame.to_numpy(float)
    rows = csr_matrix(rows) if form == "sparse" else rows
    kind = lightgbm.LGBMClassifier if case.is_classification else lightgbm.LGBMRegressor
    kind, groups = (
        (lightgbm.LGBMRanker, {"group": [ROWS - HELD], "eval_group": [[HELD]]})
        if "rank" in str(objective)
        else (kind, {})
    )
    model = kind(
        n_estimators=5, learning_rate=0.7, min_child_samples=3, min_data_per_group=3, verbose=-1, n_jobs=1, **options
    )
    target = case.target(frame)

    def fit(rows: Any) -> Any:
        return model.fit(
            rows[HELD:],
            target[HELD:],
            eval_set=[(rows[:HELD], target[:HELD])],
            eval_metric=None if case.task != "regression" else "l2",
            **groups,
        )

    fit(rows)
    for is_refused, words in [
        (options.get("pred_early_stop"), "`pred_early_stop`"),
        (objective == "cross_entropy_lambda", "objective `cross_entropy_lambda`"),
        (
            options.get("reg_sqrt") and objective in ("regression", "regression_l1", "fair", "quantile", "mape"),
            " sqrt`",
        ),
        (options.get("linear_tree"), "linear trees"),
    ]:
        if is_refused:
            return refused(local, model, words)
    assert_as_library(local, model, with_surprises(case, rows[:HELD]))
    if form == "frame":
        # A handler's `f32` cannot tell the days apart.
        rows = frame.drop(columns="day")
        local.put_table("scorer.model", fit(rows).booster_, sample=rows[:HELD], category_values=case.pick(True, False))
    return "equal"


def sklearn_options(case: Case, kind: str, has_categories: bool) -> dict[str, Any]:
    options: dict[str, Any] = {"max_depth": case.pick(1, 4, 7), "max_leaf_nodes": case.pick(None, 9), "random_state": 1}
    options |= {"categorical_features": "from_dtype"} if has_categories else {}
    options |= {"n_estimators": 3} if kind in ("RandomForest", "ExtraTrees", "GradientBoosting") else {}
    if case.is_classification and kind != "GradientBoosting":
        options["class_weight"] = case.pick(None, "balanced")
    if case.task != "classes" and case.task != "targets" and kind != "GradientBoosting" and case.pick(True, False):
        options["monotonic_cst"] = "größe"
    if kind == "HistGradientBoosting":
        losses = {"regression": ["squared_error", "absolute_error", "quantile"], "positive": ["poisson", "gamma"]}
        options |= {"max_iter": 4, "loss": case.pick(*losses.get(case.task, ["log_loss"]))}
        options |= {"early_stopping": case.pick(True, False), "n_iter_no_change": 1, "max_bins": case.pick(80, 255)}
        options |= {"quantile": 0.8} if options["loss"] == "quantile" else {}
    elif kind == "GradientBoosting":
        losses = {"binary": ["log_loss", "exponential"], "classes": ["log_loss"]}
        options["loss"] = case.pick(*losses.get(case.task, ["squared_error", "absolute_error", "huber", "quantile"]))
        own = tree.DecisionTreeClassifier if case.is_classification else tree.DecisionTreeRegressor
        options |= {"init": case.pick(None, None, "zero", own(max_depth=1)), "n_iter_no_change": case.pick(None, 1)}
    else:
        options["ccp_alpha"] = case.pick(0, 0.002)
        options |= {"criterion": "poisson"} if case.task == "positive" else {}
    return options


def sklearn_case(local: Connection, case: Case) -> str:
    boosters = [] if case.task == "targets" else ["GradientBoosting", *["HistGradientBoosting"] * 2]
    kind = case.pick("RandomForest", "ExtraTrees", "DecisionTree", "ExtraTree", *boosters)
    # The best split of categories is known only for one output.
    takes_categories = kind.startswith("Extra") or (
        kind != "GradientBoosting" and case.task not in ("classes", "targets")
    )
    has_categories = (kind.startswith("Hist") or (takes_categories and SKLEARN >= (1, 10))) and case.pick(
        True, True, False
    )
    frame = case.frame(categories=has_categories, nulls=kind != "GradientBoosting" and case.pick(True, False))
    target, options = case.target(frame), sklearn_options(case, kind, has_categories)
    print(kind, options)
    name = kind + ("Classifier" if case.is_classification else "Regressor")

    def fit(rows: pd.DataFrame) -> Any:
        model = getattr(tree if kind.endswith("Tree") else ensemble, name)(**options)
        if "monotonic_cst" in options:
            model.monotonic_cst = (rows.columns == options["monotonic_cst"]).astype(int)
        return model.fit(rows[HELD:], target[HELD:])

    if options.get("init") not in (None, "zero"):
        return refused(local, fit(frame), "`init` estimator")
    held = frame[:HELD] if kind == "GradientBoosting" else with_surprises(case, frame[:HELD])
    assert_as_library(local, fit(frame), held)
    rows = frame.drop(columns="day")
    local.put_table("scorer.model", fit(rows), sample=held.drop(columns="day"))
    return "equal"


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("run", [xgboost_case, lightgbm_case, sklearn_case])
def test_a_model_scores_as_in_its_library_or_is_refused(
    local: Connection, run: Callable[[Connection, Case], str]
) -> None:
    outcomes = Counter(run(local, Case(run.__name__, number)) for number in CASES)
    print(outcomes)
    assert outcomes["equal"] >= len(CASES) * 0.6


@pytest.mark.parametrize("model", [lightgbm.LGBMRegressor(**EXACT_LIGHTGBM), xgboost.XGBRegressor(**EXACT_XGBOOST)])
def test_categories_come_in_any_form(local: Connection, model: Any) -> None:
    target = [0, 1, 0, 1] * 40
    for values in (["a", "b", "c"], ["Bern", "Genève", "Zürich"], [10, 20, 30]):
        frame = pd.DataFrame({"plan": pd.Categorical([*values, None] * 40)})
        scorer, rows = Scorer(local, model.fit(frame, target)), frame[:4]
        forms = [rows, pd.DataFrame({"plan": [*values, None]}), rows.assign(plan=rows.plan.cat.codes)]
        if isinstance(values[0], str):
            forms += [
                pl.DataFrame({"plan": [*values, None]}, {"plan": kind}) for kind in (pl.Categorical, pl.Enum(values))
            ]
        for form in forms:
            assert_scores(scorer, form, target[:4])
    with pytest.warns(UserWarning, match="has not seen, which count as missing: 40"):
        assert_scores(scorer, pd.DataFrame({"plan": pd.Categorical([40, 10])}), [1, 0])


def test_numbers_that_may_be_codes_or_categories_are_warned_of(local: Connection) -> None:
    frame = pd.DataFrame({"month": pd.Categorical([1, 2, 3] * 40)})
    model, either = lightgbm.LGBMRegressor(**EXACT_LIGHTGBM).fit(frame, [0, 1, 0] * 40), pd.DataFrame({"month": [1, 2]})
    with pytest.warns(UserWarning, match="taken for codes"):
        assert_scores(Scorer(local, model), either, [1, 0])
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert_scores(Scorer(local, model, category_values=True), either, [0, 1])
        assert_scores(Scorer(local, model, category_values=False), either, [1, 0])


def test_columns_have_any_names_and_a_wrong_order_is_refused(local: Connection) -> None:
    spaced, target = pd.DataFrame({"unit price": [1, 2, 3] * 40, "age": 0}), [0, 1, 0] * 40
    model = lightgbm.LGBMRegressor(**EXACT_LIGHTGBM).fit(spaced, target)
    for rows in (spaced, spaced.set_index("age"), spaced.to_numpy(), spaced.to_numpy().tolist()):
        assert_scores(Scorer(local, model), rows, target)
    with pytest.raises(InvalidError, match="the model's order"):
        Scorer(local, model, features=["age", "unit price"])
    with pytest.raises(InvalidError, match=r"the shape \(3,\)"):
        Scorer(local, model).score(np.zeros(3))
    numbered = pd.DataFrame([1, 2, 3] * 40)
    assert_scores(Scorer(local, xgboost.XGBRegressor(**EXACT_XGBOOST).fit(numbered, target)), numbered, target)


def test_a_sample_tells_what_the_file_cannot_or_refuses_the_model(local: Connection) -> None:
    rows, target = csr_matrix([[0.0], [1.0]] * 20), [0, 1] * 20
    model = xgboost.XGBRegressor(**EXACT_XGBOOST).fit(rows, target)
    with pytest.warns(UserWarning, match="sparse matrix"):
        local.put_table("scorer.model", model)
    assert_scores(Scorer(local, model, sample=rows), rows.toarray(), target)

    version = local.table("scorer.model").version
    days = pd.DataFrame({"day": [20260301, 20260302, 20260303, 20260304] * 20})
    model = lightgbm.LGBMRegressor(**EXACT_LIGHTGBM).fit(days, [0, 1, 1, 0] * 20)
    with pytest.raises(InvalidError, match="`day` is 20260303"):
        local.put_table("scorer.model", model, sample=days)
    with pytest.raises(InvalidError, match="differs from the predictions in 40 of 80 rows"):
        Scorer(local, model, sample=days, predictions=np.zeros(80))
    with pytest.raises(InvalidError, match="pass the library's `predictions`"):
        local.put_table("scorer.model", model.booster_.model_to_string().encode(), sample=days)
    assert local.table("scorer.model").version == version
    assert_scores(Scorer(local, model, sample=days), days[:4], [0, 1, 1, 0])


def test_what_changes_the_features_or_the_predictions_outside_the_trees_is_refused(local: Connection) -> None:
    rows, target = np.arange(40, dtype="f4").reshape(20, 2), [0, 1] * 10
    scaled = pipeline.make_pipeline(preprocessing.StandardScaler(), tree.DecisionTreeRegressor())
    refused(local, scaled.fit(rows, target), "Pipeline is not supported")
    calibrated = calibration.CalibratedClassifierCV(tree.DecisionTreeClassifier(), cv=2)
    refused(local, calibrated.fit(rows, target), "CalibratedClassifierCV is not supported")
    for kind, options, method in [
        (ensemble.RandomForestRegressor, {"n_estimators": 1}, "predict"),
        (ensemble.GradientBoostingClassifier, {"n_estimators": 1}, "decision_function"),
        (xgboost.XGBClassifier, EXACT_XGBOOST, "predict_proba"),
        (lightgbm.LGBMRegressor, EXACT_LIGHTGBM, "predict"),
    ]:
        plain = type("Plain", (kind,), {})(**options).fit(rows, target)
        assert_scores(Scorer(local, plain), rows, predictions(plain, rows))
        own = type("Own", (kind,), {method: lambda self, rows: rows})(**options).fit(rows, target)
        refused(local, own, f"Own has its own `{method}`")


def test_what_a_later_scikit_learn_may_add_is_refused(local: Connection) -> None:
    rows, target = pd.DataFrame({"plan": pd.Categorical(["a", "b"] * 20)}), [0, 1] * 20

    class Later(tree.DecisionTreeRegressor):
        __module__ = "sklearn.tree"

        def __init__(self, shrinkage: float = 0) -> None:
            super().__init__()
            self.shrinkage = shrinkage

    assert_scores(Scorer(local, Later().fit([[0], [1]], [2, 3])), [[0], [1]], [2, 3])
    refused(local, Later(0.5).fit([[0], [1]], [2, 3]), "parameter `shrinkage` is unknown")

    model = ensemble.HistGradientBoostingRegressor(max_iter=1).fit(rows, target)
    predictor = model._predictors[0][0]
    predictor.nodes["is_categorical"][0] = 2
    refused(local, model, "kind of split 2 is unknown")
    predictor.nodes = np.zeros(1, [("slope", "f8")])
    refused(local, model, "`slope` is unknown")

    model = tree.DecisionTreeRegressor().fit([[0], [1]], [2, 3])
    fields = [("left_child", "i8"), ("feature", "i8"), ("left_cat_bitset", "u4"), ("split_kind", "i1")]
    for nodes, words in [(np.array([(1, 0, 0, 3)], fields), "kind of split 3"), (predictor.nodes, "`slope`")]:
        model.tree_ = SimpleNamespace(value=model.tree_.value, __getstate__=lambda nodes=nodes: {"nodes": nodes})
        refused(local, model, f"{words} is unknown")


def test_scikit_learn_takes_none_for_a_category_but_a_null_is_missing_to_us(local: Connection) -> None:
    def fit(target: list[int]) -> Any:
        options = {"categorical_features": ["plan"], "max_iter": 1, "max_depth": 1}
        return ensemble.HistGradientBoostingRegressor(**options).fit(rows, target * 30)

    rows = pd.DataFrame({"plan": pd.Series(["a", "b", None] * 30, dtype=object)})
    refused(local, fit([0, 0, 1]), "taken None in `plan` for a category")
    assert_scores(Scorer(local, fit([1, 0, 0])), rows, fit([1, 0, 0]).predict(rows))
