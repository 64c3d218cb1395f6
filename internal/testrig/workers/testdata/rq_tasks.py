"""The functions that RQ's worker imports."""
from typing import Any

from rq import get_current_job

import common


def record(*args: Any, **kwargs: Any) -> None:
    common.record(get_current_job().id, args, kwargs)


def fail(*args: Any) -> None:
    record(*args)
    raise RuntimeError("failed on purpose")


def hold(*args: Any) -> None:
    record(*args)
    common.hold()
