"""Child processes that never outlive the race.

Each child starts a session of its own, and stopping it kills that whole session. A process group would not do, because
`skein bench` puts each of its nodes in a separate group.
"""

import os
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from types import FrameType

from .errors import RunFailed

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
POLL_SECONDS = 0.02


class Interrupted(BaseException):
    """A signal asked the race to stop."""

    def __init__(self, number: int) -> None:
        self.number = number


def raise_on_stop_signals() -> None:
    """Turns the first stop signal into `Interrupted`, and ignores later ones so that the cleanup can finish."""

    def interrupt(number: int, _frame: FrameType | None) -> None:
        for each in STOP_SIGNALS:
            signal.signal(each, signal.SIG_IGN)
        raise Interrupted(number)

    for each in STOP_SIGNALS:
        if signal.getsignal(each) != signal.SIG_IGN:
            signal.signal(each, interrupt)


class Child:
    """A process that runs in `directory` and keeps its output there. It is stopped when `cleanup` closes."""

    def __init__(self, name: str, command: Sequence[object], directory: Path, cleanup: ExitStack) -> None:
        self.name = name
        self._stdout, self._stderr = directory / f"{name}.out", directory / f"{name}.err"
        # A variable such as SKEIN_SERVER would aim the benchmark at an existing server.
        environment = {key: value for key, value in os.environ.items() if not key.startswith("SKEIN_")}
        with self._stdout.open("wb") as stdout, self._stderr.open("wb") as stderr, _deferred_signals():
            self._process = subprocess.Popen(
                [str(word) for word in command],
                cwd=directory,
                env=environment | {"TMPDIR": str(directory)},
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                start_new_session=True,
            )
            cleanup.callback(self._stop)

    def stdout(self) -> str:
        return self._stdout.read_text(errors="replace")

    def log(self) -> str:
        """Everything that the process has written, with stderr last."""
        return self.stdout() + self._stderr.read_text(errors="replace")

    def wait(self, timeout_seconds: float) -> int:
        try:
            return self._process.wait(timeout_seconds)
        except subprocess.TimeoutExpired:
            raise self.failure(f"did not finish within {timeout_seconds:g} s") from None

    def ensure_running(self) -> None:
        if self._process.poll() is not None:
            raise self.exit_failure()

    def exit_failure(self) -> RunFailed:
        code = self._process.returncode
        return self.failure(f"was killed by signal {-code}" if code < 0 else f"exited with code {code}")

    def failure(self, what: str) -> RunFailed:
        """Describes a failure, with the last line of output as its likely cause."""
        return RunFailed(": ".join([f"{self.name} {what}", *self.log().strip().splitlines()[-1:]]))

    def _stop(self) -> None:
        with _deferred_signals():
            while members := _session_members(self._process.pid):
                for pid in members:
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)
                time.sleep(POLL_SECONDS)
            self._process.wait()


def _session_members(session: int) -> list[int]:
    """The processes of a session that have not exited."""
    members = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError):
            state, _parent, _group, its_session = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[:4]
            if int(its_session) == session and state != b"Z":
                members.append(int(pid))
    return members


@contextmanager
def _deferred_signals() -> Iterator[None]:
    """Delays stop signals until the block ends. Unlike a signal mask, this is not inherited by a child."""
    pending: list[int] = []
    handlers = {each: signal.signal(each, lambda number, _frame: pending.append(number)) for each in STOP_SIGNALS}
    try:
        yield
    finally:
        for each, handler in handlers.items():
            signal.signal(each, handler)
        for number in pending:
            signal.raise_signal(number)
