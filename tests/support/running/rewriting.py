"""A pytest plugin that stops pytest from rewriting the assertions of the product, which has none.

pytest rewrites every module of a distribution that has a pytest plugin. In a new checkout, each worker would spend half
a minute on that. The applications' test packages are still rewritten, so their helpers report failures in detail.
"""

from pathlib import Path

import pytest

APPLICATIONS = Path(__file__).parents[3] / "src" / "consilium" / "applications"


def pytest_addoption(pluginmanager: pytest.PytestPluginManager) -> None:
    """Use the earliest hook, because it runs before any test or fixture imports the product."""
    hook = pluginmanager.rewrite_hook
    if "consilium" in getattr(hook, "_must_rewrite", ()):
        hook._must_rewrite.remove("consilium")
        hook.mark_rewrite(
            *(f"consilium.applications.{path.parent.name}.tests" for path in APPLICATIONS.glob("*/tests"))
        )
