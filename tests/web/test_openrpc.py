"""The node's OpenRPC documents satisfy the meta-schema that the OpenRPC project publishes."""

import json

import jsonschema_rs

from consilium.node.portal.listener import Host, portal_methods
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.openrpc import openrpc_document


def test_the_documents_satisfy_the_meta_schema_of_openrpc(run_node, web_packages):
    openrpc_schema, json_schema = json.loads(run_node("openrpc_schemas.mjs"))
    # Both name their own copy of draft 7 as their dialect, which the validator does not know.
    del openrpc_schema["$schema"], json_schema["$schema"]
    validator = jsonschema_rs.Draft7Validator(openrpc_schema, retriever=lambda address: json_schema)

    for methods in (METHODS, portal_methods(None, Host(None, dict))):
        document = json.loads(json.dumps(openrpc_document(methods)))
        assert [error.message[:300] for error in validator.iter_errors(document)] == []

    document["methods"][0]["result"]["schema"] = {"type": "no such type"}
    assert not validator.is_valid(document)
