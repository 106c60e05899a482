"""Check RPC calls against an OpenRPC document."""

from typing import Any

import jsonschema_rs


def schema_errors(
    document: dict[str, Any], method_name: str, params: dict[str, Any], result: Any
) -> list[str]:
    """Return how a call's parameters and result differ from the schemas of the document."""
    (method,) = (method for method in document["methods"] if method["name"] == method_name)
    call_schema = {
        "components": document["components"],
        "properties": {
            "params": {
                "properties": {parameter["name"]: parameter["schema"] for parameter in method["params"]},
                "required": [parameter["name"] for parameter in method["params"] if parameter["required"]],
                "additionalProperties": False,
            },
            "result": method["result"]["schema"],
        },
    }
    errors = jsonschema_rs.Draft7Validator(call_schema).iter_errors({"params": params, "result": result})
    return [f"{method_name} at {error.instance_path}: {error.message}" for error in errors]
