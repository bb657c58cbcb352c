"""Runs Cargo, rustdoc and rustc."""

import json
import os
import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

from .checks import PRELUDE, Check
from .interface import Json

# Only rustdoc gets RUSTC_BOOTSTRAP. Build scripts watch that variable, so Cargo would rebuild the dependencies.
RUSTDOC = """#!/bin/sh
RUSTC_BOOTSTRAP=1 exec rustdoc "$@" -Z unstable-options --output-format json --document-hidden-items --cap-lints allow
"""


@dataclass(frozen=True)
class Failure:
    """A check that does not compile, with rustc's first error for it."""

    check: Check
    message: str
    rendered: str


def metadata(workspace: Path) -> Json:
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    return json.loads(subprocess.check_output(command, cwd=workspace))


def published_packages(workspace: Path) -> list[Json]:
    return [package for package in metadata(workspace)["packages"] if package["publish"] != []]


def with_dependencies(names: list[str]) -> set[str]:
    """Returns these packages of the working tree and their dependencies."""
    packages = {package["name"]: package["dependencies"] for package in metadata(Path.cwd())["packages"]}
    found: set[str] = set()
    pending = list(names)
    while pending:
        name = pending.pop()
        if name not in found:
            found.add(name)
            pending += [dependency["name"] for dependency in packages.get(name, []) if dependency["kind"] is None]
    return found


def extract(commit: str, folder: Path) -> None:
    """Writes the files of a commit into `folder`."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    subprocess.run(["tar", "-x", "-C", folder], input=subprocess.check_output(["git", "archive", commit]), check=True)
    # This copy shares the working tree's target folder. With equal versions, Cargo would confuse their crates.
    manifest = folder / "Cargo.toml"
    manifest.write_text(re.sub(r'(?m)^(version = "[^"]+)"', rf'\1+{commit}"', manifest.read_text()))


def document(cargo: str, workspace: Path, output: Path) -> None:
    """Writes rustdoc's JSON of the published libraries of `workspace` into the new folder `output`."""
    target = Path(metadata(Path.cwd())["target_directory"])
    names = [package["name"] for package in published_packages(workspace)]
    with tempfile.TemporaryDirectory(dir=output.parent) as scratch:
        rustdoc = Path(scratch, "rustdoc")
        rustdoc.write_text(RUSTDOC)
        rustdoc.chmod(0o755)
        environment = os.environ | {"RUSTDOC": str(rustdoc), "CARGO_TARGET_DIR": str(target)}
        command = [cargo, "doc", "--quiet", "--lib", "--no-deps", *(f"--package={name}" for name in names)]
        subprocess.run(command, cwd=workspace, env=environment, check=True)
        files = Path(scratch, "files")
        files.mkdir()
        for name in names:
            shutil.move(target / "doc" / f"{name.replace('-', '_')}.json", files)
        files.rename(output)


def build(command: list[str], packages: list[str]) -> dict[str, Path]:
    """Runs a command such as `cargo check`, and returns the metadata file of each library, by crate name."""
    selection = [f"--package={name}" for name in packages] or ["--workspace"]
    command = [*command[:2], "--message-format=json-render-diagnostics", *selection, *command[2:]]
    result = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        raise SystemExit("the working tree does not compile")
    artifacts = [message for message in map(json.loads, result.stdout.splitlines()) if is_checked_library(message)]
    # If a dependency has several versions, the workspace uses the newest one.
    artifacts.sort(key=version)
    return {artifact["target"]["name"]: Path(artifact["filenames"][0]) for artifact in artifacts}


def is_checked_library(message: Json) -> bool:
    """Excludes tests, programs, and the dependencies of build scripts and macros, which are compiled in full."""
    if message["reason"] != "compiler-artifact" or message["profile"]["test"]:
        return False
    is_library = not {"lib", "rlib"}.isdisjoint(message["target"]["kind"])
    return is_library and all(name.endswith(".rmeta") for name in message["filenames"])


def version(artifact: Json) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", re.split("[#@]", artifact["package_id"])[-1])]


def failures(checks: list[Check], libraries: dict[str, Path]) -> list[Failure]:
    """Compiles the checks. An error can hide those of later phases, so this repeats without the failed checks."""
    found: list[Failure] = []
    while errors := compile_once(checks, libraries):
        found += errors.values()
        checks = [check for index, check in enumerate(checks) if index not in errors]
    return found


def compile_once(checks: list[Check], libraries: dict[str, Path]) -> dict[int, Failure]:
    """Returns the failures by the index of their check."""
    lines = [f"mod check{index} {{ use super::any; {check.code} }}" for index, check in enumerate(checks)]
    source = "\n".join([PRELUDE, *lines])
    command = ["rustc", "-", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--error-format=json"]
    command += [f"-Ldependency={folder}" for folder in {file.parent for file in libraries.values()}]
    command += [f"--extern={name}={file}" for name, file in libraries.items()]
    with tempfile.TemporaryDirectory() as scratch:
        command.append(f"--out-dir={scratch}")
        result = subprocess.run(command, input=source, capture_output=True, text=True, check=False)
    errors: dict[int, Failure] = {}
    for error in (json.loads(line) for line in result.stderr.splitlines() if line.startswith("{")):
        for span in error["spans"]:
            index = span["line_start"] - 2  # Lines count from 1, and the prelude is the first.
            if span["is_primary"] and span["file_name"] == "<anon>" and index >= 0:
                message = error["message"] + (f": {span['label']}" if span["label"] else "")
                errors.setdefault(index, Failure(checks[index], message, error["rendered"]))
    if result.returncode != 0 and not errors:
        raise SystemExit(f"rustc failed outside the checks:\n{result.stderr}")
    return errors
