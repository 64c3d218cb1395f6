"""The functions that RQ's worker imports."""
from typing import Any

from rq import get_current_job

import common


def record(*args: Any, **kwargs: Any) -> None:
    job = get_current_job()
    common.record(job.id, args, kwargs, [job.description])


def fail(*args: Any) -> None:
    record(*args)
    raise RuntimeError("failed on purpose")


def hold(*args: Any) -> None:
    record(*args)
    common.hold()
