import inspect

import pytest

from consilium.contracts.kernel.operation import Quota, Rank
from consilium.formats.terminology import Truth


@pytest.mark.parametrize("member", [Quota.CARE, Rank.USES_RIGHTS, Truth.UNKNOWN])
def test_a_released_enum_takes_a_value_by_position_or_by_name_and_says_so(member):
    enum = type(member)
    assert enum(member.value) is enum(value=member.value) is member
    assert inspect.signature(enum).bind(value=member.value).arguments == {"value": member.value}
