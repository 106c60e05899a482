"""Apply a JSON Patch or a JSON Merge Patch to a resource.

Repeated copy operations grow a document exponentially, so the operations and the result's size are limited.

Source: RFC 6902; RFC 7396; FHIR R4 http.html#patch.
"""

from __future__ import annotations

from typing import Any, Final

import jsonpatch

from consilium.formats.input_limits import DEPTH_MAX
from consilium.gateway.protocols.rest.outcomes import HttpError
from consilium.gateway.protocols.rest.responses import encode
from consilium.gateway.protocols.writes.errors import INVALID
from consilium.gateway.protocols.writes.incoming import BODY_BYTES_MAX
from consilium.ledger.errors import Refused

STEPS_MAX: Final = 200
COPIES_MAX: Final = 8


def patched(resource: Any, patch: Any, *, merges: bool = False) -> bytes:
    """Apply a patch and return the resulting JSON. If `merges` is set, an object is treated as a merge patch.

    Raises:
        Refused: `gateway.bad_request` for an invalid patch, `gateway.not_patched` if it does not apply, or
            `bundle.too_deep`.
    """
    if merges and isinstance(patch, dict):
        if patch.get("resourceType") not in (None, resource["resourceType"]):
            raise Refused(
                "gateway.bad_request", "expected a JSON Patch, or a merge patch for the same resource type"
            )
        return _encode_patched(_merged(resource, patch), resource["resourceType"])
    if not isinstance(patch, list) or not 1 <= len(patch) <= STEPS_MAX:
        raise Refused("gateway.bad_request", f"a JSON Patch is a list of 1 to {STEPS_MAX} operations")
    if sum(isinstance(operation, dict) and operation.get("op") == "copy" for operation in patch) > COPIES_MAX:
        raise Refused("gateway.bad_request", f"a JSON Patch may have at most {COPIES_MAX} copy operations")
    try:
        return _encode_patched(jsonpatch.JsonPatch(patch).apply(resource), resource["resourceType"])
    except RecursionError:  # Each operation can add a value at the bottom of the one before.
        raise Refused(
            "bundle.too_deep", f"the patched resource nests more than {DEPTH_MAX} levels deep"
        ) from None
    except (
        jsonpatch.JsonPatchConflict,
        jsonpatch.JsonPatchTestFailed,
        jsonpatch.JsonPointerException,
    ) as error:
        reason = (
            "a test operation failed"
            if isinstance(error, jsonpatch.JsonPatchTestFailed)
            else "a path does not exist"
        )
        raise HttpError("gateway.not_patched", reason, INVALID) from None
    except jsonpatch.JsonPatchException, TypeError, ValueError, AttributeError:
        raise Refused("gateway.bad_request", "the body is not a valid JSON Patch") from None


def reads_content(patch: Any) -> bool:
    """Return whether a JSON Patch has an operation whose success or error could reveal the resource's values."""
    return isinstance(patch, list) and any(
        isinstance(operation, dict) and operation.get("op") in ("test", "copy", "move") for operation in patch
    )


def _encode_patched(patched_resource: Any, resource_type: str) -> bytes:
    """Encode a patched resource, checking that its type is unchanged and its size is within the limit."""
    if not isinstance(patched_resource, dict) or patched_resource.get("resourceType") != resource_type:
        raise HttpError(
            "gateway.not_patched", f"the result is not a resource of type {resource_type}", INVALID
        )
    raw = encode(patched_resource)
    if len(raw) > BODY_BYTES_MAX:
        raise Refused("gateway.bad_request", f"the patched resource has more than {BODY_BYTES_MAX} bytes")
    return raw


def _merged(original: Any, merge_patch: Any) -> Any:
    """Apply a JSON Merge Patch: null removes a key, objects merge, and other values replace."""
    if not isinstance(merge_patch, dict):
        return merge_patch
    merged_object = dict(original) if isinstance(original, dict) else {}
    for name, change in merge_patch.items():
        if change is None:
            merged_object.pop(name, None)
        else:
            merged_object[name] = _merged(merged_object.get(name), change)
    return merged_object
