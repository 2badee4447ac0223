"""Gets the programs from their registries, once per version, into a cache."""

import json
import os
import shutil
import subprocess
import tempfile
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("TRIREME_CACHE", Path.home() / ".cache/trireme")).resolve() / "programs"

GO_ENVIRONMENT = {"CGO_ENABLED": "0", "GOFLAGS": "-mod=mod -buildvcs=false", "GOGC": "400", "GOWORK": "off"}
# The checks put no load on the programs, so only the standard library is optimized. That shortens the builds.
GO_COMPILER_FLAGS = ["-gcflags=all=-N -l -dwarf=false", "-gcflags=std=-dwarf=false"]


class MissingToolError(Exception):
    """This machine lacks a tool that a program needs, so the program is skipped."""


def tool(name: str) -> str:
    if path := shutil.which(name):
        return path
    raise MissingToolError(f"needs {name}")


@dataclass(frozen=True)
class GoModule:
    """A Go module. It contains its repository's manifests as well as its code."""

    path: str
    version: str

    @property
    def directory(self) -> Path:
        self.download()
        return (self._cache / "source").resolve()

    def download(self) -> None:
        link = self._cache / "source"
        if link.exists():
            return
        download = self._go("mod", "download", "-json", f"{self.path}@{self.version}", directory=self._cache)
        link.unlink(missing_ok=True)
        link.symlink_to(json.loads(download)["Dir"])

    def build(self, package: str, name: str, variables: Sequence[str] = (), test: bool = False) -> Path:
        """Builds a package, or its tests, with the dependencies that the module's own go.mod selects."""
        self.download()
        binary = self._cache / name
        if binary.exists():
            return binary

        print(f"setup: building {binary}; this takes a few minutes", flush=True)
        with tempfile.TemporaryDirectory(dir=self._cache) as scratch:
            output = Path(scratch) / name
            linker_flags = " ".join(["-s -w", *(f"-X {variable}" for variable in variables)])
            flags = [f"-modfile={self._copy_go_mod(Path(scratch))}", f"-ldflags={linker_flags}", *GO_COMPILER_FLAGS]
            verb = ["test", "-c", "-vet=off", "-tags=e2e"] if test else ["build"]
            self._go(*verb, *flags, "-o", output, package, directory=self.directory)
            output.rename(binary)
        return binary

    @property
    def _cache(self) -> Path:
        directory = CACHE / f"{self.path.replace('/', '_')}@{self.version}"
        directory.mkdir(parents=True, exist_ok=True)
        return directory

    def _go(self, *arguments: str | Path, directory: Path) -> str:
        environment = os.environ | GO_ENVIRONMENT
        return subprocess.check_output([tool("go"), *arguments], cwd=directory, env=environment, text=True)

    def _copy_go_mod(self, directory: Path) -> Path:
        for name in ["go.mod", "go.sum"]:
            shutil.copyfile(self.directory / name, directory / name)

        # A download lacks the repository's other modules. They are published with the same version.
        for rule in json.loads(self._go("mod", "edit", "-json", directory=directory)).get("Replace") or []:
            if rule["New"]["Path"].startswith("."):
                module = rule["Old"]["Path"]
                self._go("mod", "edit", f"-replace={module}={module}@{self.version}", directory=directory)
        return directory / "go.mod"


def conda(package: str, version: str) -> Path:
    """Installs a conda-forge package, and returns the directory of its binaries."""
    prefix = CACHE / f"{package}@{version}"
    if not (prefix / "bin").exists():
        options = ["--quiet", "--yes", "--channel=conda-forge", f"--prefix={prefix}"]
        subprocess.run([tool("micromamba"), "create", *options, f"{package}={version}"], check=True)
    return prefix / "bin"


def web_server() -> Path:
    """Builds web-server.go."""
    binary = CACHE / "web-server"
    command = [tool("go"), "build", *GO_COMPILER_FLAGS, "-o", str(binary), "web-server.go"]
    subprocess.run(command, cwd=Path(__file__).parent, env=os.environ | GO_ENVIRONMENT, check=True)
    return binary


def kube_rs_example() -> Path:
    """The binary of tests/programs/kube-rs, which xtask has built."""
    if path := os.environ.get("KUBE_RS_EXAMPLE"):
        return Path(path)
    raise MissingToolError("needs the example kube-rs, which `cargo xtask programs` builds")


def locked_version(crate: str) -> str:
    packages = tomllib.loads((CHECKOUT / "Cargo.lock").read_text())["package"]
    return next(f"v{package['version']}" for package in packages if package["name"] == crate)
