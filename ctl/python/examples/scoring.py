# %% [markdown]
# # Score a DataFrame on a local cluster
#
# Run this as a script, or cell by cell in VS Code or Jupytext. It needs the wheel, pandas, PyArrow, scikit-learn and
# XGBoost. The data comes with scikit-learn: 30 measurements of 569 biopsies, by Wolberg, Street and Mangasarian.

# %%
import numpy as np
import ringfleet
import xgboost
from sklearn.datasets import load_breast_cancer
from sklearn.model_selection import train_test_split

biopsies = load_breast_cancer(as_frame=True).frame
train, test = train_test_split(biopsies, random_state=1)

# %% [markdown]
# Train on any columns, up to 64.

# %%
features = [name for name in biopsies if name.startswith("worst")]
model = xgboost.XGBClassifier(n_estimators=100, max_depth=3).fit(train[features], train["target"])

# %% [markdown]
# Start a cluster, apply a set of the built-in type `scorer`, and give it the model. A GPU is used if there is one.

# %%
with ringfleet.LocalCluster() as local:
    local.apply("scorer", {"type": "scorer", "shards": 8})
    scorer = ringfleet.Scorer(local.connect(), model)
    scores = scorer.score(test)

# %% [markdown]
# The actors give what XGBoost gives.

# %%
np.testing.assert_allclose(scores, model.predict_proba(test[features])[:, 1], rtol=1e-5)
print(f"{len(scores)} rows scored, {np.mean((scores > 0.5) == test['target']):.0%} classified correctly")
