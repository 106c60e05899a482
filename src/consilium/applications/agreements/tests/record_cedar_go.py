"""Record what Cedar's Go implementation decides for every guard evaluation in the bundled test cases.

Run `python -m consilium.applications.agreements.tests.record_cedar_go` after changing a template. It needs Go.
"""

import json
import subprocess
from pathlib import Path
from unittest import mock

from consilium.applications.agreements.contract import guards
from consilium.applications.agreements.formats import source
from consilium.applications.agreements.workflows import simulation

PROGRAM = Path(__file__).with_name("cedar_go")
RECORDED = PROGRAM / "decisions.json"
OVERFLOW = """permit (principal, action, resource);
forbid (principal, action, resource) when { context.now * context.now < 0 };"""


def requests():
    """Return the guard, context and cedarpy's decision of each evaluation, and of one that overflows."""
    found, decide = [], guards.decide

    def recording(guard, schema, context):
        found.append({"guard": guard, "context": context, "decision": decide(guard, schema, context)})
        return found[-1]["decision"]

    with mock.patch.object(guards, "decide", recording):
        for name in source.BUNDLED:
            for case in simulation.read_cases(source.FOLDER / f"{name}.cases.toml"):
                list(simulation.failures(source.read(name).template, case))
    recording(OVERFLOW, guards.schema([], []), {**found[0]["context"], "variables": {}, "arguments": {}})
    return found


if __name__ == "__main__":
    asked = [{"guard": one["guard"], "context": one["context"]} for one in requests()]
    done = subprocess.run(
        ["go", "run", "."],
        cwd=PROGRAM,
        input=json.dumps(asked),
        text=True,
        stdout=subprocess.PIPE,
        check=True,
    )
    lines = [
        json.dumps({**one, "decision": decision})
        for one, decision in zip(asked, done.stdout.split(), strict=True)
    ]
    RECORDED.write_text("[\n" + ",\n".join(lines) + "\n]\n")
