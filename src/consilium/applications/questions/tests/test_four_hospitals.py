"""Regression on four real nodes, with generated patients and with the UCI heart disease data."""

import json

import pytest

from consilium.applications.questions import client
from consilium.applications.questions.tests.consortium import (
    HEART,
    LINEAR,
    STUDY,
    Consortium,
    assert_known,
    generated,
    heart_data,
    logistic,
    raw,
    simulate,
)
from consilium.testkit.memory.network import code_of
from tests.cluster.desk import Desk
from tests.cluster.walkthroughs import append
from tests.conftest import test_data as test_data

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]


@pytest.mark.soak
async def test_four_hospitals_reproduce_the_reference_results_for_the_heart_data(
    consilium_cluster, test_data, tmp_path
):
    """Enrolling 738 patients takes minutes. `test_regression` checks the same numbers without a network."""
    people, known = heart_data(test_data)
    there = await Consortium.of([consilium_cluster.session(at) for at in range(4)], tmp_path, people, HEART)
    requester, model = there.sessions[0], logistic(known["all"])
    assert (
        await code_of(client.aggregate(requester, there.tables[:1], raw(model))) == "questions.exposes_site"
    )
    assert_known((await there.run(model)).findings, known["all"])
    without_switzerland = [*there.tables[:2], there.tables[3]]
    assert (
        await code_of(client.aggregate(requester, without_switzerland, raw(model)))
        == "questions.exposes_site"
    )

    pairs = (pair for site in zip(there.rows, people, strict=True) for pair in zip(*site, strict=True))
    await there.withdraw([row.patient for row, values in pairs if int(values["row"]) % 7 == 0])
    assert_known((await there.run(model)).findings, known["after_withdrawals"])


async def test_the_commands_fit_a_model_and_refuse_to_leave_a_site_out(
    consilium_cluster, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    people = [generated(4, seed) for seed in range(4)]
    people[0][0]["age"] = 0
    there = await Consortium.of([consilium_cluster.session(at) for at in range(4)], tmp_path, people)
    desk, study = Desk(consilium_cluster, tmp_path), there.study.hex()
    append("model.json", json.dumps(LINEAR))
    lines = [
        [row.patient.hex(), *map(str, one.values())]
        for row, one in zip(there.rows[0], people[0], strict=True)
    ]
    append("data.csv", "\n".join(map(",".join, [["patient", *STUDY["columns"]], *lines])))

    def at(site, *words, has_store=True):
        return (
            "questions",
            *words,
            "--node",
            desk.node(site),
            *(("--shelf", str(site)) if has_store else ()),
        )

    opened = await desk.run(
        *at(0, "open-secure", "By command", study, "--data", "data.csv", "--until", "30d")
    )
    assert opened["missing"][0] == {"column": "age", "absent": 0, "out_of_range": 1}
    listed = await desk.run(*at(1, "tables", has_store=False))
    assert [one["way"] for one in listed if one["table"] == opened["table"]] == ["secure"]
    tables = [opened["table"], *(one.hex() for one in there.tables[1:])]
    request = ("aggregate", "--model", "model.json")
    fit = (await desk.run(*at(3, *request, *tables, has_store=False)))["aggregation"]
    for site in range(4):
        assert len((await desk.run(*at(site, "join", fit)))["waiting_for"]) == (3 - site or 4)
    assert (await desk.run(*at(0, "contribute", fit, "--wait", "0")))["status"] == "running"
    await there.finish(bytes.fromhex(fit))
    shown = await desk.run(*at(2, "result", fit, has_store=False))
    expected = [one.estimate for one in simulate(LINEAR, people).coefficients]
    assert (shown["persons"], [one["estimate"] for one in shown["coefficients"]]) == (
        15,
        pytest.approx(expected),
    )
    assert fit in [one["aggregation"] for one in await desk.run(*at(3, "aggregations", has_store=False))]
    await desk.refused("questions.exposes_site", *at(3, *request, *tables[:3], has_store=False))

    # The ledger cannot know that new tables have the same patients, but each institution does.
    again = [one.hex() for one in await there.open()]
    evasion = (await desk.run(*at(3, *request, *again[:3], has_store=False)))["aggregation"]
    await desk.refused("questions.no_result", *at(0, "join", evasion))
    error = (await desk.run(*at(3, "result", evasion, has_store=False), status=1))["error"]
    assert "would expose the sums" in json.dumps(error)

    counts = (await desk.run(*at(3, "aggregate", *again, has_store=False)))["aggregation"]
    await desk.run(*at(1, "decline", counts, has_store=False))
    await there.withdraw([there.rows[0][0].patient])
    extract = ("rows", study, "--data", "data.csv", "--out", "rows.csv")
    assert (await desk.run(*at(0, *extract, has_store=False)))["persons"] == 3
