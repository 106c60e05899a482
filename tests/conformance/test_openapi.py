"""The description of the applications' routes against an independent OpenAPI validator."""

import json
import subprocess

from consilium.appkit import plugins
from consilium.gateway.applications import openapi
from tests.conformance import tools


def validated(node_tools, document):
    node, environment = node_tools
    done = subprocess.run(
        [node, tools.HERE / "openapi_validator.cjs"],
        input=json.dumps(document),
        env=environment,
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-2_000:]
    return json.loads(done.stdout)


def test_the_description_is_valid_and_its_references_resolve(node_tools):
    document = openapi.describe(plugins.routes(), "https://hospital.example")
    assert validated(node_tools, document) == {"valid": True}
    without_schemas = document | {"components": document["components"] | {"schemas": {}}}
    assert not validated(node_tools, without_schemas)["valid"]
