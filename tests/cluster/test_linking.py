"""Two accounts of one person on real nodes, as people type it: linked, read, moved between, and parted."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.desk import Desk

pytestmark = pytest.mark.extended

NORTH, SOUTH, READER = 0, 1, 2


async def test_a_patient_can_link_two_accounts_using_both_wallets(tmp_path: Path) -> None:
    async with LocalCluster(3) as cluster:
        desk = Desk(cluster, tmp_path)
        run = desk.run
        reader = (await cluster.clients[READER].status())["institution"]
        (tmp_path / "ada.json").write_bytes(generate_bundle(11))
        accounts = []
        for name, home in (("ada", NORTH), ("eve", SOUTH)):
            await run("keys", "create", "--out", desk.file(f"{name}.wallet"), "--role", "patient")
            accounts.append((await _imported(desk, home, "--patient-wallet", desk.file(f"{name}.wallet")))[0])
        ada, eve = accounts
        grant = ("--grantee", reader, "--until", "30d")
        permit = await run("consent", "grant", *desk.by("eve", SOUTH), *grant)
        await run("consent", "grant", *desk.by("ada"), *grant, "--deny")

        both = ("--wallet", desk.file("ada.wallet"), "--wallet", desk.file("eve.wallet"))
        linked = await run("patients", "link", "--node", desk.node(NORTH), *both, "--reason", "two cards")
        assert (linked["lacks"], {*linked["recorded_in"]}) == (None, {ada, eve})
        (known,) = await run("patients", "links", *desk.by("eve", SOUTH))
        assert (known["account"], known["standing"], known["reason"]) == (ada, "linked", "two cards")

        # What could be read still can, and says of the other account; that one was denied, and is.
        one = await _read(desk, eve, "one")
        assert (one["linked"], len(one["records"]) > 5) == ([ada], True)
        chart = await _read(desk, eve, "both", "--linked")
        assert chart["records"] == [
            {**line, "file": line["file"].replace("/one/", "/both/")} for line in one["records"]
        ]
        assert _bases(chart, ada) == {"denied"} != _bases(chart, eve) == _bases(one, eve)
        # The permit gone, the denial counts for both.
        revoked = await run(
            *("consent", "revoke", permit["consent"], *desk.by("eve", SOUTH)),
            *("--linked-wallet", desk.file("ada.wallet")),
        )
        assert revoked["linked"] == [{"account": ada, "in_step": True}]
        assert _bases(await _read(desk, eve, "none"), eve) == {"denied"}
        # Without the other account's wallet, a new block is reported as missing there.
        block = await run("consent", "grant", *desk.by("eve", SOUTH), *grant, "--deny")
        assert block["linked"] == [{"account": ada, "in_step": False}]
        await run("consent", "revoke", block["consent"], *desk.by("eve", SOUTH))

        _, made = await _imported(desk, SOUTH, "--patient-wallet", desk.file("eve.wallet"), "--again")
        part = ("patients", "unlink", *desk.by("ada"), "--linked-wallet", desk.file("eve.wallet"))
        happened = (await run(*part, "--list"))["meanwhile"]
        assert {line["record"] for one in happened for line in one["written"]} == {*made}
        assert reader in {line["reader"] for one in happened for line in one["read"]}
        await desk.refused("links.unanswered", *part)
        answers = dict.fromkeys(made, "stays")
        (tmp_path / "answers").write_text(json.dumps({**answers, made[0]: "perhaps"}))
        await desk.refused("cli.bad_value", *part, "--answers", desk.file("answers"), status=2)
        # The south recorded it, and the north moves it: the patient opens it for them.
        (tmp_path / "answers").write_text(json.dumps({**answers, made[0]: "moves"}))
        parted = await run(*part, "--answers", desk.file("answers"))
        assert [(one["old"], one["patient"], one["outcome"]) for one in parted["moved"]] == [
            (made[0], ada, "carried-out")
        ]
        assert await run("patients", "links", *desk.by("eve", SOUTH)) == []
        assert "denied" not in {one["effect"] for one in await _standing(desk, eve)}

        await run("patients", "link", "--node", desk.node(NORTH), *both)
        erase = ("erasure", "request", *desk.by("ada"), "--basis", "consent-withdrawn")
        (linked_erasure,) = (await run(*erase, "--linked-wallet", desk.file("eve.wallet")))["linked"]
        assert (linked_erasure["account"], linked_erasure["outcome"]) == (eve, "carried-out")


async def test_two_institutions_can_link_the_accounts_that_they_manage(tmp_path: Path) -> None:
    async with LocalCluster(3) as cluster:
        desk = Desk(cluster, tmp_path)
        run = desk.run
        (tmp_path / "ada.json").write_bytes(generate_bundle(11))
        north, made = await _imported(desk, NORTH, "--patients", desk.file("north"))
        south, _ = await _imported(desk, SOUTH, "--patients", desk.file("south"))
        kept = {
            home: str(next((tmp_path / home).glob("*.wallet"))) for home in ("north", "south")
        }  # each keeps one
        passphrase = ("--passphrase-file", desk.file("passphrase"))
        (tmp_path / "passphrase").write_text("a sentence of several words")
        (tmp_path / "passphrase").chmod(0o600)

        begin = ("patients", "link", "--node", desk.node(NORTH), *passphrase, "--account", south)
        await desk.refused(
            "links.not_managed",
            *("patients", "link", "--node", desk.node(NORTH), "--account", north),
            *("--kept-wallet", kept["south"], *passphrase),
        )
        await desk.refused("links.incomplete", *begin, "--kept-wallet", kept["north"])
        file = desk.file("link")
        begun = await run(*begin, "--kept-wallet", kept["north"], "--out", file)
        assert south in begun["lacks"]
        accept = ("patients", "link-accept", file, *passphrase, "--node")
        accepted = await run(*accept, desk.node(SOUTH), "--kept-wallet", kept["south"])
        assert (accepted["lacks"], accepted["recorded_in"]) == (None, [south])
        (known,) = await run("patients", "links", "--node", desk.node(SOUTH), "--wallet", kept["south"])
        assert known["standing"] == "pending"
        last_output = await desk.output(*accept, desk.node(NORTH), "--kept-wallet", kept["north"])
        assert "the two accounts are linked" in last_output
        for home, wallet, other in ((NORTH, "north", south), (SOUTH, "south", north)):
            (known,) = await run(
                *("patients", "links", "--node", desk.node(home), "--wallet", kept[wallet], "--update")
            )
            assert (known["account"], known["standing"]) == (other, "linked")

        # A record in the wrong class goes where it belongs.
        move = ("records", "move", made[0], "--node", desk.node(NORTH), "--patient-wallet", kept["north"])
        moved = await run(*move, "--to", "psychiatry")
        assert (moved["old"], moved["outcome"], moved["read_by"]) == (made[0], "carried-out", [])
        await desk.refused("records.moved_already", *move, "--to", "hiv")
        await run(
            *("patients", "unlink", "--node", desk.node(NORTH), "--wallet", kept["north"], "--account", south)
        )
        (known,) = await run("patients", "links", "--node", desk.node(SOUTH), "--wallet", kept["south"])
        assert known["standing"] == "ended"


async def _imported(desk: Desk, home: int, *how: str) -> tuple[str, list[str]]:
    """The account and the records."""
    custodians = str(desk.cluster.folder)
    (done,) = await desk.run(
        *("records", "import", desk.file("ada.json"), "--node", desk.node(home), *how),
        *("--custodian", custodians),
    )
    return done["patient"], done["records"]


async def _read(desk: Desk, account: str, out: str, *more: str) -> Any:
    """Something is always denied: nobody permitted what is sensitive."""
    return await desk.run(
        *("records", "read", "--node", desk.node(READER), "--patient", account, "--out", desk.file(out)),
        *more,
        status=1,
    )


def _bases(chart: Any, account: str) -> set[str]:
    verdicts = [verdict for one in chart["requests"] for verdict in one["verdicts"]]
    return {verdict["basis"] for verdict in verdicts if verdict["patient"] == account}


async def _standing(desk: Desk, account: str) -> list[Any]:
    found = await desk.run("consent", "list", "--node", desk.node(NORTH), "--patient", account)
    return [one for one in found if one["standing"] == "active"]
