"""What the root's pyproject.toml adds to Hatchling: the metadata of ctl/python, and one Cargo build for the command and the extension.

RINGFLEET_BUILD_FEATURES and RINGFLEET_BUILD_PROFILE are for Cargo. Their defaults are those of build.sh.
"""

import json
import os
import platform
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import tomli
from hatchling.builders.config import BuilderConfig
from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

FEATURES = "avro,grpc,kafka,protobuf"
COMMAND, EXTENSION = "ringfleet", "libringfleet_python.so"


def workspace(root: str) -> dict[str, str]:
    package: dict[str, str] = tomli.loads(Path(root, "Cargo.toml").read_text("utf-8"))["workspace"]["package"]
    return package


def output_of(*command: str, input: str = "") -> str | None:
    """`None` if the program is missing or fails."""
    try:
        return subprocess.run(command, input=input, capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return None


def compiles(variable: str, default: str, language: str) -> bool:
    """Whether the compiler that Cargo's build scripts would choose builds a program, which also takes headers and a linker."""
    with tempfile.TemporaryDirectory() as folder:
        command = [*shlex.split(os.environ.get(variable) or default), "-x", language, "-", "-o", f"{folder}/probe"]
        return output_of(*command, input="#include <stdio.h>\nint main(void) { return 0; }\n") is not None


def lacks(rust_version: str, features: list[str]) -> Iterator[str]:
    """Each thing that the build needs and this machine lacks, with a way to get it."""

    def numbers(text: str) -> list[int]:
        return [int(it) for it in re.findall(r"\d+", text)[:2]]

    rustc = output_of(os.environ.get("RUSTC", "rustc"), "--version")
    if not rustc or not shutil.which("cargo"):
        yield f"Rust {rust_version} or later: install it from https://rustup.rs, and put ~/.cargo/bin on the PATH"
    elif numbers(rustc) < numbers(rust_version):
        yield f"Rust {rust_version} or later, instead of {rustc.strip()}: run `rustup update`"
    if not compiles("CC", "cc", "c"):
        yield "a C compiler with the headers of libc: `apt install gcc libc6-dev`, or `dnf install gcc`"
    if "kafka" not in features:
        return
    if not compiles("CXX", "c++", "c++"):
        yield "for Kafka, a C++ compiler: `apt install g++`, or `dnf install gcc-c++`"
    if not shutil.which("make"):
        yield "for Kafka, make: `apt install make`, or `dnf install make`"
    pkg_config = os.environ.get("PKG_CONFIG", "pkg-config")
    if not shutil.which(pkg_config):
        yield "for Kafka, pkg-config: `apt install pkg-config`, or `dnf install pkgconf`"
    libraries = [("zlib", "zlib", "zlib1g-dev", "zlib-devel")]
    if not any(map(os.environ.get, ("OPENSSL_DIR", "OPENSSL_INCLUDE_DIR"))):
        libraries.append(("OpenSSL", "openssl", "libssl-dev", "openssl-devel"))
    for name, module, debian, fedora in libraries:
        if output_of(pkg_config, "--exists", module) is None:
            yield f"for Kafka, the headers of {name}: `apt install {debian}`, or `dnf install {fedora}`"


def check(root: str, features: list[str]) -> None:
    if platform.system() != "Linux":
        sys.exit(f"error: Ringfleet runs on Linux, and this is {platform.system()}; use WSL or a container")
    if missing := list(lacks(workspace(root)["rust-version"], features)):
        lines = ["error: Ringfleet is compiled from source, which needs", *(f"  - {it}" for it in missing)]
        if any(it.startswith("for Kafka") for it in missing):
            others = ",".join(it for it in features if it != "kafka")
            lines.append(f"To go without Kafka, set RINGFLEET_BUILD_FEATURES={others}")
        sys.exit("\n".join(lines))


def compile_both(root: str, features: list[str]) -> dict[str, Path]:
    """The files that Cargo has built for the two packages, by name."""
    command = ["cargo", "build", "--locked", "-p", "ringfleet", "-p", "ringfleet-python"]
    command += ["--profile", os.environ.get("RINGFLEET_BUILD_PROFILE") or "release"]
    command += [f"--features=ringfleet/{feature}" for feature in features]
    print(f"Running `{shlex.join(command)}`. A first release build takes about 80 CPU minutes.", flush=True)
    built = subprocess.run(
        [*command, "--message-format=json-render-diagnostics"],
        cwd=root,
        env={"PYO3_PYTHON": sys.executable, **os.environ},
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    if built.returncode != 0:
        sys.exit("error: Cargo could not build Ringfleet; its output above has the cause")
    messages = [json.loads(line) for line in built.stdout.splitlines() if line.startswith("{")]
    return {Path(file).name: Path(file) for message in messages for file in message.get("filenames", ())}


class Metadata(MetadataHookInterface):
    def update(self, metadata: dict[str, Any]) -> None:
        project = tomli.loads(Path(self.root, "ctl/python/pyproject.toml").read_text("utf-8"))["project"]
        del project["dynamic"]
        metadata.update(project, version=workspace(self.root)["version"])


class Programs(BuildHookInterface[BuilderConfig]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            sys.exit("error: the command cannot be installed as editable; `pip install -e ctl/python` has the package")
        features = os.environ.get("RINGFLEET_BUILD_FEATURES", FEATURES).replace(",", " ").split()
        check(self.root, features)
        built = compile_both(self.root, features)
        self.scratch = tempfile.TemporaryDirectory()
        command, extension = (shutil.copy(built[name], self.scratch.name) for name in (COMMAND, EXTENSION))
        # Without `strip`, the files are only larger.
        output_of("strip", command, extension)
        build_data["shared_scripts"][command] = COMMAND
        build_data["force_include"][extension] = "ringfleet/_native.abi3.so"
        # Not manylinux: the programs use this machine's libraries. The ABI is that of pyo3's feature in Cargo.toml.
        build_data.update(pure_python=False, tag=f"cp310-abi3-linux_{platform.machine()}")

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self.scratch.cleanup()
