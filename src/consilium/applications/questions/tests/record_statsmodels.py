"""Record what statsmodels computes on the pooled rows of the generated patients, for `test_regression`.

statsmodels is not a dependency. To record again, install it and run this module.
"""

import json
from pathlib import Path

from consilium.applications.questions.tests.consortium import generated

RECORDED = Path(__file__).with_name("statsmodels.json")
SITES = [generated(count, seed) for seed, count in enumerate((150, 40, 7))]
TERMS = ["age", "sex", "bmi", "smoking"]
OUTCOMES = {"linear": "systolic", "logistic": "systolic >= 140", "poisson": "visits"}


def record():
    import statsmodels.api as sm

    people = [one for site in SITES for one in site]
    design = [
        [
            1,
            one["age"],
            one["sex"] == "male",
            one["bmi"],
            one["smoking"] == "former",
            one["smoking"] == "current",
        ]
        for one in people
    ]
    systolic, visits = ([one[name] for one in people] for name in ("systolic", "visits"))
    fits = {
        "linear": sm.OLS(systolic, design).fit(),
        "logistic": sm.GLM([int(one >= 140) for one in systolic], design, sm.families.Binomial()).fit(
            tol=1e-13
        ),
        "poisson": sm.GLM(visits, design, sm.families.Poisson()).fit(tol=1e-13),
    }
    recorded = {
        name: {
            "estimate": fit.params.tolist(),
            "standard_error": fit.bse.tolist(),
            "low": fit.conf_int()[:, 0].tolist(),
            "high": fit.conf_int()[:, 1].tolist(),
            "deviance": float(fit.ssr if name == "linear" else fit.deviance),
        }
        for name, fit in fits.items()
    }
    RECORDED.write_text(json.dumps({"version": sm.__version__, **recorded}, indent=1) + "\n")


if __name__ == "__main__":
    record()
