"""Starts and stops the `trireme` binary."""

import contextlib
import os
import shutil
import subprocess
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path

from .cluster import Cluster

# The server stops when this command ends, which it does once this process closes its input or dies.
SESSION = ["sh", "-c", 'echo "$KUBECONFIG"; exec cat']

# The user's own KUBECONFIG, by the value with which the pytest plugin has replaced it. A fork only reads its source.
fork_sources: dict[str, str] = {}


class StartError(Exception):
    """The server did not start."""


def server(*flags: str) -> contextlib.AbstractContextManager[Cluster]:
    """Runs `trireme test server` with these flags for the duration of a `with` block."""
    return _run("test", "server", *flags)


def fork(*flags: str) -> contextlib.AbstractContextManager[Cluster]:
    """Runs `trireme fork` with these flags for the duration of a `with` block."""
    return _run("fork", *flags)


def _binary() -> str:
    """It is in `$TRIREME_BIN`, where the wheel has installed it, or in `$PATH`."""
    directories = [os.environ.get("TRIREME_BIN"), sysconfig.get_path("scripts"), os.environ.get("PATH")]
    binary = shutil.which("trireme", path=os.pathsep.join(filter(None, directories)))
    if binary is None:
        raise StartError("the program trireme is not in $TRIREME_BIN, this Python environment or $PATH")
    return binary


@contextlib.contextmanager
def _run(*arguments: str) -> Iterator[Cluster]:
    command = [_binary(), *arguments, "--", *SESSION]
    environment = dict(os.environ)
    current = environment.pop("KUBECONFIG", "")
    if source := fork_sources.get(current, current):
        environment["KUBECONFIG"] = source
    pipe = subprocess.PIPE
    # In its own session, it outlives a Ctrl-C, so that the fixtures can still clean up.
    with (
        tempfile.TemporaryFile("w+") as log,
        subprocess.Popen(
            command, env=environment, stdin=pipe, stdout=pipe, stderr=log, text=True, start_new_session=True
        ) as process,
    ):
        kubeconfig = process.stdout.readline().rstrip("\n") if process.stdout else ""
        if not kubeconfig:
            process.wait()
            log.seek(0)
            raise StartError(log.read().strip())
        try:
            yield Cluster(Path(kubeconfig))
        finally:
            # A forked child of this process may hold the input open.
            process.terminate()
