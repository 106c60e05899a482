"""Typed hooks find their providers, and work in both directions with applications that name hooks by strings."""

import sys

import pytest

from consilium.appkit import Application, hooks, plugins
from consilium.applications.accounts import hooks as account_hooks
from consilium.applications.rewards.cli import parsers as reward_parsers
from consilium.ledger.errors import Refused
from tests.support.plugin_packages import edit, install_scaffold, site  # noqa: F401

RELEASED_HOOKS = """
from consilium.appkit import plugins
from consilium.ledger.api import SigningKey

KEY = SigningKey(bytes(32))

def earned_by():
    return ("notary.registered",)

def earning_key(text):
    return KEY if text == "a notary's code" else None

def find_payments():
    return plugins.offered("payments"), list(plugins.all_offered("payments"))
"""


@pytest.fixture
def install(site):  # noqa: F811
    """Return a function that installs the notary with more manifest fields and more modules."""

    def install_notary(fields, **modules):
        install_scaffold(site, "notary")
        package = site / "consilium_notary"
        edit(package / "manifest.py", "import Application", "import hooks, Application")
        edit(package / "manifest.py", '    client="client",', f'    client="client", {fields},')
        for name, source in modules.items():
            (package / f"{name}.py").write_text(source, "utf-8")
        return plugins.installed()["notary"]

    return install_notary


def test_a_legacy_application_finds_a_bundled_hook_implementation_by_name(install):
    notary = install('hooks="hooks"', hooks=RELEASED_HOOKS).module("hooks")
    assert notary.find_payments() == (account_hooks.payments, [account_hooks.payments])


def test_every_typed_hook_implementation_is_also_found_by_name():
    for plugin in plugins.installed().values():
        for hook in plugin.manifest.provides:
            assert list(plugins.all_offered(hook.name)) == list(hook.providers()) != []


def test_bundled_code_finds_a_legacy_applications_hook_implementation(install):
    notary = install('hooks="hooks"', hooks=RELEASED_HOOKS).module("hooks")
    facts = [fact for earned_by in hooks.EARNED_BY.providers() for fact in earned_by()]
    assert {"notary.registered", "visit.attended"} <= set(facts)
    assert reward_parsers.activity_key("a notary's code") is notary.KEY


def test_a_legacy_applications_staff_actions_are_served_with_the_bundled_ones(install):
    notary = install('staff_actions="staff"', staff="ACTS = {'stamp': object()}").module("staff")
    actions = plugins.staff_actions()
    assert actions["notary"] is notary.ACTS
    assert actions["prescription"]
    assert actions["visit"]


def test_a_lookup_imports_only_the_applications_that_provide_the_hook(install):
    install('hooks="hooks", provides=(hooks.EARNED_BY,)', hooks=RELEASED_HOOKS)
    assert list(hooks.PAYMENTS.providers()) == [account_hooks.payments]
    assert "consilium_notary.hooks" not in sys.modules
    assert ("notary.registered",) in [earned_by() for earned_by in hooks.EARNED_BY.providers()]


def test_a_listed_hook_that_is_not_defined_is_reported(install):
    install('hooks="hooks", provides=(hooks.EARNED_BY,)', hooks="")
    with pytest.raises(Refused, match=r"application\.broken: .*does not define earned_by"):
        list(hooks.EARNED_BY.providers())


def test_a_hook_without_a_provider_is_refused():
    hook = hooks.Hook("translate")
    assert list(hook.providers()) == []
    with pytest.raises(Refused, match=r"application\.not_offered: translate"):
        hook.provider()


def test_a_hook_implementation_must_be_named_after_its_hook():
    with pytest.raises(ValueError, match="implements the hook take"):
        hooks.TAKE.implement(account_hooks.payments)


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"uses": ("payments",)}, "tuples of hooks"),
        ({"uses": hooks.PAYMENTS}, "tuples of hooks"),
        ({"provides": (hooks.PAYMENTS,)}, "needs the module"),
    ],
)
def test_a_manifest_with_wrong_hooks_is_rejected(fields, message):
    with pytest.raises(ValueError, match=message):
        Application(name="notary", summary="", contracts=("contract",), client="a", commands="b", **fields)
