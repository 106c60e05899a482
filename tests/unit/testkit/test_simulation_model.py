"""The network simulator's model tolerates a read without a consent only where the exchange allows one."""

import pytest

from consilium.testkit.simulation.model import CATEGORIES, GENERAL, Fact, Item, Model, Person, Provision

STAFF = {"Grey": "North", "House": "South", "Kim": "East"}


@pytest.fixture
def model():
    model = Model(now_ms=lambda: 0, has_left=lambda member: False)
    model.people = {name: Person(name, employer, is_staff=True) for name, employer in STAFF.items()}
    model.people["Ben"] = Person("Ben", "South")
    model.is_opt_out = True
    return model


def possible_readers(model, category=GENERAL):
    record = Item("marker", "Ben", "West", "Condition", category)
    return {name for name in STAFF if model.allows(name, record) is not False}


@pytest.mark.parametrize(
    ("sender", "recipient", "readers"), [("South", "North", {"Grey", "House"}), ("North", "East", {"House"})]
)
def test_only_a_referral_from_the_accounts_holder_opens_the_chart(model, sender, recipient, readers):
    model.note_referral("Ben", sender, recipient)
    assert possible_readers(model) == readers


def test_only_the_holders_of_a_patients_accounts_may_read_without_a_referral(model):
    assert possible_readers(model) == {"House"}
    model.people["Ben2"] = Person("Ben2", "East", linked_account="Ben")
    model.people["Ben"].linked_account = "Ben2"
    assert possible_readers(model) == {"House", "Kim"}


def test_a_treatment_opens_nothing_that_is_sensitive_or_blocked_or_under_opt_in(model):
    model.note_referral("Ben", "South", "North")
    assert possible_readers(model, "hiv") == set()
    model.blocks["block"] = Provision("Ben", "North", CATEGORIES, until_ms=10**9, granted=Fact(True))
    assert possible_readers(model) == {"House"}
    model.is_opt_out = False
    assert possible_readers(model) == set()
