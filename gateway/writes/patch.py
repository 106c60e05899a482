"""A resource with a patch applied, within limits: a JSON Patch, as a library does it, or a merge patch, which some
clients send: the members that change.

A JSON Patch can copy a copy of a copy: so its steps are few, and what grows is measured.

Source: RFC 6902; RFC 7396; FHIR R4 http.html#patch.
"""

from __future__ import annotations

from typing import Any, Final

import jsonpatch

from consilium.gateway.rest.outcomes import Told
from consilium.gateway.rest.responses import encode
from consilium.gateway.writes.errors import INVALID
from consilium.gateway.writes.incoming import BODY_BYTES_MAX
from consilium.ledger.errors import Refused

STEPS_MAX: Final = 200
COPIES_MAX: Final = 8


def patched(value: Any, steps: Any, *, merges: bool = False) -> bytes:
    """The resource as JSON. Where `merges` is set, an object is a merge patch. Raises Refused `gateway.bad_request` for
    what is no patch, `gateway.not_patched` where it does not fit the resource, or a test in it fails."""
    if merges and isinstance(steps, dict):
        if steps.get("resourceType") not in (None, value["resourceType"]):
            raise Refused("gateway.bad_request", "a patch is a JSON Patch, or the members that change")
        return _sound(_merged(value, steps), value["resourceType"])
    if not isinstance(steps, list) or not 1 <= len(steps) <= STEPS_MAX:
        raise Refused("gateway.bad_request", f"a JSON Patch is a list of 1 to {STEPS_MAX} operations")
    if sum(isinstance(one, dict) and one.get("op") == "copy" for one in steps) > COPIES_MAX:
        raise Refused("gateway.bad_request", f"a JSON Patch copies at most {COPIES_MAX} times")
    try:
        made = jsonpatch.JsonPatch(steps).apply(value)
    except (
        jsonpatch.JsonPatchConflict,
        jsonpatch.JsonPatchTestFailed,
        jsonpatch.JsonPointerException,
    ) as error:
        reason = (
            "a test in it fails"
            if isinstance(error, jsonpatch.JsonPatchTestFailed)
            else "a path leads nowhere"
        )
        raise Told("gateway.not_patched", reason, INVALID) from None
    except (jsonpatch.JsonPatchException, TypeError, ValueError, AttributeError):
        raise Refused("gateway.bad_request", "the body is no JSON Patch") from None
    return _sound(made, value["resourceType"])


def _sound(made: Any, kind: str) -> bytes:
    """What was made, where it is still a resource of this type, and no longer than a body that is sent whole may be."""
    if not isinstance(made, dict) or made.get("resourceType") != kind:
        raise Told("gateway.not_patched", f"it leaves no {kind}", INVALID)
    raw = encode(made)
    if len(raw) > BODY_BYTES_MAX:
        raise Refused("gateway.bad_request", f"the patched resource has more than {BODY_BYTES_MAX} bytes")
    return raw


def _merged(value: Any, changes: Any) -> Any:
    """What an object does not name stays, null takes away, and all else is replaced whole."""
    if not isinstance(changes, dict):
        return changes
    made = dict(value) if isinstance(value, dict) else {}
    for name, change in changes.items():
        if change is None:
            made.pop(name, None)
        else:
            made[name] = _merged(made.get(name), change)
    return made
