"""The description of the applications' routes against an independent OpenAPI validator."""

from consilium.appkit import plugins
from consilium.gateway.protocols.applications import openapi
from tests.conformance import tools


def validated(node_tools, document):
    return tools.run_script(node_tools, "openapi_validator.cjs", document)


def test_the_description_is_valid_and_its_references_resolve(node_tools):
    document = openapi.describe(plugins.routes(), "https://hospital.example")
    assert validated(node_tools, document) == {"valid": True}
    without_schemas = document | {"components": document["components"] | {"schemas": {}}}
    assert not validated(node_tools, without_schemas)["valid"]
