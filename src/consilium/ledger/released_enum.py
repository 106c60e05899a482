"""Keep the signature with which an enum was released."""

from __future__ import annotations

import inspect
from enum import EnumType


class ReleasedEnumType(EnumType):
    """The metaclass of an enum whose signature a release has recorded.

    Python describes an enum as `(*values)`, although it accepts `Rank(value=1)`. This reports the named parameters.
    """

    @property
    def __signature__(cls) -> inspect.Signature:
        parameters = inspect.signature(EnumType.__call__.__get__(cls)).parameters
        return inspect.Signature([parameter for name, parameter in parameters.items() if name != "values"])
