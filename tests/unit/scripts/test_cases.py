"""`scripts/cases` with a small application, a library, on a network that is only a clock: both forms of files, whose
time it is, who refused, what differs, and what cannot be replayed."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, ClassVar

import pytest

from consilium.client.session import RefusedByLedger
from consilium.client.transactions.error_origin import reading
from consilium.ledger.errors import Refused
from consilium.testkit.cases import Adapter, Case, NotReplayable, Step
from scripts.tooling.cases import command as cases_command, report
from scripts.tooling.cases.comparing import differences
from scripts.tooling.cases.reading import BadFolder, milliseconds, read_case
from scripts.tooling.cases.replaying import replay
from tests.unit.scripts.still_network import StillNetwork


class Library(Adapter):
    """Lends books. Its ledger is a dictionary."""

    application_names = frozenset({"library", "libraries"})
    whys: ClassVar = {
        "cli.bad_value": {"unknown-book"},
        "consent.unknown": {"lent"},
        "codec.malformed": {"damaged"},
    }

    async def begin(self, cases):
        self.seen = []
        self.lent: dict[Any, str] = {}

    async def act(self, step: Step):
        self.seen.append((self.network.session(0).clock_ms, step.said))
        return await super().act(step)

    async def do_lend(self, step: Step):
        book = self.key(step)
        if step.said["book"] == "none":
            raise Refused("cli.bad_value")
        if book in self.lent:
            raise RefusedByLedger("consent.unknown")
        if step.said.get("damaged"):
            with reading():
                raise Refused("codec.malformed")
        self.lent[book] = step.said.get("by", step.said.get("who"))

    async def do_give_back(self, step: Step):
        del self.lent[self.key(step)]  # KeyError where it was not lent: a fault of this adapter

    async def do_lose(self, step: Step):
        raise Refused("rpc.unreachable")

    async def final_state(self, case):
        return {"books_out": sum(one is case for one, _ in self.lent), "state": "open"}

    def key(self, step: Step):
        return step.case, step.said["book"]


def folder(tmp_path: Path, *cases: Any, files: Mapping[str, Any] = {}, **about: Any) -> Path:
    (tmp_path / "cases.json").write_text(json.dumps({"application": "Libraries", **about, "cases": cases}))
    for name, content in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content if isinstance(content, str) else json.dumps(content))
    return tmp_path


async def run(path: Path, *options: str, adapter: type[Adapter] = Library) -> dict[str, Any]:
    cases, chosen = cases_command.read(cases_command.parse([str(path), *options]), {"library": adapter})
    done = await replay(cases, chosen, lambda text: None, open_network=StillNetwork)
    value = report.as_json(done.outcomes)
    assert value["cases"] == value["agree"] + len(value["differ"]) + len(value["not_replayable"])
    return value


def lend(book: str = "Emma", **more: Any) -> dict[str, Any]:
    return {"op": "lend", "by": "Ada", "book": book, "expect": "accept", **more}


async def test_inline_steps_are_replayed_and_each_rejection_names_its_origin(tmp_path: Path) -> None:
    steps = [
        lend(),
        lend(expect="refuse", why="lent"),
        lend("none", expect="refuse", why="unknown-book"),
        lend("Ulysses", damaged=True, expect="refuse", why="damaged"),
        {"op": "give-back", "book": "Emma"},
        lend(expect="either"),
    ]
    final = {"books_out": 1, "state": "open", "note": "a sentence of four words"}
    found = await run(folder(tmp_path, {"id": "a", "steps": steps, "final": final}))
    assert (found["cases"], found["steps"], found["agree"]) == (1, 6, 1)
    assert [(one["step"], one["by"]) for one in found["refusals"]] == [
        (1, "ledger"),
        (2, "client"),
        (3, "other"),
    ]
    assert found["refused_by"] == {"client": 1, "ledger": 1, "other": 1}


async def test_steps_from_an_input_file_are_replayed(tmp_path: Path) -> None:
    steps = [
        {"n": n, "at": f"2025-01-0{n}T09:00:00Z", "who": "Ada", "does": "lend", "book": "Emma"}
        for n in (1, 2, 3)
    ]
    expect = {
        "refused": {"2 to 3 (2)": "Emma is not there"},
        "accepted": "every other step",
        "after": {"books_out": 1},
    }
    lines = '{"shelf": 7}\n' + "".join(json.dumps({"does": "lend", "book": one}) + "\n" for one in "AAB")
    found = await run(
        folder(
            tmp_path,
            {"id": "one", "input": "sequences/one.json", "expect": expect},
            {"id": "lines", "input": "two.jsonl", "expect": {"refused": {"2": "no"}, "books_out": 2}},
            files={"sequences/one.json": {"title": "Emma", "steps": steps}, "two.jsonl": lines},
        )
    )
    assert (found["steps"], found["agree"], found["refused_by"]["ledger"]) == (6, 2, 3)


async def test_differences_are_reported_without_stopping_the_replay(tmp_path: Path) -> None:
    steps = [
        lend(expect="refuse"),
        lend(expect="refuse", why="unknown-book"),
        {"op": "give-back", "book": "Ulysses"},
        {"op": "lose", "expect": "refuse"},
    ]
    found = await run(
        folder(
            tmp_path, {"id": "a", "steps": steps, "final": {"books_out": 2}}, {"id": "b", "steps": [lend()]}
        )
    )
    (differing,) = found["differ"]
    told = [
        (one.get("step", one.get("fact")), one["expected"], one["answered"])
        for one in differing["differences"]
    ]
    assert told[:2] == [
        (0, "refuse", "accept"),
        (1, "refuse unknown-book", "refuse consent.unknown (by the ledger)"),
    ]
    assert told[2][2].startswith("failed: KeyError")
    assert told[3][2].startswith("failed: rpc.unreachable")  # nobody said no
    assert told[4] == ("books_out", 2, 1)
    assert found["agree"] == 1


async def test_steps_of_all_cases_run_in_time_order(tmp_path: Path) -> None:
    class Watched(Library):
        async def begin(self, cases):
            await super().begin(cases)
            Watched.order = self.seen

    first = [
        lend("A"),
        lend("B", at="2022-03-01T09:00:00Z"),
        lend("C"),
        lend("D", at="2022-05-01T09:00:00+02:00"),
    ]
    second = [lend("E", at="2022-04-01"), lend("F", at="2022-02-01")]
    found = await run(folder(tmp_path, {"steps": first}, {"id": "b", "steps": second}), adapter=Watched)
    assert found["agree"] == 2
    assert [said["book"] for _, said in Watched.order] == list("ABCEFD")
    for (now_ms, _), day in zip(
        Watched.order, ["03-01", "03-01", "03-01", "04-01", "04-01", "05-01"], strict=True
    ):
        assert 0 <= now_ms - milliseconds(f"2022-{day}") < 86_400_000
    assert not any("expect" in said for _, said in Watched.order)


async def test_ledger_time_reaches_each_steps_time_even_after_a_slow_step(tmp_path: Path) -> None:
    tips = []

    class Slow(Library):
        async def act(self, step: Step):
            tips.append(self.network.tip_ms - (step.at_ms or 0))
            self.network.clock_ms += 3_000
            return await super().act(step)

    steps = [lend("A", at="2022-03-01T08:17:59Z"), lend("B", at="2022-03-01T08:18:00Z")]
    assert (await run(folder(tmp_path, {"steps": steps}), adapter=Slow))["agree"] == 1
    assert min(tips) >= 0
    tips.clear()
    Slow.whole_ms = 60_000
    assert (await run(folder(tmp_path, {"steps": steps}), adapter=Slow))["agree"] == 1
    assert tips == [-59_000, 0]


async def test_an_invalid_case_is_reported_and_the_other_cases_still_run(tmp_path: Path) -> None:
    found = await run(
        folder(
            tmp_path,
            {"id": "op", "steps": [lend(), {"op": "burn"}]},
            {"id": "file", "files": ["absent.json"], "steps": [lend()]},
            {"id": "outside", "files": ["../cases.json"], "steps": [lend()]},
            {"id": "verdict", "steps": [lend(expect="yes")]},
            {"id": "time", "steps": [lend(at="yesterday")]},
            {"id": "broken", "input": "broken.json", "expect": {}},
            {"id": "empty"},
            {"id": "beyond", "input": "lines.jsonl", "expect": {"refused": {"7": "no"}}},
            "nothing",
            {"id": "good", "steps": [lend()]},
            files={"broken.json": "{", "lines.jsonl": '{"does": "lend", "book": "A"}'},
        )
    )
    said = {one["case"]: one["reason"] for one in found["not_replayable"]}
    for name, words in {
        "op": "step 1: unknown op 'burn': known are give_back, lend, lose",
        "file": "absent.json is missing",
        "outside": "outside the folder",
        "verdict": "'yes'",
        "time": "'yesterday' is not a time",
        "broken": "broken.json: invalid JSON",
        "empty": "neither steps nor files",
        "beyond": "refused names step 7",
        "case 8, without an id": "expected an object",
    }.items():
        assert words in said[name]
    assert found["agree"] == 1


async def test_cases_without_a_matching_adapter_are_reported_as_not_replayable(tmp_path: Path) -> None:
    found = await run(folder(tmp_path, {"id": "a", "steps": [lend()]}, application="bakery"))
    assert (found["steps"], found["agree"]) == (1, 0)
    assert "'bakery', and no adapter takes it; adapters: library" in found["not_replayable"][0]["reason"]


async def test_each_case_in_a_shared_folder_goes_to_its_own_adapter(tmp_path: Path) -> None:
    class Archive(Library):
        """Has papers, and no books."""

        @classmethod
        def steps(cls, case):
            if not any(file.startswith("paper") for file in case.files):
                raise NotReplayable("the archive has papers")
            return [{"does": "lend", "book": "a paper"}]

        async def final_state(self, case):
            return {"papers_out": 1}

    class Shelves(Library):
        @classmethod
        def steps(cls, case):
            if not any(file.startswith("book") for file in case.files):
                raise NotReplayable("the shelves have books")
            return [{"does": "lend", "book": "a book"}]

    cases = [
        {"id": "paper", "input": "paper.txt", "expect": {"papers_out": 1}},
        {"id": "book", "input": "book.txt", "expect": {"books_out": 1}},
        {"id": "map", "input": "map.txt", "expect": {}},
    ]
    path = folder(tmp_path, *cases, files=dict.fromkeys(("paper.txt", "book.txt", "map.txt"), "text"))
    read, chosen = cases_command.read(
        cases_command.parse([str(path)]), {"archive": Archive, "shelves": Shelves}
    )
    found = report.as_json(
        (await replay(read, chosen, lambda text: None, open_network=StillNetwork)).outcomes
    )
    assert (found["agree"], found["differ"]) == (2, [])
    assert found["not_replayable"] == [
        {"case": "map", "reason": "the archive has papers; the shelves have books"}
    ]


async def test_a_large_case_runs_on_its_own_network(tmp_path: Path) -> None:
    lines = [
        {"op": "lend", "book": place // 2, "at": f"2022-03-{1 + place // 100:02}"} for place in range(600)
    ]
    text = "\n".join(map(json.dumps, lines))
    refused = [[place, "lent"] for place in range(1, 600, 2)]

    class Apart(Library):
        networks = 0

        async def begin(self, cases):
            await super().begin(cases)
            Apart.networks += 1

        @classmethod
        def thing(cls, step):
            return step.said["book"]

    large = {"id": "large", "files": ["all.ndjson"], "refused": refused, "final": {"books_out": 300}}
    found = await run(
        folder(tmp_path, large, {"id": "small", "steps": [lend()]}, files={"all.ndjson": text}), adapter=Apart
    )
    assert (found["agree"], found["steps"], found["refused_by"]["ledger"]) == (2, 601, 300)
    assert Apart.networks == 2


@pytest.mark.parametrize(
    ("content", "words"),
    [(None, "no such file"), ("{", "invalid JSON"), ("[]", "a list of cases"), ('{"cases": []}', "is empty")],
)
def test_a_folder_without_cases_is_refused(tmp_path: Path, content: str | None, words: str) -> None:
    if content is not None:
        (tmp_path / "cases.json").write_text(content)
    with pytest.raises(BadFolder, match=words):
        cases_command.read(cases_command.parse([str(tmp_path)]), {})


def test_the_only_option_selects_cases_and_rejects_unknown_ids(tmp_path: Path) -> None:
    path = folder(tmp_path, {"id": "a", "steps": [lend()]}, {"id": "b", "steps": [lend()]})
    (one,), _ = cases_command.read(cases_command.parse([str(path), "--only", "b"]), {"library": Library})
    assert one.id == "b"
    with pytest.raises(BadFolder, match="--only c"):
        cases_command.read(cases_command.parse([str(path), "--only", "b", "c"]), {"library": Library})


@pytest.mark.parametrize(
    ("expected", "told", "differ"),
    [
        ({"left": 20, "state": "filled"}, {"left": 20.0, "state": "filled", "more": 1}, 0),
        ({"left": 20}, {}, 1),
        ({"revealed": True}, {"revealed": 1}, 1),
        ({"paid": 96.1}, {"paid": 96.10000000000001}, 0),
        ({"draws": [{"chosen": 17}, {"chosen": 7}]}, {"draws": [{"chosen": 17}, {"chosen": 8}]}, 1),
        ({"draws": [1, 2]}, {"draws": [1]}, 1),
        ({"verdict": "cannot tell"}, {"verdict": "after"}, 1),
        ({"reason": "the device was bound to nobody then"}, {}, 0),
        ({"answer": "no: GRU: research only"}, {"answer": "yes"}, 1),
        ({"epsilon": {"1": 0.397}, "tolerance": 0.01}, {"epsilon": {"1": 0.406}}, 0),
        ({"epsilon": {"1": 0.397}, "tolerance": 0.01}, {"epsilon": {"1": 0.408}}, 1),
    ],
)
def test_numbers_and_codes_are_compared_and_sentences_are_not(expected, told, differ: int) -> None:
    assert len(list(differences(expected, told))) == differ


def test_a_reported_mismatch_lists_every_synonym_of_the_actual_value() -> None:
    told = {"slip": {"state": frozenset({"ready", "claimed"})}}
    assert list(differences({"slip": {"state": "filled"}}, told)) == [
        ("slip.state", "filled", "claimed or ready")
    ]
    ((_, _, shown),) = differences({"slip": "filled"}, told)
    assert json.dumps(shown) == '{"state": "claimed or ready"}'


@pytest.mark.parametrize(
    ("answer", "verdict"),
    [
        ("accepted, each as a new version", "accept"),
        ("refused: there is no such day", "refuse"),
        ("accepted as FHIR; refused as a registration: nobody answers for it", "refuse"),
        ("accepted; what is refused as late stands in `late`", "accept"),
        ("cannot tell", "either"),
    ],
)
def test_the_expected_verdict_is_parsed_from_a_sentence(tmp_path: Path, answer: str, verdict: str) -> None:
    (tmp_path / "one.csv").write_text("")
    raw = {"id": "a", "input": "one.csv", "expect": {"answer": answer}}
    assert [one.verdict for one in read_case(tmp_path, {}, "a", raw, Library).asked] == [verdict]


def test_an_adapter_reads_only_within_the_folder(tmp_path: Path) -> None:
    (case,), _ = cases_command.read(
        cases_command.parse([str(folder(tmp_path, {"steps": [lend()]}))]), {"library": Library}
    )
    with pytest.raises(NotReplayable):
        case.asked[0].step.case.read("/etc/hostname")


def test_a_steps_repr_omits_the_notes_of_its_case(tmp_path: Path) -> None:
    """asyncio writes out what its main task returns: thousands of steps, each with the whole case, take all memory."""
    case = Case(tmp_path, {}, {}, ())
    case.notes["steps"] = [Step(case, number, {}) for number in range(1_000)]
    assert len(repr(case.notes["steps"][0])) < 500
