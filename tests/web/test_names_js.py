"""Who is meant by an id in the portal: a name and who says so, or for staff the institution that the ledger names."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

PORTAL = Path(__file__).resolve().parents[2] / "web" / "portal"
NAMED = """
globalThis.localStorage = { getItem: () => null, setItem() {} };
await import("lit"); // it does without a document where there is none
globalThis.document = { documentElement: {} };
const { nameOf } = await import("./parts/names.js");
const [north, lee, ada] = ["11", "22", "33"].map((one) => one.repeat(16));
const people = { [lee]: { kind: "practitioner", sponsor: north }, [ada]: { kind: "patient", sponsor: north } };
const session = {
  identity: "44".repeat(16),
  rpc: { call: async () => ({ name: "Ward", validators: [{ institution: north, name: "North" }] }) },
  state: async (name, id) => people[id] ?? Promise.reject(new Error("silent")),
};
console.log(JSON.stringify(await Promise.all([north, lee, ada, "55".repeat(16)].map((id) => nameOf(session, id)))));
"""


TIDIED = """
globalThis.localStorage = { getItem: () => null, setItem() {} };
await import("lit");
globalThis.document = { documentElement: {} };
const { tidy } = await import("./parts/staff.js");
const { calledText } = await import("./parts/names.js");
const names = ["\\u202eDr.\\u0007  Lee\\n", "<b>{institution}</b>", "M".repeat(500),
  "\\u05d3\\u05d4", "a" + "\\u0301".repeat(9)];
console.log(JSON.stringify(names.map((name) => calledText({ name: tidy(name), at: "West", voucher: "", short: "" }))));
"""


def test_names_are_truncated_and_isolated_from_the_surrounding_text(
    node_program: Path, web_packages: None
) -> None:
    assert json.loads(run(node_program, TIDIED)) == [
        "Dr. Lee, West",
        "<b>{institution}</b>, West",
        "M" * 64 + ", West",
        "\u2068\u05d3\u05d4\u2069, West",
        "\u00e1\u0301\u0301, West",
    ]


def run(node_program: Path, program: str) -> str:
    command = [str(node_program), "--input-type=module", "--eval", program]
    done = subprocess.run(command, cwd=PORTAL, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_staff_are_named_by_their_institution(node_program: Path, web_packages: None) -> None:
    assert json.loads(run(node_program, NAMED)) == [
        {"name": "North", "voucher": "Ward", "at": "", "short": "1111 1111"},
        {"name": "", "voucher": "Ward", "at": "North", "short": "2222 2222"},
        {"name": "", "voucher": "", "at": "", "short": "3333 3333"},
        {"name": "", "voucher": "", "at": "", "short": "5555 5555"},
    ]
