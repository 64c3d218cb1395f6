"""What the Celery and RQ programs share. ../doc.go describes the interface."""
import json
import os
import signal
import sys
import threading
import time
from datetime import datetime, timezone
from typing import Any, Callable, Dict, List, Optional, Sequence

Request = Dict[str, Any]

SETTINGS: Dict[str, Any] = json.loads(os.environ["SETTINGS"])
QUEUE: str = SETTINGS["queue"]
URL: str = f"redis://{SETTINGS['addr']}/0"


def record(job_id: str, args: Sequence[Any], kwargs: Dict[str, Any], shown: Sequence[str] = (), eta: Optional[str] = None) -> None:
    line = json.dumps({"id": job_id, "args": args, "kwargs": kwargs, "at": time.time_ns() // 1_000_000, "shown": shown, "eta": eta})
    with open("ran", "ab", buffering=0) as file:
        file.write(line.encode() + b"\n")


def hold() -> None:
    while os.path.exists("hold"):
        time.sleep(0.02)


def due(request: Request) -> datetime:
    return datetime.fromtimestamp(request["due"] / 1000, timezone.utc)


def job_lines() -> List[str]:
    with open("jobs", encoding="utf-8") as file:
        return file.readlines()


def exit_at_end_of_input() -> None:
    """Kills this worker and the processes that it has forked, which share its new process group."""
    os.read(0, 1)
    os.killpg(os.getpid(), signal.SIGKILL)


def main(work: Callable[[], None], operations: object) -> None:
    if sys.argv[1] == "work":
        os.setpgid(0, 0)
        threading.Thread(target=exit_at_end_of_input, daemon=True).start()
        work()
        return
    for line in sys.stdin:
        request = json.loads(line)
        print(json.dumps(getattr(operations, request["op"])(request)), flush=True)
