"""Records a history for `squall check`. See docs/checking.md."""
import itertools
import json
import threading
import time
from collections.abc import Callable
from typing import Any


class Recorder:
    """Records what clients see. Each thread is one client."""

    def __init__(self, path: str) -> None:
        self.file, self.lock = open(path, "w", buffering=1), threading.Lock()
        self.numbers, self.mine = itertools.count(), threading.local()

    def line(self, kind: str, f: str, key: Any, value: Any) -> None:
        now = time.monotonic_ns()
        event = dict(time=now, type=kind, process=self.mine.process, f=f, key=key, value=value)
        with self.lock:
            self.file.write(json.dumps(event) + "\n")

    def call(
        self,
        f: str,
        key: Any,
        value: Any,
        request: Callable[[], Any],
        refused: tuple[type[Exception], ...] = (),
    ) -> Any:
        """Runs and records `request`. `refused` lists the errors that prove it had no effect."""
        if not hasattr(self.mine, "process"):
            self.mine.process = next(self.numbers)
        self.line("invoke", f, key, value)
        try:
            seen = request()
        except refused:
            self.line("fail", f, key, value)
            return None
        except Exception:  # a timeout or a lost connection
            self.line("info", f, key, value)
            self.mine.process = next(self.numbers)
            return None
        # These functions return no result, so record their argument.
        self.line("ok", f, key, value if f in ("write", "add", "enqueue") else seen)
        return seen
