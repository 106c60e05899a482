"""Fixtures that apply to all tests of this application."""

import asyncio

import msgspec
import pytest

from consilium.applications.questions.formats import counting_process, engine


async def _run_in_thread(task, result_type):
    decoded_task = msgspec.json.decode(msgspec.json.encode(task), type=counting_process.Task)
    answer = await asyncio.to_thread(counting_process.evaluate, decoded_task)
    return msgspec.json.decode(msgspec.json.encode(answer), type=result_type)


@pytest.fixture
def counting_subprocess():
    """Request this fixture to evaluate each query in a new interpreter, as the product does."""


@pytest.fixture(autouse=True)
def _counting_in_thread(request, monkeypatch):
    """Evaluate queries in this process, because a new interpreter spends about a second on its imports."""
    if "counting_subprocess" not in request.fixturenames:
        monkeypatch.setattr(engine, "_run", _run_in_thread)
