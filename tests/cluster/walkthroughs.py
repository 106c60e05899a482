"""Use every application on a founded network, so that one institution has data in each application's store.

An application with a store runs the walkthrough in its README, and the others run their demos.
"""

import re
import shlex
from contextlib import chdir
from datetime import UTC, datetime
from io import StringIO
from pathlib import Path
from string import Template

from rich.console import Console

from consilium import sdk
from consilium.appkit import LazyStore, StoreLocation, plugins
from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.datasets.demo import story as datasets_demo
from consilium.applications.datasets.model import payouts as payouts
from consilium.applications.federation import client as federation
from consilium.applications.federation.tests.remote import remote_for
from consilium.applications.questions.demo import story as questions_demo
from consilium.applications.visit.client import Choice, Letter
from consilium.applications.visit.model import booking_token
from consilium.client.events import wait_until_visible
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from tests.architecture.rules import PROJECT
from tests.cluster.founded_network import command

WALKED = {
    # The README's node whose part the first institution plays, and the variables that come from commands' results.
    "accounts": (0, {}),
    "claims": (0, {"keys create": lambda made: {"ADA": made["identity"]}}),
    "devices": (0, {"records import": lambda done: {"ADA": done[0]["patient"]}}),
    "messages": (0, {"messages send": lambda done: {"THREAD": done["thread"]}}),
    "prescription": (
        0,
        {
            "keys enrol": lambda done: {"LEE": done["identity"]},
            "prescription issue": lambda done: {
                "SLIP": (code := done["slips"][0]["code"]),
                "SHORT": code[:4],
            },
        },
    ),
    "questions": (
        0,
        {
            "questions publish": lambda done: {"STUDY": next(iter(done.values()))},
            "questions open": lambda done: {"TABLE": next(iter(done.values()))},
            "questions ask": lambda done: {"ASKED": next(iter(done.values()))},
        },
    ),
    "rewards": (1, {}),
    "supply": (1, {}),
    "trials": (
        1,
        {
            "keys create": lambda made: {"ADA": made["identity"]},
            "trials begin": lambda done: {"TRIAL": done["trial"]},
            "trials call": lambda done: {"CALL": done["call"]},
            "trials consent": lambda done: {"SLIP": done["code"], "WHO": done["participant"]},
        },
    ),
}
DEMONSTRATED = ("agreements", "directory", "genomes", "register", "timestamps", "vaccination", "visit")
LAST_STEP = {"trials": "trials data"}
"""The rest of this walkthrough stops a node, and adds nothing to the site's store."""


def append(name, line):
    with Path(name).open("a") as file:
        file.write(f"{line}\n")


class Walker:
    """Types commands, each after all nodes have the previous one's block."""

    def __init__(self, folders, sessions, root):
        self._folders, self._sessions, self._root = folders, sessions, root
        self.variables = {}

    async def type(self, *words):
        await wait_until_visible(*(session.rpc for session in self._sessions))
        return await command(*words)

    async def use_every_application(self):
        """Return the names of the applications that were used."""
        for name in WALKED:
            (self._root / name).mkdir()
            with chdir(self._root / name):
                await self._walk(name)
        stage = Stage(self._sessions, Teller(Console(file=StringIO(), width=80)))
        location = StoreLocation(next(iter(self._folders.values())) / payouts.STORE_NAME)
        await datasets_demo.full_sale(stage, LazyStore(location, payouts.SCHEMA_MODULE))
        for name in DEMONSTRATED:
            plugin = plugins.installed()[name]
            await plugin.attribute(str(plugin.manifest.demo), "tell")(stage)
        await self._register_appointment()
        with chdir(self._root):
            await self._propose_recovery()
        # One vote is no quorum, so no node contacts the network that it describes.
        await federation.recognise(self._sessions[0], remote_for(self._sessions[0]).recognising())
        return {*WALKED, *DEMONSTRATED, "datasets", "federation", "recovery"}

    async def _walk(self, name):
        role, results = WALKED[name]
        names = list(self._folders)
        names[0], names[role] = names[role], names[0]
        text = (PROJECT / "src" / "consilium" / "applications" / name / "README.md").read_text()
        text = text.partition("\n### Walkthrough\n")[2].partition("\n##")[0].replace("\\\n", "")
        known = self.variables[name] = {}
        if name == "questions":
            await self._lay_out_study(text)
        for line in text.splitlines():
            if not line.startswith(("echo ", "consilium ")) or line.startswith("consilium cluster "):
                continue
            if name == "rewards" and line.startswith("consilium accounts open"):
                continue  # The walkthrough of accounts has opened the currency.
            line = re.sub(r"\w+/node-(\d)", lambda found: str(self._folders[names[int(found[1])]]), line)
            line = re.sub(r"(?<![\w/])node-(\d)\b", lambda found: names[int(found[1])], line)
            program, *words = shlex.split(Template(line).substitute(known))
            if program == "echo":
                append(words[2], words[0])
                continue
            result = await self.type(*words)
            step = " ".join(words[:2])
            known |= results.get(step, lambda result: {})(result)
            if "TABLE" in known:
                known["SOUTH" if "NORTH" in known else "NORTH"] = known.pop("TABLE")
            if step == LAST_STEP.get(name):
                return

    async def _lay_out_study(self, text):
        """Replace the shell's loop in the walkthrough of questions."""
        study = re.search(r"^```json\n(.*?)^```$", text, flags=re.DOTALL | re.MULTILINE)[1]
        append("study.json", study)
        for place in range(2):
            patients = await questions_demo.patients(self._sessions[place])
            append(f"patients-{place}", "\n".join(one.patient.hex() for one in patients))

    async def _register_appointment(self):
        """Give the first institution an appointment, because the visit's demo books without an account."""
        clinic, wallet = self._sessions[0], Wallet.create("Cleo", "patient")
        await sdk.records.enrol(clinic, "patient", wallet)
        await wait_until_visible(*(session.rpc for session in self._sessions))
        note = Letter("Cleo", patient=wallet.identity)
        patient = Session(clinic.rpc, clinic.genesis, wallet)
        await sdk.visit.register(patient, clinic.identity, booking_token.new(), note, Choice(chart=False))

    async def _propose_recovery(self):
        people = {}
        for name in ("ada", "bob", "eve", "fresh"):
            people[name] = (
                await self.type("keys", "create", "--role", "patient", "--out", f"{name}.wallet")
            )["identity"]
            if name != "fresh":
                await self.type("keys", "enrol", "--wallet", f"{name}.wallet", "--role", "patient")
        for guardian in ("bob", "eve"):
            terms = (
                "--capacity",
                "guardian",
                "--until",
                f"{datetime.now(UTC).year + 1}-12-31",
                people[guardian],
                "--yes",
            )
            await self.type("representation", "appoint", "--wallet", "ada.wallet", *terms)
        await self.type(
            "recovery", "offer", "--wallet", "fresh.wallet", "--patient", people["ada"], "--out", "ada.offer"
        )
        await self.type("recovery", "propose", "ada.offer", "--wallet", "bob.wallet")
        self.variables["recovery"] = {"ADA": people["ada"]}
