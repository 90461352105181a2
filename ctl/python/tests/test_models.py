"""Models that each library trains with random options score as its `predict` does. RINGFLEET_SEED gives others."""

import os
import random
import warnings
from collections.abc import Iterator
from typing import Any

import lightgbm
import numpy as np
import onnx
import onnxmltools
import onnxruntime
import pandas as pd
import polars as pl
import pyarrow as pa
import pytest
import ringfleet
import skl2onnx
import xgboost
from onnxmltools.convert.common.data_types import FloatTensorType
from ringfleet import Connection, InvalidError, Scorer
from scipy.sparse import csr_matrix
from sklearn import ensemble, pipeline, preprocessing, tree

SEED = int(os.environ.get("RINGFLEET_SEED", "0"))
CASES = range(int(os.environ.get("RINGFLEET_MODEL_CASES", "24")))
ROWS, HELD = 400, 60
TASKS = ["regression", "positive", "binary", "classes", "classes", "targets"]
EXACT: dict[str, Any] = {"n_estimators": 1, "learning_rate": 1, "n_jobs": 1}
EXACT_LIGHTGBM = EXACT | {"min_data_per_group": 1, "cat_smooth": 0, "cat_l2": 0, "verbose": -1}
EXACT_XGBOOST = EXACT | {"reg_lambda": 0, "enable_categorical": True}


@pytest.fixture(scope="module")
def local() -> Iterator[Connection]:
    with ringfleet.LocalCluster(devices="cpu", workers=1, binary=os.environ["RINGFLEET_BINARY"]) as started:
        started.apply("scorer", {"type": "scorer", "shards": 1})
        yield started.connect()


class Case:
    """Made-up rows with a target, and the source of a test's choices."""

    def __init__(self, library: str, number: int) -> None:
        self.random = random.Random(f"{library} {SEED} {number}")
        self.numpy = np.random.default_rng(self.random.getrandbits(32))
        self.task = self.pick(*TASKS)
        print(f"seed {SEED}, {self.task}")

    def pick(self, *choices: Any) -> Any:
        return self.random.choice(choices)

    def frame(self, *, categories: bool, nulls: bool, ordered: bool = False) -> pd.DataFrame:
        def category(values: list[Any], is_ordered: bool = False) -> Any:
            codes = self.numpy.integers(-1 if nulls else 0, len(values), ROWS)
            return pd.Categorical.from_codes(codes, self.random.sample(values, len(values)), is_ordered)

        columns = {
            "unit price": self.numpy.integers(-300, 300, ROWS) / 100,
            "größe": self.numpy.normal(size=ROWS).astype("f4"),
            "day": 20_260_301 + self.numpy.integers(0, 9, ROWS),
            "is_web": self.numpy.random(ROWS) < 0.5,
        }
        if nulls:
            columns["unit price"][self.numpy.random(ROWS) < 0.2] = np.nan
        if categories:
            columns |= {"plan": category(["NA", "free", "pro", "007", "7"]), "month": category(list(range(1, 13)))}
            columns["zip"] = category([-5, 20, 99_999], ordered)
        return pd.DataFrame({name: columns[name] for name in self.random.sample(sorted(columns), len(columns))})

    def target(self, frame: pd.DataFrame) -> Any:
        ranks = [pd.factorize(column, sort=True)[0] for _, column in frame.items()]
        signal = sum(np.sin(rank * self.random.uniform(5, 15) / (rank.max() + 1)) for rank in ranks)
        signal = signal + self.numpy.normal(size=ROWS) / 2
        return {
            "regression": signal,
            "positive": np.exp(signal / 3),
            "binary": (signal > np.median(signal)).astype(int),
            "classes": pd.qcut(signal, self.pick(3, 4), labels=False),
            "targets": np.column_stack([signal, -signal * signal]),
        }[self.task]

    @property
    def is_classification(self) -> bool:
        return self.task in ("binary", "classes")


def predictions(model: Any, rows: Any) -> Any:
    predicted = getattr(model, "predict_proba", None) or model.predict
    found = predicted(rows)
    return found[:, 1] if len(getattr(model, "classes_", [])) == 2 else found


def assert_scores(scorer: Scorer, rows: Any, expected: Any) -> None:
    np.testing.assert_allclose(scorer.score(rows), expected, rtol=1e-5, atol=1e-5)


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


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("number", CASES)
def test_xgboost(local: Connection, number: int) -> None:
    case = Case("xgboost", number)
    form, method = case.pick("frame", "frame", "array", "sparse"), case.pick("hist", "hist", "approx", "exact")
    frame = case.frame(
        categories=form == "frame" and method != "exact", nulls=form != "sparse" and case.pick(True, False)
    )
    objectives = {
        "positive": ["count:poisson", "reg:gamma", "reg:tweedie"],
        "binary": ["binary:logistic"],
        "classes": ["multi:softprob", "multi:softmax"],
    }
    options = {
        "objective": case.pick(*objectives.get(case.task, ["reg:squarederror", "reg:absoluteerror"])),
        "max_depth": case.pick(1, 3, 6),
        "tree_method": method,
        "max_cat_to_onehot": case.pick(1, 6),
        "gamma": case.pick(0, 2),
        "missing": case.pick(np.nan, np.nan, 0, 1) if form != "sparse" else np.nan,
        "early_stopping_rounds": case.pick(None, 1),
    }
    options |= case.pick({}, {"booster": "dart", "rate_drop": 0.5}, {"num_parallel_tree": 2, "subsample": 0.7})
    if method == "hist" and form != "frame" and "booster" not in options and case.task == "classes":
        options["multi_strategy"] = "multi_output_tree"
    print(form, options)
    rows = {"frame": frame, "array": frame.to_numpy(float) if form != "frame" else None}.get(form)
    rows = csr_matrix(frame.to_numpy(float)) if rows is None else rows
    target = case.target(frame)
    kind = xgboost.XGBClassifier if case.is_classification else xgboost.XGBRegressor
    model = kind(n_estimators=6, learning_rate=0.9, enable_categorical=method != "exact", n_jobs=1, **options)
    model.fit(rows[HELD:], target[HELD:], eval_set=[(rows[:HELD], target[:HELD])], verbose=False)
    assert_as_library(local, model, rows[:HELD])
    local.put_table("scorer.model", model, sample=rows[:HELD], category_values=case.pick(True, False))
    local.put_table(
        "scorer.model",
        model.get_booster(),
        sample=rows[:HELD],
        missing=None if form == "sparse" else options["missing"],
    )


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("number", CASES)
def test_lightgbm(local: Connection, number: int) -> None:
    case = Case("lightgbm", number)
    case.task = "regression" if case.task == "targets" else case.task
    form = case.pick("frame", "frame", "array", "sparse")
    frame = case.frame(categories=form == "frame", nulls=case.pick(True, False), ordered=case.pick(True, False))
    objectives = {
        "regression": ["regression", "huber", "quantile"],
        "positive": ["poisson", "gamma", "tweedie"],
        "binary": ["binary"],
        "classes": ["multiclass", "multiclassova"],
    }
    options = {
        "objective": case.pick(*objectives[case.task]),
        "num_leaves": case.pick(2, 8, 31),
        "sigmoid": case.pick(1, 0.6),
    }
    options |= case.pick({}, {"zero_as_missing": True}, {"use_missing": False})
    options |= case.pick({}, {"boosting_type": "dart"}, {"boosting_type": "rf", "subsample": 0.7, "subsample_freq": 1})
    print(form, options)
    rows = frame if form == "frame" else frame.to_numpy(float)
    rows = csr_matrix(rows) if form == "sparse" else rows
    kind = lightgbm.LGBMClassifier if case.is_classification else lightgbm.LGBMRegressor
    model = kind(n_estimators=5, min_child_samples=3, min_data_per_group=3, verbose=-1, n_jobs=1, **options)
    target = case.target(frame)
    assert_as_library(local, model.fit(rows[HELD:], target[HELD:]), rows[:HELD])
    if form == "frame":
        # A handler's `f32` cannot tell the days apart.
        rows = frame.drop(columns="day")
        model.fit(rows[HELD:], target[HELD:])
        local.put_table("scorer.model", model.booster_, sample=rows[:HELD], category_values=case.pick(True, False))


def sklearn_model(case: Case, kind: str) -> Any:
    options: dict[str, Any] = {"max_depth": case.pick(1, 4, None), "random_state": 1}
    if kind == "HistGradientBoosting":
        options["max_iter"] = 4
        options |= {"loss": case.pick("poisson", "gamma")} if case.task == "positive" else {}
    elif kind != "DecisionTree":
        options["n_estimators"] = 3
    if kind == "GradientBoosting" and case.task == "binary":
        options["loss"] = case.pick("log_loss", "exponential")
    if kind in ("RandomForest", "DecisionTree") and case.is_classification:
        options["class_weight"] = case.pick(None, "balanced")
    print(kind, options)
    name = kind + ("Classifier" if case.is_classification else "Regressor")
    return getattr(tree if kind == "DecisionTree" else ensemble, name)(**options)


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("number", CASES)
def test_scikit_learn(local: Connection, number: int) -> None:
    case = Case("scikit-learn", number)
    boosters = [] if case.task == "targets" else ["GradientBoosting", *["HistGradientBoosting"] * 3]
    kind = case.pick("RandomForest", "ExtraTrees", "DecisionTree", *boosters)
    frame = case.frame(categories=kind.startswith("Hist"), nulls=kind != "GradientBoosting" and case.pick(True, False))
    target = case.target(frame)
    assert_as_library(local, sklearn_model(case, kind).fit(frame[HELD:], target[HELD:]), frame[:HELD])
    rows = frame.drop(columns="day")
    local.put_table("scorer.model", sklearn_model(case, kind).fit(rows[HELD:], target[HELD:]), sample=rows[:HELD])


def run_onnx(model: Any, rows: Any) -> Any:
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads, options.log_severity_level = 1, 3
    found = onnxruntime.InferenceSession(model.SerializeToString(), options).run(None, {"X": rows})[-1]
    if isinstance(found, list):
        found = pd.DataFrame(found).sort_index(axis=1).to_numpy()
    return found[:, -1] if found.shape[1] == 1 or (len(model.graph.output) == 2 and found.shape[1] == 2) else found


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("number", CASES)
def test_onnx_from_converters(local: Connection, number: int) -> None:
    case = Case("onnx", number)
    kind = "RandomForest" if case.task == "targets" else case.pick("RandomForest", "GradientBoosting", "XGB", "LGBM")
    frame = case.frame(categories=False, nulls=kind != "GradientBoosting")
    rows, target = frame.to_numpy("f4"), case.target(frame)
    name, types = kind + ("Classifier" if case.is_classification else "Regressor"), [("X", FloatTensorType([None, 4]))]
    if kind == "XGB":
        options = {"objective": "count:poisson"} if case.task == "positive" else {}
        fitted = getattr(xgboost, name)(n_estimators=3, n_jobs=1, **options).fit(rows[HELD:], target[HELD:])
        model = onnxmltools.convert_xgboost(fitted, initial_types=types)
    elif kind == "LGBM":
        rows[:, 0] = case.numpy.integers(0, 6, ROWS)
        options = {"objective": "poisson"} if case.task == "positive" else {}
        fitted = getattr(lightgbm, name)(n_estimators=3, n_jobs=1, verbose=-1, min_data_per_group=3, **options)
        fitted.fit(rows[HELD:], target[HELD:], categorical_feature=[0])
        model = onnxmltools.convert_lightgbm(fitted, initial_types=types)
    else:
        estimator = sklearn_model(case, kind).set_params(
            **({"loss": "log_loss"} if name == "GradientBoostingClassifier" else {})
        )
        model = skl2onnx.to_onnx(estimator.fit(rows[HELD:], target[HELD:]), rows[:1])
    assert_scores(Scorer(local, model), rows[:HELD], run_onnx(model, rows[:HELD]))


@pytest.mark.parametrize("number", CASES)
def test_onnx_tree_ensemble_with_every_mode(local: Connection, number: int) -> None:
    """Three trees of three branches, which no converter writes yet."""
    case = Case("ensemble", number)
    draw, modes = case.numpy.integers, case.numpy.integers(0, 7, 9)
    # ONNX Runtime keeps a set as a mask of bits, which is wrong for members below 1 and for fractions.
    members = [value for _ in range(sum(modes == 6)) for value in (*case.random.sample(range(1, 4), 2), np.nan)]
    tensors = {"nodes_modes": modes.astype("u1"), "nodes_splits": draw(-2, 3, 9).astype("f4")}
    tensors |= {"leaf_weights": case.numpy.normal(size=12).astype("f4")}
    tensors |= {"membership_values": np.array(members, "f4")} if members else {}
    node = onnx.helper.make_node(
        "TreeEnsemble",
        ["X"],
        ["Y"],
        domain="ai.onnx.ml",
        n_targets=1,
        aggregate_function=case.pick(0, 1),
        tree_roots=[0, 3, 6],
        nodes_featureids=draw(0, 2, 9).tolist(),
        nodes_missing_value_tracks_true=draw(0, 2, 9).tolist(),
        nodes_trueleafs=[0, 1, 1] * 3,
        nodes_falseleafs=[0, 1, 1] * 3,
        nodes_truenodeids=[it for at in range(3) for it in (3 * at + 1, 4 * at, 4 * at + 2)],
        nodes_falsenodeids=[it for at in range(3) for it in (3 * at + 2, 4 * at + 1, 4 * at + 3)],
        leaf_targetids=[0] * 12,
        **{name: onnx.numpy_helper.from_array(array) for name, array in tensors.items()},
    )
    ends = [[onnx.helper.make_tensor_value_info(name, 1, [None, width])] for name, width in (("X", 2), ("Y", 1))]
    graph = onnx.helper.make_graph([node], "trees", *ends)
    model = onnx.helper.make_model(graph, opset_imports=[onnx.helper.make_opsetid("ai.onnx.ml", 5)], ir_version=10)
    rows = case.numpy.choice([*np.arange(-3, 5, 1 if members else 0.5), np.nan], (200, 2)).astype("f4")
    assert_scores(Scorer(local, model), rows, run_onnx(model, rows))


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


def test_what_changes_the_features_before_the_trees_is_refused(local: Connection) -> None:
    rows = np.arange(8, dtype="f4").reshape(4, 2)
    model = pipeline.make_pipeline(preprocessing.StandardScaler(), tree.DecisionTreeRegressor()).fit(rows, rows[:, 0])
    with pytest.raises(InvalidError, match="Pipeline is not supported"):
        Scorer(local, model)
    with pytest.raises(InvalidError, match="`Scaler` is not supported before the trees"):
        Scorer(local, skl2onnx.to_onnx(model, rows))
