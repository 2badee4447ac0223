"""Packs a `trireme` binary and the package beside this file into a wheel. `cargo xtask dist` runs it.

Usage: build_wheel.py BINARY VERSION PLATFORM DIRECTORY. It prints the wheel's path.
"""

import base64
import hashlib
import stat
import sys
import zipfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
METADATA = """Metadata-Version: 2.1
Name: trireme
Version: {version}
Summary: A Kubernetes API server for tests, with pytest fixtures
Classifier: Framework :: Pytest
Requires-Python: >=3.11
"""
WHEEL = "Wheel-Version: 1.0\nGenerator: trireme\nRoot-Is-Purelib: false\nTag: py3-none-{platform}\n"


def record_line(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(content)}\n"


def write(binary: Path, version: str, platform: str, directory: Path) -> Path:
    info = f"trireme-{version}.dist-info"
    program = f"trireme-{version}.data/scripts/trireme"
    files = {f"trireme/{path.name}": path.read_bytes() for path in sorted(HERE.glob("trireme/*.py"))}
    files["trireme/py.typed"] = b""
    files[program] = binary.read_bytes()
    files[f"{info}/METADATA"] = METADATA.format(version=version).encode()
    files[f"{info}/WHEEL"] = WHEEL.format(platform=platform).encode()
    files[f"{info}/entry_points.txt"] = b"[pytest11]\ntrireme = trireme.fixtures\n"
    files.update({f"{info}/{name}": (HERE.parents[1] / name).read_bytes() for name in ("LICENSE", "NOTICE")})
    record = "".join(record_line(name, content) for name, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    wheel = directory / f"trireme-{version}-py3-none-{platform}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name)
            entry.external_attr = (stat.S_IFREG | (0o755 if name == program else 0o644)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    return wheel


if __name__ == "__main__":
    print(write(Path(sys.argv[1]), sys.argv[2], sys.argv[3], Path(sys.argv[4])))
