"""A demo shows the errors that it expects, and fails on any other outcome."""

from io import StringIO

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.ledger.errors import Refused


async def action(code):
    if code:
        raise Refused(code, "in a test")


def stage(output):
    return Stage([], Teller(Console(file=output, width=400)))


async def test_an_expected_error_is_printed_with_its_cause():
    output = StringIO()
    await stage(output).refused(action("identity.unknown"), "consent", "identity")
    assert output.getvalue().strip() == f"No. {Refused('identity.unknown', '').entry.cause}"


@pytest.mark.parametrize(("code", "raised"), [(None, "demo.failed"), ("rpc.timeout", "rpc.timeout")])
async def test_an_expected_rejection_fails_the_demo_on_success_or_on_a_different_error(code, raised):
    output = StringIO()
    with pytest.raises(Refused) as caught:
        await stage(output).refused(action(code), "identity")
    assert (caught.value.code, output.getvalue()) == (raised, "")
